package leasehold;

import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Optional;

/** The way to one server: its addresses or those of the proxy, and the idle connections. */
final class ConnectionPool {
  /** Enough for the threads of a busy application. The connections of a burst are not kept. */
  private static final int IDLE_MAX = 64;

  /** Below the minute after which load balancers commonly forget a connection. */
  private static final long IDLE_MS = 50_000;

  private record Idle(Connection connection, EventLoop.Timer expiry) {}

  private final Network network;
  private final Endpoint server;
  private final Endpoint firstHop;
  private final Addresses addresses;
  private final Deque<Idle> idle = new ArrayDeque<>();
  private boolean isClosed;

  ConnectionPool(Network network, Endpoint server) {
    this.network = network;
    this.server = server;
    firstHop = network.proxy() == null ? server : network.proxy().endpoint();
    addresses = new Addresses(network, firstHop);
  }

  Endpoint server() {
    return server;
  }

  Addresses addresses() {
    return addresses;
  }

  Connection create(InetAddress address) {
    return new Connection(network, new InetSocketAddress(address, firstHop.port()));
  }

  /** Takes the connection that was used last, which is the most likely to be alive. */
  Optional<Connection> take(int spared) {
    while (idle.size() > spared) {
      Idle newest = idle.removeLast();
      newest.expiry().cancel();
      if (newest.connection().isIdle()) {
        return Optional.of(newest.connection());
      }
    }
    return Optional.empty();
  }

  void put(Connection connection) {
    if (isClosed || !connection.isIdle() || idle.size() == IDLE_MAX) {
      connection.close();
    } else {
      idle.addLast(new Idle(connection, network.loop().schedule(IDLE_MS, this::dropOldest)));
    }
  }

  void dropIdle() {
    while (!idle.isEmpty()) {
      dropOldest();
    }
  }

  /** Keeps no connection from now on. */
  void close() {
    isClosed = true;
    dropIdle();
  }

  private void dropOldest() {
    Idle oldest = idle.removeFirst();
    oldest.expiry().cancel();
    oldest.connection().close();
  }
}
