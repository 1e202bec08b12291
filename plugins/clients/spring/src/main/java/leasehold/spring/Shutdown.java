package leasehold.spring;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import leasehold.Client;
import org.springframework.beans.factory.config.DestructionAwareBeanPostProcessor;

/**
 * Prepares the jobs of each client bean for its end, and closes the starter's own client.
 *
 * <p>A closing client refuses new locks. So the jobs that still run get their markers just before,
 * and then need nothing but a release.
 */
final class Shutdown implements DestructionAwareBeanPostProcessor {
  private static final System.Logger LOG = System.getLogger("leasehold");

  /** The client's default time-out. Only an outage uses it up, and no lock could be freed then. */
  private static final Duration MARKERS_LIMIT = Duration.ofSeconds(15);

  /** Fits into the 10 s that Docker leaves between SIGTERM and SIGKILL. */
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
