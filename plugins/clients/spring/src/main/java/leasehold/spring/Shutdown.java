package leasehold.spring;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import leasehold.Client;
import org.springframework.beans.factory.config.DestructionAwareBeanPostProcessor;

/**
 * Acts when Spring destroys a {@link Client} bean: it prepares that client's running ShedLock jobs
 * for the shutdown, and then closes the client if the starter has made it.
 *
 * <p>A job that ends early needs a marker, which is a second lock that enforces the rest of its
 * {@code lockAtLeastFor}. A closing client refuses new locks, so the job would get no marker, and
 * its own lock would stay held for {@code lockAtMostFor}. Therefore the running jobs get their
 * markers just before the client closes, and then need nothing but a release.
 */
final class Shutdown implements DestructionAwareBeanPostProcessor {
  private static final System.Logger LOG = System.getLogger("leasehold");

  /**
   * How long the shutdown waits for the markers. It is the client's default timeout, which only an
   * outage uses up, and during an outage no lock could be released anyway.
   */
  private static final Duration MARKERS_LIMIT = Duration.ofSeconds(15);

  /**
   * How long jobs get to end. It fits into the 10 s that Docker leaves between SIGTERM and SIGKILL.
   */
  private static final Duration CLOSE_LIMIT = Duration.ofSeconds(5);

  @Override
  public boolean requiresDestruction(Object bean) {
    return bean instanceof Client;
  }

  @Override
  public void postProcessBeforeDestruction(Object bean, String name) {
    Client client = (Client) bean;
    List<Run> runs = Jobs.of(client).beginClosing();
    prepare(runs);
    boolean isOurs = name.equals(LeaseholdAutoConfiguration.CLIENT_BEAN);
    if (isOurs && !client.close(CLOSE_LIMIT)) {
      warnOfLocksLeft(runs);
    }
  }

  private static void prepare(List<Run> runs) {
    var attempts = runs.stream().map(Run::prepareForShutdown).toArray(CompletableFuture<?>[]::new);
    CompletableFuture.allOf(attempts)
        .completeOnTimeout(null, MARKERS_LIMIT.toMillis(), MILLISECONDS)
        .join();
  }

  private static void warnOfLocksLeft(List<Run> runs) {
    LOG.log(Level.WARNING, "the client has closed, and some locks stay held until their TTL ends");
    for (Run run : runs) {
      if (!run.hasEnded()) {
        LOG.log(
            Level.WARNING,
            "the job of the lock \""
                + run.resource()
                + "\" is still running, so it stays locked for up to lockAtMostFor."
                + " To wait for jobs, set spring.task.scheduling.shutdown.await-termination"
                + " and await-termination-period");
      }
    }
  }
}
