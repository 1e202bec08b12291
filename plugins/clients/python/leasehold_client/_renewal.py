"""The state machine of one granted lock: when to renew it, when it is lost, when to release it.

A `Renewal` reads no clock and sends nothing. The *keeper*, which sends a client's renewals, gives
it the current time as `at`, and the outcome of each request. Its `State` says how the renewals are
going. Its `Phase` says what the *work*, the application's code under the lock, still needs from the
grant.

The work must never rely on a grant that the service may have ended. Each response gives a
*validity*, the time for which the grant is certain to last. We count that time from when the
request was sent, because we cannot know when the service answered, and on whichever of the boot
clock and the wall clock has run further. `remaining` declares a loss itself, so after a pause of
the process it does not depend on a timer that has yet to fire. A lost lock stays lost even if a
renewal succeeds later, because the work may already have been told to stop.

The lock also counts as lost after the application's option `max_hold`. Times are seconds. See also
"The guard" in docs/client-design.md.
"""

import enum
import math

from ._clock import Instant
from ._errors import ENDED, Json, LeaseholdError, LockLost
from ._requests import Grant, Outcome, Validity

# We end a validity this much early, so that a timer that fires a little late still reports the loss
# before the service can give the lock to somebody else.
TIMER_MARGIN = 0.05
# After `max_hold`, the work has this long to stop before others get the lock.
GRACE = 1.0
# A renewal is due when this share of the TTL is left, which leaves time for three attempts.
RENEW_AT_SHARE = 2 / 3
# A grant that a long wait has left with less than this share of its TTL is renewed before the work
# begins. See `is_short_after_wait`.
BEGIN_WITH_SHARE = 3 / 5
# A renewal that is due within this share of its TTL may join a request for other locks, which saves
# a request.
EARLY_SHARE = 1 / 10
# With less than this share of the TTL left, a renewal whose last attempt got no answer from
# Leasehold is sent in a request of its own. See `must_avoid_batches`.
ALONE_BELOW_SHARE = 1 / 2
# Successful renewals are at least this share of the TTL apart. Otherwise a lock whose renewals each
# gain little would be renewed in a busy loop.
INTERVAL_SHARE = 1 / 10
# The pause after a failed renewal is a share of the TTL. Its maximum is short, so that the retry
# comes soon after the cluster has elected a new leader.
BACKOFF_SHARE = 1 / 20
BACKOFF_MAX = 0.3


class State(enum.Enum):
    """How the renewals of the grant are going."""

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
    #: The service has said that the grant is over, or the release has been handed to the background
    #: retries in `_leftovers.py`.
    ENDED = enum.auto()


class Phase(enum.Enum):
    """What the work still needs from the grant."""

    #: The work may rely on the lock.
    WORKING = enum.auto()
    #: The client shuts down. The work was told to stop, and the grant is renewed meanwhile.
    STOPPING = enum.auto()
    #: The work has exceeded `max_hold`. The grant is kept until `GRACE` is over, and then released.
    #: An expired grant is released too, because a restart of the service would give it its whole
    #: TTL again.
    OVERTIME = enum.auto()
    #: The work has ended, and its caller is sending the release.
    RELEASING = enum.auto()
    #: The keeper sends nothing for the grant. If the service still has it, it expires with its TTL.
    IDLE = enum.auto()


RENEWABLE = (State.CONFIRMED, State.SENDING, State.BACKOFF)
# The phases in which the grant is renewed for work that is running.
UNDER_WORK = (Phase.WORKING, Phase.STOPPING)
# The phases in which the keeper has a renewal or a release to schedule.
KEPT = (*UNDER_WORK, Phase.OVERTIME)


