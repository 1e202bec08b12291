package leasehold;

import java.util.concurrent.CompletableFuture;

/** A grant in the care of a {@link Keeper}, whose monitor guards the state machine. */
final class Hold {
  final Grant grant;
  final Renewal renewal;
  final CompletableFuture<Renewal.Loss> lost = new CompletableFuture<>();

  /**
   * Completes when the keeper is done with the grant: with false if it is left to its TTL. A lost
   * grant gets a new future when it comes back to the keeper for its release.
   */
  volatile CompletableFuture<Boolean> freed = new CompletableFuture<>();

  /** The lock's entry in the keeper's heaps, or null if the lock is in none. */
  Keeper.Plan plan;

  Hold(Grant grant, Renewal renewal) {
    this.grant = grant;
    this.renewal = renewal;
  }
}
