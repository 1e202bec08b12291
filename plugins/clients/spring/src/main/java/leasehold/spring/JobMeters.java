package leasehold.spring;

import io.micrometer.core.instrument.Counter;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Timer;
import io.micrometer.core.instrument.binder.MeterBinder;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import leasehold.Client;

/**
 * Records Micrometer meters for the ShedLock jobs that use the given clients: their requests for
 * the lock, their runs and their lost locks. Each meter has the lock's name in the tag
 * {@code lock}.
 */
final class JobMeters implements MeterBinder, Jobs.Observer, AutoCloseable {
  /**
   * Further lock names share the tag value {@code other}. An application that builds job names from
   * data would otherwise create meters without end.
   */
  static final int NAMES_MAX = 200;

  private final List<Jobs> sources;
  private final List<MeterRegistry> registries = new CopyOnWriteArrayList<>();
  private final Set<String> names = new HashSet<>();

  JobMeters(List<Client> clients) {
    sources = clients.stream().map(Jobs::of).toList();
    sources.forEach(jobs -> jobs.addObserver(this));
  }

  @Override
  public void bindTo(MeterRegistry registry) {
    registries.add(registry);
  }

  @Override
  public void onAttempt(String resource, Jobs.Outcome outcome, Duration time) {
    Timer.Builder attempts =
        Timer.builder("leasehold.job.attempts")
            .description("Requests for the lock of a scheduled job")
            .tag("lock", tagFor(resource))
            .tag("outcome", outcome.name().toLowerCase(Locale.ROOT));
    registries.forEach(registry -> attempts.register(registry).record(time));
    // Create the counter of losses at zero. An alert on its increase would miss the first loss if
    // the counter only appeared with that loss.
    registries.forEach(losses(resource)::register);
  }

  @Override
  public void onEnd(String resource, Duration time) {
    Timer.Builder runs =
        Timer.builder("leasehold.job.runs")
            .description("Runs of a scheduled job that have ended")
            .tag("lock", tagFor(resource));
    registries.forEach(registry -> runs.register(registry).record(time));
  }

  @Override
  public void onLoss(String resource) {
    registries.forEach(registry -> losses(resource).register(registry).increment());
  }

  @Override
  public void close() {
    sources.forEach(jobs -> jobs.removeObserver(this));
  }

  private Counter.Builder losses(String resource) {
    return Counter.builder("leasehold.job.losses")
        .description("Runs of a scheduled job that have lost their lock")
        .tag("lock", tagFor(resource));
  }

  private synchronized String tagFor(String resource) {
    if (names.size() < NAMES_MAX) {
      names.add(resource);
    }
    return names.contains(resource) ? resource : "other";
  }
}
