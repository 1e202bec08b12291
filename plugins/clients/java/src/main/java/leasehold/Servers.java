package leasehold;

import java.net.ConnectException;
import java.net.SocketTimeoutException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/**
 * Chooses the server for the next request. The client stays with the {@code current} server until
 * that fails, or forwards a request and so shows that it is not the cluster's leader. It then takes
 * the next server that has not failed recently. So it tends towards the leader. Only the event loop
 * uses this class.
 *
 * <p>A frozen server, such as a stopped process, sends nothing, and neither does a healthy server
 * while a request waits for a lock. So a client with several servers tells the two apart, by the
 * rules of "A frozen leader" in docs/client-design.md:
 *
 * <ul>
 *   <li>A server is quiet if it has open attempts and has answered nothing for
 *       {@link #QUIET_AFTER_MS}. The client then probes it with a request for {@code /livez}.
 *   <li>If the probe times out, the waits at that server are ended, and the transport repeats them
 *       at another server.
 *   <li>While the probe is unanswered, the client asks the other servers how long ago the leader
 *       changed. If it changed during the silence, all attempts at the quiet server are ended and
 *       repeated. A cluster replaces a frozen leader sooner than those attempts would time out.
 * </ul>
 */
final class Servers {
  /** How long the search for the leader passes over a server that has failed. */
  private static final long AVOID_FOR_MS = 30_000;

  /** A server is probed after this silence, which is shorter than the election of a new leader. */
  private static final long QUIET_AFTER_MS = 350;

  /**
   * A probe's timeout. It is short, so that a waiter moves before it loses its place in the queue.
   */
  private static final long PROBE_MS = 1_000;

  /**
   * While a probe is unanswered, one other server is asked this often whether the leader changed.
   */
  private static final long ASK_EVERY_MS = 100;

  private static final long NEVER = Long.MIN_VALUE;

  private static final Message PROBE =
      new Message("/livez", Map.of(), new byte[0], false, false, false, () -> true);

  /** A server, and what the client knows of its health. */
  final class Server {
    final Route route;
    private final Set<Exchange> attempts = new LinkedHashSet<>();
    private final Alarm nextProbe = new Alarm(network.loop());
    private long failedAtMs = Moment.steadyMs() - AVOID_FOR_MS;
    private boolean isFailing;
    private long heardAtMs = NEVER;

    /**
     * When the silence began: at the last response, when the first open attempt began, or when a
     * probe last failed other than by a timeout, whichever is latest.
     */
    private long silentSinceMs;

    /**
     * The last {@code /livez} request to this server while another was quiet. One is open at most.
     */
    private CompletableFuture<Response> question = CompletableFuture.completedFuture(null);

    private Server(Endpoint endpoint) {
      route = new Route(network, endpoint);
    }

    void onFailure(String message) {
      if (!isFailing) {
        network.loop().log().warn("requests to a server are failing: " + message);
      }
      isFailing = true;
      failedAtMs = Moment.steadyMs();
      moveOnFrom(this);
    }

    /**
     * Notes an answer. If the server forwarded the request, it is not the leader, so try another.
     */
    void onAnswer(boolean wasForwarded) {
      if (isFailing) {
        network.loop().log().info(route.server + " is back");
      }
      isFailing = false;
      notePlausibleAddress();
      if (wasForwarded) {
        moveOnFrom(this);
      }
    }

    /**
     * Tracks an open attempt, so that the server is probed if it becomes quiet. One timer serves
     * all attempts. A client with one server has nowhere else to go, and does not probe.
     */
    void watch(Exchange attempt, CompletableFuture<Response> end) {
      if (count() == 1) {
        return;
      }
      if (attempts.isEmpty()) {
        silentSinceMs = Moment.steadyMs();
      }
      attempts.add(attempt);
      Futures.always(end, () -> attempts.remove(attempt));
      end.thenRun(this::onHeard);
      if (nextProbe.isClear()) {
        nextProbe.set(quietAfterMs, this::probeIfQuiet);
      }
    }

    private void onHeard() {
      heardAtMs = Moment.steadyMs();
      silentSinceMs = heardAtMs;
    }

    private long untilQuietMs() {
      return silentSinceMs + quietAfterMs - Moment.steadyMs();
    }

    private boolean isQuiet() {
      return !attempts.isEmpty() && untilQuietMs() <= 0;
    }

