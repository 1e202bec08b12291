"""Keeps the grants of a client: schedules renewals, reports losses and sends releases."""

import math
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial

from ._call import Call
from ._clock import Instant, boot
from ._errors import LeaseholdError, LockLost, Unavailable, is_definite
from ._headers import ExtraHeaders, Headers
from ._leftovers import Leftover, Leftovers
from ._log import log
from ._process import CleanUps, Process
from ._renewal import Renewal, State
from ._requests import Batch, Grant, GrantId, Outcome, Release, Validity
from ._steps import Flag, Steps, Wait
from ._transport import ATTEMPT_MAX, Service

# Timers stand still in a suspend, so only a look at the clock notices one.
SLEEP_MAX = 1.0
# The service takes no more operations in a batch.
BATCH_MAX = 256
# Four batches under way renew a thousand locks in one round trip.
BATCHES_MAX = 4
# A renewal that is due within this share of its TTL joins a batch that is sent anyway.
EARLY = 1 / 10
# After this share of the TTL a renewal is overdue, and the next attempt starts beside it. So three
# fit into the validity.
ATTEMPT = 1 / 5
# Proxies cut a request that is silent for longer.
PATIENCE_MAX = 30.0
# Each overdue batch takes a connection, and a thousand locks have up to 24. Further ones are cut.
OVERDUE_MAX = 32
# A check under a late renewal pauses for a turn of the sender, but for a tenth of the time at most.
YIELD = 0.002
YIELD_INTERVAL = 0.02

REPEATED = "releasing %s failed, and is repeated in the background: %r"
LEFT_TO_TTL = "releasing %s failed, so the lock may stay held until its TTL expires: %r"


@dataclass(eq=False)
class Hold:
    """A grant in the care of a keeper, which alone changes it."""

    grant: Grant
    renewal: Renewal
    #: It is set when the lock is lost or its work has ended.
    over: Flag = field(default_factory=Flag)
    #: It is set when the grant is over, or is left to its TTL after its work.
    finished: Flag = field(default_factory=Flag)
    is_loss_reported: bool = False
    callbacks: list[Callable[[LockLost], object]] = field(default_factory=list)


