package leasehold;

import java.util.concurrent.CompletableFuture;

/** A grant in the care of a {@link Keeper}, whose monitor guards the state machine. */
final class Hold {
  final Grant grant;
  final Renewal renewal;
  final CompletableFuture<Renewal.Loss> lost = new CompletableFuture<>();

  /**
   * Completes when the keeper is done with the grant: with false if it should be free and is not.
   */
  final CompletableFuture<Boolean> freed = new CompletableFuture<>();

  Hold(Grant grant, Renewal renewal) {
    this.grant = grant;
    this.renewal = renewal;
  }
}
