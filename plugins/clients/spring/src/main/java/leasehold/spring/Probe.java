package leasehold.spring;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;
import leasehold.Client;
import leasehold.DeniedException;

/**
 * The health check of the lock service, for Spring Boot's health endpoint. It reads the holder of
 * an arbitrary lock. Only a cluster whose leader has a quorum answers such a read, so an answer
 * shows that the service is working, and that it accepts the client's credential.
 */
final class Probe {
  /** How long a check waits. A healthy service answers much sooner, even on a new connection. */
  private static final Duration LIMIT = Duration.ofSeconds(1);

  private final Client client;
  private CompletableFuture<?> read = CompletableFuture.completedFuture(null);

  Probe(Client client) {
    this.client = client;
  }

  /** What is wrong, or empty if all is well. */
  Optional<String> findProblem() {
    try {
      currentRead().get(LIMIT.toMillis(), MILLISECONDS);
      return Optional.empty();
    } catch (TimeoutException timeout) {
      return Optional.of("no server has answered within " + LIMIT.toSeconds() + " s");
    } catch (ExecutionException failure) {
      Throwable error = failure.getCause();
      return isOutOfScope(error) ? Optional.empty() : Optional.of(error.toString());
    } catch (RuntimeException error) {
      return Optional.of(error.toString());
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
      return Optional.of("the check was interrupted");
    }
  }

  /**
   * The read that is under way, or a new read. A slow read is not cancelled, so that the client's
   * own timeout can move it from a frozen server to another. Checks share the read, so that reads
   * do not pile up in an outage.
   */
  private synchronized CompletableFuture<?> currentRead() {
    if (read.isDone()) {
      // The credential covers names with the jobs' prefix. Another name could make the service log
      // a denial for each check.
      read = client.leaderAsync(Jobs.of(client).prefix() + "health");
    }
    return read;
  }

  /**
   * Whether the credential merely may not read this lock. That counts as healthy, because the
   * service has answered and has recognised the credential.
   */
  private static boolean isOutOfScope(Throwable error) {
    return error instanceof DeniedException denial && denial.code().equals("forbidden");
  }
}
