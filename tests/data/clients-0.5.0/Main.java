import com.sun.net.httpserver.Headers;
import com.sun.net.httpserver.HttpServer;
import java.lang.module.ModuleFinder;
import java.net.InetSocketAddress;
import java.net.URL;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import leasehold.Client;
import leasehold.Guard;
import leasehold.LockRequest;

/**
 * A program written against the Java client of release 0.5.0. Never edit it: if it does not compile
 * or run, the client has broken its users.
 *
 * <p>It uses what that release added. The programs of earlier releases use the rest.
 */
public final class Main {
  private static final Duration HOUR = Duration.ofHours(1);
  private static final Duration MINUTE = Duration.ofMinutes(1);
  private static final String TRACE = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

  private Main() {}

  public static void main(String[] arguments) throws Exception {
    ThreadLocal<String> currentTrace = new ThreadLocal<>();
    Supplier<Map<String, String>> ofTheCaller = () -> Map.of("traceparent", currentTrace.get());
    Client.Builder builder =
        Client.builder().headers(Map.of("X-Api-Key", "key")).callHeaders(ofTheCaller);
    currentTrace.set(TRACE);
    try (Client client = builder.build()) {
      jobInsideItsOwnLock(client);
    }
    headersReachAGateway(builder);
    reservedHeader();
    moduleName();
    System.out.println("done");
  }

  private static void jobInsideItsOwnLock(Client client) throws Exception {
    try (Guard held = client.lock("java/nightly").ttl(HOUR).acquire()) {
      LockRequest again = client.lock("java/nightly").waitUpTo(MINUTE).holding(held);
      expect(again.tryAcquire(), Optional.empty());
      expect(again.runIfFree(MINUTE, Guard::check), false);
    }
  }

  private static void headersReachAGateway(Client.Builder builder) throws Exception {
    CompletableFuture<Headers> received = new CompletableFuture<>();
    HttpServer gateway = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    gateway.createContext("/", exchange -> received.complete(exchange.getRequestHeaders()));
    gateway.start();
    String url = "http://127.0.0.1:" + gateway.getAddress().getPort();
    try (Client client = builder.servers(url).build()) {
      client.leaderAsync("java/leader");
      Headers headers = received.get(1, TimeUnit.MINUTES);
      expect(headers.getFirst("X-Api-Key"), "key");
      expect(headers.getFirst("traceparent"), TRACE);
    } finally {
      gateway.stop(0);
    }
  }

  private static void reservedHeader() throws Exception {
    Map<String, String> reserved = Map.of("Authorization", "Bearer mine");
    thrown(IllegalArgumentException.class, () -> Client.builder().headers(reserved).build());
  }

  private static void moduleName() throws Exception {
    URL jar = Client.class.getProtectionDomain().getCodeSource().getLocation();
    ModuleFinder modules = ModuleFinder.of(Path.of(jar.toURI()));
    expect(modules.find("leasehold").isPresent(), true);
  }

  private static void expect(Object found, Object expected) {
    if (!Objects.equals(found, expected)) {
      throw new AssertionError("expected " + expected + ", found " + found);
    }
  }

  private static <E extends Exception> E thrown(Class<E> kind, Callable<?> call) throws Exception {
    try {
      call.call();
    } catch (Exception error) {
      if (kind.isInstance(error)) {
        return kind.cast(error);
      }
      throw error;
    }
    throw new AssertionError(kind.getSimpleName() + " was not thrown");
  }
}
