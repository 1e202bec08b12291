package leasehold;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;

/**
 * Takes locks with fencing tokens from a Leasehold service. A fencing token is a number that rises
 * with every grant, so that storage can refuse the writes of an earlier holder.
 *
 * <p>Make one client for a process, and share it between threads. Start with {@link #lock}, whose
 * request returns a {@link Guard} that is renewed in the background until you close it. A test gets
 * a client without a server from {@link FakeService}.
 */
public final class Client implements AutoCloseable {
  static final long DEFAULT_TIMEOUT_MS = 15_000;

  /** The limit of {@link #close()}. It fits into Docker's 10 s between SIGTERM and SIGKILL. */
  private static final Duration CLOSE_LIMIT = Duration.ofSeconds(5);

  private final Session session;

  Client(Session session) {
    this.session = session;
  }

  /** Makes a client with the settings in the environment variables {@code LEASEHOLD_*}. */
  public static Client create() {
    return builder().build();
  }

  /**
   * Starts from the settings in the {@code LEASEHOLD_*} variables, which the builder can replace.
   */
  public static Builder builder() {
    return new Builder(System.getenv());
  }

  /** Makes a request for the lock with this name. Nothing is sent until you acquire or run it. */
  public LockRequest lock(String resource) {
    return new LockRequest(session, resource);
  }

  /** Makes a request for 1 to 16 locks, all or none. Order and duplicates do not matter. */
  public MultiLockRequest lockAll(Collection<String> resources) {
    return new MultiLockRequest(session, resources);
  }

  /** Makes a request to become the leader among all instances that name this lock. */
  public Election election(String resource) {
    return new Election(session, resource);
  }

  /**
   * Reads the exclusive holder of the lock, which is empty if there is none. A leader that has died
   * is still reported until its TTL ends.
   *
   * @throws DeniedException if the credential may not read the lock
   * @throws UnavailableException if no server could serve the call, or the client is closed
   */
  public Optional<Leader> leader(String resource) throws InterruptedException {
    var request = new Request.ReadLeader(Names.checked(resource));
    return Query.callBlocking(session, request, session.caller());
  }

  /** Like {@link #leader}, but returns a future instead of blocking. */
  public CompletableFuture<Optional<Leader>> leaderAsync(String resource) {
    var request = new Request.ReadLeader(Names.checked(resource));
    return session.submit(
        new Query<>(session, request, session.caller(), session.workers.completions()));
  }

  /**
   * Releases a lock by its name and token, even if another process acquired it. With
   * authentication, that process must have had the same principal (the identity that a credential
   * proves). The grant's guard is then lost: at once if it belongs to this client, and otherwise at
   * its next renewal. An interrupt does not stop the call, and the thread's interrupt flag stays
   * set.
   *
   * @return false if the grant was released before, perhaps by a retry within this call
   * @throws LockLostException if the grant has ended in another way, or the token is not that of
   *     this lock and principal
   * @throws DeniedException if the credential may not use the lock
   * @throws UnavailableException if no server could serve the call, or the client is closed. The
   *     release is not repeated in the background, so call again.
   */
  public boolean release(String resource, long token) {
    if (token < 1) {
      throw new IllegalArgumentException("token: " + token + " is below the minimum of 1");
    }
    var request = new Request.Release(Names.checked(resource), token, Report.NONE);
    session.keeper.beforeReleaseByToken(request);
    var released =
        session.submit(new Query<>(session, request, session.releasingCaller(), Runnable::run));
    if (!Futures.awaitUninterruptibly(released, session.callMaxMs())) {
      released.completeExceptionally(
          new UnavailableException("no server could serve the request in time"));
    }
    try {
      return Futures.join(released);
    } catch (LeaseholdException error) {
      throw releaseError(resource, error);
    }
  }

