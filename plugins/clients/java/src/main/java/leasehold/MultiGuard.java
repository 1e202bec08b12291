package leasehold;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;

/**
 * Several locks that are held together, from {@link Client#lockAll}. Each has its own {@link Guard}
 * and token. The set counts as lost as soon as any of its locks is lost. Any thread may use it.
 */
public final class MultiGuard implements AutoCloseable {
  private record Release(Guard guard, CompletableFuture<Void> done) {}

  private final Session session;
  private final List<Guard> guards;

  MultiGuard(Session session, List<Guard> guards) {
    this.session = session;
    this.guards = List.copyOf(guards);
  }

  /**
   * The guards in the order in which the locks were taken. Show their tokens to storage in this
   * order too.
   */
  public List<Guard> guards() {
    return guards;
  }

  /**
   * The guard of one lock, from which you get that lock's token.
   *
   * @throws IllegalArgumentException if the request did not name the lock
   */
  public Guard get(String resource) {
    for (Guard guard : guards) {
      if (guard.resource().equals(resource)) {
        return guard;
      }
    }
    List<String> names = guards.stream().map(Guard::resource).toList();
    throw new IllegalArgumentException(
        "the resource "
            + Json.write(resource)
            + " is not one of the acquired locks "
            + Json.write(names));
  }

  /** How long all locks are certain to last from now. */
  public Duration remaining() {
    return Collections.min(guards.stream().map(Guard::remaining).toList());
  }

  /** The worst state among the locks. */
  public Guard.State state() {
    return Collections.max(guards.stream().map(Guard::state).toList());
  }

  /** Throws {@link LockLostException} unless every lock is valid now. */
  public void check() {
    guards.forEach(Guard::check);
  }

  /**
   * Calls the callback once, on another thread, when the first lock is lost. The other locks stay
   * held until this guard is closed.
   */
  public void onLost(Consumer<? super LockLostException> callback) {
    Objects.requireNonNull(callback, "callback");
    AtomicBoolean isReported = new AtomicBoolean();
    Consumer<LockLostException> once =
        loss -> {
          if (!isReported.getAndSet(true)) {
            callback.accept(loss);
          }
        };
    guards.forEach(guard -> guard.onLost(once));
  }

  /** Interrupts the calling thread whenever a lock is lost, but never once they are closed. */
  public void interruptOnLoss() {
    guards.forEach(Guard::interruptOnLoss);
  }

  /** Calls {@link Guard#fail} for every lock. */
  public void fail() {
    guards.forEach(Guard::fail);
  }

  /** Releases every lock as {@link Guard#close} does, and then throws if any of them was lost. */
  @Override
  public void close() {
    List<Release> releases = beginClose(session.releasingCaller());
    Futures.awaitUninterruptibly(endOf(releases), Guard.CLOSE_MAX_MS);
    finishClose(releases);
  }

  /** Like {@link #close}, without blocking. Cancelling the future does not stop the releases. */
  public CompletableFuture<Void> closeAsync() {
    return closeOn(session.workers.completions(), session.releasingCaller());
  }

  /** Releases every lock without blocking. {@code delivery} completes the returned future. */
  CompletableFuture<Void> closeOn(Executor delivery, Caller caller) {
    List<Release> releases = beginClose(caller);
    return endOf(releases).thenRunAsync(() -> finishClose(releases), delivery);
  }

  private List<Release> beginClose(Caller caller) {
    List<Release> releases = new ArrayList<>();
    for (Guard guard : guards) {
      if (guard.markClosed()) {
        releases.add(new Release(guard, session.keeper.endWork(guard.hold, caller)));
      }
    }
    return releases;
  }

  private static CompletableFuture<Void> endOf(List<Release> releases) {
    return Futures.all(releases.stream().map(Release::done).toList()).exceptionally(error -> null);
  }

  private static void finishClose(List<Release> releases) {
    LockLostException first = null;
    for (Release release : releases) {
      try {
        release.guard().throwIfLost();
      } catch (LockLostException loss) {
        if (first == null) {
          first = loss;
        } else {
          first.addSuppressed(loss);
        }
      }
    }
    if (first != null) {
      throw first;
    }
  }
}
