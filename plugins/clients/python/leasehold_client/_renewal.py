"""The life of one grant, as a state machine. It reads no clock, and sends nothing."""

import enum
import math

from ._clock import Instant
from ._errors import ENDED, LeaseholdError, LockLost
from ._requests import Grant, Operation, Outcome, Validity

# The validity ends this much early, so that a timer that is a little late still reports in time.
LEAD = 0.05
# After `max_hold`, the work has this long to stop before others get the lock.
GRACE = 1.0
# A renewal is due when this share of the TTL is left, which has room for three attempts.
RENEW_WITH = 2 / 3
# After a long wait, the work begins with at least this share of the TTL.
BEGIN_WITH = 3 / 5
# Renewals are this share of the TTL apart even if they gain nothing, as in a forced release.
INTERVAL_MIN = 1 / 10
# The pause after a failure is a share of the TTL, and short enough to catch the end of an election.
BACKOFF = 1 / 20
BACKOFF_MAX = 0.3
# Advice to retry later must leave time for the retry.
RETRY_AFTER_MAX = 1 / 3


class State(enum.Enum):
    #: The work may rely on the lock.
    HELD = enum.auto()
    #: The client shuts down. The work was told to stop, and the grant is renewed meanwhile.
    STOPPING = enum.auto()
    #: The grant is kept until `at_least`, or the grace after `max_hold`, and then released. The
    #: end of its validity does not spare that, since a restart of the service renews it.
    LINGERING = enum.auto()
    #: The work has ended, and its caller sends the release.
    RELEASING = enum.auto()
    #: The grant is not renewed, and may live on in the service until its TTL is over.
    EXPIRING = enum.auto()
    #: The service has said that the grant is over, or the leftovers have taken its release.
    ENDED = enum.auto()