  private static LeaseholdException releaseError(String resource, LeaseholdException error) {
    if (error.problem().endsGrant() || error.problem().code().equals(Problem.NOT_FOUND)) {
      String message = "the lock " + resource + " is lost: " + error.getMessage();
      return new LockLostException(message, error.problem(), null);
    }
    boolean isShed = error instanceof NotAcquiredException;
    return isShed ? new UnavailableException(error.getMessage(), error.problem(), null) : error;
  }

  /** Like {@link #close(Duration)} with a limit of 5 s. */
  @Override
  public void close() {
    close(CLOSE_LIMIT);
  }

  /**
   * Shuts the client down. Waits and new acquires fail with {@link UnavailableException}, and every
   * guard reports its lock as lost, which tells the work to stop. Each lock is still renewed until
   * its guard is closed, and is then released.
   *
   * <p>This method waits up to the limit for those releases, and for earlier releases that are
   * being retried. A lock that is not released by then expires after its TTL. An interrupt does not
   * shorten the wait, and the thread's interrupt flag stays set.
   *
   * @return whether all locks were released
   */
  public boolean close(Duration limit) {
    return session.close(Millis.of("limit", limit, 0));
  }

  /** The settings of a client. A blank credential, file name or client id counts as left out. */
  public static final class Builder {
    private String servers;
    private String credential;
    private Path credentialFile;
    private Path caFile;
    private SSLContext tls;
    private HttpProxy proxy;
    private Map<String, String> headers = Map.of();
    private Supplier<Map<String, String>> callHeaders = Map::of;
    private String id;
    private long timeoutMs = DEFAULT_TIMEOUT_MS;

    /** Null if calls are not combined. Tests set other limits. */
    Combiner.Limits combining = Combiner.DEFAULT_LIMITS;

    Builder(Map<String, String> variables) {
      String listed = variables.getOrDefault("LEASEHOLD_SERVER", "");
      servers = listed.replace(",", "").isBlank() ? "http://127.0.0.1:7070" : listed;
      credentialFile(Path.of(variables.getOrDefault("LEASEHOLD_CREDENTIAL_FILE", "").strip()));
      credential(variables.getOrDefault("LEASEHOLD_CREDENTIAL", ""));
      caFile(Path.of(variables.getOrDefault("LEASEHOLD_SERVER_CA", "").strip()));
    }

    /** The URLs of all nodes. An address on this machine may be given as {@code host:port}. */
    public Builder servers(String... urls) {
      servers = String.join(",", urls);
      return this;
    }

    /** Sets the name under which others see this client as a holder. It is HOST/PID by default. */
    public Builder clientId(String id) {
      this.id = isLeftOut(id) ? this.id : id;
      return this;
    }

    /** Sets the secret or the JWT that the client sends as its bearer token. */
    public Builder credential(String credential) {
      this.credential = isLeftOut(credential) ? this.credential : credential;
      return this;
    }

    /** A file with the credential, which is read again every few seconds. */
    public Builder credentialFile(Path file) {
      if (!isLeftOut(file)) {
        credential = null;
        credentialFile = file;
      }
      return this;
    }

    /** The CA certificates to trust, in PEM. */
    public Builder caFile(Path file) {
      caFile = isLeftOut(file) ? caFile : file;
      return this;
    }

    /**
     * Sets the TLS context, as is needed for a client certificate. It overrides {@link #caFile}.
     * A key manager of your own must extend {@link javax.net.ssl.X509ExtendedKeyManager} and
     * implement {@code chooseEngineClientAlias}, or the client presents no certificate.
     */
    public Builder sslContext(SSLContext tls) {
      this.tls = tls;
      return this;
    }

    /**
     * A proxy as {@code http://[user:password@]host:port}, or "" for none. The JVM's proxy settings
     * are ignored.
     */
    public Builder proxy(String url) {
      proxy = Objects.requireNonNull(url, "url").isBlank() ? null : HttpProxy.parse(url);
      return this;
    }

    /** Sets how long a call may take with all retries, not counting its wait. 15 s by default. */
    public Builder timeout(Duration timeout) {
      timeoutMs = Millis.of("timeout", timeout, 1);
      return this;
    }

