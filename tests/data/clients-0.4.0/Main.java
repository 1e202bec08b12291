import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import leasehold.Client;
import leasehold.DeniedException;
import leasehold.Election;
import leasehold.FakeService;
import leasehold.Fencing;
import leasehold.Guard;
import leasehold.Leader;
import leasehold.LockLostException;
import leasehold.LockRequest;
import leasehold.MultiGuard;
import leasehold.MultiLockRequest;
import leasehold.NotAcquiredException;
import leasehold.UnavailableException;

/**
 * A program written against the Java client of release 0.4.0. Never edit it: if it does not compile
 * or run, the client has broken its users.
 *
 * <p>It uses what that release added. {@code clients-0.3.0} uses the rest.
 */
public final class Main {
  private static final Duration HOUR = Duration.ofHours(1);
  private static final Duration MINUTE = Duration.ofMinutes(1);

  private Main() {}

  public static void main(String[] arguments) throws Exception {
    Client billing = Client.builder().clientId("billing").build();
    try (Client reports = Client.builder().clientId("reports").build()) {
      semaphore(billing, reports);
      severalLocks(billing, reports);
      election(billing, reports);
      futures(billing);
      deadlock(billing);
    }
    expect(billing.close(MINUTE), true);
    thrown(UnavailableException.class, billing.lock("java/a")::acquire);

    staleToken();
    proxy();
    fake();
    System.out.println("done");
  }

  private static void semaphore(Client billing, Client reports) throws Exception {
    LockRequest permit = reports.lock("java/pool").ttl(HOUR).permits(2);
    try (Guard first = billing.lock("java/pool").ttl(HOUR).permits(2).acquire();
        Guard second = permit.acquire()) {
      expect(List.of(first.slot(), second.slot()), List.of(0, 1));
      expect(permit.tryAcquire(), Optional.empty());
    }
  }

  private static void severalLocks(Client billing, Client reports) throws Exception {
    MultiLockRequest accounts =
        billing
            .lockAll(List.of("java/b", "java/a"))
            .ttl(HOUR)
            .waitUpTo(MINUTE)
            .maxHold(HOUR)
            .shedEarly()
            .metadata(Map.of("job", "7"));
    MultiLockRequest overlapping = reports.lockAll(List.of("java/0", "java/b")).ttl(HOUR).shared();
    try (MultiGuard held = accounts.acquire()) {
      held.check();
      expect(held.state(), Guard.State.HELD);
      expect(held.remaining().isZero(), false);
      expect(held.guards().get(0).resource(), "java/a");
      expect(held.get("java/a").token() < held.get("java/b").token(), true);
      expect(overlapping.tryAcquire(), Optional.empty());
    }
    MultiLockRequest.Task<RuntimeException> read = MultiGuard::check;
    overlapping.run(read);
  }

  private static void election(Client billing, Client reports) throws Exception {
    Election election = billing.election("java/leader").ttl(HOUR).metadata(Map.of("zone", "a"));
    Election.Task<String, Exception> schedule =
        term -> {
          Leader leader = reports.leader("java/leader").orElseThrow();
          expect(leader.clientId(), "billing");
          expect(leader.token(), term.token());
          return leader.metadata().get("zone");
        };
    expect(election.lead(schedule), Optional.of("a"));
    expect(election.leadAsync(schedule).get(), Optional.of("a"));
    expect(reports.leaderAsync("java/leader").get(), Optional.empty());
  }

  private static void futures(Client client) throws Exception {
    Guard guard = client.lock("java/a").ttl(HOUR).acquireAsync().get();
    guard.closeAsync().get();
    MultiGuard held = client.lockAll(List.of("java/a", "java/b")).ttl(HOUR).acquireAsync().get();
    held.closeAsync().get();
    expect(held.state(), Guard.State.LOST);
  }

  private static void deadlock(Client client) throws Exception {
    try (Guard outer = client.lock("java/outer").ttl(HOUR).acquire()) {
      LockRequest inner = client.lock("java/outer").waitUpTo(MINUTE).holding(outer);
      expect(thrown(NotAcquiredException.class, inner::acquire).code(), "would_deadlock");
      MultiLockRequest all = client.lockAll(List.of("java/outer")).waitUpTo(MINUTE).holding(outer);
      expect(thrown(NotAcquiredException.class, all::acquire).code(), "would_deadlock");
    }
  }

  private static void staleToken() {
    expect(Fencing.isStaleToken(new SQLException("stale", "LH001")), true);
    expect(Fencing.isStaleToken(new SQLException("another error")), false);
  }

  private static void proxy() throws Exception {
    Client.Builder builder = Client.builder().proxy(System.getenv("DEAD_SERVER"));
    try (Client cutOff = builder.timeout(Duration.ofMillis(100)).build()) {
      thrown(UnavailableException.class, cutOff.lock("java/a")::acquire);
    }
  }

  private static void fake() throws Exception {
    FakeService fake = new FakeService();
    LockRequest nightly = fake.client("billing").lock("nightly");
    fake.refuse("nightly");
    expect(nightly.tryAcquire(), Optional.empty());
    List<RuntimeException> refusals =
        List.of(
            new DeniedException("denied"),
            new DeniedException("denied", "forbidden", null),
            new LockLostException("lost"),
            new LockLostException("lost", "expired", null),
            new NotAcquiredException("held"),
            new NotAcquiredException("held", "held", List.of("reports"), MINUTE),
            new UnavailableException("down"),
            new UnavailableException("down", "no_leader", null));
    for (RuntimeException refusal : refusals) {
      fake.refuse("nightly", refusal);
      thrown(refusal.getClass(), nightly::acquire);
    }
    fake.allow("nightly");

    Guard guard = nightly.acquire();
    expect(fake.held(), Set.of("nightly"));
    guard.interruptOnLoss();
    thrown(InterruptedException.class, () -> loseAndWait(fake, "nightly"));

    MultiGuard held = fake.client().lockAll(List.of("a", "b")).acquire();
    held.interruptOnLoss();
    CountDownLatch told = new CountDownLatch(1);
    held.onLost(why -> told.countDown());
    thrown(InterruptedException.class, () -> loseAndWait(fake, "b"));
    told.await();
  }

  /** Only an interrupt ends it early. */
  private static Void loseAndWait(FakeService fake, String resource) throws InterruptedException {
    fake.lose(resource);
    Thread.sleep(MINUTE.toMillis());
    return null;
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
