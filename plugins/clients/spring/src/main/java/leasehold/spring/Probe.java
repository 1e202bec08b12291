package leasehold.spring;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;
import leasehold.Client;
import leasehold.DeniedException;

/** Asks whether the service can serve, by a read that only a leader with a quorum answers. */
final class Probe {
  /** A healthy service answers much sooner, also on a new connection. */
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
   * A slow read is not cancelled, so that the client gets to pass over a frozen server. Checks
   * share it, so that they do not pile up in an outage.
   */
  private synchronized CompletableFuture<?> currentRead() {
    if (read.isDone()) {
      // The prefix of the jobs is within the credential's scope, so the service logs no denial.
      read = client.leaderAsync(Jobs.of(client).prefix() + "health");
    }
    return read;
  }

  /** The service has answered and knows the credential. */
  private static boolean isOutOfScope(Throwable error) {
    return error instanceof DeniedException denial && denial.code().equals("forbidden");
  }
}
