package leasehold;

import static java.nio.charset.StandardCharsets.US_ASCII;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.time.Duration.ofHours;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.SecureRandom;
import java.security.cert.CertificateException;
import java.security.cert.X509Certificate;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/** The names are in the file {@code hosts} among the test resources. */
class ConnectionsTest extends WithServer {
  private static final String PASSWORD = "only-for-tests";
  private static final int WAITERS = 48;

  @TempDir static Path directory;
  private static SSLContext serverTls;
  private static SSLContext clientTls;
  private static X509TrustManager trustedByAll;
  private static Path caFile;

  /** Keytool refuses an underscore in a name, so it gets the extension in DER. */
  @BeforeAll
  static void makeCertificate() throws Exception {
    String names = dnsName("locks.test") + dnsName("app_locks_1") + dnsName("*.wild.test");
    String options =
        "-J-XX:TieredStopAtLevel=1 -genkeypair -keyalg EC -alias node -dname CN=common_name -keystore keys -storepass %s -ext 2.5.29.17=30%02x%s"
            .formatted(PASSWORD, names.length() / 2, names);
    List<String> command = new ArrayList<>(List.of(options.split(" ")));
    command.add(0, Path.of(System.getProperty("java.home"), "bin", "keytool").toString());
    assertEquals(0, new ProcessBuilder(command).directory(directory.toFile()).start().waitFor());

    KeyStore store =
        KeyStore.getInstance(directory.resolve("keys").toFile(), PASSWORD.toCharArray());
    var keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
    keys.init(store, PASSWORD.toCharArray());
    serverTls = SSLContext.getInstance("TLS");
    var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    trust.init(store);
    serverTls.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
    trustedByAll = (X509TrustManager) trust.getTrustManagers()[0];
    clientTls = SSLContext.getInstance("TLS");
    clientTls.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
    String encoded =
        Base64.getMimeEncoder().encodeToString(store.getCertificate("node").getEncoded());
    String pem = "# Zürich\n-----BEGIN CERTIFICATE-----\n%s\n-----END CERTIFICATE-----\n";
    caFile = Files.writeString(directory.resolve("ca.pem"), pem.formatted(encoded));
  }

  @ParameterizedTest
  @CsvSource({
    "locks.test,TLSv1.3",
    "locks.test.,TLSv1.2",
    "a.wild.test,TLSv1.3",
    "App_locks_1,TLSv1.3",
    "app_locks_1,TLSv1.2"
  })
  void aCertifiedNameCarriesMessagesOfManyRecords(String host, String protocol) throws Exception {
    server.useTls(serverTls, protocol);
    String resource = "é".repeat(50_000);
    try (Client secure = named("https", host).caFile(caFile).build()) {
      var guard = secure.lock(resource).acquireAsync();
      var acquire = server.next();
      acquire.grant();
      assertEquals(resource, guard.get().resource());
      guard.get().closeAsync();
      server.next().confirmRelease();
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"other.test", "app_locks_2", "common_name", "a_b.wild.test", "127.0.0.1"})
  void anotherNameGetsNoRequest(String host) {
    assertCertificateIsRefused(named("https", host).caFile(caFile));
  }

  @ParameterizedTest
  @ValueSource(strings = {"locks.test", "app_locks_1"})
  void anUnknownCaGetsNoRequest(String host) {
    assertCertificateIsRefused(named("https", host));
  }

  @ParameterizedTest
  @CsvSource({"locks.test,TLSv1.3", "locks.test,TLSv1.2", "app_locks_1,TLSv1.3"})
  void aClientCertificateReachesTheServer(String host, String protocol) throws Exception {
    server.useMutualTls(serverTls, protocol);
    Client secure = named("https", host).sslContext(clientTls).build();
    var guard = secure.lock("a").acquireAsync();
    var acquire = server.next();
    acquire.grant();
    assertEquals(7, guard.get().token());
    var session = ((SSLSocket) acquire.socket()).getSession();
    assertEquals("CN=common_name", session.getPeerPrincipal().getName());
    secure.close(Duration.ZERO);
  }

