package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.CertificateParsingException;
import java.security.cert.X509Certificate;
import java.util.Collection;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.net.ssl.SNIHostName;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLPeerUnverifiedException;
import javax.net.ssl.SSLSession;
import javax.net.ssl.TrustManagerFactory;

/**
 * The client's TLS: which certificate authorities it trusts, the check of the server's name, and
 * the recognition of TLS errors that a retry cannot mend.
 */
final class Tls {
  /** The tag of a DNS name among a certificate's alternative names (RFC 5280). */
  private static final Integer DNS_NAME = 2;

  /**
   * Matches the alerts with which a server refuses the client's certificate. The JDK reports the
   * kind of an alert only in the text of its exception.
   */
  private static final Pattern REFUSAL =
      Pattern.compile("fatal alert: (\\w*certificate|unknown_ca)");

  private Tls() {}

  /** A context that trusts only the certificates in this PEM file. */
  static SSLContext trusting(Path caFile) throws IOException, GeneralSecurityException {
    byte[] pem = Files.readString(caFile).replace("\ufeff", "").getBytes(UTF_8);
    KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
    store.load(null, null);
    CertificateFactory parser = CertificateFactory.getInstance("X.509");
    for (Certificate ca : parser.generateCertificates(new ByteArrayInputStream(pem))) {
      store.setCertificateEntry("ca " + store.size(), ca);
    }
    if (store.size() == 0) {
      throw new CertificateException("the CA file contains no certificate");
    }
    var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    trust.init(store);
    SSLContext context = SSLContext.getInstance("TLS");
    context.init(null, trust.getTrustManagers(), null);
    return context;
  }

  /** Makes the engine for one connection. Its handshake verifies a regular name of the server. */
  static SSLEngine beginHandshake(SSLContext context, Endpoint server) throws SSLException {
    SSLEngine engine = context.createSSLEngine(server.certifiedName(), server.port());
    engine.setUseClientMode(true);
    if (hasRegularName(server)) {
      SSLParameters parameters = engine.getSSLParameters();
      parameters.setEndpointIdentificationAlgorithm("HTTPS");
      if (!server.isIpAddress()) {
        parameters.setServerNames(List.of(new SNIHostName(server.certifiedName())));
      }
      engine.setSSLParameters(parameters);
    }
    engine.beginHandshake();
    return engine;
  }

  /**
   * The JDK refuses a name with an underscore whatever the certificate says. For such a name the
   * handshake checks only the certificate's chain.
   */
  private static boolean hasRegularName(Endpoint server) {
    return !server.host().contains("_");
  }

  /** Checks a name that the handshake has not. The certificate must list it without a wildcard. */
  static void verifyIrregularName(SSLSession session, Endpoint server) throws SSLException {
    if (hasRegularName(server)) {
      return;
    }
    var certificate = (X509Certificate) session.getPeerCertificates()[0];
    if (dnsNames(certificate).noneMatch(server.certifiedName()::equalsIgnoreCase)) {
      throw new SSLPeerUnverifiedException(
          "the server's certificate is not valid for the host " + server.host());
    }
  }

  static boolean isCertificateFailure(Throwable error) {
    return error instanceof SSLException
        && (error instanceof SSLPeerUnverifiedException
            || error.getCause() instanceof CertificateException
            || REFUSAL.matcher(String.valueOf(error.getMessage())).find());
  }

  /**
   * Whether the server answered the handshake without TLS. The JDK says so only in the exception's
   * text. The pattern lacks the first letter of "unrecognized", so that it matches either case.
   */
  static boolean isPlainAnswer(Throwable error) {
    return error instanceof SSLException
        && String.valueOf(error.getMessage()).contains("nrecognized SSL message");
  }

  private static Stream<String> dnsNames(X509Certificate certificate) throws SSLException {
    try {
      return Stream.ofNullable(certificate.getSubjectAlternativeNames())
          .flatMap(Collection::stream)
          .filter(name -> DNS_NAME.equals(name.get(0)))
          .map(name -> (String) name.get(1));
    } catch (CertificateParsingException malformed) {
      throw new SSLException(malformed);
    }
  }
}
