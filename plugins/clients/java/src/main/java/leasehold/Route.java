package leasehold;

import java.util.ArrayList;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Semaphore;

/**
 * What the client needs to reach one server: the IP addresses of the server or of its proxy, and
 * the pools of connections. Only the event loop uses a route once the client is built.
 *
 * <p>Waits for locks and other requests have separate pools ({@link HttpPool.Use}). After a failure
 * a pool is retired: it only finishes its open requests, and a new pool takes the further ones.
 */
final class Route {
  /**
   * The limit for the pools of one use (waits, or other requests), retired pools included. A
   * retired pool keeps its thread while a wait is still open on it. Without a limit, each waiter
   * could come to have a pool and a thread of its own behind a gateway that fails some of the
   * requests.
   */
  private static final int POOLS_MAX = 4;

  /**
   * The pools of one use, of which at most one is not retired. {@code senders} limits how many
   * worker threads they block together.
   */
  private record PoolGroup(List<HttpPool> pools, Semaphore senders) {}

  final Endpoint server;
  final Addresses addresses;

  private final Network network;

  /**
   * False if the JDK's HttpClient refuses the server's name, or would drop the proxy's password.
   */
  private final boolean canUseHttpClient;

  private final Map<HttpPool.Use, PoolGroup> groups = new EnumMap<>(HttpPool.Use.class);
  private boolean isClosed;

  Route(Network network, Endpoint server) {
    this.network = network;
    this.server = server;
    HttpProxy proxy = network.proxy();
    addresses = new Addresses(network, proxy == null ? server : proxy.endpoint());
    boolean needsTunnelLogin = server.isTls() && proxy != null && !proxy.headers().isEmpty();
    canUseHttpClient = server.hasRegularName() && !needsTunnelLogin;
  }

  /**
   * The pool for a new request. It is empty if HttpClient cannot be used or {@link #POOLS_MAX} is
   * reached, and the request must then be sent by a {@link SocketTransfer}.
   */
  Optional<HttpPool> pool(HttpPool.Use use) {
    PoolGroup group =
        groups.computeIfAbsent(
            use, absent -> new PoolGroup(new ArrayList<>(), new Semaphore(use.sendersMax)));
    List<HttpPool> pools = group.pools();
    pools.stream().filter(HttpPool::isDead).forEach(HttpPool::retire);
    pools.removeIf(pool -> pool.isStopped() || pool.isDead());
    if (canUseHttpClient
        && pools.size() < POOLS_MAX
        && pools.stream().allMatch(HttpPool::isRetired)) {
      pools.add(new HttpPool(network, server, use, group.senders()));
    }
    return pools.stream().filter(pool -> !pool.isRetired()).findAny();
  }

  /** Retires the pools that may have idle connections or may be dead, or all pools once closed. */
  void dropIdleConnections() {
    groups.values().stream()
        .flatMap(group -> group.pools().stream())
        .filter(pool -> isClosed || pool.mayHaveIdleConnections() || pool.mayBeDead())
        .forEach(HttpPool::retire);
  }

  /** Closes the idle connections. Requests still work, but their connections are not kept. */
  void close() {
    isClosed = true;
    dropIdleConnections();
  }

  boolean isClosed() {
    return isClosed;
  }
}