  @Test
  void aMissingClientCertificateEndsTheWait() {
    server.useMutualTls(serverTls, "TLSv1.3");
    assertCertificateIsRefused(named("https", "locks.test").caFile(caFile));
  }

  @ParameterizedTest
  @ValueSource(strings = {"other.test", "app_locks_2"})
  void theNameIsAlsoVerifiedWithTheApplicationsContext(String host) {
    assertCertificateIsRefused(named("https", host).sslContext(clientTls));
  }

  @Test
  void aReleaseDoesNotQueueBehindTheHandshakesOfWaiters() throws Exception {
    server.useTls(serverTls, "TLSv1.3");
    Client secure = named("https", "locks.test").caFile(caFile).build();
    var first = secure.lock("a").acquireAsync();
    server.next().grant(Map.of(), "Connection: close");
    Guard guard = first.get();
    LockRequest wait = secure.lock("a").waitUpTo(ofHours(1));
    server.ignoreConnections(
        Transport.TURNS_MAX,
        () -> {
          for (int n = 0; n < 100; n++) {
            wait.acquireAsync();
          }
        });
    guard.closeAsync();
    server.next().confirmRelease();
    secure.close(Duration.ZERO);
  }

  /** A context that blocks stands for handshakes that take all of their threads' time. */
  @ParameterizedTest
  @CsvSource({"0,TLSv1.3", "1,TLSv1.2"})
  void aBurstOfHandshakesDelaysNoRenewalAndNoRelease(int waitHours, String protocol)
      throws Exception {
    server.useTls(serverTls, protocol);
    var stuck = new CompletableFuture<Void>();
    var end = new CompletableFuture<Void>();
    var isBurst = new AtomicBoolean();
    Runnable check =
        () -> {
          String thread = Thread.currentThread().getName();
          // Only the threads without a queue may be used by a renewal or a release.
          if (isBurst.get() && !thread.equals("leasehold-worker")) {
            stuck.complete(null);
            end.join();
          }
        };
    Client secure = named("https", "locks.test").sslContext(callingInHandshakes(check)).build();
    try {
      var first = secure.lock("a").waitUpTo(ofHours(1)).acquireAsync();
      var acquire = server.next();
      // A handshake that resumes a session checks no certificate. Another context resumes none.
      server.useTls(clientTls, protocol);
      isBurst.set(true);
      for (int n = 0; n < 8; n++) {
        secure.lock("n" + n).waitUpTo(ofHours(waitHours)).acquireAsync();
      }
      stuck.get();

      // So each of the next two requests needs a handshake of its own.
      acquire.grantAndExpectRenewal("Connection: close");
      var renewal = server.next();
      assertEquals("/v1/renew-lock", renewal.path());
      renewal.answer(200, Map.of("valid_for_ms", 3_600_000), "Connection: close");
      first.get().closeAsync();
      server.next().confirmRelease();
    } finally {
      secure.close(Duration.ZERO);
      end.complete(null);
    }
  }

  @ParameterizedTest
  @CsvSource({"false,leasehold-handshake", "true,leasehold-worker"})
  void theHandshakeOfABatchQueuesUnlessItHasARelease(boolean hasRelease, String expected)
      throws Exception {
    server.useTls(serverTls, "TLSv1.3");
    var thread = new AtomicReference<String>();
    SSLContext tls = callingInHandshakes(() -> thread.set(Thread.currentThread().getName()));
    Client secure = named("https", "locks.test").sslContext(tls).combine(true).build();
    var first = secure.lock("a").acquireAsync();
    server.next().grant(Map.of(), "Connection: close");
    Guard guard = first.get();
    // This call is the company that the next two need.
    secure.lock("b").waitUpTo(ofHours(1)).acquireAsync();
    server.next();
    onLoop(
        secure,
        () ->
            List.of(
                secure.lock("c").acquireAsync(),
                hasRelease ? guard.closeAsync() : secure.lock("d").acquireAsync()));
    assertEquals("/v1/batch", server.next().path());
    assertEquals(expected, thread.get());
    secure.close(Duration.ZERO);
  }

