package leasehold;

import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.locks.LockSupport;

/** Renews all locks of a client. Its loop never waits for the network, so a loss is reported on time. */
final class Keeper {
  private static final long TICK_NANOS = 20_000_000;
  private static final int BATCH_MAX = 256;
  private static final int SENDERS_MAX = 4;

  final Transport transport;
  private final Set<Guard> guards = new HashSet<>();
  private boolean isRunning;
  private int senders;

  Keeper(Transport transport) {
    this.transport = transport;
  }

  synchronized void keep(Guard guard) {
    guards.add(guard);
    if (!isRunning) {
      Transport.THREADS.execute(this::run);
      isRunning = true;
    }
  }

  synchronized void forget(Guard guard) {
    guards.remove(guard);
  }

  private void run() {
    for (boolean goesOn = true; goesOn; LockSupport.parkNanos(TICK_NANOS)) {
      try {
        goesOn = look();
      } catch (OutOfMemoryError noThread) {
        // The next tick tries again.
        continue;
      }
    }
  }

  private synchronized boolean look() {
    Moment at = Moment.now();
    guards.removeIf(guard -> guard.settle(at) == 0);
    if (senders < SENDERS_MAX && guards.stream().anyMatch(guard -> guard.next(at, false) != null)) {
      List<Guard> due =
          guards.stream()
              .filter(guard -> guard.next(at, true) != null)
              .sorted(Comparator.comparingLong(guard -> guard.settle(at)))
              .limit(BATCH_MAX)
              .toList();
      List<?> operations =
          due.stream().map(it -> Map.of("op", it.next(at, true), "resource", it.resource(), "token", it.token())).toList();
      Transport.THREADS.execute(() -> send(due, operations));
      due.forEach(Guard::await);
      senders++;
    }
    isRunning = !guards.isEmpty();
    return isRunning;
  }

  private void send(List<Guard> due, List<?> operations) {
    long patience = due.stream().mapToLong(guard -> guard.ttl / 5).reduce(Transport.ATTEMPT_MAX, Math::min);
    Transport.Answer answer = new Transport.Answer(Json.EMPTY, null);
    Json failure = new Json(Map.of("detail", "the answer lacks results"));
    try {
      answer = transport.attempt("/v1/batch", Map.of("operations", operations), patience);
    } catch (RuntimeException | InterruptedException | OutOfMemoryError error) {
      // A refusal of the whole request says nothing about a grant.
      long after = error instanceof LeaseholdException known ? known.retryAfter().toMillis() : 0;
      failure = new Json(Map.of("detail", "" + error.getMessage(), "retry_after_ms", after));
    }
    List<Json> results = answer.json().list("results");
    synchronized (this) {
      senders--;
      for (int at = 0; at < due.size(); at++) {
        if (results.size() != due.size()) {
          due.get(at).fail(failure);
        } else if (results.get(at).get("renewed").isObject()) {
          due.get(at).confirm(results.get(at).get("renewed"), answer.sent());
        } else if (results.get(at).get("problem").isObject()) {
          due.get(at).fail(results.get(at).get("problem"));
        } else {
          guards.remove(due.get(at));
        }
      }
    }
  }
}