    /**
     * Sets headers for every request, such as the key of a gateway. A header with a blank value is
     * left out. {@link #build} refuses {@code Authorization} if the client also has a credential.
     *
     * @throws IllegalArgumentException if a header is malformed, or is set by the client or by HTTP
     *     itself
     */
    public Builder headers(Map<String, String> headers) {
      this.headers = ExtraHeaders.checked(headers, false);
      return this;
    }

    /**
     * Sets a supplier of headers for all attempts of one call, such as {@code traceparent}. The
     * supplier is asked once for each call, on the caller's thread. Closing a guard counts as a
     * call. Renewals run in the background, and get none of these headers.
     *
     * <p>These headers replace {@link #headers} of the same name, and are checked in the same way.
     * If the check or the supplier throws, the call throws too. Only a release is still sent,
     * without these headers, so that the lock does not stay held.
     */
    public Builder callHeaders(Supplier<Map<String, String>> supplier) {
      callHeaders = Objects.requireNonNull(supplier, "supplier");
      return this;
    }

    /**
     * Lets concurrent acquires and releases share a request, which saves CPU time here and in the
     * service. It is on by default. A shared request is in no caller's trace, so a call is sent
     * separately if OpenTelemetry's agent traces it, or if {@link #callHeaders} supplies a header
     * for it. Turn combining off if you trace calls in another way.
     */
    public Builder combine(boolean isOn) {
      combining = isOn ? Combiner.DEFAULT_LIMITS : null;
      return this;
    }

    /**
     * Checks the settings, reads the credential and CA files, and makes the client. It does not
     * call the service.
     */
    public Client build() {
      // A server's URL must have no login. This check comes before the split at commas, because a
      // password may have a comma, and the error for one piece would then show a part of it.
      if (servers.contains("@")) {
        throw Endpoint.malformed(servers, Endpoint.SERVER_EXAMPLE);
      }
      List<Endpoint> endpoints =
          Arrays.stream(servers.split(","))
              .map(String::strip)
              .filter(url -> !url.isEmpty())
              .map(Endpoint::ofServer)
              .toList();
      if (endpoints.isEmpty()) {
        throw new IllegalArgumentException("the list of server addresses is empty");
      }
      String clientId = id != null ? id : HostName.find() + "/" + ProcessHandle.current().pid();
      boolean hasCredential = credential != null || credentialFile != null;
      ExtraHeaders.checked(headers, hasCredential);
      var own = callHeaders;
      Supplier<Map<String, String>> checked = () -> ExtraHeaders.checked(own.get(), hasCredential);
      EventLoop loop = new EventLoop();
      Workers workers = new Workers(loop);
      try {
        SSLContext trust = tlsFor(endpoints);
        Credential bearer = new Credential(loop, workers, credential, credentialFile);
        ByteBuffer buffer = ByteBuffer.allocate(Network.READ_BYTES);
        Network network = new Network(loop, workers, bearer, trust, proxy, headers, buffer);
        Service service = new Transport(network, endpoints, combining);
        return new Client(new Session(loop, workers, service, clientId, timeoutMs, checked));
      } catch (IOException error) {
        throw new IllegalArgumentException("cannot read a TLS or credential file: " + error, error);
      } catch (GeneralSecurityException error) {
        String source = Objects.toString(caFile, "the JVM's TLS settings");
        throw new IllegalArgumentException(source + ": " + error.getMessage(), error);
      }
    }

    private SSLContext tlsFor(List<Endpoint> endpoints)
        throws IOException, GeneralSecurityException {
      if (tls != null) {
        return tls;
      }
      if (caFile != null) {
        return Tls.trusting(caFile);
      }
      return endpoints.stream().anyMatch(Endpoint::isTls) ? SSLContext.getDefault() : null;
    }

    private static boolean isLeftOut(Object value) {
      return value != null && value.toString().isBlank();
    }
  }
}