  @Test
  void aConnectionWithAPartOfAFurtherRecordIsNotReused() throws Exception {
    server.useTls(serverTls, "TLSv1.3");
    Client secure = named("https", "locks.test").caFile(caFile).build();
    var guard = secure.lock("a").acquireAsync();
    var acquire = server.next();
    Socket plain = server.plainSocketOf(acquire);
    plain.setTcpNoDelay(true);
    // The loop cannot read meanwhile, so it gets the grant and a record's first byte together.
    onLoop(
        secure,
        () -> {
          acquire.grant();
          plain.getOutputStream().write(23);
          return null;
        });
    guard.get().closeAsync();
    assertNotEquals(acquire.socket(), server.next().socket());
    secure.close(Duration.ZERO);
  }

  @Test
  void aGateways408OnAReusedConnectionIsNoFailureOfTheServer() throws Exception {
    try (var other = new ScriptedServer()) {
      Client locks = Client.builder().servers(server.url(), other.url()).build();
      var guard = held(locks);
      guard.closeAsync();
      var stale = server.next();
      stale.answer(408, Map.of());
      var repeat = server.next();
      assertNotEquals(stale.socket(), repeat.socket());
      assertFalse(other.hasCall());
      repeat.answer(408, Map.of());
      other.next().confirmRelease();
      locks.close(Duration.ZERO);
    }
  }

  @Test
  void aRenewalNeedsNoCarrierOfVirtualThreads() throws Exception {
    server.useTls(serverTls, "TLSv1.3");
    Client secure = named("https", "locks.test").caFile(caFile).build();
    secure.lock("a").acquireAsync();
    var acquire = server.next();
    var isOver = new AtomicBoolean();
    var spinning = new Semaphore(0);
    int carriers = Runtime.getRuntime().availableProcessors();
    try {
      for (int n = 0; n < carriers; n++) {
        Thread.startVirtualThread(
            () -> {
              spinning.release();
              while (!isOver.get()) {
                Thread.onSpinWait();
              }
            });
      }
      spinning.acquire(carriers);
      acquire.grantAndExpectRenewal("Connection: close");
      server.next().confirmRenewal();
    } finally {
      isOver.set(true);
      secure.close(Duration.ZERO);
    }
  }

  /** With TLS 1.2 that is a second handshake, and with TLS 1.3 a change of keys. */
  @ParameterizedTest
  @ValueSource(strings = {"TLSv1.2", "TLSv1.3"})
  void aServerMayRenewItsKeysDuringARequest(String protocol) throws Exception {
    server.useTls(serverTls, protocol);
    Client secure = named("https", "locks.test").caFile(caFile).build();
    var guard = secure.lock("a").acquireAsync();
    var acquire = server.next();
    var socket = (SSLSocket) acquire.socket();
    var renewed = new CompletableFuture<Void>();
    socket.addHandshakeCompletedListener(_ -> renewed.complete(null));
    socket.startHandshake();
    if (protocol.equals("TLSv1.2")) {
      renewed.get();
    }
    acquire.grant();
    guard.get().closeAsync();
    assertSame(socket, server.next().socket());
    secure.close(Duration.ZERO);
  }

  @ParameterizedTest
  @ValueSource(strings = {"http", "https"})
  void aRequestMayBeLargerThanTheBuffersOfItsSocket(String scheme) throws Exception {
    if (scheme.equals("https")) {
      server.useTls(serverTls, "TLSv1.3");
    }
    Client locks = named(scheme, "locks.test").caFile(caFile).build();
    String note = "x".repeat(8 << 20);
    locks.lock("a").metadata(Map.of("note", note)).waitUpTo(ofHours(1)).acquireAsync();
    assertEquals(note.length(), server.next().body().get("metadata").text("note").length());
    locks.close(Duration.ZERO);
  }

