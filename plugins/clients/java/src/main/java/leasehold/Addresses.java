package leasehold;

import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.UnknownHostException;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/**
 * The last good addresses of a host, for the scenarios of dns.py. HttpClient looks the name up for
 * each request, and tries only its first address.
 */
final class Addresses {
  /** After a lookup the JVM most likely has the name in its cache for this long. */
  private static final long FRESH_MS = 1_000;

  /** A name server that hangs delays a request by no more than this, once an address is known. */
  private static final long LOOKUP_WAIT_MS = 250;

  /** Only the first address has pooled connections, so it soon gets another chance. */
  private static final long AVOID_FOR_MS = 30_000;

  /** {@code isFoundByName} says that a lookup would lead to this address now. */
  record Choice(InetSocketAddress address, boolean isFoundByName, boolean hasOthers) {}

  private final Network network;
  private final Endpoint endpoint;
  private final Set<InetAddress> failed = new HashSet<>();
  private List<InetAddress> known = List.of();
  private long foundAtMs = Moment.steadyMs() - FRESH_MS;
  private long failedAtMs;
  private Workers.BlockingTask<List<InetAddress>> lookupTask;
  private CompletableFuture<Void> lookup = CompletableFuture.completedFuture(null);
  private CompletableFuture<Void> lookupOrLate = lookup;

  Addresses(Network network, Endpoint endpoint) {
    this.network = network;
    this.endpoint = endpoint;
  }

  CompletableFuture<Choice> next() {
    if (isFresh()) {
      return CompletableFuture.completedFuture(choose());
    }
    if (lookupTask == null || lookupTask.isOver()) {
      lookupTask = network.workers().offload(this::lookUp);
      lookup = lookupTask.result().thenAccept(this::onFound);
      lookupOrLate = network.loop().doneOrLate(lookup, LOOKUP_WAIT_MS);
    }
    return (known.isEmpty() ? lookup : lookupOrLate).thenApply(done -> choose());
  }

  /** Avoids an address that has failed, for a time or until all have. */
  void passOver(InetAddress address) {
    failed.add(address);
    failedAtMs = Moment.steadyMs();
  }

  private boolean isFresh() {
    return !known.isEmpty() && (endpoint.isIpAddress() || Moment.steadyMs() - foundAtMs < FRESH_MS);
  }

  private Choice choose() {
    if (failed.containsAll(known) || Moment.steadyMs() - failedAtMs > AVOID_FOR_MS) {
      failed.clear();
    }
    InetAddress address = known.stream().filter(it -> !failed.contains(it)).findFirst().get();
    boolean isFoundByName = isFresh() && address.equals(known.get(0));
    return new Choice(
        new InetSocketAddress(address, endpoint.port()), isFoundByName, known.size() > 1);
  }

  private List<InetAddress> lookUp() throws UnknownHostException {
    try {
      return List.of(InetAddress.getAllByName(endpoint.host()));
    } catch (UnknownHostException error) {
      network.loop().log().debug("DNS lookup of " + endpoint.host() + " failed: " + error);
      throw error;
    }
  }

  private void onFound(List<InetAddress> found) {
    known = found;
    failed.retainAll(found);
    foundAtMs = Moment.steadyMs();
  }
}
