package leasehold;

import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/** A lock that is renewed until it is closed or lost. Any thread may use it. */
public final class Guard implements AutoCloseable {
  /** A lock is uncertain while it is valid and its last renewal has failed. Lost is final. */
  public enum State {
    HELD,
    UNCERTAIN,
    LOST
  }

  /** The validity ends this much early, so that the tick that reports it is not late. */
  private static final long LEAD = 50;

  private static final long NEVER = Long.MAX_VALUE;
  private static final Set<String> ENDED = Set.of("grant_ended", "lease_ended", "not_holder", "not_found");

  final long ttl;
  private final Keeper keeper;
  private final Json grant;
  private final long maxHold;
  private final Moment began = Moment.now();
  private final CompletableFuture<LockLostException> loss = new CompletableFuture<>();

  // The keeper's monitor guards the rest. `valid` and `due` are milliseconds from `sent`.
  private Moment sent;
  private long valid;
  private long due;
  private String doubt;
  private boolean isClosed;
  /** After its task, runIfFree leaves the grant to the keeper until this age. */
  private long atLeast;

  Guard(Keeper keeper, Transport.Answer granted, long maxHold) {
    this.keeper = keeper;
    this.maxHold = maxHold;
    grant = granted.json();
    ttl = grant.number("ttl_ms");
    sent = granted.sent();
    valid = grant.number("valid_for_ms") - LEAD;
    due = valid - ttl * 2 / 3;
  }

  /** The name of the lock. */
  public String resource() {
    return grant.text("resource");
  }

  /** Give it to the storage before the first read and with every write. */
  public long token() {
    return grant.number("token");
  }

  /** The headers for HTTP storage behind a fence. */
  public Map<String, String> headers() {
    String name = URLEncoder.encode(resource(), StandardCharsets.UTF_8);
    name = name.replace("+", "%20").replace("*", "%2A").replace("%7E", "~").replace("%2F", "/");
    return Map.of("Fencing-Resource", name, "Fencing-Token", "" + token(), "Fencing-Mode", grant.text("mode"));
  }

  /** How long the lock is certain to last from now: zero once it is lost or closed. */
  public Duration remaining() {
    synchronized (keeper) {
      return Duration.ofMillis(isClosed ? 0 : settle(Moment.now()));
    }
  }

  /** The state now. */
  public State state() {
    synchronized (keeper) {
      return remaining().isZero() ? State.LOST : doubt == null ? State.HELD : State.UNCERTAIN;
    }
  }

  /** Throws {@link LockLostException} unless the lock is valid now. */
  public void check() {
    if (remaining().isZero()) {
      throwIfLost();
      throw new LockLostException(resource() + " was released", Json.EMPTY);
    }
  }

  /** Calls back once, on another thread, if the lock is lost before it is closed. */
  public void onLost(Consumer<? super LockLostException> callback) {
    // Not thenAcceptAsync, which would swallow what the callback throws.
    loss.thenAccept(why -> Transport.THREADS.execute(() -> callback.accept(why)));
  }

  /**
   * Frees the lock, and throws {@link LockLostException} if it was lost first. A second call does
   * nothing. If the service cannot be reached, the lock ends with its TTL.
   */
  @Override
  public void close() {
    close(0);
  }

  void close(long atLeast) {
    boolean isOver = Math.max(0, Moment.now().since(began)) >= atLeast;
    synchronized (keeper) {
      if (isClosed) {
        return;
      }
      settle(Moment.now());
      isClosed = true;
      this.atLeast = atLeast;
      if (isOver) {
        keeper.forget(this);
      }
    }
    if (isOver && !(loss.isDone() && ENDED.contains(loss.join().code()))) {
      release();
    }
    throwIfLost();
  }

  /** Each caller gets its own: an exception cannot suppress itself in try-with-resources. */
  private void throwIfLost() {
    if (loss.isDone()) {
      throw new LockLostException(loss.join().getMessage(), loss.join().problem());
    }
  }

  private void release() {
    Map<String, Object> body = Map.of("resource", resource(), "token", token());
    long deadline = Moment.steadyMs() + Math.min(ttl, Transport.ATTEMPT_MAX);
    // A worker that was told to stop must still free its lock.
    boolean wasInterrupted = Thread.interrupted();
    try {
      keeper.transport.call("/v1/release-lock", () -> body, deadline);
    } catch (LeaseholdException error) {
      // An expiry after the validity has come after the work too.
      boolean isLate = error.problem().text("how").equals("expired") && Moment.now().since(sent) >= valid;
      if (ENDED.contains(error.code()) && !isLate && !loss.isDone()) {
        throw new LockLostException(resource() + ": " + error.getMessage(), error.problem());
      }
    } catch (IllegalArgumentException | InterruptedException error) {
      wasInterrupted |= error instanceof InterruptedException;
    } finally {
      if (wasInterrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }

  /** Returns the time left. None left is final, whatever the clocks and answers say later. */
  long settle(Moment at) {
    long left = valid - at.since(sent);
    long hold = isClosed ? NEVER : maxHold - at.since(began);
    if (hold <= 0) {
      lose("it was held for maxHold", Json.EMPTY);
    } else if (left <= 0) {
      lose("no renewal was confirmed in time (" + (doubt == null ? "none could be sent" : doubt) + ")", Json.EMPTY);
    }
    return valid <= 0 ? 0 : Math.min(left, hold);
  }

  private void lose(String why, Json problem) {
    valid = 0;
    if (!isClosed && !loss.isDone()) {
      loss.complete(new LockLostException(resource() + " is lost: " + why, problem));
    }
  }

  void confirm(Json renewed, Moment asked) {
    Moment at = Moment.now();
    long longer = renewed.number("valid_for_ms") - LEAD;
    if (settle(at) > 0 && longer - at.since(asked) > valid - at.since(sent)) {
      sent = asked;
      valid = longer;
      doubt = null;
    }
    due = Math.max(valid - ttl * 2 / 3, at.since(sent) + ttl / 10);
  }

  void fail(Json problem) {
    doubt = problem.text("detail");
    if (ENDED.contains(problem.text("code"))) {
      lose(doubt, problem);
    } else if (!problem.text("reason").equals("draining")) {
      long half = Math.min(ttl / 40, 150);
      long asked = Math.min(problem.number("retry_after_ms"), ttl / 3);
      due = Moment.now().since(sent) + half + Transport.random(half) + asked;
    }
  }

  /** The operation that is due, or will be soon if `early` is set; else null. */
  String next(Moment at, boolean early) {
    long age = at.since(sent);
    long rest = atLeast - at.since(began);
    if (due == NEVER || (isClosed && rest > 0 && valid - age > rest)) {
      return null;
    } else if (isClosed && rest <= 0) {
      return doubt == null || age >= due ? "release" : null;
    }
    return age + (early && doubt == null ? ttl / 10 : 0) >= due ? "renew" : null;
  }

  /** Nothing more is due until its answer is here. */
  void await() {
    due = NEVER;
  }
}