class Keeper:
    def __init__(self, service: Service, process: Process, headers: ExtraHeaders) -> None:
        self.process = process
        self.headers = headers
        self.leftovers = Leftovers(process, headers)
        self.clean_ups = CleanUps(process.clean_ups.spawn)
        self._service = service
        # It is reentrant, since a signal handler may release a lock.
        self._mutex = threading.RLock()
        self._holds: set[Hold] = set()
        self._held_at_shutdown: list[Hold] | None = None
        # Overdue batches do not count among these.
        self._batches = 0
        self._overdue: set[Call] = set()
        self._yielded_at = -math.inf
        # The sleep of the scheduler, which runs only while there are grants.
        self._sleep: Wait | None = None

    def keep(self, hold: Hold) -> None:
        with self._mutex:
            at = self._service.now()
            if self._held_at_shutdown is not None:
                raise Unavailable("the client is shut down")
            self._holds.add(hold)
            self._plan(hold, at)

    def remaining(self, hold: Hold) -> float:
        with self._mutex:
            remaining = hold.renewal.remaining(self._service.now())
        if not remaining:
            self._report([hold])
        return remaining

    def has_work_under(self, resource: str) -> bool:
        return any(
            hold.grant.id.resource == resource and not hold.renewal.has_work_ended
            for hold in self._holds.copy()
        )

    def yield_if_late(self, hold: Hold) -> None:
        """Lets the sender run, which gevent or a long hold of the GIL may have kept from it."""
        at = self._service.now()
        is_late = hold.renewal.is_scheduled and hold.renewal.until_renewal(at) < -YIELD_INTERVAL
        if is_late and at.boot - self._yielded_at > YIELD_INTERVAL:
            self._yielded_at = at.boot
            time.sleep(YIELD)

    def on_lost(self, hold: Hold, callback: Callable[[LockLost], object]) -> None:
        with self._mutex:
            hold.callbacks.append(callback)
        self._report([hold])

    def revoke(self, resource: str, why: LeaseholdError, token: int | None = None) -> list[GrantId]:
        """Takes the news that one or all grants of a resource have ended, and returns them."""
        holds = [hold for hold in self._holds.copy() if hold.grant.id.resource == resource]
        holds = [hold for hold in holds if token in (None, hold.grant.id.token)]
        with self._mutex:
            at = self._service.now()
            for hold in holds:
                hold.renewal.failed(why, at, jitter=1)
        self._report(holds)
        return [hold.grant.id for hold in holds]

    def end_work(self, hold: Hold, keeps_at_least: bool) -> bool:
        """Returns whether this call has ended it. If so, `release` has to follow."""
        with self._mutex:
            at = self._service.now()
            if hold.renewal.has_work_ended:
                return False
            if self._held_at_shutdown is not None:
                # The shutdown has missed a lock that was lost before it.
                hold.renewal.shut_down(at)
            hold.renewal.end_work(at, keeps_at_least)
            if not hold.renewal.loss:
                hold.callbacks.clear()
            if hold.renewal.state in (State.LINGERING, State.RELEASING):
                # A lost lock is released too, and a shutdown waits for that.
                self._holds.add(hold)
            self._plan(hold, at)
        self._report([hold])
        return True

    def release(self, hold: Hold, headers: Headers) -> Steps[None]:
        """Sends the release, if one is called for. It may be repeated after an interruption."""
        if hold.renewal.state is State.RELEASING:
            call = Call(boot() + min(hold.grant.ttl, ATTEMPT_MAX), headers, may_combine=True)
            try:
                yield from self._service.call(Release(hold.grant.id), call)
            except LeaseholdError as error:
                self._release_failed(hold, error)
            except ValueError as error:
                self._release_failed(hold, error)
                raise
            else:
                with self._mutex:
                    hold.renewal.released()
                self._report([hold])
        if not self._holds and self.process.is_uwsgi_master:
            yield from self._park_scheduler()

    def release_all(self, holds: Sequence[Hold], headers: Headers) -> Steps[None]:
        """The first goes last, so that its next holder finds the others free.

        The others go side by side, so that an outage does not cost a time-out for each.
        """
        if len(holds) > 1:
            others = CleanUps(self.clean_ups.spawn)
            for hold in holds[1:]:
                others.spawn(self.release(hold, headers))
            yield from others.wait(boot() + ATTEMPT_MAX)
        if holds:
            yield from self.release(holds[0], headers)

    def _park_scheduler(self) -> Steps[None]:
        """uWSGI forks without Python's hooks, and a worker hangs if a thread wanted the GIL then.

        It polls, because a thread that signals still needs the GIL afterwards.
        """
        self._wake_scheduler()
        deadline = boot() + SLEEP_MAX
        while boot() < deadline:
            yield Wait(boot() + YIELD_INTERVAL)
            if self.process.renewals.is_idle:
                return

    def _release_failed(self, hold: Hold, error: LeaseholdError | ValueError) -> None:
        if not is_definite(error):
            self._repeat_releases([hold], error)
            return
        refusal = error if isinstance(error, LeaseholdError) else _without_verdict(error)
        with self._mutex:
            hold.renewal.release_failed(refusal, self._service.now())
        self._report([hold])
        if hold.renewal.state is not State.ENDED:
            _warn(LEFT_TO_TTL, [hold], error)

    def _repeat_releases(self, holds: Sequence[Hold], why: Exception | None) -> None:
        """Hands releases that have failed to the leftovers."""
        taken = []
        left = []
        with self._mutex:
            for hold in holds:
                # Another release may have overtaken this one.
                if hold.renewal.state is State.ENDED:
                    continue
                grant = hold.grant.id
                free = partial(self._service.call, Release(grant))
                if self.leftovers.add(Leftover(grant.resource, free)):
                    hold.renewal.hand_over()
                    taken.append(hold)
                else:
                    hold.renewal.give_up()
                    left.append(hold)
        self._report(holds)
        _warn(REPEATED, taken, why)
        _warn(LEFT_TO_TTL, left, why)

    def shut_down(self, deadline: float) -> Steps[bool]:
        """Tells all work to stop, and waits for its releases. Returns whether all is freed."""
        with self._mutex:
            if self._held_at_shutdown is None:
                self._held_at_shutdown = list(self._holds)
        holds = self._held_at_shutdown
        with self._mutex:
            at = self._service.now()
            for hold in holds:
                hold.renewal.shut_down(at)
        self._report(holds)
        try:
            for hold in holds:
                yield Wait(deadline, (hold.finished,))
        finally:
            with self._mutex:
                for hold in holds:
                    hold.renewal.stop_renewing()
            self._report(holds)
        return all(hold.renewal.state is State.ENDED or hold.renewal.is_left for hold in holds)

    def _report(self, holds: Sequence[Hold]) -> None:
        """Follows each change of state. Listeners and log handlers run outside the mutex."""
        lost = []
        finished = []
        callbacks = []
        with self._mutex:
            for hold in holds:
                if hold.renewal.state in (State.EXPIRING, State.ENDED):
                    self._holds.discard(hold)
                if hold.renewal.is_finished:
                    finished.append(hold)
                if loss := hold.renewal.loss:
                    callbacks += [partial(callback, loss) for callback in hold.callbacks]
                    hold.callbacks.clear()
                    if not hold.is_loss_reported:
                        hold.is_loss_reported = True
                        lost.append(hold)
        for hold in holds:
            if hold.renewal.state is not State.HELD and not hold.over.is_set:
                hold.over.set()
        for hold in finished:
            hold.finished.set()
        for callback in callbacks:
            self.process.run_in_thread(callback)
        if lost:
            _warn("lost %s: %r", lost, lost[0].renewal.loss)

    def _plan(self, hold: Hold, at: Instant) -> None:
        """Wakes the scheduler only if it would oversleep. Most locks are released before that."""
        if not hold.renewal.is_scheduled:
            return
        sleep = self._sleep_for([hold], at)
        if self._sleep is None:
            self.process.renewals.spawn(self._schedule(sleep))
            self._sleep = sleep
        elif sleep.deadline < self._sleep.deadline:
            self._wake_scheduler()

    def _wake_scheduler(self) -> None:
        if self._sleep is not None:
            self._sleep.flags[0].set()

    def _sleep_for(self, holds: Sequence[Hold], at: Instant) -> Wait:
        times = [SLEEP_MAX, *(hold.renewal.until_transition(at) for hold in holds)]
        if self._batches < BATCHES_MAX:
            times += [hold.renewal.until_due(at) for hold in holds]
        return Wait(at.boot + min(times), (Flag(),))

    def _schedule(self, sleep: Wait | None) -> Steps[None]:
        """It never waits for the network, so a loss is reported on time."""
        while sleep is not None:
            yield sleep
            holds = list(self._holds)
            with self._mutex:
                at = self._service.now()
                for hold in holds:
                    hold.renewal.advance(at)
                scheduled = [hold for hold in self._holds.copy() if hold.renewal.is_scheduled]
                self._start_batches(scheduled, at)
                sleep = self._sleep_for(scheduled, at) if scheduled else None
                self._sleep = sleep
            self._report(holds)

    def _start_batches(self, holds: Sequence[Hold], at: Instant) -> None:
        if all(hold.renewal.until_due(at) > 0 for hold in holds):
            return
        due = [hold for hold in holds if hold.renewal.until_due(at, EARLY) <= 0]
        due.sort(key=lambda hold: hold.renewal.until_transition(at))
        while due and self._batches < BATCHES_MAX:
            members = due[:BATCH_MAX]
            del due[:BATCH_MAX]
            batch = Batch([(hold.renewal.begin_operation(at), hold.grant.id) for hold in members])
            self._batches += 1
            self.process.renewals.spawn(self._send(batch, members))

    def _send(self, batch: Batch, holds: Sequence[Hold]) -> Steps[None]:
        timeout = min(ATTEMPT_MAX, *(ATTEMPT * hold.grant.ttl for hold in holds))
        headers = yield from self.headers.for_nobody(self.process, boot() + timeout)
        began = self._service.now()
        patience = max(timeout, self._patience(holds, began))
        call = Call(began.boot + patience, headers, is_renewal=True)

        def on_silence(failure: Unavailable) -> bool:
            if call not in self._overdue:
                if len(self._overdue) >= OVERDUE_MAX:
                    return False
                self._overdue.add(call)
                # The silence has been pause enough.
                self._end_turn(batch, holds, [_without_verdict(failure)] * len(holds), jitter=0)
            return self._patience(holds, began) > 0

        try:
            outcomes = yield from self._service.attempt(batch, call, timeout, on_silence)
        except Exception as error:
            log.debug("a batch of %d operations has failed: %r", len(holds), str(error))
            outcomes = [_without_verdict(error)] * len(holds)
        if call in self._overdue:
            self._overdue.remove(call)
            self._apply_late(holds, outcomes)
        else:
            # With one jitter for all, they stay in one batch.
            self._end_turn(batch, holds, outcomes, self.process.random.uniform(0.5, 1))

    def _patience(self, holds: Sequence[Hold], began: Instant) -> float:
        """How much longer the answer to a batch is worth waiting for."""
        with self._mutex:
            at = self._service.now()
            longest = max(hold.renewal.patience(began, at) for hold in holds)
        return min(longest, began.boot + PATIENCE_MAX - at.boot)

    def _end_turn(
        self, batch: Batch, holds: Sequence[Hold], outcomes: Sequence[Outcome], jitter: float
    ) -> None:
        """Makes way for the next batch, when this one has ended or has become overdue."""
        were_well = [hold for hold in holds if not hold.renewal.failure]
        self._apply(holds, outcomes, jitter)
        unreleased = [
            hold
            for hold, (operation, _) in zip(holds, batch.operations, strict=True)
            if operation == "release" and hold.renewal.state is State.LINGERING
        ]
        if unreleased:
            self._repeat_releases(unreleased, unreleased[0].renewal.failure)
        failing = [hold for hold in were_well if hold.renewal.failure and hold.renewal.is_scheduled]
        if failing:
            message = "a renewal failed, so the state of %s is uncertain: %r"
            _warn(message, failing, failing[0].renewal.failure)

    def _apply(self, holds: Sequence[Hold], outcomes: Sequence[Outcome], jitter: float) -> None:
        with self._mutex:
            at = self._service.now()
            self._batches -= 1
            for hold, outcome in zip(holds, outcomes, strict=True):
                if outcome is None:
                    hold.renewal.released()
                elif isinstance(outcome, Validity):
                    hold.renewal.renewed(outcome, at)
                else:
                    hold.renewal.failed(outcome, at, jitter)
            self._wake_scheduler()
        self._report(holds)

    def _apply_late(self, holds: Sequence[Hold], outcomes: Sequence[Outcome]) -> None:
        with self._mutex:
            at = self._service.now()
            for hold, outcome in zip(holds, outcomes, strict=True):
                hold.renewal.answered_late(outcome, at)
        self._report(holds)


def _without_verdict(error: Exception) -> Unavailable:
    """The failure of a whole request says nothing about a grant, whatever its code is."""
    retry_after = error.retry_after if isinstance(error, LeaseholdError) else 0
    failure = Unavailable(str(error), {"retry_after_ms": retry_after * 1000})
    failure.__cause__ = error.__cause__ or error
    return failure


def _warn(message: str, holds: Sequence[Hold], why: Exception | None) -> None:
    """Logs one line for any number of locks."""
    if not holds:
        return
    names = f"the lock {holds[0].grant.id.resource!r}"
    if len(holds) > 1:
        names += f" and {len(holds) - 1} more"
    log.warning(message, names, str(why))
