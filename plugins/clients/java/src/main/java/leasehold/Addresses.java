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
 * remembers the result of the last successful lookup, and which of those addresses have failed.
 */
final class Addresses {
  /** A request looks the name up again if the last lookup is older than this. */
  private static final long FRESH_MS = 1_000;

  /** A name server that hangs delays a request by no more than this, once an address is known. */
  private static final long LOOKUP_WAIT_MS = 250;

  /** Failed addresses are avoided until this long after the last failure. */
  private static final long AVOID_FOR_MS = 30_000;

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
  private long failedAtMs;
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

  /** Avoids a failed address for {@link #AVOID_FOR_MS}, or until all addresses have failed. */
  void passOver(InetAddress address) {
    failed.add(address);
    failedAtMs = Moment.steadyMs();
  }

  private boolean isFresh() {
    return !known.isEmpty() && (isIpAddress || Moment.steadyMs() - foundAtMs < FRESH_MS);
  }

  private Choice choose() {
    if (failed.containsAll(known) || Moment.steadyMs() - failedAtMs > AVOID_FOR_MS) {
      failed.clear();
    }
    InetAddress address = known.stream().filter(it -> !failed.contains(it)).findFirst().get();
    return new Choice(new InetSocketAddress(address, endpoint.port()), known.size() > 1);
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
