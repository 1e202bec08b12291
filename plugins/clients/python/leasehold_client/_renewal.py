"""The life of one grant, as a state machine. See "The guard" in docs/client-design.md.

A `Renewal` reads no clock and sends nothing. The keeper and the guard give it the time and the
answers. Its `State` says how the renewals are going, and its `Phase` says what the application's
work still needs from the grant.

The work never relies on a grant that the service may have ended. A validity counts from when its
request was sent, on the clock that has run furthest. And every question first calls `advance`, so
after a pause of the process the answer does not depend on a timer that has yet to fire.
"""

import enum
import math

from ._clock import Instant
from ._errors import ENDED, Json, LeaseholdError, LockLost
from ._requests import Grant, Operation, Outcome, Validity

# The validity ends this much early, so that a timer that is a little late still reports in time.
TIMER_MARGIN = 0.05
# After `max_hold`, the work has this long to stop before others get the lock.
GRACE = 1.0
# A renewal is due when this share of the TTL is left, which has room for three attempts.
RENEW_AT_SHARE = 2 / 3
# After a long wait, the work begins with at least this share of the TTL.
BEGIN_WITH_SHARE = 3 / 5
# A renewal that is due within this share of its TTL joins a request that leaves anyway.
EARLY_SHARE = 1 / 10
# With less of the TTL left, a renewal whose last attempt did not reach Leasehold avoids batches.
ALONE_BELOW_SHARE = 1 / 2
# Renewals are this share of the TTL apart even if they gain nothing, so they are no busy loop.
INTERVAL_SHARE = 1 / 10
# The pause after a failure is a share of the TTL, and short enough to catch the end of an election.
BACKOFF_SHARE = 1 / 20
BACKOFF_MAX = 0.3


class State(enum.Enum):
    #: The last answer was good.
    CONFIRMED = enum.auto()
    #: An attempt is under way.
    SENDING = enum.auto()
    #: The last attempt has failed.
    BACKOFF = enum.auto()
    #: An operator is freeing the lock, so it cannot be renewed.
    DRAINING = enum.auto()
    #: The validity has ended, although the service may still have the grant.
    EXPIRED = enum.auto()
    #: The service has said that the grant is over, or the leftovers have taken its release.
    ENDED = enum.auto()


class Phase(enum.Enum):
    #: The work may rely on the lock.
    WORKING = enum.auto()
    #: The client shuts down. The work was told to stop, and the grant is renewed meanwhile.
    STOPPING = enum.auto()
    #: The grant is kept until `at_least`, or the grace after `max_hold`, and then released. An
    #: expired grant is released too, since a restart of the service gives it its whole TTL again.
    LINGERING = enum.auto()
    #: The caller whose work has ended sends the release, or the keeper does after the lingering.
    RELEASING = enum.auto()
    #: The keeper sends nothing for the grant. Unless it has ended, it lives until its TTL is over.
    IDLE = enum.auto()


RENEWABLE = (State.CONFIRMED, State.SENDING, State.BACKOFF)
UNDER_WORK = (Phase.WORKING, Phase.STOPPING)
KEPT = (*UNDER_WORK, Phase.LINGERING)


