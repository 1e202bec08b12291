package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.ConnectException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.Parameter;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.ValueSource;

/**
 * A real gateway stands before the scripted server, and names the client's port in a header. The
 * tests use bare exchanges, because the client leaves a server that answers unlike Leasehold.
 */
@EnabledIfEnvironmentVariable(named = "LEASEHOLD_FULL", matches = "1")
@ParameterizedClass
@ValueSource(strings = {"nginx", "haproxy"})
class GatewaysTest extends WithServer {
  private static final String NGINX =
      """
      daemon off;
      master_process off;
      pid pid;
      events {}
      http {
        access_log off;
        client_body_temp_path body;
        proxy_temp_path proxy;
        fastcgi_temp_path fastcgi;
        uwsgi_temp_path uwsgi;
        scgi_temp_path scgi;
        server {
          listen 127.0.0.1:%1$d;
          proxy_http_version 1.1;
          proxy_buffering off;
          add_header Client-Port $remote_port always;
          location / { proxy_pass http://127.0.0.1:%2$d; }
          location /last { proxy_pass http://127.0.0.1:%2$d; keepalive_timeout 0; }
        }
      }
      """;

  private static final String HAPROXY =
      """
      defaults
        mode http
        timeout connect 1m
        timeout client 1m
        timeout server 1m
      frontend front
        bind 127.0.0.1:%1$d
        http-response set-header Client-Port %%cp
        use_backend last if { path /last }
        default_backend kept
      backend kept
        server node 127.0.0.1:%2$d
      backend last
        http-response set-header Connection close
        server node 127.0.0.1:%2$d
      """;

  private static final String PLAIN = "HTTP/1.1 200 OK|Content-Length: 2||{}";

  @Parameter String program;
  @TempDir Path directory;
  private Process gateway;
  private Network network;
  private Route route;

  @BeforeEach
  void startGateway() throws Exception {
    int port = freePort();
    boolean isNginx = program.equals("nginx");
    String text = (isNginx ? NGINX : HAPROXY).formatted(port, server.port());
    String file = Files.writeString(directory.resolve("configuration"), text).toString();
    var command =
        isNginx
            ? List.of(program, "-e", "stderr", "-p", directory.toString(), "-c", file)
            : List.of(program, "-db", "-f", file);
    gateway = new ProcessBuilder(command).redirectErrorStream(true).start();
    while (!accepts(port)) {
      assertTrue(gateway.isAlive(), () -> gateway.inputReader().lines().toList().toString());
      Thread.sleep(10);
    }
    var loop = new EventLoop();
    var buffer = ByteBuffer.allocate(Network.READ_BYTES);
    network = new Network(loop, new Workers(loop), null, null, null, Map.of(), buffer);
    route = new Route(network, Endpoint.ofServer("127.0.0.1:" + port));
  }

  @AfterEach
  void stopGateway() {
    gateway.destroyForcibly().onExit().join();
  }

  @Test
  void aChunkedAnswerKeepsItsConnection() throws Exception {
    String large = "x".repeat(100_000);
    String chunks = "1|a|%x|%s|0|Checksum: 1||".formatted(large.length(), large);
    Response chunked = pass("/", "HTTP/1.1 200 OK|Transfer-Encoding: chunked||" + chunks);
    assertEquals(Optional.of("chunked"), chunked.header("Transfer-Encoding"));
    assertEquals("a" + large, new String(chunked.body(), UTF_8));
    assertEquals(portOf(chunked), portOf(pass("/", PLAIN)));
  }

  @Test
  void anAnswerWithoutABodyKeepsItsConnection() throws Exception {
    String port = portOf(pass("/", PLAIN));
    for (String head : List.of("204 No Content", "304 Not Modified", "503 X|Content-Length: 0")) {
      Response empty = pass("/", "HTTP/1.1 " + head + "||");
      assertTrue(head.startsWith(empty.status() + " "), head);
      assertEquals(0, empty.body().length);
      assertEquals(port, portOf(empty));
    }
    assertEquals(port, portOf(pass("/", PLAIN)));
  }

  /** No exchange is repeated, so a request on the closed connection would fail the test. */
  @Test
  void theRequestAfterConnectionCloseGetsANewConnection() throws Exception {
    String port = portOf(pass("/", PLAIN));
    CompletableFuture<Response> last = send("/last");
    CompletableFuture<Response> next = last.thenCompose(_ -> exchange("/"));
    answer(PLAIN);
    assertEquals(Optional.of("close"), last.get().header("Connection"));
    assertEquals(port, portOf(last.get()));
    answer(PLAIN);
    assertNotEquals(port, portOf(next.get()));
  }

  private Response pass(String path, String answer) throws Exception {
    CompletableFuture<Response> response = send(path);
    answer(answer);
    return response.get();
  }

  private CompletableFuture<Response> send(String path) {
    return CompletableFuture.completedFuture(path).thenComposeAsync(this::exchange, network.loop());
  }

  private CompletableFuture<Response> exchange(String path) {
    byte[] body = "{}".getBytes(UTF_8);
    var message = new Message(path, Map.of(), body, false, false, false, () -> true);
    return new Exchange(network, route, Caller.NOBODY, message).start(30_000);
  }

  /** A bar stands for the end of a line. */
  private void answer(String text) throws Exception {
    server.next().write(text.replace("|", "\r\n"));
  }

  private static String portOf(Response response) {
    return response.header("Client-Port").orElseThrow();
  }

  private static int freePort() throws IOException {
    try (var socket = new ServerSocket(0, 0, InetAddress.getLoopbackAddress())) {
      return socket.getLocalPort();
    }
  }

  private static boolean accepts(int port) throws IOException {
    try (var _ = new Socket(InetAddress.getLoopbackAddress(), port)) {
      return true;
    } catch (ConnectException _) {
      return false;
    }
  }
}
