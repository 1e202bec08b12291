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

/** Chooses the server to ask: the leader if it is known, and none that has just failed. */
final class Servers {
  /** How long the search for the leader passes over a server that has failed. */
  private static final long AVOID_FOR_MS = 30_000;

  /** A server is probed after this silence, which is shorter than the election of a new leader. */
  private static final long QUIET_AFTER_MS = 350;

  /** A probe's time-out. It and the silence fit into the 3 s that a place outlives its node. */
  private static final long PROBE_MS = 1_000;

  /** While a probe is unanswered, another server is asked this often who leads. */
  private static final long ASK_EVERY_MS = 100;

  private static final long NEVER = Long.MIN_VALUE;

  private static final Message PROBE =
      new Message("/livez", Map.of(), new byte[0], false, () -> true);

  /** A server, and what the client knows of its health. */
  final class Server {
    final Route route;
    private final Set<Exchange> attempts = new LinkedHashSet<>();
    private final Alarm nextProbe = new Alarm(network.loop());
    private long failedAtMs = Moment.steadyMs() - AVOID_FOR_MS;
    private boolean isFailing;
    private long heardAtMs = NEVER;
    private long silentSinceMs;

    /** The last question that this server was asked while another one was quiet. */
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

    /** A server that has forwarded the request does not lead. */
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

    /** Has the server probed if it stays quiet during this attempt. One alarm serves all. */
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

    /** See "A frozen leader" in docs/client-design.md. */
    private void probeIfQuiet() {
      if (attempts.isEmpty()) {
        nextProbe.clear();
      } else if (!isQuiet()) {
        nextProbe.set(untilQuietMs(), this::probeIfQuiet);
      } else {
        // The time-out and the pause, in case a full heap swallows the outcome.
        nextProbe.set(probeMs + quietAfterMs, this::probeIfQuiet);
        CompletableFuture<Response> probe = getLivez();
        probe.whenComplete((response, error) -> onProbed(error));
        askOthersDuring(probe, 0);
      }
    }

    private CompletableFuture<Response> getLivez() {
      var response = new Exchange(network, route, Caller.NOBODY, PROBE).start(probeMs);
      response.thenRun(this::onHeard);
      return response;
    }

    /** A wait is silent, and so is a frozen server. Other attempts have their own time-outs. */
    private void onProbed(Throwable error) {
      if (!(error instanceof SocketTimeoutException)) {
        // Any other failure comes at once, so the next probe must wait.
        silentSinceMs = Moment.steadyMs();
      }
      nextProbe.set(Math.max(untilQuietMs(), 0), this::probeIfQuiet);
      // While the common pool is full, a wait may not learn by itself that its server has died.
      if (error instanceof SocketTimeoutException || error instanceof ConnectException) {
        List.copyOf(attempts).stream().filter(Exchange::isWait).forEach(Exchange::hangUp);
      }
    }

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

  /** Tests change these two. */
  long probeMs = PROBE_MS;

  long quietAfterMs = QUIET_AFTER_MS;

  Servers(Network network, List<Endpoint> endpoints) {
    this.network = network;
    all = endpoints.stream().map(Server::new).toList();
    current = all.get(0);
    // The JVM's first HttpClient takes long to load, which must not count against an attempt.
    current.route.pool(HttpPool.Use.OTHERS);
  }

  Server current() {
    return current;
  }

  int count() {
    return all.size();
  }

  /**
   * Whether any attempt has ended otherwise than by a lasting failure. A wait is silent, so a
   * standby may have reached Leasehold without an answer.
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
