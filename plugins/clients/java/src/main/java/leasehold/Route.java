package leasehold;

import java.util.EnumMap;
import java.util.Map;

/** The way to one server: its addresses or those of the proxy, and the pools of connections. */
final class Route {
  private final Network network;
  private final Endpoint server;
  private final Addresses addresses;
  private final boolean suitsPlatform;
  private final Map<HttpPool.Use, HttpPool> pools = new EnumMap<>(HttpPool.Use.class);
  private boolean isClosed;

  Route(Network network, Endpoint server) {
    this.network = network;
    this.server = server;
    HttpProxy proxy = network.proxy();
    addresses = new Addresses(network, proxy == null ? server : proxy.endpoint());
    boolean needsTunnelLogin = server.isTls() && proxy != null && !proxy.headers().isEmpty();
    suitsPlatform = server.hasRegularName() && !needsTunnelLogin;
  }

  Endpoint server() {
    return server;
  }

  Addresses addresses() {
    return addresses;
  }

  /** Whether HttpClient can get there. {@link SocketTransfer} says when it cannot. */
  boolean suitsPlatform() {
    return suitsPlatform;
  }

  HttpPool pool(HttpPool.Use use) {
    pools.values().removeIf(HttpPool::isRetired);
    return pools.computeIfAbsent(use, absent -> new HttpPool(network, server, use));
  }

  void dropIdleConnections() {
    for (HttpPool pool : pools.values()) {
      if (isClosed || pool.mayHaveIdleConnections()) {
        pool.retire();
      }
    }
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
