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

/** The inside of a {@link Client}: its parts, the calls that are under way, and its shutdown. */
final class Session {
  /** Each needs a connection. What goes beyond waits among the leftovers. */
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
  private final Thread exitHook = Workers.daemons("leasehold-exit").newThread(this::awaitCleanUps);

  // The monitor guards these.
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

  /** It runs code of the application, so the event loop never calls it. */
  Caller caller() {
    return Caller.ofThisThread(callHeaders.get());
  }

  /** Headers that fail must not keep a lock held. */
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

  /** A call has a shorter limit of its own. This one holds even if the heap has run out. */
  long callMaxMs() {
    return timeoutMs + Service.ATTEMPT_MAX_MS;
  }

  /** Returns whether the shutdown has begun, at the latest after the limit. */
  boolean awaitShutdown(long limitMs) throws InterruptedException {
    return closing.await(limitMs, TimeUnit.MILLISECONDS);
  }

  /** Makes the first attempt at a clean-up. The future says false if it is left to a TTL. */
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
              // Leasehold has never been at this address, and a shutdown would wait in vain.
              boolean isMisdirected = cause instanceof UnavailableException it && it.isLasting();
              return !isMisdirected
                  && Leftovers.needsRepeat(cause)
                  && leftovers.add(resource, repeat);
            });
  }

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

  /** The hook is set only during calls, because it keeps the client from being collected. */
  private void changeExitHook(Consumer<Thread> change) {
    try {
      change.accept(exitHook);
    } catch (IllegalStateException | SecurityException ignored) {
      // The JVM is already ending, or allows no hooks. Locks work without this one.
    }
  }

  /** A program that ends right after a cancellation leaves neither a place in line nor a grant. */
  private void awaitCleanUps() {
    List<CompletableFuture<Boolean>> pending;
    synchronized (this) {
      pending =
          calls.stream().filter(call -> call.result.isDone()).map(call -> call.finished).toList();
    }
    Futures.awaitUninterruptibly(Futures.all(pending), Acquisition.CLEAN_UP_MS);
  }
}
