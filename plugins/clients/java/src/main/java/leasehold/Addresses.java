package leasehold;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** The last good addresses of a host. Only its first connections wait for DNS. */
final class Addresses {
  /** Looks a name up, and may block. */
  interface Resolver {
    InetAddress[] resolve(String host) throws UnknownHostException;
  }

  private final Network network;
  private final Endpoint endpoint;
  private final Set<InetAddress> known = new LinkedHashSet<>();
  private final Set<CompletableFuture<List<InetAddress>>> waiting = new LinkedHashSet<>();
  private boolean isLookingUp;

  Addresses(Network network, Endpoint endpoint) {
    this.network = network;
    this.endpoint = endpoint;
  }

  /** The addresses in the order to try them. A caller that gives up cancels the future. */
  CompletableFuture<List<InetAddress>> get() {
    if (endpoint.isIpAddress()) {
      return parseLiteral();
    }
    CompletableFuture<List<InetAddress>> result = new CompletableFuture<>();
    if (known.isEmpty()) {
      waiting.add(result);
      Futures.always(result, () -> waiting.remove(result));
    } else {
      result.complete(List.copyOf(known));
    }
    lookUp();
    return result;
  }

  /** Moves an address that has failed to the end. */
  void demote(InetAddress address) {
    if (known.remove(address)) {
      known.add(address);
    }
  }

  private CompletableFuture<List<InetAddress>> parseLiteral() {
    try {
      return CompletableFuture.completedFuture(List.of(InetAddress.getByName(endpoint.host())));
    } catch (UnknownHostException malformed) {
      return CompletableFuture.failedFuture(malformed);
    }
  }

  /** The JVM caches names, so a lookup for each new connection is cheap. */
  private void lookUp() {
    if (!isLookingUp) {
      var lookup =
          network.workers().offload(() -> List.of(network.resolver().resolve(endpoint.host())));
      isLookingUp = true;
      lookup.whenComplete(this::onLookedUp);
    }
  }

  private void onLookedUp(List<InetAddress> found, Throwable error) {
    isLookingUp = false;
    if (error != null) {
      network.loop().log().debug("DNS lookup of " + endpoint.host() + " failed: " + error);
      List.copyOf(waiting).forEach(waiter -> waiter.completeExceptionally(error));
      return;
    }
    known.retainAll(found);
    known.addAll(found);
    List.copyOf(waiting).forEach(waiter -> waiter.complete(List.copyOf(known)));
  }
}
