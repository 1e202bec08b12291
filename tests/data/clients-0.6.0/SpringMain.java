import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Objects;
import leasehold.Client;
import leasehold.RecentGrant;
import leasehold.spring.LeaseholdLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;

/**
 * A program written against the Spring Boot starter of release 0.6.0. Never edit it: if it does not
 * compile or run, the starter has broken its users.
 *
 * <p>That release added no public name, but its instances read the date of a job's last tick from
 * the grants that other instances leave. So later starters must go on writing that date.
 */
public final class SpringMain {
  private static final Duration HOUR = Duration.ofHours(1);

  /** Only a job whose {@code lockAtLeastFor} is below a minute notes its ticks. */
  private static final Duration AT_LEAST = Duration.ofSeconds(50);

  private SpringMain() {}

  public static void main(String[] arguments) throws Exception {
    try (Client client = Client.builder().build()) {
      dateOfTheLastTick(client);
    }
    System.out.println("done");
  }

  private static void dateOfTheLastTick(Client client) throws Exception {
    LockProvider provider = new LeaseholdLockProvider(client, "spring/");
    Instant began = Instant.now();
    provider.lock(new LockConfiguration(began, "report", HOUR, AT_LEAST)).orElseThrow().unlock();

    Instant noted = dateIn(client.recentGrants("spring/report#just-ran"), true);
    expect(Duration.between(began, noted).abs().compareTo(HOUR) < 0, true);

    // A check without a date would make the reader suspect a run by an older starter.
    Instant checked = dateIn(client.recentGrants("spring/report#at-least"), false);
    expect(checked, noted);
  }

  /** A marker's shared grants set it, and its exclusive grants check whether it is set. */
  private static Instant dateIn(List<RecentGrant> grants, boolean isShared) {
    RecentGrant newest =
        grants.stream().filter(grant -> grant.isShared() == isShared).findFirst().orElseThrow();
    return Instant.parse(newest.metadata().get("tick"));
  }

  private static void expect(Object found, Object expected) {
    if (!Objects.equals(found, expected)) {
      throw new AssertionError("expected " + expected + ", found " + found);
    }
  }
}
