package leasehold;

import java.net.InetSocketAddress;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map.Entry;
import java.util.Optional;
import java.util.SequencedMap;

/**
 * What the client needs to reach one server: the IP addresses of the server or of its proxy, and
 * the idle connections. Only the event loop uses a route once the client is built.
 */
final class Route {
  /** An idle connection is closed after this time. Load balancers often drop one at 60 s. */
  private static final long IDLE_MS = 50_000;

  /**
   * The connections to one IP address.
   *
   * <p>An acquire reuses only the connections of acquires. Otherwise a burst of them would take
   * all, and a renewal or a release would have to wait for a new connection and its TLS handshake.
   * Every batch of the combiner counts as an acquire here.
   *
   * <p>After a failure the whole pool is dropped, because its other connections may lead to the
   * same dead node. That includes those in use, which are closed when their requests have ended.
   */
  final class Pool {
    final InetSocketAddress address;

    // Each idle connection has the timer that closes it. The last one is used first, so that the
    // spare connections of a burst expire.
    private final SequencedMap<Connection, EventLoop.Timer> ofAcquires = new LinkedHashMap<>();
    private final SequencedMap<Connection, EventLoop.Timer> ofOthers = new LinkedHashMap<>();

    private Pool(InetSocketAddress address) {
      this.address = address;
    }

    Optional<Connection> take(boolean isAcquire) {
      var idle = isAcquire || ofOthers.isEmpty() ? ofAcquires : ofOthers;
      var last = Optional.ofNullable(idle.pollLastEntry());
      last.ifPresent(it -> it.getValue().cancel());
      return last.map(Entry::getKey);
    }

    /** Takes a connection that has brought its response, and keeps it or closes it. */
    void giveBack(Connection connection, boolean wasAcquire) {
      var idle = wasAcquire ? ofAcquires : ofOthers;
      if (this == current && !isClosed && connection.isReusable()) {
        idle.put(connection, loop.schedule(IDLE_MS, () -> discard(idle, connection)));
        connection.watchWhileIdle(() -> discard(idle, connection));
      } else {
        connection.close();
      }
    }

    /**
     * A newer pool stays. Otherwise each of the many requests that fail together would drop the
     * connections that the others have just opened for their retries.
     */
    void drop() {
      current = current == this ? null : current;
      for (var idle : List.of(ofAcquires, ofOthers)) {
        List.copyOf(idle.keySet()).forEach(connection -> discard(idle, connection));
      }
    }

    private static void discard(SequencedMap<Connection, EventLoop.Timer> idle, Connection old) {
      old.close();
      Optional.ofNullable(idle.remove(old)).ifPresent(EventLoop.Timer::cancel);
    }
  }

  final Endpoint server;
  final Addresses addresses;

  private final EventLoop loop;

  /** Null if the next request needs a new pool. */
  private Pool current;

  private boolean isClosed;

  Route(Network network, Endpoint server) {
    this.server = server;
    loop = network.loop();
    HttpProxy proxy = network.proxy();
    addresses = new Addresses(network, proxy == null ? server : proxy.endpoint());
  }

  /** The pool for a request to this address. It replaces a pool for another address. */
  Pool pool(InetSocketAddress address) {
    if (current == null || !current.address.equals(address)) {
      Optional.ofNullable(current).ifPresent(Pool::drop);
      current = new Pool(address);
    }
    return current;
  }

  /** Closes the idle connections. Requests still work, but their connections are not kept. */
  void close() {
    isClosed = true;
    Optional.ofNullable(current).ifPresent(Pool::drop);
  }
}