    /**
     * Probes the server if it is quiet, and otherwise sets the timer for when it could become
     * quiet.
     */
    private void probeIfQuiet() {
      if (attempts.isEmpty()) {
        nextProbe.clear();
      } else if (!isQuiet()) {
        nextProbe.set(untilQuietMs(), this::probeIfQuiet);
      } else {
        // `onProbed` replaces this timer. It keeps the probes going if an OutOfMemoryError drops
        // that callback.
        nextProbe.set(probeMs + quietAfterMs, this::probeIfQuiet);
        CompletableFuture<Response> probe = getLivez();
        probe.whenComplete((response, error) -> onProbed(Futures.unwrap(error)));
        askOthersDuring(probe, 0);
      }
    }

    /** Asks again if a pooled connection was closed, because that says nothing about the server. */
    private CompletableFuture<Response> getLivez() {
      var exchange = new Exchange(network, route, Caller.NOBODY, PROBE);
      var response = exchange.start(probeMs);
      response.thenRun(this::onHeard);
      return response.exceptionallyCompose(
          error -> exchange.dropPoolIfStale(error) ? getLivez() : response);
    }

    /**
     * Plans the next probe, and ends the open waits if the server is frozen or down. Other attempts
     * are left to their own timeouts, which are short.
     */
    private void onProbed(Throwable error) {
      if (!(error instanceof SocketTimeoutException)) {
        // Only a timeout is followed by the next probe at once. Any other outcome can come
        // immediately, and the probes would run in a tight loop.
        silentSinceMs = Moment.steadyMs();
      }
      nextProbe.set(Math.max(untilQuietMs(), 0), this::probeIfQuiet);
      // A refused connection counts too. The node is gone, and if its machine has restarted, a
      // wait's connection never learns of that.
      if (error instanceof SocketTimeoutException || error instanceof ConnectException) {
        List.copyOf(attempts).stream().filter(Exchange::isWait).forEach(Exchange::hangUp);
      }
    }

    /**
     * Asks the other servers for {@code /livez} in turn, until the probe has ended. One round is
     * not enough, because they report the old leader until the election is over.
     */
    private void askOthersDuring(CompletableFuture<?> probe, int turn) {
      Runnable askNext =
          () -> {
            Server other = all.get((all.indexOf(this) + 1 + turn % (count() - 1)) % count());
            if (other.question.isDone() && isQuiet()) {
              other.question = other.getLivez();
              other.question.thenAccept(answer -> leaveIfLeaderChanged(other, answer));
            }
            askOthersDuring(probe, turn + 1);
          };
      network.loop().unlessDone(probe, ASK_EVERY_MS, askNext);
    }

    /**
     * Moves this server's attempts to {@code other}, if its answer says that the leader changed
     * during this server's silence. The frozen server was then most likely the old leader.
     */
    private void leaveIfLeaderChanged(Server other, Response answer) {
      String ageMs = answer.header("Leasehold-Leader-Age-Ms").orElse("");
      long silenceMs = Moment.steadyMs() - (heardAtMs == NEVER ? silentSinceMs : heardAtMs);
      if (isQuiet()
          && ageMs.matches("\\d{1,15}")
          && Long.parseLong(ageMs) < Math.min(silenceMs, Service.ATTEMPT_MAX_MS)) {
        current = current == this ? other : current;
        List.copyOf(attempts).forEach(Exchange::hangUp);
      }
    }
  }

  private final Network network;
  private final List<Server> all;
  private Server current;
  private boolean isAddressPlausible;

  // Tests change `probeMs` and `quietAfterMs`.
  long probeMs = PROBE_MS;

  long quietAfterMs = QUIET_AFTER_MS;

  Servers(Network network, List<Endpoint> endpoints) {
    this.network = network;
    all = endpoints.stream().map(Server::new).toList();
    current = all.get(0);
  }

  Server current() {
    return current;
  }

  int count() {
    return all.size();
  }

  /**
   * Whether the configured addresses may lead to Leasehold: some attempt was answered, or failed in
   * a way that can pass. It is false if the client has met only failures such as a bad certificate.
   * A timeout counts as plausible, because a request that waits for a lock gets no answer either.
   */
  boolean isAddressPlausible() {
    return isAddressPlausible;
  }

  void notePlausibleAddress() {
    isAddressPlausible = true;
  }

  void close() {
    all.forEach(server -> server.route.close());
  }

  /** Takes the next server that has not failed lately, or else the one whose failure is oldest. */
  private void moveOnFrom(Server server) {
    if (current != server) {
      return;
    }
    long longAgoMs = Moment.steadyMs() - AVOID_FOR_MS;
    List<Server> inTurn = new ArrayList<>(all);
    Collections.rotate(inTurn, -1 - all.indexOf(server));
    current =
        Collections.min(
            inTurn, Comparator.comparingLong(next -> Math.max(next.failedAtMs, longAgoMs)));
  }
}
