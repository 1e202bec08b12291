import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import leasehold.Client;
import leasehold.FakeService;
import leasehold.Guard;
import leasehold.RecentGrant;

/**
 * A program written against the Java client of release 0.6.0. Never edit it: if it does not compile
 * or run, the client has broken its users.
 *
 * <p>It uses what that release added. The programs of earlier releases use the rest.
 */
public final class Main {
  private static final Duration HOUR = Duration.ofHours(1);

  private Main() {}

  public static void main(String[] arguments) throws Exception {
    try (Client client = Client.builder().build()) {
      recentGrants(client);
    }
    clockTokens();
    System.out.println("done");
  }

  private static void recentGrants(Client client) throws Exception {
    String resource = "java/report";
    expect(client.recentGrants(resource), List.of());

    Map<String, String> metadata = Map.of("run", "first");
    Guard ended = client.lock(resource).ttl(HOUR).metadata(metadata).acquire();
    ended.close();
    try (Guard live = client.lock(resource).ttl(HOUR).shared().acquire()) {
      List<RecentGrant> grants = client.recentGrants(resource);
      expect(grants.size(), 2);
      expect(grants.get(0), new RecentGrant(live.token(), true, Map.of()));
      expect(grants.get(1).token(), ended.token());
      expect(grants.get(1).isShared(), false);
      expect(grants.get(1).metadata(), metadata);
      boolean isComplete = grants.size() < RecentGrant.COUNT_MAX;
      expect(isComplete, true);
    }
  }

  private static void clockTokens() throws Exception {
    long first = firstTokenOf(FakeService.withClockTokens());
    long second = firstTokenOf(FakeService.withClockTokens());
    Instant date = Instant.EPOCH.plus(first, ChronoUnit.MICROS);
    expect(Duration.between(date, Instant.now()).abs().compareTo(HOUR) < 0, true);
    expect(second > first, true);
    expect(firstTokenOf(new FakeService()), 1L);
  }

  private static long firstTokenOf(FakeService fake) throws Exception {
    try (Client client = fake.client();
        Guard guard = client.lock("java/invoice").acquire()) {
      return guard.token();
    }
  }

  private static void expect(Object found, Object expected) {
    if (!Objects.equals(found, expected)) {
      throw new AssertionError("expected " + expected + ", found " + found);
    }
  }
}
