package leasehold;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.Arrays;
import java.util.Optional;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** Takes locks with fencing tokens from a Leasehold service. Make one for a process. */
public final class Client {
  private final Keeper keeper;
  private final String id;
  private final long timeout;

  private Client(Transport transport, String id, long timeout) {
    this.keeper = new Keeper(transport);
    this.id = id;
    this.timeout = timeout;
  }

  /** A client as the LEASEHOLD_* variables describe it. */
  public static Client create() {
    return builder().build();
  }

  /** What is left out comes from the LEASEHOLD_* variables. */
  public static Builder builder() {
    return new Builder();
  }

  /** Begins the request for a lock. */
  public LockRequest lock(String resource) {
    return new LockRequest(keeper, id, timeout, resource);
  }

  /** The settings of a client. */
  public static final class Builder {
    private String servers = variable("LEASEHOLD_SERVER").orElse("http://127.0.0.1:7070");
    private String credential = variable("LEASEHOLD_CREDENTIAL").orElse(null);
    private Path credentialFile = variable("LEASEHOLD_CREDENTIAL_FILE").map(Path::of).orElse(null);
    private Path caFile = variable("LEASEHOLD_SERVER_CA").map(Path::of).orElse(null);
    private SSLContext tls;
    private String id;
    private long timeout = 15_000;

    private Builder() {}

    /** The URLs of all nodes. */
    public Builder servers(String... urls) {
      servers = String.join(",", urls);
      return this;
    }

    /** Others see it as the holder. HOST/PID by default. */
    public Builder clientId(String id) {
      this.id = id;
      return this;
    }

    /** A secret or a token. */
    public Builder credential(String credential) {
      this.credential = credential;
      return this;
    }

    /** A file with the credential, which is read again every few seconds. */
    public Builder credentialFile(Path file) {
      credential = null;
      credentialFile = file;
      return this;
    }

    /** The authorities to trust, in PEM. */
    public Builder caFile(Path file) {
      caFile = file;
      return this;
    }

    /** For a client certificate. It takes the place of {@link #caFile}. */
    public Builder sslContext(SSLContext tls) {
      this.tls = tls;
      return this;
    }

    /** Limits a call with its retries, beyond its wait for the lock. 15 s by default. */
    public Builder timeout(Duration timeout) {
      this.timeout = LockRequest.millis(timeout, 1);
      return this;
    }

    /** Reads the files. It does not call the service. */
    public Client build() {
      var urls = Arrays.stream(servers.split(",")).map(String::strip).filter(url -> !url.isEmpty()).toList();
      try {
        SSLContext secure = tls != null || caFile == null ? tls : trusting(caFile);
        Transport transport = new Transport(urls, new Credential(credential, credentialFile), secure);
        return new Client(transport, id != null ? id : host() + "/" + ProcessHandle.current().pid(), timeout);
      } catch (IOException error) {
        throw new IllegalArgumentException("a file cannot be read: " + error, error);
      } catch (GeneralSecurityException error) {
        throw new IllegalArgumentException(caFile + ": " + error.getMessage(), error);
      }
    }

    private static Optional<String> variable(String name) {
      return Optional.ofNullable(System.getenv(name)).filter(value -> !value.isEmpty());
    }

    /** InetAddress would ask the DNS, which may take seconds. */
    private static String host() {
      try {
        return Files.readString(Path.of("/proc/sys/kernel/hostname")).strip();
      } catch (IOException elsewhere) {
        return variable("COMPUTERNAME").or(() -> variable("HOSTNAME")).orElse("java");
      }
    }

    private static SSLContext trusting(Path file) throws IOException, GeneralSecurityException {
      byte[] pem = Files.readString(file).replace("\ufeff", "").getBytes(StandardCharsets.UTF_8);
      KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
      store.load(null, null);
      for (var one : CertificateFactory.getInstance("X.509").generateCertificates(new ByteArrayInputStream(pem))) {
        store.setCertificateEntry("authority " + store.size(), one);
      }
      TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
      trust.init(store);
      SSLContext context = SSLContext.getInstance("TLS");
      context.init(null, trust.getTrustManagers(), null);
      return context;
    }
  }
}
