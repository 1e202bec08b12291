"""The state machine, for a grant of time 0 with a TTL of 9 s."""

import math

import pytest
from leasehold_client import LeaseholdError, Unavailable
from leasehold_client._clock import Instant
from leasehold_client._renewal import TIMER_MARGIN, Renewal, State, is_short_after_wait, time_left
from leasehold_client._requests import Grant, GrantId, Outcome, Validity

EXPIRED = LeaseholdError("expired", {"code": "grant_ended", "how": "expired"})
SILENCE = Unavailable("timed out")


def at(seconds: float) -> Instant:
    return Instant(seconds, seconds)


def sent_at(seconds: float) -> Validity:
    return Validity(at(seconds), 9 + TIMER_MARGIN)


def granted(max_hold: float = math.inf) -> Renewal:
    return Renewal(Grant(GrantId("a", 1), False, 9, sent_at(0)), at(0), max_hold)


def test_it_renews_after_a_third_and_counts_from_the_sending() -> None:
    renewal = granted()
    assert renewal.until_due(at(0)) == 3
    renewal.begin_attempt()
    assert renewal.until_due(at(4)) == math.inf
    renewal.renewed(sent_at(3), at(5))
    assert renewal.remaining(at(5)) == 7
    assert renewal.until_due(at(5)) == 1


@pytest.mark.parametrize("ttl", [0.5, 1.6, 10])
def test_a_grant_at_any_point_of_a_wait_is_repeated_or_usable(ttl: float) -> None:
    for wait in (step / 100 for step in range(2501)):
        grant = Grant(GrantId("a", 1), False, ttl, Validity(at(0), (wait + ttl) * 0.9 - 0.02))
        left = time_left(grant.validity, at(wait))
        assert is_short_after_wait(grant, at(wait)) == (left < ttl * 0.6), wait


def test_a_grant_that_a_slow_network_has_shortened_is_not_repeated() -> None:
    assert not is_short_after_wait(Grant(GrantId("a", 1), False, 9, sent_at(0)), at(8))


def test_the_wall_clock_only_shortens_and_a_loss_is_final() -> None:
    renewal = granted()
    assert renewal.remaining(Instant(boot=2, wall=-100)) == 7
    assert renewal.remaining(Instant(boot=2, wall=100)) == 0
    assert renewal.remaining(at(2)) == 0


@pytest.mark.parametrize(
    ("moment", "max_hold", "reason"),
    [
        (Instant(boot=2, wall=102), math.inf, "the wall clock has jumped ahead by 100.0 s"),
        (Instant(boot=2, wall=102), 60, "the wall clock has jumped"),
        (Instant(boot=10, wall=102), math.inf, "stalled"),
        (Instant(boot=8.999, wall=9.001), math.inf, "stalled"),
    ],
)
def test_only_the_wall_clock_alone_is_blamed(moment: Instant, max_hold: float, reason: str) -> None:
    renewal = granted(max_hold)
    renewal.advance(moment)
    assert reason in str(renewal.loss)


def test_a_refused_batch_leaves_a_lock_certain_and_due() -> None:
    renewal = granted()
    renewal.begin_attempt()
    renewal.end_attempt()
    assert (renewal.state, renewal.until_due(at(3))) == (State.CONFIRMED, 0)


def test_it_avoids_batches_only_late_and_without_an_answer_from_leasehold() -> None:
    renewal = granted()
    assert not renewal.must_avoid_batches(at(5))
    renewal.failed(SILENCE, at(4), jitter=0)
    assert not renewal.must_avoid_batches(at(4))
    assert renewal.must_avoid_batches(at(5))
    renewal.failed(Unavailable("electing", {"code": "no_leader"}), at(5), jitter=0)
    assert not renewal.must_avoid_batches(at(5))


def test_a_renewal_that_has_gained_little_does_not_join_the_next_request() -> None:
    renewal = granted()
    renewal.renewed(Validity(at(3), 6.5), at(3))
    assert not renewal.is_nearly_due(at(3.1))


def test_a_late_answer_revives_nothing() -> None:
    renewal = granted()
    renewal.renewed(sent_at(8), at(9.5))
    assert renewal.state is State.EXPIRED