class Renewal:
    def __init__(self, grant: Grant, at: Instant, max_hold: float, at_least: float) -> None:
        self.state = State.CONFIRMED
        self.phase = Phase.WORKING
        #: Why the lock was lost before its work ended. It never changes once it is set.
        self.loss: LockLost | None = None
        #: Why the last renewal has failed.
        self.failure: LeaseholdError | None = None
        self.has_work_ended = False
        #: Whether the grant is left to its TTL on purpose, to honour `at_least`.
        self.is_left = False
        self._grant = grant
        self._validity = grant.validity
        self._began = at
        self._max_hold = max_hold
        # Whether the answer to an earlier attempt has come while the present one is under way.
        self._is_renewed_meanwhile = False
        # These three are times on the boot clock.
        self._keep_until = at.boot + at_least
        self._release_at = self._keep_until
        self._send_from = at.boot

    @property
    def is_kept(self) -> bool:
        """Whether the keeper still has to renew or release the grant."""
        return self.phase in KEPT

    @property
    def is_finished(self) -> bool:
        """Whether no release can follow."""
        return self.state is State.ENDED or (self.phase is Phase.IDLE and self.has_work_ended)

    def remaining(self, at: Instant) -> float:
        """How long the work may rely on the lock."""
        self.advance(at)
        return self.until_transition(at) if self.phase is Phase.WORKING else 0

    def advance(self, at: Instant) -> None:
        """Takes the transitions that time brings. Nothing that comes later undoes them."""
        if self.phase in UNDER_WORK and self._hold_left(at) <= 0:
            self._lose(self._clock_jump(at) or "the lock reached its maximum hold time (max_hold)")
            self.phase = Phase.LINGERING
            self._release_at = max(at.boot + GRACE, self._keep_until)
        if self.is_kept and self._validity_left(at) <= 0:
            why = self.failure or "this process has stalled, or the answer is late"
            late = f"no renewal was confirmed in time ({why})"
            self._lose(self._clock_jump(at) or late, cause=self.failure)
            self.state = State.EXPIRED
            if self.phase in UNDER_WORK:
                self.phase = Phase.IDLE

    def until_transition(self, at: Instant) -> float:
        """The time until `advance` has something to do."""
        if self.phase is Phase.LINGERING:
            return math.inf if self.state is State.EXPIRED else self._validity_left(at)
        return min(self._validity_left(at), self._hold_left(at))

    def until_due(self, at: Instant, early: float = 0) -> float:
        """The time until the next operation. A renewal may be so much `early`, but no release."""
        if self.state is State.SENDING or not self.is_kept:
            return math.inf
        until_release = self._release_at - at.boot if self.phase is Phase.LINGERING else math.inf
        if self.state not in RENEWABLE or until_release < self._validity_left(at):
            return until_release
        return max(self.until_renewal(at) - early, self._send_from - at.boot)

    def until_renewal(self, at: Instant) -> float:
        """It is negative from when a renewal is due until one is confirmed."""
        return self._validity_left(at) - RENEW_AT_SHARE * self._grant.ttl

    def is_nearly_due(self, at: Instant) -> bool:
        is_near = self.until_due(at, EARLY_SHARE * self._grant.ttl) <= 0 < self.until_due(at)
        return is_near and self.state is State.CONFIRMED

    def must_avoid_batches(self, at: Instant) -> bool:
        """A gateway may fail every batch with what looks like an outage, such as 503 or silence."""
        is_unanswered = self.failure is not None and self.failure.code is None
        return is_unanswered and self._validity_left(at) < ALONE_BELOW_SHARE * self._grant.ttl

    def begin_operation(self, at: Instant) -> Operation:
        if self.phase is Phase.LINGERING and at.boot >= self._release_at:
            self.phase = Phase.RELEASING
            return "release"
        self.state = State.SENDING
        self._is_renewed_meanwhile = False
        return "renew"

    def refused(self, operation: Operation) -> None:
        """Its batch was refused. That says nothing about the grant, so it is due again at once."""
        if operation == "renew":
            self._end_attempt()
        elif self.phase is Phase.RELEASING:
            self.phase = Phase.LINGERING

    def helpful_for(self, began: Instant, at: Instant) -> float:
        """How much longer the answer to a renewal that has begun at that time can help."""
        is_overtaken = self._validity.sent.boot > began.boot
        if is_overtaken or not self.is_kept:
            return 0
        return max(self._validity_left(at), 0)

    def renewed(self, validity: Validity, at: Instant) -> None:
        self._send_from = validity.sent.boot + INTERVAL_SHARE * self._grant.ttl
        self._extend(validity, at)
        self._end_attempt()

    def answered_late(self, outcome: Outcome | None, at: Instant) -> None:
        """Takes the outcome of an attempt whose silence has counted as a failure already."""
        if isinstance(outcome, Validity):
            self._extend(outcome, at)
        elif isinstance(outcome, LeaseholdError) and outcome.code in ENDED:
            self.failed(outcome, at, jitter=0)

    def _extend(self, validity: Validity, at: Instant) -> None:
        self.advance(at)
        if self.state in RENEWABLE and time_left(validity, at) > self._validity_left(at):
            self._validity = validity
            self._is_renewed_meanwhile = True
            self.failure = None
            if self.state is State.BACKOFF:
                self.state = State.CONFIRMED

    def failed(self, error: LeaseholdError, at: Instant, jitter: float) -> None:
        """A renewal has failed. `jitter`, up to 1, scales the backoff."""
        if not self.is_kept:
            return
        if error.code in ENDED:
            self._lose(str(error), error.problem)
            self.end()
        elif error.problem.get("reason") == "draining" and self.state in RENEWABLE:
            self.failure = error
            self.state = State.DRAINING
        else:
            if not self._is_renewed_meanwhile:
                self.failure = error
            backoff = jitter * min(BACKOFF_SHARE * self._grant.ttl, BACKOFF_MAX)
            # Advice to retry later must leave time for the retry.
            advice = min(error.retry_after, self._validity_left(at) / 2)
            self._send_from = at.boot + backoff + advice
            self._end_attempt()

    def _end_attempt(self) -> None:
        if self.state is State.SENDING:
            self.state = State.BACKOFF if self.failure else State.CONFIRMED

    def end_work(self, at: Instant, keeps_at_least: bool) -> None:
        self.advance(at)
        self.has_work_ended = True
        if self.state is State.ENDED:
            return
        if not keeps_at_least or at.boot >= self._keep_until:
            self.phase = Phase.RELEASING
        else:
            self.phase = Phase.LINGERING
            self._release_at = self._keep_until

    def end(self) -> None:
        # In this order, a signal cannot leave an ended grant that the work may rely on.
        self.phase = Phase.IDLE
        self.state = State.ENDED

    def give_up(self) -> None:
        self.phase = Phase.IDLE

    def release_failed(self, error: LeaseholdError, at: Instant) -> None:
        if error.code not in ENDED:
            self.give_up()
            return
        self.end()
        # An expiry after the validity has come after the work too.
        is_harmless = error.problem.get("how") == "expired" and self._validity_left(at) <= 0
        if not is_harmless and not self.loss:
            self.loss = LockLost(f"{self._grant.id.resource}: {error}", error.problem)

    def shut_down(self, at: Instant) -> None:
        """It is called again when work ends during the shutdown."""
        self.advance(at)
        if self.phase is Phase.WORKING:
            self._lose("the client is shut down")
            self.phase = Phase.STOPPING
        elif self.phase is Phase.LINGERING and self.has_work_ended and at.boot < self._keep_until:
            self.is_left = True
            self.give_up()

    def stop_renewing(self) -> None:
        if self.phase in (Phase.STOPPING, Phase.LINGERING):
            self.give_up()

    def _lose(self, why: str, problem: Json | None = None, cause: Exception | None = None) -> None:
        if self.phase is Phase.WORKING:
            self.loss = LockLost(f"the lock {self._grant.id.resource} is lost: {why}", problem)
            self.loss.__cause__ = cause

    def _clock_jump(self, at: Instant) -> str | None:
        """The reason for the loss, if the wall clock alone has ended the validity."""
        sent = self._validity.sent
        jump = (at.wall - sent.wall) - (at.boot - sent.boot)
        # The two clocks are not read at the same moment, so a tiny difference is no jump.
        if self._validity_left(at) > 0 or self._validity_left(at) + jump < TIMER_MARGIN:
            return None
        return (
            f"the wall clock has jumped ahead by {jump:.1f} s, beyond the lock's validity; "
            "a test that moves the clock causes that, and so does a paused machine"
        )

    def _validity_left(self, at: Instant) -> float:
        return time_left(self._validity, at)

    def _hold_left(self, at: Instant) -> float:
        return self._max_hold - at.since(self._began)


def time_left(validity: Validity, at: Instant) -> float:
    return validity.duration - TIMER_MARGIN - at.since(validity.sent)


def is_short_after_wait(grant: Grant, at: Instant) -> bool:
    """Whether a long wait has left a new grant too little validity.

    The service's margin for clock drift grows with the wait. A repeat of the acquire does not wait,
    so it brings the whole validity. If the request took less than a TTL, the cause is a slow
    network, and a repeat would gain nothing.
    """
    has_waited = at.since(grant.validity.sent) > grant.ttl
    return has_waited and time_left(grant.validity, at) < BEGIN_WITH_SHARE * grant.ttl
