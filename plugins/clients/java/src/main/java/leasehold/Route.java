package leasehold;

import java.util.ArrayList;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Semaphore;

/** The way to one server: its addresses or those of the proxy, and the pools of connections. */
final class Route {
  /**
   * A retired pool keeps its thread while a wait is on it. Behind a gateway that fails some of the
   * requests, each waiter would come to have one.
   */
  private static final int POOLS_MAX = 4;

  /** The pools of one use, and the workers that they share. At most one is not retired. */
  private record PoolGroup(List<HttpPool> pools, Semaphore senders) {}

  final Endpoint server;
  final Addresses addresses;

  private final Network network;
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

  /** It is empty if the request needs a {@link SocketTransfer}. */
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

  void dropIdleConnections() {
    groups.values().stream()
        .flatMap(group -> group.pools().stream())
        .filter(pool -> isClosed || pool.mayHaveIdleConnections() || pool.mayBeDead())
        .forEach(HttpPool::retire);
  }

  /** Keeps no connection from now on. */
  void close() {
    isClosed = true;
    dropIdleConnections();
  }

  boolean isClosed() {
    return isClosed;
  }
}
