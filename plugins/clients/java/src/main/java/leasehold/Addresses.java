package leasehold;

import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.UnknownHostException;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/**
 * Chooses the IP address for a request to one host. Only the event loop uses this class.
 *
 * <p>Neither an outage of the DNS nor one dead address may stop the renewals. So this class
 * remembers the result of the last successful lookup, and which of those addresses have failed. It
 * keeps to one address until that fails or leaves the DNS, because a change costs all connections.
 */
final class Addresses {
  /** A request looks the name up again if the last lookup is older than this. */
  private static final long FRESH_MS = 1_000;

  /** A name server that hangs delays a request by no more than this, once an address is known. */
  private static final long LOOKUP_WAIT_MS = 250;

  /**
   * The address for one request.
   *
   * @param hasOthers whether the host has further addresses to try
   */
  record Choice(InetSocketAddress address, boolean hasOthers) {}

  private final Network network;
  private final Endpoint endpoint;
  private final boolean isIpAddress;
  private final Set<InetAddress> failed = new HashSet<>();
  private List<InetAddress> known = List.of();
  private long foundAtMs = Moment.steadyMs() - FRESH_MS;
  private InetAddress chosen;
  private Workers.BlockingTask<List<InetAddress>> lookupTask;
  private CompletableFuture<Void> lookup = CompletableFuture.completedFuture(null);

  /** Succeeds when {@code lookup} has ended in any way, or after {@link #LOOKUP_WAIT_MS}. */
  private CompletableFuture<Void> lookupOrLate = lookup;

  Addresses(Network network, Endpoint endpoint) {
    this.network = network;
    this.endpoint = endpoint;
    isIpAddress = endpoint.isIpAddress();
  }

  /**
   * Chooses an address, after a new lookup if one is due. Fails only if no lookup ever succeeded.
   */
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

  /** Avoids a failed address until all addresses have failed. */
  void passOver(InetAddress address) {
    failed.add(address);
  }

  private boolean isFresh() {
    return !known.isEmpty() && (isIpAddress || Moment.steadyMs() - foundAtMs < FRESH_MS);
  }

  private Choice choose() {
    if (chosen == null || failed.contains(chosen) || !known.contains(chosen)) {
      if (failed.containsAll(known)) {
        failed.clear();
      }
      chosen = known.stream().filter(it -> !failed.contains(it)).findFirst().get();
    }
    return new Choice(new InetSocketAddress(chosen, endpoint.port()), known.size() > 1);
  }

  private List<InetAddress> lookUp() throws UnknownHostException {
    try {
      return List.of(InetAddress.getAllByName(endpoint.host()));
    } catch (UnknownHostException error) {
      network.loop().log().debug("DNS lookup of " + endpoint.host() + " failed: " + error);
      throw error;
    }
  }

  void onFound(List<InetAddress> found) {
    known = found;
    failed.retainAll(found);
    foundAtMs = Moment.steadyMs();
  }
}