class Renewal:
    def __init__(self, grant: Grant, at: Instant, max_hold: float) -> None:
        self.state = State.CONFIRMED
        self.phase = Phase.WORKING
        #: Why the lock was lost before its work ended. It never changes once it is set.
        self.loss: LockLost | None = None
        #: The error of the last renewal, or None if that has succeeded.
        self.failure: LeaseholdError | None = None
        self.has_work_ended = False
        self._grant = grant
        self._validity = grant.validity
        self._began = at
        self._max_hold = max_hold
        # Whether a late response to an earlier attempt has renewed the lock during the present
        # attempt. A failure of the present attempt then does not make the lock uncertain.
        self._is_renewed_meanwhile = False
        # Times on the boot clock: the release after `max_hold`, and the earliest moment for the
        # next renewal.
        self._release_at = math.inf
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
        if self.phase is Phase.WORKING and (left := self.until_transition(at)) > 0:
            return left
        self.advance(at)
        return 0

    def advance(self, at: Instant) -> None:
        """Declares the lock lost if `max_hold` or the validity has run out. Nothing undoes that."""
        if self.phase in UNDER_WORK and self._hold_left(at) <= 0:
            self._lose(self._clock_jump(at) or "the lock reached its maximum hold time (max_hold)")
            self.phase = Phase.OVERTIME
            self._release_at = at.boot + GRACE
        if self.is_kept and self._validity_left(at) <= 0:
            why = self.failure or "this process has stalled, or the answer is late"
            late = f"no renewal was confirmed in time ({why})"
            self._lose(self._clock_jump(at) or late, cause=self.failure)
            self.state = State.EXPIRED
            if self.phase in UNDER_WORK:
                self.phase = Phase.IDLE

    def is_release_due(self, at: Instant) -> bool:
        """Whether the keeper must release the grant of work that has not stopped at `max_hold`."""
        return self.phase is Phase.OVERTIME and at.boot >= self._release_at

    def until_transition(self, at: Instant) -> float:
        """The time until `advance` has something to do, or `is_release_due` becomes true."""
        if self.phase is Phase.OVERTIME:
            return self._release_at - at.boot
        return min(self._validity_left(at), self._hold_left(at))

    def until_due(self, at: Instant, early: float = 0) -> float:
        """The time until the keeper must send a renewal, which counts as due `early` s sooner."""
        is_needed = self.is_kept and self._release_at - at.boot >= self._validity_left(at)
        if not is_needed or self.state not in (State.CONFIRMED, State.BACKOFF):
            return math.inf
        return max(self.until_renewal(at) - early, self._send_from - at.boot)

    def until_renewal(self, at: Instant) -> float:
        """The time until a renewal is due. It stays negative until a renewal has succeeded."""
        return self._validity_left(at) - RENEW_AT_SHARE * self._grant.ttl

    def is_nearly_due(self, at: Instant) -> bool:
        """Whether a renewal is not due yet, but may join a request for other locks."""
        is_near = self.until_due(at, EARLY_SHARE * self._grant.ttl) <= 0 < self.until_due(at)
        return is_near and self.state is State.CONFIRMED

    def must_avoid_batches(self, at: Instant) -> bool:
        """Whether the renewal must be sent in a request of its own, and not with other locks.

        A gateway may fail every batch in a way that looks like an outage, such as a 503 or silence.
        Retrying only in batches would then lose the lock although the service is healthy.
        """
        is_unanswered = self.failure is not None and self.failure.code is None
        return is_unanswered and self._validity_left(at) < ALONE_BELOW_SHARE * self._grant.ttl

    def begin_attempt(self) -> None:
        """Records that the keeper is sending a renewal."""
        self.state = State.SENDING
        self._is_renewed_meanwhile = False

    def end_attempt(self) -> None:
        """Ends the attempt. Unless it has renewed the lock or failed, the next is due at once."""
        if self.state is State.SENDING:
            self.state = State.BACKOFF if self.failure else State.CONFIRMED

    def helpful_for(self, began: Instant, at: Instant) -> float:
        """For how much longer a response to the renewal that started at `began` could still help.

        It cannot help once a later renewal has succeeded, or the validity has ended.
        """
        is_overtaken = self._validity.sent.boot > began.boot
        if is_overtaken or not self.is_kept:
            return 0
        return max(self._validity_left(at), 0)

    def renewed(self, validity: Validity, at: Instant) -> None:
        self._send_from = validity.sent.boot + INTERVAL_SHARE * self._grant.ttl
        self._extend(validity, at)
        self.end_attempt()

    def answered_late(self, outcome: Outcome | None, at: Instant) -> None:
        """Applies the outcome of an attempt that has timed out, and so has counted as failed.

        Only a renewal or the end of the grant is news. Any other failure would count twice.
        """
        if isinstance(outcome, Validity):
            self._extend(outcome, at)
        elif isinstance(outcome, LeaseholdError) and outcome.code in ENDED:
            self.failed(outcome, at, jitter=0)

    def _extend(self, validity: Validity, at: Instant) -> None:
        """Adopts the validity if it lasts longer than the present one, and that has not ended."""
        self.advance(at)
        if self.state in RENEWABLE and time_left(validity, at) > self._validity_left(at):
            self._validity = validity
            self._is_renewed_meanwhile = True
            self.failure = None
            if self.state is State.BACKOFF:
                self.state = State.CONFIRMED

    def failed(self, error: LeaseholdError, at: Instant, jitter: float) -> None:
        """Records a failed renewal. `jitter` is a factor of up to 1 for the backoff."""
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
            # We obey the server's `retry_after` only so far that time is left for the retry.
            advice = min(error.retry_after, self._validity_left(at) / 2)
            self._send_from = at.boot + backoff + advice
            self.end_attempt()

    def end_work(self, at: Instant) -> None:
        """Records the end of the work."""
        self.advance(at)
        self.has_work_ended = True
        if self.state is not State.ENDED:
            self.phase = Phase.RELEASING

    def end(self) -> None:
        """Records that the grant is over, or that its release is no longer the keeper's job."""
        # The phase is set first. If an exception from a signal handler came between the two lines,
        # the other order would leave an ended grant on which the work may still rely.
        self.phase = Phase.IDLE
        self.state = State.ENDED

    def give_up(self) -> None:
        """Stops all requests for the grant, which the service then keeps until its TTL ends."""
        self.phase = Phase.IDLE

    def release_failed(self, error: LeaseholdError, at: Instant) -> None:
        """Records that the service has refused the release for good.

        If the grant had ended already, the work may have run without the lock, which is a loss.
        """
        if error.code not in ENDED:
            self.give_up()
            return
        self.end()
        # If the grant has merely expired after our validity ended, that is no new loss: `end_work`
        # has already checked that the work ended within the validity.
        is_harmless = error.problem.get("how") == "expired" and self._validity_left(at) <= 0
        if not is_harmless and not self.loss:
            self.loss = LockLost(f"{self._grant.id.resource}: {error}", error.problem)

    def shut_down(self, at: Instant) -> None:
        """Applies the client's shutdown: running work is told that its lock is lost."""
        self.advance(at)
        if self.phase is Phase.WORKING:
            self._lose("the client is shut down")
            self.phase = Phase.STOPPING

    def stop_renewing(self) -> None:
        """Leaves the grant to expire, once the shutdown has stopped waiting for it."""
        if self.phase in (Phase.STOPPING, Phase.OVERTIME):
            self.give_up()

    def _lose(self, why: str, problem: Json | None = None, cause: Exception | None = None) -> None:
        """Records the loss, unless the work has ended or has been told to stop already."""
        if self.phase is Phase.WORKING:
            self.loss = LockLost(f"the lock {self._grant.id.resource} is lost: {why}", problem)
            self.loss.__cause__ = cause

    def _clock_jump(self, at: Instant) -> str | None:
        """The message for the loss if the wall clock alone has ended the validity, or else None."""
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
        """The time until `max_hold` is reached."""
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
