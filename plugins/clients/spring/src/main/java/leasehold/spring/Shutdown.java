package leasehold.spring;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import leasehold.Client;
import org.springframework.beans.factory.config.DestructionAwareBeanPostProcessor;

/**
 * Acts when Spring destroys a {@link Client} bean: it notes the shutdown for that client's ShedLock
 * jobs, and closes the client if the starter has made it. It logs each job that is left running.
 */
final class Shutdown implements DestructionAwareBeanPostProcessor {
  private static final System.Logger LOG = System.getLogger("leasehold");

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
    boolean isOurs = name.equals(LeaseholdAutoConfiguration.CLIENT_BEAN);
    if (isOurs && !client.close(CLOSE_LIMIT)) {
      warnOfLocksLeft(runs);
    }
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
