package leasehold;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;

/** The request for a lock. Each setter changes it, and returns it. */
public final class LockRequest {
  /** Work under a lock. */
  @FunctionalInterface
  public interface Task<E extends Exception> {
    /** Does the work. */
    void run(Guard guard) throws E;
  }

  /** Proxies cut a request that is silent for 30 s or more. */
  private static final long PART_MAX = 25_000;

  /** Long enough to pass over a frozen server. */
  private static final long CLEAN_UP = 2_500;

  private static final Duration FOR_EVER = Duration.ofDays(36_500);

  private final Keeper keeper;
  private final long timeout;
  private final Map<String, Object> fields = new HashMap<>();
  private long wait;
  private long maxHold = FOR_EVER.toMillis();
  private boolean shedsEarly;

  LockRequest(Keeper keeper, String clientId, long timeout, String resource) {
    this.keeper = keeper;
    this.timeout = timeout;
    fields.putAll(Map.of("resource", Objects.requireNonNull(resource, "resource"), "client_id", clientId, "ttl_ms", 10_000));
  }

  /** Others get the lock this long after this process has died. 10 s by default. */
  public LockRequest ttl(Duration ttl) {
    fields.put("ttl_ms", millis(ttl, 1));
    return this;
  }

  /** How long to stand in line. Not at all by default. */
  public LockRequest waitUpTo(Duration wait) {
    this.wait = millis(wait, 0);
    return this;
  }

  /** Admits other readers. A shared token fences nothing. */
  public LockRequest shared() {
    fields.put("mode", "shared");
    return this;
  }

  /** The lock is lost after this time. */
  public LockRequest maxHold(Duration maxHold) {
    this.maxHold = millis(maxHold, 1);
    return this;
  }

  /** Refuses a wait at once that the service expects to be in vain. */
  public LockRequest shedEarly() {
    shedsEarly = true;
    return this;
  }

  /** Pairs that policies and the readers of the lock see. */
  public LockRequest metadata(Map<String, String> metadata) {
    fields.put("metadata", Map.copyOf(metadata));
    return this;
  }

  /**
   * Takes the lock for try-with-resources. An interrupt leaves neither a place in line nor a grant.
   *
   * @throws NotAcquiredException if it is still held at the end of the wait
   * @throws DeniedException if a policy or the credential refuses it
   * @throws UnavailableException if no server could serve
   */
  public Guard acquire() throws InterruptedException {
    Map<String, Object> request = new HashMap<>(fields);
    AtomicInteger attempts = new AtomicInteger();
    try {
      return ask(request, attempts);
    } catch (LeaseholdException | InterruptedException error) {
      // An attempt before a refused one may have been granted.
      if (attempts.get() > 1 || error instanceof UnavailableException || error instanceof InterruptedException) {
        leave(request);
      }
      throw error;
    }
  }

  /** Like {@link #acquire}, but empty if somebody else holds the lock. */
  public Optional<Guard> tryAcquire() throws InterruptedException {
    try {
      return Optional.of(acquire());
    } catch (NotAcquiredException refusal) {
      if (refusal.code().equals("shed")) {
        throw refusal;
      }
      return Optional.empty();
    }
  }

  /**
   * Runs the task unless the lock is held, and returns whether it did. Nobody gets the lock until
   * {@code atLeast} after its start, even if the task fails or this process dies: the TTL is raised to that.
   */
  @SuppressWarnings("try")
  public <E extends Exception> boolean runIfFree(Duration atLeast, Task<E> task) throws E, InterruptedException {
    interface Closing extends AutoCloseable {
      @Override
      void close();
    }

    long kept = millis(atLeast, 0);
    fields.put("ttl_ms", Math.max(new Json(fields).number("ttl_ms"), kept + kept / 25));
    Optional<Guard> guard = tryAcquire();
    if (guard.isPresent()) {
      try (Closing closing = () -> guard.get().close(kept)) {
        task.run(guard.get());
      }
    }
    return guard.isPresent();
  }

  private Guard ask(Map<String, Object> request, AtomicInteger attempts) throws InterruptedException {
    long waitEnds = Moment.steadyMs() + wait;
    long deadline = waitEnds + timeout;
    Map<String, Object> part = new HashMap<>();
    request.put("request_id", UUID.randomUUID().toString());
    while (Moment.steadyMs() < deadline) {
      try {
        attempts.set(0);
        Supplier<Map<String, ?>> body =
            () -> {
              attempts.incrementAndGet();
              return fill(part, request, waitEnds);
            };
        var granted = keeper.transport.call("/v1/acquire-lock", body, deadline);
        Guard guard = new Guard(keeper, granted, maxHold);
        // If the validity has ended on the way, a repeat renews the grant.
        if (!guard.remaining().isZero()) {
          keeper.keep(guard);
          return guard;
        }
      } catch (NotAcquiredException refusal) {
        long after = refusal.retryAfter().toMillis();
        // A policy may have shortened the wait.
        boolean goesOn = new Json(part).is("keep_place") && refusal.problem().text("policy").isEmpty();
        if (refusal.code().equals("grant_ended")) {
          request.put("request_id", UUID.randomUUID().toString());
        } else if (refusal.code().equals("shed") && !shedsEarly && after > 0 && Moment.steadyMs() + after < waitEnds) {
          Thread.sleep(after + Transport.random(100));
        } else if (!refusal.code().equals("wait_timeout") || !goesOn) {
          throw refusal;
        }
      }
    }
    throw new UnavailableException("the grant came too late to be of use", Json.EMPTY);
  }

  /** The request with the next part of the wait. */
  private Map<String, Object> fill(Map<String, Object> part, Map<String, Object> request, long waitEnds) {
    long left = waitEnds - Moment.steadyMs();
    part.putAll(request);
    if (wait > 0) {
      part.putAll(Map.of("wait_ms", Math.max(1, Math.min(left, PART_MAX)), "keep_place", left > PART_MAX));
      if (shedsEarly && left <= PART_MAX) {
        part.put("shed_early", true);
      }
    }
    return part;
  }

  /** Leaves the queue. If the request is not there, a repeat finds its grant. */
  private void leave(Map<String, Object> request) {
    long deadline = Moment.steadyMs() + CLEAN_UP;
    var ticket = Map.of("client_id", request.get("client_id"), "request_id", request.get("request_id"));
    try {
      if (!keeper.transport.call("/v1/cancel-wait", () -> ticket, deadline).json().is("cancelled")) {
        Json grant = keeper.transport.call("/v1/acquire-lock", () -> request, deadline).json();
        var held = Map.of("resource", grant.text("resource"), "token", grant.number("token"));
        keeper.transport.call("/v1/release-lock", () -> held, deadline);
      }
    } catch (LeaseholdException | IllegalArgumentException | InterruptedException error) {
      // What is left ends with the claim window or the TTL.
      if (error instanceof InterruptedException) {
        Thread.currentThread().interrupt();
      }
    }
  }

  static long millis(Duration time, long least) {
    long millis = (time.compareTo(FOR_EVER) < 0 ? time : FOR_EVER).toMillis();
    if (millis < least) {
      throw new IllegalArgumentException(time + " is below " + least + " ms");
    }
    return millis;
  }
}