  @Test
  void anAcquireLeavesTheIdleConnectionsOfOtherRequestsAlone() throws Exception {
    var closed = held(client).closeAsync();
    var release = server.next();
    release.confirmRelease();
    closed.get();
    client.lock("b").acquireAsync();
    assertNotEquals(release.socket(), server.next().socket());
    client.leaderAsync("b");
    assertSame(release.socket(), server.next().socket());
  }

  @Test
  void theFirstStaleConnectionDropsAllIdleOnes() throws Exception {
    List<ScriptedServer.Call> idle = leaveIdleConnections(8);
    var guard = client.lock("next").acquireAsync();
    server.next().socket().close();
    var retry = server.next();
    assertTrue(idle.stream().noneMatch(call -> call.socket() == retry.socket()));
    retry.grant();
    guard.get();
    for (var call : idle) {
      server.awaitHangUp(call);
    }
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void anIdleConnectionIsClosedOnceTheServerEndsItOrSpeaksUnasked(boolean speaks) throws Exception {
    List<ScriptedServer.Call> idle = leaveIdleConnections(2);
    var last = idle.getLast();
    if (speaks) {
      last.answer(408, Map.of());
    } else {
      last.socket().shutdownOutput();
    }
    server.awaitHangUp(last);
    client.lock("next").acquireAsync();
    assertSame(idle.getFirst().socket(), server.next().socket());
  }

  @Test
  void everyWaiterNoticesItsBrokenConnectionWhileTheCommonPoolIsBusy() throws Exception {
    var gate = new Semaphore(0);
    var busy = new Semaphore(0);
    int threads = ForkJoinPool.getCommonPoolParallelism();
    try {
      for (int n = 0; n < threads; n++) {
        ForkJoinPool.commonPool()
            .execute(
                () -> {
                  busy.release();
                  gate.acquireUninterruptibly();
                });
      }
      busy.acquire(threads);
      ScriptedServer.Call last = null;
      for (int n = 0; n < Transport.WAITING_TURNS_MAX; n++) {
        client.lock("a").waitUpTo(ofHours(1)).acquireAsync();
        last = server.next();
      }
      last.socket().close();
      // A timeout would end the other waits too, and the first of them would come back first.
      assertEquals(last.body().text("request_id"), server.next().body().text("request_id"));
    } finally {
      gate.release(threads);
    }
  }

  @ParameterizedTest
  @CsvSource({"http,locks.test", "https,app_locks_1"})
  void waitersTakeNoThreadEachAndAllGetTheirAnswer(String scheme, String host) throws Exception {
    if (scheme.equals("https")) {
      server.useTls(serverTls, "TLSv1.3");
    }
    Client locks = named(scheme, host).caFile(caFile).build();
    Set<Thread> before = Thread.getAllStackTraces().keySet();
    List<CompletableFuture<Guard>> guards = new ArrayList<>();
    List<ScriptedServer.Call> waits = new ArrayList<>();
    for (int n = 0; n < WAITERS; n++) {
      guards.add(locks.lock("a").waitUpTo(ofHours(1)).acquireAsync());
      waits.add(server.next());
    }
    assertFewOccupiedThreads(before);
    for (var wait : waits) {
      wait.grant();
    }
    Futures.all(guards).get();
    locks.close(Duration.ZERO);
  }

  /** So it is behind a gateway that has one bad server among good ones. */
  @Test
  void waitersTakeNoThreadEachWhileOthersFail() throws Exception {
    Set<Thread> before = Thread.getAllStackTraces().keySet();
    List<CompletableFuture<Guard>> guards = new ArrayList<>();
    List<ScriptedServer.Call> waits = new ArrayList<>();
    for (int n = 0; n < WAITERS; n++) {
      guards.add(client.lock("a").waitUpTo(ofHours(1)).acquireAsync());
      server.next().refuse(503, "no_leader");
      waits.add(server.next());
    }
    assertFewOccupiedThreads(before);
    for (var wait : waits) {
      wait.grant();
    }
    Futures.all(guards).get();
  }

  @ParameterizedTest
  @ValueSource(strings = {"locks.test", "app_locks_1"})
  void httpsToAPlainPortSaysWhatToUse(String host) throws Exception {
    try (ServerSocket plain = new ServerSocket(0, 0, InetAddress.getByName("127.0.0.1"));
        Client secure =
            Client.builder().servers("https://" + host + ":" + plain.getLocalPort()).build()) {
      var guard = secure.lock("a").waitUpTo(ofHours(1)).acquireAsync();
      try (Socket socket = plain.accept()) {
        socket.getOutputStream().write("HTTP/1.1 400 Bad Request\r\n\r\n".getBytes(US_ASCII));
        assertTrue(failure(UnavailableException.class, guard).getMessage().contains("use http://"));
      }
    }
  }

  @Test
  void aFailureDropsAllIdleConnections() throws Exception {
    var calls = leaveIdleConnections(2);
    client.lock("c").acquireAsync();
    server.next().refuse(503, "no_leader");
    Socket retry = server.next().socket();
    assertTrue(calls.stream().noneMatch(call -> call.socket() == retry));
  }

  @Test
  void aProxyThatRefusesATunnelSeesItsOwnPasswordAndNoCredential() throws Exception {
    String proxy = "http://me:a%40+b@127.0.0.1:" + server.port();
    try (Client proxied = named("https", "locks.test").proxy(proxy).credential("secret").build()) {
      var guard = proxied.lock("a").waitUpTo(ofHours(1)).acquireAsync();
      var connect = server.next();
      connect.answer(407, Map.of());
      assertEquals("CONNECT locks.test:" + server.port() + " HTTP/1.1", connect.line());
      String login = Base64.getEncoder().encodeToString("me:a@+b".getBytes(UTF_8));
      assertEquals("Basic " + login, connect.headers().get("Proxy-Authorization"));
      assertNull(connect.headers().get("Authorization"));
      assertTrue(failure(UnavailableException.class, guard).getMessage().endsWith("407"));
    }
  }

  @Test
  void aRefusedProxyLoginNamesTheProxyAndNeedsNoCleanUp() throws Exception {
    Client proxied = named("http", "locks.test").proxy(server.url()).build();
    var guard = proxied.lock("a").acquireAsync();
    server.next().answer(407, Map.of());
    String message = failure(UnavailableException.class, guard).getMessage();
    assertTrue(message.contains(server.url() + ": the proxy refuses the login"), message);
    assertTrue(proxied.close(ofHours(1)));
    assertFalse(server.hasCall());
  }

  @Test
  void anEmptyProxyIsNone() throws Exception {
    try (Client direct = Client.builder().servers(server.url()).proxy("").build()) {
      held(direct).closeAsync();
      server.next().confirmRelease();
    }
  }

  @Test
  void anInterruptOfTheClientsThreadsEndsNoRequest() throws Exception {
    Set<Thread> before = Thread.getAllStackTraces().keySet();
    var guard = client.lock("a").waitUpTo(ofHours(1)).acquireAsync();
    var wait = server.next();
    clientThreadsSince(before).forEach(Thread::interrupt);
    wait.grant();
    guard.get().closeAsync();
    assertSame(wait.socket(), server.next().socket());
  }

  @Test
  void aClosedClientLeavesNoThread() throws Exception {
    Set<Thread> before = Thread.getAllStackTraces().keySet();
    var closed = held(client).closeAsync();
    // This drops the first pool.
    server.next().refuse(503, "no_leader");
    server.next().confirmRelease();
    closed.get();
    List<Thread> started = clientThreadsSince(before);
    assertFalse(started.isEmpty());
    client.close();
    for (Thread thread : started) {
      // Without the close they would stay for 30 s or more.
      thread.join(20_000);
      assertFalse(thread.isAlive(), thread.getName());
    }
  }

  /** Returns the last request of each connection, in the order in which they became idle. */
  private List<ScriptedServer.Call> leaveIdleConnections(int count) throws Exception {
    List<CompletableFuture<Guard>> guards = new ArrayList<>();
    List<ScriptedServer.Call> calls = new ArrayList<>();
    for (int n = 0; n < count; n++) {
      guards.add(client.lock("n" + n).acquireAsync());
      calls.add(server.next());
    }
    for (int n = 0; n < count; n++) {
      calls.get(n).grant();
      guards.get(n).get();
    }
    return calls;
  }

  private static void onLoop(Client locks, Callable<?> work) throws Exception {
    var session = Client.class.getDeclaredField("session");
    session.setAccessible(true);
    var task = new FutureTask<>(work);
    ((Session) session.get(locks)).loop.execute(task);
    task.get();
  }

  /** Every handshake begins with a random number, also one that checks no certificate. */
  private static SSLContext callingInHandshakes(Runnable check) throws GeneralSecurityException {
    var random =
        new SecureRandom() {
          private static final long serialVersionUID = 1;

          @Override
          public void nextBytes(byte[] bytes) {
            // On the loop, the JDK draws an id for a session ticket that follows the handshake.
            if (!Thread.currentThread().getName().equals("leasehold-loop")) {
              check.run();
            }
            super.nextBytes(bytes);
          }
        };
    var manager =
        new X509TrustManager() {
          @Override
          public void checkServerTrusted(X509Certificate[] chain, String type)
              throws CertificateException {
            check.run();
            trustedByAll.checkServerTrusted(chain, type);
          }

          @Override
          public void checkClientTrusted(X509Certificate[] chain, String type) {
            throw new UnsupportedOperationException();
          }

          @Override
          public X509Certificate[] getAcceptedIssuers() {
            return trustedByAll.getAcceptedIssuers();
          }
        };
    SSLContext context = SSLContext.getInstance("TLS");
    context.init(null, new TrustManager[] {manager}, random);
    return context;
  }

  /** A busy machine makes the client start spare workers, which then idle for a while. */
  private static void assertFewOccupiedThreads(Set<Thread> before) {
    List<String> occupied =
        clientThreadsSince(before).stream()
            .filter(thread -> thread.getState() != Thread.State.TIMED_WAITING)
            .map(thread -> thread.getName() + " " + thread.getState())
            .toList();
    assertTrue(occupied.size() < WAITERS / 4, occupied.toString());
  }

  private static List<Thread> clientThreadsSince(Set<Thread> before) {
    return Thread.getAllStackTraces().keySet().stream()
        .filter(thread -> thread.getName().startsWith("leasehold-"))
        .filter(thread -> !before.contains(thread))
        .toList();
  }

  private void assertCertificateIsRefused(Client.Builder builder) {
    server.useTls(serverTls, "TLSv1.3");
    try (Client secure = builder.build()) {
      var error =
          assertThrows(UnavailableException.class, secure.lock("a").waitUpTo(ofHours(1))::acquire);
      assertInstanceOf(SSLException.class, error.getCause());
      assertFalse(server.hasCall());
    }
  }

  private Client.Builder named(String scheme, String host) {
    return Client.builder().servers(scheme + "://" + host + ":" + server.port()).combine(false);
  }

  private static String dnsName(String name) {
    return "82%02x%s".formatted(name.length(), HexFormat.of().formatHex(name.getBytes(US_ASCII)));
  }
}
