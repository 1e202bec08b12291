package leasehold;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.util.List;
import java.util.Optional;
import java.util.OptionalInt;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class RenewalTest {
  private static final long TTL_MS = 9_000;
  private static final Operation.Outcome RENEWED = new Operation.Renewed(TTL_MS + Renewal.LEAD_MS);
  private static final Operation.Outcome TIMED_OUT =
      Operation.Failed.ofRequest(new IOException("silence"));

  private Renewal renewal = withMaxHold(Millis.FOR_EVER);

  @Test
  void itRenewsAfterAThirdAndCountsFromTheSending() {
    assertEquals(3_000, renewal.untilOperationMs(at(0)));
    assertEquals(900, renewal.earlyMs());
    renewal.beginOperation(at(3_000));
    assertEquals(Renewal.State.SENDING, renewal.state());
    assertEquals(0, renewal.earlyMs());
    renewal.onOutcome(RENEWED, at(3_000), at(5_000), 0);
    assertEquals(7_000, renewal.remainingMs(at(5_000)));
    assertEquals(1_000, renewal.untilOperationMs(at(5_000)));
  }

  @Test
  void aRenewalThatHasGainedLittleDoesNotJoinTheNextRequest() {
    answer(new Operation.Renewed(7_000), 3_000);
    assertEquals(TTL_MS / 10, renewal.untilOperationMs(at(3_000)) - renewal.earlyMs());
  }

  @Test
  void anAttemptWithoutAnOutcomeIsRepeated() {
    renewal.beginOperation(at(3_000));
    assertEquals(TTL_MS / 4, renewal.untilOperationMs(at(3_000)));
  }

  @Test
  void aFailureMakesItUncertainUntilARetrySucceeds() {
    answer(TIMED_OUT, 3_000);
    assertTrue(renewal.isUncertain());
    assertEquals(Renewal.State.BACKOFF, renewal.state());
    assertEquals(150, renewal.untilOperationMs(at(3_000)));
    answer(RENEWED, 3_150);
    assertEquals(Renewal.State.CONFIRMED, renewal.state());
    assertFalse(renewal.isUncertain());
  }

  @Test
  void anOvertakenAttemptCanOnlyEndTheGrant() {
    renewal.beginOperation(at(3_000));
    answer(RENEWED, 5_000);
    renewal.onOutcome(RENEWED, at(3_000), at(7_900), 0);
    renewal.onOutcome(TIMED_OUT, at(3_000), at(7_900), 0);
    assertFalse(renewal.isUncertain());
    assertEquals(6_100, renewal.remainingMs(at(7_900)));
    assertEquals(100, renewal.untilOperationMs(at(7_900)));

    var ended = new Operation.Failed("gone", Problem.of("grant_ended"), null);
    renewal.onOutcome(ended, at(3_000), at(7_900), 0);
    assertEquals(Renewal.State.ENDED, renewal.state());
  }

  @Test
  void anOlderAnswerCountsFromItsOwnSendingAndEndsNoDrain() {
    renewal.beginOperation(at(3_000));
    var draining = new Problem("conflict", "", "draining", "", "", "", List.of(), 0);
    answer(new Operation.Failed("draining", draining, null), 5_000);
    renewal.onOutcome(RENEWED, at(3_000), at(6_000), 0);
    assertEquals(6_000, renewal.remainingMs(at(6_000)));
    assertTrue(renewal.isUncertain());
    assertEquals(Renewal.State.DRAINING, renewal.state());
    assertEquals(Millis.FOR_EVER, renewal.untilOperationMs(at(6_000)));
  }

  @Test
  void aLossKeepsItsCauseAndIsFinal() {
    answer(TIMED_OUT, 3_000);
    renewal.onOutcome(RENEWED, at(8_000), at(9_000), 0);
    assertEquals(0, renewal.remainingMs(at(1)));
    assertEquals(Renewal.State.EXPIRED, renewal.state());
    assertInstanceOf(IOException.class, renewal.loss().orElseThrow().cause());
  }

  @Test
  void theClockThatIsFurthestAheadCounts() {
    assertEquals(8_000, renewal.remainingMs(new Moment(1_000, 1, -60_000)));
    assertEquals(7_000, renewal.remainingMs(new Moment(1_000, 2_001, 0)));
    assertEquals(0, renewal.remainingMs(new Moment(1_000, 1, 60_000)));
  }

  @ParameterizedTest
  @CsvSource({"1000,1000,60000,true", "1000,60000,60000,false", "8999,8999,9000,false"})
  void onlyALossByTheWallClockAloneBlamesIt(long steady, long boot, long wall, boolean isBlamed) {
    renewal.advance(new Moment(steady, boot + 1, wall));
    assertEquals(isBlamed, renewal.loss().orElseThrow().reason().contains("clock has jumped"));
  }

  @Test
  void onlyAProblemOfItsOwnOperationEndsIt() {
    answer(
        Operation.Failed.ofRequest(new UnavailableException("other", "grant_ended", null)), 3_000);
    assertEquals(Renewal.Phase.HELD, renewal.phase());
    answer(new Operation.Failed("gone", Problem.of("grant_ended"), null), 4_000);
    renewal.endWork(at(4_000));
    assertEquals(Renewal.State.ENDED, renewal.state());
  }

  @Test
  void longAdviceLeavesTimeForARetry() {
    answer(new Operation.Failed("busy", Problem.of("shed", List.of(), 60_000), null), 3_000);
    assertEquals(3_150, renewal.untilOperationMs(at(3_000)));
    answer(new Operation.Failed("busy", Problem.of("shed", List.of(), 60_000), null), 7_000);
    assertEquals(1_150, renewal.untilOperationMs(at(7_000)));
  }

  @Test
  void workThatIsToldLateOfTheLongestHoldStillGetsItsTimeToStop() {
    renewal = withMaxHold(2_000);
    renewal.advance(at(4_000));
    assertEquals(1_000, renewal.untilChangeMs(at(4_000)));
    assertEquals(900, renewal.untilChangeMs(new Moment(4_100, 4_101, 6_000)));
  }

  @Test
  void afterTheLongestHoldItIsReleasedOnceAndNotRenewedMeanwhile() {
    renewal = withMaxHold(2_500);
    assertEquals(0, renewal.remainingMs(at(2_500)));
    assertEquals(Millis.FOR_EVER, renewal.untilOperationMs(at(3_000)));
    assertFalse(renewal.beginForcedRelease(at(3_499)));
    assertTrue(renewal.beginForcedRelease(at(3_500)));
    assertFalse(renewal.beginForcedRelease(at(3_500)));
  }

  @Test
  void itIsRenewedIfItWouldExpireBeforeThatRelease() {
    renewal = withMaxHold(8_500);
    renewal.advance(at(8_500));
    assertTrue(renewal.untilOperationMs(at(8_500)) <= 0);
  }

  @ParameterizedTest
  @CsvSource({"500", "1600", "10000"})
  void aGrantAtAnyPointOfAWaitIsRepeatedOrUsable(long ttlMs) {
    for (long waitMs = 0; waitMs <= 25_000; waitMs += 10) {
      Grant grant = grantAfter(waitMs, ttlMs);
      long leftMs = new Renewal(grant, at(0), at(waitMs), Millis.FOR_EVER).remainingMs(at(waitMs));
      assertEquals(leftMs < ttlMs * 3 / 5, Renewal.isShortAfterWait(grant, waitMs));
    }
  }

  @Test
  void aGrantThatASlowNetworkHasShortenedIsNotRepeated() {
    assertFalse(Renewal.isShortAfterWait(grantAfter(0, TTL_MS), 7_000));
  }

  @Test
  void whileItStopsItIsLostAndStillRenewed() {
    renewal.stopWork();
    answer(RENEWED, 3_000);
    assertEquals(0, renewal.remainingMs(at(3_000)));
    assertEquals(3_000, renewal.untilOperationMs(at(3_000)));
    renewal.endWork(at(4_000));
    assertEquals(Renewal.Phase.RELEASING, renewal.phase());
  }

  @ParameterizedTest
  @CsvSource({"8999,true", "9000,false"})
  void anExpiryAtTheReleaseIsALossOnlyWithinTheValidity(long atMs, boolean isLoss) {
    renewal.endWork(at(8_000));
    renewal.onReleaseFailed(
        new Problem("grant_ended", "", "", "", "expired", "", List.of(), 0), at(atMs));
    assertEquals(isLoss, renewal.loss().isPresent());
  }

  private void answer(Operation.Outcome outcome, long atMs) {
    renewal.beginOperation(at(atMs));
    renewal.onOutcome(outcome, at(atMs), at(atMs), 0);
  }

  /** It has the validity that the service gives. */
  private static Grant grantAfter(long waitMs, long ttlMs) {
    long validForMs = (waitMs + ttlMs) * 9 / 10 - 20;
    return new Grant("a", "me", Mode.EXCLUSIVE, 1, ttlMs, validForMs, OptionalInt.empty());
  }

  private static Renewal withMaxHold(long maxHoldMs) {
    Grant grant =
        new Grant(
            "a", "me", Mode.EXCLUSIVE, 1, TTL_MS, TTL_MS + Renewal.LEAD_MS, OptionalInt.empty());
    return new Renewal(grant, at(0), at(0), maxHoldMs);
  }

  /** A boot clock of zero would mean that there is none. */
  private static Moment at(long ms) {
    return new Moment(ms, ms + 1, ms);
  }
}