class Renewal:
    def __init__(self, grant: Grant, at: Instant, max_hold: float, at_least: float) -> None:
        self.state = State.HELD
        #: Why the lock was lost before its work ended. It never changes once it is set.
        self.loss: LockLost | None = None
        #: Why the last operation has failed.
        self.failure: LeaseholdError | None = None
        self.has_work_ended = False
        #: Whether the grant is left to its TTL on purpose, to honour `at_least`.
        self.is_left = False
        self._is_shut_down = False
        self._grant = grant
        self._validity = grant.validity
        self._began = at
        self._max_hold = max_hold
        self._is_sending = False
        # Whether the answer to an earlier attempt has come while the present one is under way.
        self._is_renewed_meanwhile = False
        # These three are times on the boot clock.
        self._keep_until = at.boot + at_least
        self._release_at = self._keep_until
        self._send_from = at.boot

    @property
    def is_scheduled(self) -> bool:
        return self.state in (State.HELD, State.STOPPING, State.LINGERING)

    @property
    def is_finished(self) -> bool:
        """Whether no release can follow."""
        return self.state is State.ENDED or (self.state is State.EXPIRING and self.has_work_ended)

    def remaining(self, at: Instant) -> float:
        """How long the work may rely on the lock."""
        self.advance(at)
        if self.state is not State.HELD:
            return 0
        return min(self._validity_left(at), self._hold_left(at))

    def advance(self, at: Instant) -> None:
        """Takes the transitions that time brings. Nothing that comes later undoes them."""
        if self.state in (State.HELD, State.STOPPING) and self._hold_left(at) <= 0:
            self._lose("the lock reached its maximum hold time (max_hold)")
            self.state = State.LINGERING
            self._release_at = max(at.boot + GRACE, self._keep_until)
        if self.state in (State.HELD, State.STOPPING) and self._validity_left(at) <= 0:
            why = self.failure or "this process has stalled, or the answer is late"
            self._lose(f"no renewal was confirmed in time ({why})", cause=self.failure)
            self.state = State.EXPIRING

    def until_transition(self, at: Instant) -> float:
        """The time until `advance` has something to do."""
        if self.state is State.LINGERING:
            return math.inf
        return min(self._validity_left(at), self._hold_left(at))

    def until_due(self, at: Instant, early: float = 0) -> float:
        """The time until the next operation. A renewal may be `early` by that share of the TTL."""
        if self._is_sending or not self.is_scheduled:
            return math.inf
        until_due = self.until_renewal(at) - early * self._grant.ttl
        until_allowed = self._send_from - at.boot
        if self.state is not State.LINGERING:
            return max(until_due, until_allowed)
        until_release = self._release_at - at.boot
        if 0 < self._validity_left(at) <= until_release:
            return min(max(until_due, until_allowed), until_release)
        return until_release

    def until_renewal(self, at: Instant) -> float:
        """It is negative from when a renewal is due until one is confirmed."""
        return self._validity_left(at) - RENEW_WITH * self._grant.ttl

    def begin_operation(self, at: Instant) -> Operation:
        self._is_sending = True
        self._is_renewed_meanwhile = False
        return "release" if self._is_release_due(at) else "renew"

    def patience(self, began: Instant, at: Instant) -> float:
        """How much longer the answer to an attempt that has begun at that time can help."""
        is_overtaken = self._validity.sent.boot > began.boot
        if is_overtaken or not self.is_scheduled:
            return 0
        return max(self._validity_left(at), 0)

    def renewed(self, validity: Validity, at: Instant) -> None:
        self._is_sending = False
        self._send_from = validity.sent.boot + INTERVAL_MIN * self._grant.ttl
        self._extend(validity, at)

    def answered_late(self, outcome: Outcome, at: Instant) -> None:
        """Takes the outcome of an attempt whose silence has counted as a failure already."""
        if isinstance(outcome, Validity):
            self._extend(outcome, at)
        elif outcome is None:
            self.released()
        elif outcome.code in ENDED:
            self.failed(outcome, at, jitter=0)

    def _extend(self, validity: Validity, at: Instant) -> None:
        self.advance(at)
        if self.is_scheduled and time_left(validity, at) > self._validity_left(at):
            self._validity = validity
            self._is_renewed_meanwhile = self._is_sending
            self.failure = None

    def failed(self, error: LeaseholdError, at: Instant, jitter: float) -> None:
        """An operation has failed. `jitter`, up to 1, scales the backoff."""
        self._is_sending = False
        if not self.is_scheduled:
            return
        is_draining = error.problem.get("reason") == "draining"
        is_release_due = self._is_release_due(at)
        is_moot = self._is_renewed_meanwhile and not is_draining and not is_release_due
        if not is_moot:
            self.failure = error
        if error.code in ENDED:
            self._lose(str(error), refusal=error)
            self.state = State.ENDED
        elif is_draining:
            # A forced release lets the validity run out, and refuses all further renewals.
            self._send_from = at.boot + self._validity_left(at)
        else:
            backoff = jitter * min(BACKOFF * self._grant.ttl, BACKOFF_MAX)
            advice = min(error.retry_after, RETRY_AFTER_MAX * self._grant.ttl)
            self._send_from = at.boot + backoff + advice

    def end_work(self, at: Instant, keeps_at_least: bool) -> None:
        self.advance(at)
        self.has_work_ended = True
        if self.state is State.ENDED:
            return
        if not keeps_at_least or at.boot >= self._keep_until:
            self.state = State.RELEASING
        elif self._is_shut_down:
            self._leave()
        else:
            self.state = State.LINGERING
            self._release_at = self._keep_until

    def released(self) -> None:
        self.state = State.ENDED

    def hand_over(self) -> None:
        self.state = State.ENDED

    def give_up(self) -> None:
        self.state = State.EXPIRING

    def release_failed(self, error: LeaseholdError, at: Instant) -> None:
        if error.code not in ENDED:
            self.give_up()
            return
        self.state = State.ENDED
        # An expiry after the validity has come after the work too.
        is_harmless = error.problem.get("how") == "expired" and self._validity_left(at) <= 0
        if not is_harmless and not self.loss:
            self.loss = LockLost(f"{self._grant.id.resource}: {error}", error.problem)

    def shut_down(self, at: Instant) -> None:
        self.advance(at)
        self._is_shut_down = True
        if self.state is State.HELD:
            self._lose("the client is shut down")
            self.state = State.STOPPING
        elif self.state is State.LINGERING and self.has_work_ended and at.boot < self._keep_until:
            self._leave()

    def stop_renewing(self) -> None:
        if self.state in (State.STOPPING, State.LINGERING):
            self.state = State.EXPIRING

    def _leave(self) -> None:
        self.is_left = True
        self.state = State.EXPIRING

    def _lose(
        self, why: str, refusal: LeaseholdError | None = None, cause: Exception | None = None
    ) -> None:
        if self.state is State.HELD:
            problem = refusal.problem if refusal else None
            self.loss = LockLost(f"the lock {self._grant.id.resource} is lost: {why}", problem)
            self.loss.__cause__ = cause

    def _is_release_due(self, at: Instant) -> bool:
        return self.state is State.LINGERING and at.boot >= self._release_at

    def _validity_left(self, at: Instant) -> float:
        return time_left(self._validity, at)

    def _hold_left(self, at: Instant) -> float:
        return self._max_hold - at.since(self._began)


def time_left(validity: Validity, at: Instant) -> float:
    return validity.duration - LEAD - at.since(validity.sent)


def is_short_after_wait(grant: Grant, at: Instant) -> bool:
    """Whether a long wait has left a new grant too little validity.

    The service's margin for clock drift grows with the wait. A repeat of the acquire does not wait,
    so it brings the whole validity. If the request took less than a TTL, the cause is a slow
    network, and a repeat would gain nothing.
    """
    has_waited = at.since(grant.validity.sent) > grant.ttl
    return has_waited and time_left(grant.validity, at) < BEGIN_WITH * grant.ttl
