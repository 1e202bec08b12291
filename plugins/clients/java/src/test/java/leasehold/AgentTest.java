package leasehold;

import static java.time.Duration.ofHours;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;

/** A web application under OpenTelemetry's agent takes a lock for each request that it gets. */
@EnabledIfEnvironmentVariable(named = "LEASEHOLD_FULL", matches = "1")
class AgentTest extends WithServer {
  /** A burst of this size forms a batch, unless its calls must go alone. */
  private static final int BURST = Transport.TURNS_MAX;

  private final HttpClient browser = HttpClient.newHttpClient();
  private int visits;
  private Process application;
  private String url;

  @BeforeEach
  void startApplication() throws IOException {
    String[] classPath = System.getProperty("java.class.path").split(File.pathSeparator);
    String agent =
        Arrays.stream(classPath)
            .filter(it -> it.contains("opentelemetry-javaagent"))
            .findAny()
            .get();
    List<String> command = new ArrayList<>();
    command.add(Path.of(System.getProperty("java.home"), "bin", "java").toString());
    command.addAll(List.of("-XX:TieredStopAtLevel=1", "-javaagent:" + agent));
    for (String signal : List.of("traces", "metrics", "logs")) {
      command.add("-Dotel." + signal + ".exporter=none");
    }
    command.add("-Dotel.propagators=tracecontext,baggage,ottrace");
    command.addAll(List.of("-cp", String.join(File.pathSeparator, classPath)));
    command.addAll(List.of(Application.class.getName(), server.url()));
    application =
        new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.DISCARD).start();
    BufferedReader output = application.inputReader();
    url = "http://127.0.0.1:" + output.readLine();
  }

  @AfterEach
  void stopApplication() {
    application.destroyForcibly();
  }

  @Test
  void eachAttemptHasItsCallersTraceAndARenewalOrARepeatHasNone() throws Exception {
    String first = visit("/acquire/a");
    expect(first).refuse(503, "no_leader");
    expect(first).refuse(409, "wait_timeout");
    var wait = expect(first);

    String second = visit("/acquire/b");
    expect(second).grantAndExpectRenewal();
    expectNoCaller().confirmRenewal();
    wait.refuse(503, "no_leader");
    expect(first).refuse(403, "forbidden");
    expect(first).confirmWithdrawal();

    String third = visit("/release/b");
    expect(third).refuse(503, "no_leader");
    expect(third).answer(404, Map.of());
    expectNoCaller().confirmRelease();
  }

  @Test
  void onlyCallsOutsideATraceAreCombined() throws Exception {
    String trace = visit("/burst/traced");
    List<ScriptedServer.Call> traced = new ArrayList<>();
    for (int n = 0; n < BURST; n++) {
      traced.add(expect(trace));
      assertEquals("/v1/acquire-lock", traced.getLast().path());
    }
    for (var call : traced) {
      call.grant();
    }

    visit("/burst-outside/untraced");
    int combined = 0;
    for (int calls = 0; calls < BURST; ) {
      var call = expectNoCaller();
      int operations = call.body().list("operations").size();
      combined += operations;
      calls += Math.max(operations, 1);
    }
    assertTrue(combined > 0);
  }

  /** The format ottrace copies baggage into a header without escaping it. */
  @Test
  void baggageIsPassedOnUnlessItHasALineBreak() throws Exception {
    var call = expect(visit("/acquire/a", "baggage", "good=1,bad=1%0D%0AForged%3A%201"));
    assertEquals("1", call.headers().get("ot-baggage-good"));
    assertFalse(call.headers().containsKey("Forged"));
  }

  /** Returns the id of the visit's trace. */
  private String visit(String path, String... headers) {
    String trace = "%032x".formatted(++visits);
    HttpRequest.Builder request = HttpRequest.newBuilder(URI.create(url + path));
    request.header("traceparent", "00-" + trace + "-0000000000000001-01");
    if (headers.length > 0) {
      request.headers(headers);
    }
    // A GET would be repeated when the application fails.
    request.POST(HttpRequest.BodyPublishers.noBody());
    browser.sendAsync(request.build(), BodyHandlers.discarding());
    return trace;
  }

  private ScriptedServer.Call expect(String trace) throws InterruptedException {
    var call = server.next();
    assertEquals(trace, traceOf(call), call::toString);
    return call;
  }

  private ScriptedServer.Call expectNoCaller() throws InterruptedException {
    var call = server.next();
    assertFalse(call.headers().containsKey("traceparent"), call::toString);
    return call;
  }

  private static String traceOf(ScriptedServer.Call call) {
    return call.headers().getOrDefault("traceparent", "00-none").split("-")[1];
  }

  /** This application has no code for tracing. */
  static final class Application {
    private static final Map<String, CompletableFuture<Guard>> GUARDS = new ConcurrentHashMap<>();

    public static void main(String[] arguments) throws IOException {
      Client client = Client.builder().servers(arguments[0]).build();
      HttpServer web = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
      web.setExecutor(Executors.newCachedThreadPool());
      web.createContext("/acquire/", visit -> acquire(client, lockOf(visit)));
      web.createContext("/release/", visit -> release(lockOf(visit)));
      web.createContext("/burst/", visit -> burst(client, lockOf(visit)));
      // The agent passes no trace on to a plain thread.
      web.createContext(
          "/burst-outside/", visit -> new Thread(() -> burst(client, lockOf(visit))).start());
      web.start();
      System.out.println(web.getAddress().getPort());
    }

    private static String lockOf(HttpExchange visit) {
      return visit.getRequestURI().getPath().split("/")[2];
    }

    private static void acquire(Client client, String name) throws IOException {
      try {
        guard(name).complete(client.lock(name).waitUpTo(ofHours(1)).acquire());
      } catch (InterruptedException interrupt) {
        throw new IOException(interrupt);
      }
    }

    private static void burst(Client client, String prefix) {
      for (int n = 0; n < BURST; n++) {
        client.lock(prefix + n).acquireAsync();
      }
    }

    private static void release(String name) {
      guard(name).join().close();
    }

    private static CompletableFuture<Guard> guard(String name) {
      return GUARDS.computeIfAbsent(name, key -> new CompletableFuture<>());
    }
  }
}
