package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;

import java.io.BufferedInputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;

/** A server on loopback whose answers the test gives one by one. */
final class ScriptedServer implements AutoCloseable {
  /** A request that waits for its answer. */
  record Call(Socket socket, String line, Map<String, String> headers, Json body) {
    String path() {
      return line.split(" ")[1];
    }

    void answer(int status, Map<String, ?> fields, String... more) throws IOException {
      String text = Json.write(fields);
      String extra = Stream.of(more).map(header -> header + "\r\n").collect(Collectors.joining());
      String head =
          "HTTP/1.1 %s X\r\n%sContent-Length: %s\r\n\r\n"
              .formatted(status, extra, text.getBytes(UTF_8).length);
      write(head + text);
    }

    void write(String raw) throws IOException {
      socket.getOutputStream().write(raw.getBytes(UTF_8));
    }

    void grant() throws IOException {
      grant(Map.of());
    }

    void grant(Map<String, ?> changes, String... more) throws IOException {
      Map<String, Object> grant = new HashMap<>();
      grant.put("resource", body.text("resource"));
      grant.put("client_id", body.text("client_id"));
      grant.put("mode", "exclusive");
      grant.put("token", 7);
      grant.put("ttl_ms", body.number("ttl_ms"));
      // No pause of a slow machine ends this.
      grant.put("valid_for_ms", 3_600_000);
      grant.putAll(changes);
      answer(200, grant, more);
    }

    /** Grants barely two thirds of the TTL, so that a renewal is due in a moment. */
    void grantAndExpectRenewal(String... more) throws IOException {
      grant(Map.of("ttl_ms", 3_000_000, "valid_for_ms", 2_000_300), more);
    }

    void refuse(int status, String code) throws IOException {
      answer(status, Map.of("type", "urn:leasehold:problem:" + code, "code", code, "detail", code));
    }

    void confirmWithdrawal() throws IOException {
      assertEquals("/v1/withdraw", path());
      answer(200, Map.of("request_id", body.text("request_id"), "was", "something new"));
    }

    void confirmRenewal() throws IOException {
      assertEquals("/v1/renew-lock", path());
      answer(200, Map.of("valid_for_ms", 3_600_000));
    }

    void confirmRelease() throws IOException {
      assertEquals("/v1/release-lock", path());
      answer(200, Map.of("released", true));
    }
  }

  /** Ports stay taken, so that the late clean-up of one test cannot reach the server of another. */
  private static final List<ServerSocket> RETIRED = new CopyOnWriteArrayList<>();

  private final ServerSocket listener =
      new ServerSocket(0, 256, InetAddress.getByName("127.0.0.1"));
  private final BlockingQueue<Call> calls = new LinkedBlockingQueue<>();
  private final BlockingQueue<Call> probes = new LinkedBlockingQueue<>();
  private final List<Socket> sockets = new CopyOnWriteArrayList<>();
  private final ExecutorService threads =
      Executors.newCachedThreadPool(Workers.daemons("scripted-server"));
  private final Semaphore toIgnore = new Semaphore(0);
  private final Semaphore ignored = new Semaphore(0);
  private final Map<Socket, CountDownLatch> hangUps = new ConcurrentHashMap<>();
  private volatile SSLContext tls;
  private volatile String protocol;
  private volatile boolean needsClientCertificate;

  ScriptedServer() throws IOException {
    threads.submit(this::accept);
  }

  void useTls(SSLContext tls, String protocol) {
    this.protocol = protocol;
    this.tls = tls;
  }

  void useMutualTls(SSLContext tls, String protocol) {
    needsClientCertificate = true;
    useTls(tls, protocol);
  }

  /** Runs the action, and waits for so many new connections. They get no byte. */
  void ignoreConnections(int count, Runnable action) throws InterruptedException {
    toIgnore.release(count);
    action.run();
    ignored.acquire(count);
  }

  int port() {
    return listener.getLocalPort();
  }

  String url() {
    return "http://127.0.0.1:" + port();
  }

  Call next() throws InterruptedException {
    return nextOf(calls);
  }

  /** Requests for /livez are kept apart, because any pause of a test can cause one. */
  Call nextProbe() throws InterruptedException {
    return nextOf(probes);
  }

  /** Returns how many probes have come and were not taken yet. */
  int takeProbes() {
    return probes.drainTo(new ArrayList<>());
  }

  private static Call nextOf(BlockingQueue<Call> queue) throws InterruptedException {
    Call call = queue.poll(30, TimeUnit.SECONDS);
    assertNotNull(call, "no request came");
    return call;
  }

  void awaitHangUp(Call call) throws InterruptedException {
    hangUps.get(call.socket()).await();
  }

  /** The socket beneath the call's TLS. */
  Socket plainSocketOf(Call call) {
    int port = call.socket().getPort();
    return sockets.stream().filter(it -> it.getPort() == port).findFirst().orElseThrow();
  }

  boolean hasCall() {
    return !calls.isEmpty();
  }

  @Override
  public void close() throws IOException {
    RETIRED.add(listener);
    for (Socket socket : sockets) {
      socket.close();
    }
    threads.shutdown();
  }

  private Void accept() throws IOException {
    while (true) {
      Socket socket = listener.accept();
      sockets.add(socket);
      if (toIgnore.tryAcquire()) {
        ignored.release();
      } else {
        threads.submit(() -> serve(tls == null ? socket : secure(socket)));
      }
    }
  }

  private Socket secure(Socket plain) throws IOException {
    var socket = (SSLSocket) tls.getSocketFactory().createSocket(plain, null, true);
    socket.setEnabledProtocols(new String[] {protocol});
    socket.setNeedClientAuth(needsClientCertificate);
    return socket;
  }

  private Void serve(Socket socket) throws IOException {
    hangUps.put(socket, new CountDownLatch(1));
    try {
      return read(socket);
    } finally {
      hangUps.get(socket).countDown();
    }
  }

  /** Ends with an exception when either side closes the connection. */
  private Void read(Socket socket) throws IOException {
    InputStream input = new BufferedInputStream(socket.getInputStream());
    while (true) {
      String first = readLine(input);
      Map<String, String> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
      for (String line = readLine(input); !line.isEmpty(); line = readLine(input)) {
        String[] pair = line.split(": ", 2);
        headers.put(pair[0], pair[1]);
      }
      byte[] body = input.readNBytes(Integer.parseInt(headers.getOrDefault("Content-Length", "0")));
      Call call = new Call(socket, first, headers, Json.parse(new String(body, UTF_8)));
      (call.path().endsWith("/livez") ? probes : calls).add(call);
    }
  }

  private static String readLine(InputStream input) throws IOException {
    StringBuilder line = new StringBuilder();
    for (int next = input.read(); next != '\n'; next = input.read()) {
      if (next < 0) {
        throw new EOFException();
      }
      line.append((char) next);
    }
    return line.toString().strip();
  }
}
