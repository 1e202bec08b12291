import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import javax.net.ssl.SSLContext;
import leasehold.Client;
import leasehold.DeniedException;
import leasehold.Guard;
import leasehold.LeaseholdException;
import leasehold.LockLostException;
import leasehold.LockRequest;
import leasehold.NotAcquiredException;
import leasehold.UnavailableException;

/**
 * A program written against the Java client of release 0.3.0. Never edit it: if it does not compile
 * or run, the client has broken its users.
 */
public final class Main {
  private static final Duration HOUR = Duration.ofHours(1);
  private static final Duration MINUTE = Duration.ofMinutes(1);

  private interface Call {
    void run() throws InterruptedException;
  }

  public static void main(String[] arguments) throws Exception {
    Path secretFile = Path.of(System.getenv("LEASEHOLD_CREDENTIAL_FILE"));
    Client billing =
        Client.builder()
            .servers(System.getenv("LEASEHOLD_SERVER"))
            .clientId("billing")
            .credentialFile(secretFile)
            .caFile(Path.of(System.getenv("LEASEHOLD_SERVER_CA")))
            .timeout(MINUTE)
            .build();
    Client reports = Client.builder().clientId("reports").credential(Files.readString(secretFile)).build();
    exclusive(billing, reports);
    shared(billing, reports);
    scheduledJob(billing, reports);
    loss(Client.create());
    refusals(billing, SSLContext.getDefault());
    System.out.println("done");
  }

  private static void exclusive(Client billing, Client reports) throws InterruptedException {
    LockRequest request = billing.lock("java/invoice").ttl(HOUR).waitUpTo(MINUTE).shedEarly();
    long token;
    try (Guard guard = request.metadata(Map.of("job", "7")).acquire()) {
      guard.check();
      token = guard.token();
      expect(guard.resource(), "java/invoice");
      expect(advice(guard.state()), "work");
      expect(guard.remaining().isZero(), false);
      expect(guard.headers().get("Fencing-Token"), Long.toString(token));

      NotAcquiredException held = thrown(NotAcquiredException.class, reports.lock("java/invoice")::acquire);
      expect(held.code(), "held");
      expect(held.holders(), List.of("billing"));
      expect(reports.lock("java/invoice").tryAcquire(), Optional.empty());
    }
    try (Guard successor = reports.lock("java/invoice").ttl(HOUR).tryAcquire().orElseThrow()) {
      expect(successor.token() > token, true);
    }
  }

  private static String advice(Guard.State state) {
    return switch (state) {
      case HELD -> "work";
      case UNCERTAIN -> "finish";
      case LOST -> "stop";
    };
  }

  private static void shared(Client billing, Client reports) throws InterruptedException {
    try (Guard first = billing.lock("java/ledger").ttl(HOUR).shared().acquire();
        Guard second = reports.lock(first.resource()).ttl(HOUR).shared().acquire()) {
      expect(second.headers().get("Fencing-Mode"), "shared");
    }
  }

  private static void scheduledJob(Client billing, Client reports) throws InterruptedException {
    LockRequest.Task<RuntimeException> task = Guard::check;
    Duration atLeast = Duration.ofMinutes(10);
    expect(billing.lock("java/nightly").runIfFree(atLeast, task), true);
    expect(reports.lock("java/nightly").runIfFree(atLeast, task), false);
  }

  private static void loss(Client client) throws InterruptedException {
    Guard guard = client.lock("java/brief").ttl(HOUR).maxHold(Duration.ofMillis(200)).acquire();
    CompletableFuture<LockLostException> loss = new CompletableFuture<>();
    guard.onLost(loss::complete);
    loss.join();
    expect(advice(guard.state()), "stop");
    thrown(LockLostException.class, guard::close);
  }

  private static void refusals(Client client, SSLContext tls) throws InterruptedException {
    LeaseholdException denied = thrown(DeniedException.class, client.lock("outside/1")::acquire);
    expect(denied.code(), "forbidden");
    expect(denied.retryAfter(), Duration.ZERO);
    thrown(IllegalArgumentException.class, () -> client.lock("java/invoice").waitUpTo(MINUTE.negated()));

    Client.Builder builder = Client.builder().servers(System.getenv("DEAD_SERVER")).sslContext(tls);
    Client cutOff = builder.timeout(Duration.ofMillis(100)).build();
    thrown(UnavailableException.class, cutOff.lock("java/invoice")::acquire);
  }

  private static void expect(Object found, Object expected) {
    if (!expected.equals(found)) {
      throw new AssertionError("expected " + expected + ", found " + found);
    }
  }

  private static <E extends RuntimeException> E thrown(Class<E> kind, Call call) throws InterruptedException {
    try {
      call.run();
    } catch (RuntimeException error) {
      if (kind.isInstance(error)) {
        return kind.cast(error);
      }
      throw error;
    }
    throw new AssertionError("no " + kind.getSimpleName() + " was thrown");
  }
}
