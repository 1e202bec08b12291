package leasehold;

import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * The state behind a {@link Client}, which its requests and guards share: the threads, the service,
 * the keeper that renews the locks, and the calls that are under way.
 *
 * <p>The session also runs the shutdown. That aborts the calls, tells all work to stop, and waits
 * for the releases and the clean-ups. A clean-up withdraws an acquire that has failed or was
 * cancelled, so that it leaves neither a place in a queue nor a grant.
 */
final class Session {
  /**
   * This many clean-ups may run at once, because each needs a connection. Further clean-ups are
   * queued in {@link Leftovers}, which sends one at a time.
   */
  private static final int CLEAN_UPS_MAX = 1_024;

  final EventLoop loop;
  final Workers workers;
  final Service service;
  final Keeper keeper;
  final TaskLocks taskLocks = new TaskLocks();
  final String clientId;
  final long timeoutMs;

  private final Leftovers leftovers;
  private final Supplier<Map<String, String>> callHeaders;
  private final Semaphore cleanUps = new Semaphore(CLEAN_UPS_MAX);
  private final CountDownLatch closing = new CountDownLatch(1);

  /** Delays the JVM's exit briefly, so that the clean-ups that are under way can finish. */
  private final Thread exitHook = Workers.daemons("leasehold-exit").newThread(this::awaitCleanUps);

  // The monitor guards these two fields. `shutdown` is null until the shutdown begins.
  private final Set<Call<?>> calls = new HashSet<>();
  private CompletableFuture<Boolean> shutdown;

  Session(
      EventLoop loop,
      Workers workers,
      Service service,
      String clientId,
      long timeoutMs,
      Supplier<Map<String, String>> callHeaders) {
    this.callHeaders = callHeaders;
    this.loop = loop;
    this.workers = workers;
    this.service = service;
    this.clientId = clientId;
    this.timeoutMs = timeoutMs;
    leftovers = new Leftovers(loop);
    keeper = new Keeper(loop, service, leftovers);
  }

  /**
   * Captures the headers and the trace context for a call from this thread. It runs the
   * application's supplier of headers, so the event loop must never call it.
   */
  Caller caller() {
    return Caller.ofThisThread(callHeaders.get());
  }

  /**
   * Like {@link #caller}, but never throws, because a faulty supplier must not keep a lock held.
   */
  Caller releasingCaller() {
    try {
      return caller();
    } catch (RuntimeException | Error error) {
      loop.log().warn("a release goes without its call headers: " + error);
      return Caller.NOBODY;
    }
  }

  CompletableFuture<Guard> acquire(Acquisition.Options options, Executor delivery) {
    return submit(new Acquisition(this, options, delivery));
  }

  <T> CompletableFuture<T> submit(Call<T> call) {
    Futures.within(call.result, () -> start(call));
    return call.result;
  }

  /**
   * How long a blocked thread waits for a call, beyond the wait for the lock. The call's own
   * deadline is earlier, but an OutOfMemoryError can drop the callback that reports it.
   */
  long callMaxMs() {
    return timeoutMs + Service.ATTEMPT_MAX_MS;
  }

  /** Waits up to the limit for the shutdown to begin, and returns whether it has. */
  boolean awaitShutdown(long limitMs) throws InterruptedException {
    return closing.await(limitMs, TimeUnit.MILLISECONDS);
  }

  /**
   * Makes the first try at a clean-up, and queues it for repeats if that meets an outage. The
   * future is true if the acquire is gone or the repeats are queued, and false if a grant may be
   * left to expire after its TTL.
   */
  CompletableFuture<Boolean> cleanUp(
      String resource, Caller caller, Function<Caller, CompletableFuture<?>> withdraw) {
    Supplier<CompletableFuture<?>> repeat = () -> withdraw.apply(Caller.NOBODY);
    if (!cleanUps.tryAcquire()) {
      return CompletableFuture.completedFuture(leftovers.add(resource, repeat));
    }
    return withdraw
        .apply(caller)
        .handle(
            (done, error) -> {
              cleanUps.release();
              Throwable cause = Futures.unwrap(error);
              if (Leftovers.showsNoGrant(cause)) {
                return true;
              }
              String message = "withdrawing an abandoned acquire of %s failed: %s";
              loop.log().warn(message.formatted(Json.write(resource), cause.getMessage()));
              // If no attempt has ever reached Leasehold, the address is probably wrong. Repeats
              // could not succeed, and would only hold up the shutdown.
              boolean isMisdirected = cause instanceof UnavailableException it && it.isLasting();
              return !isMisdirected
                  && Leftovers.needsRepeat(cause)
                  && leftovers.add(resource, repeat);
            });
  }

  /**
   * Shuts down, waits up to the limit, and returns whether everything was released in that time.
   */
  boolean close(long limitMs) {
    CompletableFuture<Boolean> freed = beginShutdown();
    boolean isInTime = Futures.awaitUninterruptibly(freed, limitMs);
    keeper.abandonAll();
    loop.execute(leftovers::close);
    loop.execute(service::close);
    workers.retire();
    return isInTime && freed.join();
  }

  private synchronized CompletableFuture<Boolean> beginShutdown() {
    if (shutdown == null) {
      closing.countDown();
      List<Call<?>> pending = List.copyOf(calls);
      var cleanedUp = Futures.allTrue(pending.stream().map(call -> call.finished).toList());
      pending.forEach(call -> call.abort(UnavailableException::closed));
      var ended = Futures.allTrue(List.of(keeper.stopAll(), cleanedUp));
      var repeated = ended.thenComposeAsync(done -> leftovers.freed(), loop);
      shutdown = Futures.allTrue(List.of(ended, repeated));
    }
    return shutdown;
  }

  private synchronized void start(Call<?> call) {
    if (shutdown != null) {
      throw UnavailableException.closed();
    }
    loop.execute(call::start);
    if (calls.isEmpty()) {
      changeExitHook(Runtime.getRuntime()::addShutdownHook);
    }
    calls.add(call);
    Futures.always(call.finished, () -> forget(call));
  }

  private synchronized void forget(Call<?> call) {
    calls.remove(call);
    if (calls.isEmpty()) {
      changeExitHook(Runtime.getRuntime()::removeShutdownHook);
    }
  }

  /**
   * Adds or removes the JVM's shutdown hook. The hook is registered only while calls are under way,
   * because it keeps the client from being garbage-collected.
   */
  private void changeExitHook(Consumer<Thread> change) {
    try {
      change.accept(exitHook);
    } catch (IllegalStateException _) {
      // The JVM is already ending, or allows no hooks. Locks work without this one.
    }
  }

  /**
   * The shutdown hook: waits briefly for the clean-ups of calls that have failed or were cancelled.
   * A program that exits right after a cancellation could otherwise leave a waiter or a grant.
   */
  private void awaitCleanUps() {
    List<CompletableFuture<Boolean>> pending;
    synchronized (this) {
      pending =
          calls.stream().filter(call -> call.result.isDone()).map(call -> call.finished).toList();
    }
    Futures.awaitUninterruptibly(Futures.all(pending), Acquisition.CLEAN_UP_MS);
  }
}
