package leasehold;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** The request to run a task while this instance leads. Each setter changes it, and returns it. */
public final class Election {
  /** The work of a leader. */
  @FunctionalInterface
  public interface Task<T, E extends Exception> {
    /** Works until it is done or interrupted. The guard's token is the term. It may return null. */
    T run(Guard guard) throws E, InterruptedException;
  }

  /** By this pair the service knows a standby, and raises no alert for its wait. */
  static final String METADATA_KEY = "leasehold.election";

  private final Session session;
  private final LockRequest request;

  Election(Session session, String resource) {
    this.session = session;
    request = new LockRequest(session, Names.checked(resource));
    request.waitUpTo(Duration.ofMillis(Millis.FOR_EVER));
    metadata(Map.of());
  }

  /** Another instance leads this long after this process has died. 10 s by default. */
  public Election ttl(Duration ttl) {
    request.ttl(ttl);
    return this;
  }

  /** Pairs that {@link Client#leader} shows, such as the address of this instance. */
  public Election metadata(Map<String, String> metadata) {
    Map<String, String> marked = new HashMap<>(metadata);
    marked.put(METADATA_KEY, "true");
    request.metadata(marked);
    return this;
  }

  /**
   * Waits for the lock, through any outage, and runs the task on a new thread. At a loss it
   * interrupts the task, waits for its end, and stands again. If the task ends while it leads, the
   * lock is freed and the call ends with the task's result or error.
   *
   * <p>An interrupt of the caller and {@link Client#close} interrupt the task too, and free the
   * lock as soon as it has ended.
   *
   * @return the task's result, or empty if that is null or the client is closed
   * @throws DeniedException if the credential is refused, or a policy denies it before the first
   *     term and within the client's timeout
   * @throws NotAcquiredException if the wait would deadlock with a lock of the caller
   * @throws UnavailableException if the client has met nothing but bad certificates, or servers
   *     that are not Leasehold
   */
  public <T, E extends Exception> Optional<T> lead(Task<T, E> task) throws E, InterruptedException {
    return new Campaign<>(session, request.blockingOptions(), task).run();
  }

  /** Runs {@link #lead} on a daemon thread, which cancelling this future or a stage interrupts. */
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