def in_its_second_attempt() -> Renewal:
    """The first has begun at 3 and is overdue, and the second has begun at 5."""
    renewal = granted()
    renewal.begin_attempt()
    renewal.failed(SILENCE, at(5), jitter=0)
    renewal.begin_attempt()
    return renewal


def test_an_overdue_answer_counts_and_makes_the_next_failure_moot() -> None:
    renewal = in_its_second_attempt()
    renewal.answered_late(sent_at(3), at(6))
    assert renewal.remaining(at(6)) == 6
    assert renewal.until_due(at(6)) == math.inf
    renewal.failed(SILENCE, at(7), jitter=0)
    assert renewal.failure is None
    renewal.begin_attempt()
    renewal.failed(SILENCE, at(9), jitter=0)
    assert renewal.failure is SILENCE


@pytest.mark.parametrize("outcome", [sent_at(3), SILENCE])
def test_an_attempt_that_was_overtaken_changes_nothing(outcome: Outcome) -> None:
    renewal = in_its_second_attempt()
    assert renewal.helpful_for(at(3), at(6)) == 3
    renewal.renewed(sent_at(5), at(6))
    assert renewal.helpful_for(at(3), at(6)) == 0
    renewal.answered_late(outcome, at(7))
    assert renewal.remaining(at(7)) == 7
    assert renewal.failure is None


@pytest.mark.parametrize(("outcome", "answered_at"), [(EXPIRED, 6), (sent_at(3), 9.5)])
def test_an_overdue_answer_can_end_a_lock_but_not_revive_it(
    outcome: Outcome, answered_at: float
) -> None:
    renewal = in_its_second_attempt()
    renewal.answered_late(outcome, at(answered_at))
    assert renewal.loss


def test_advice_leaves_time_for_a_retry_and_the_loss_has_its_cause() -> None:
    renewal = granted()
    failure = Unavailable("busy", {"retry_after_ms": 60_000})
    renewal.begin_attempt()
    renewal.failed(failure, at(5), jitter=1)
    assert renewal.state is State.BACKOFF
    assert renewal.until_due(at(5)) == pytest.approx(2.3)
    renewal.advance(at(9))
    assert renewal.loss and renewal.loss.__cause__ is failure


def test_a_draining_grant_runs_out_without_renewals() -> None:
    renewal = granted()
    renewal.failed(LeaseholdError("forced", {"reason": "draining"}), at(3), jitter=1)
    assert renewal.state is State.DRAINING
    assert (renewal.until_due(at(3)), renewal.remaining(at(3))) == (math.inf, 6)


def test_an_ended_grant_is_lost_and_needs_no_release() -> None:
    renewal = granted()
    renewal.failed(EXPIRED, at(3), jitter=1)
    renewal.end_work(at(4))
    assert renewal.state is State.ENDED
    assert renewal.loss and renewal.loss.code == "grant_ended"


@pytest.mark.parametrize(("max_hold", "is_renewed"), [(4, False), (8.5, True)])
def test_max_hold_keeps_the_grant_for_the_grace(max_hold: float, is_renewed: bool) -> None:
    renewal = granted(max_hold)
    assert renewal.remaining(at(max_hold)) == 0
    assert (renewal.until_due(at(max_hold)) <= 0) == is_renewed
    assert renewal.until_transition(at(max_hold)) == 1
    assert not renewal.is_release_due(at(max_hold + 0.9))
    renewal.advance(at(max_hold + 1))
    assert renewal.is_release_due(at(max_hold + 1))


def test_a_shutdown_renews_for_the_work_but_never_releases_under_it() -> None:
    renewal = granted()
    renewal.shut_down(at(1))
    assert renewal.remaining(at(1)) == 0
    assert renewal.until_due(at(1)) == 2
    renewal.stop_renewing()
    assert renewal.until_due(at(4)) == math.inf


@pytest.mark.parametrize(("answered_at", "is_lost"), [(8, True), (10, False)])
def test_a_release_that_finds_an_early_expiry_is_a_loss(answered_at: float, is_lost: bool) -> None:
    renewal = granted()
    renewal.end_work(at(7))
    renewal.release_failed(EXPIRED, at(answered_at))
    assert bool(renewal.loss) == is_lost
