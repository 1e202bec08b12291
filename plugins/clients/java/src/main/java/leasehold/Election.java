package leasehold;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * A request to run a task on only one instance of an application at a time. The instance that holds
 * the election's lock is the leader, and the others wait for the lock as standbys. One period of
 * holding the lock is a term.
 *
 * <p>Each setter changes this request, and returns it.
 */
public final class Election {
  /** The work of a leader. */
  @FunctionalInterface
  public interface Task<T, E extends Exception> {
    /**
     * Works until it is done or its thread is interrupted, and may return null. The guard's token
     * numbers the term, and is higher than that of every earlier leader.
     */
    T run(Guard guard) throws E, InterruptedException;
  }

  /** This metadata key marks a waiter as a standby, so the service raises no alert for its wait. */
  static final String METADATA_KEY = "leasehold.election";

  private final Session session;
  private final LockRequest request;

  Election(Session session, String resource) {
    this.session = session;
    request = new LockRequest(session, Names.checked(resource));
    request.waitUpTo(Duration.ofMillis(Millis.FOR_EVER));
    metadata(Map.of());
  }

  /** Sets the lock's TTL: how long a leader that has died can keep the lock. 10 s by default. */
  public Election ttl(Duration ttl) {
    request.ttl(ttl);
    return this;
  }

  /**
   * Sets key-value pairs that {@link Client#leader} shows, such as the address of this instance.
   */
  public Election metadata(Map<String, String> metadata) {
    Map<String, String> marked = new HashMap<>(metadata);
    marked.put(METADATA_KEY, "true");
    request.metadata(marked);
    return this;
  }

  /**
   * Waits for the lock, through any outage, and runs the task on a new thread. If the lock is lost,
   * this method interrupts the task, waits for it to end, and then waits for the lock again. If the
   * task ends while this instance leads, the lock is released, and the call ends with the task's
   * result or error.
   *
   * <p>An interrupt of the caller and {@link Client#close} interrupt the task too, and release the
   * lock as soon as the task has ended.
   *
   * @return the task's result, or empty if that is null or the client is closed
   * @throws DeniedException if the credential is refused, or if a policy denies the request before
   *     the first term and within the client's timeout
   * @throws NotAcquiredException if the wait would deadlock with a lock of the caller
   * @throws UnavailableException if the client has met nothing but bad certificates, or servers
   *     that are not Leasehold
   */
  public <T, E extends Exception> Optional<T> lead(Task<T, E> task) throws E, InterruptedException {
    return new Campaign<>(session, request.blockingOptions(), task).run();
  }

  /**
   * Runs {@link #lead} on a daemon thread. Cancelling the future, or a stage derived from it,
   * interrupts the task and leaves the election.
   */
  public <T> CompletableFuture<Optional<T>> leadAsync(Task<T, Exception> task) {
    var campaign = new Campaign<>(session, request.asyncOptions(), task);
    CompletableFuture<Optional<T>> outcome = new CompletableFuture<>();
    Thread thread = Futures.onNewThread("leasehold-election", campaign::run, outcome);
    CompletableFuture<Optional<T>> result = new WaitFuture<>();
    Futures.step(result, outcome, result::complete);
    Futures.always(
        result,
        () -> {
          if (!outcome.isDone()) {
            thread.interrupt();
          }
        });
    return result;
  }
}
