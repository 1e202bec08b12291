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

  /**
   * A probe's pause and its time-out. Both fit into the 3 s that a place in line outlives its node.
   */
  private static final long PROBE_MS = 1_000;

  private static final Message PROBE =
      new Message("/livez", Map.of(), new byte[0], false, () -> true);

  /** A server, and what the client knows of its health. */
  final class Server {
    final Route route;
    private final Set<Exchange> waits = new LinkedHashSet<>();
    private final Alarm nextProbe = new Alarm(network.loop());
    private long failedAtMs = Moment.steadyMs() - AVOID_FOR_MS;
    private boolean isFailing;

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

    /** A wait is silent, and so is a frozen server. One probe tells them apart for all waits. */
    void probeDuring(Exchange wait, CompletableFuture<?> end) {
      waits.add(wait);
      Futures.always(end, () -> waits.remove(wait));
      if (nextProbe.isClear() && count() > 1) {
        nextProbe.set(PROBE_MS, this::probe);
      }
    }

    private void probe() {
      if (waits.isEmpty()) {
        nextProbe.clear();
        return;
      }
      // The time-out and the pause, in case a full heap swallows the outcome.
      nextProbe.set(2 * PROBE_MS, this::probe);
      new Exchange(network, route, Caller.NOBODY, PROBE)
          .start(PROBE_MS)
          .whenComplete((response, error) -> onProbed(error));
    }

    private void onProbed(Throwable error) {
      nextProbe.set(PROBE_MS, this::probe);
      // While the common pool is full, a wait may not learn by itself that its server has died.
      if (error instanceof SocketTimeoutException || error instanceof ConnectException) {
        List.copyOf(waits).forEach(Exchange::timeOut);
      }
    }
  }

  private final Network network;
  private final List<Server> all;
  private Server current;
  private boolean isAddressPlausible;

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
