"""Renews the locks of a client, reports their losses, and sends their releases.

See "The keeper" in docs/client-design.md. `_plan` puts a lock into the heap `_timers`, at the next
moment at which it needs attention. `_wake` takes out the locks whose moment has come, and those
that are due wait in `_due`. `_next_request` picks from there, `_send` sends, and `_settle` applies
the answer. No step looks at the other locks, so a lock costs the same however many there are.

Only the thread of the renewals touches the heaps, so a signal handler that releases a lock never
finds one half changed. Other code puts a lock into `_unplanned`. Most locks are released before
the keeper wakes, and never reach a heap.

The keeper holds its mutex neither while it waits for the network nor while it runs the
application's code, so it reports a loss on time.
"""

import heapq
import itertools
import math
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

from ._call import Call
from ._clock import Instant, boot
from ._errors import ENDED, LeaseholdError, LockLost, Unavailable, is_definite
from ._headers import ExtraHeaders, Headers
from ._leftovers import Leftover, Leftovers
from ._log import log
from ._process import CleanUps, Process
from ._renewal import Phase, Renewal, State
from ._requests import Batch, Grant, GrantId, Operation, Outcome, Release, Renew, Request, Validity
from ._server import ATTEMPT_MAX
from ._steps import Flag, Steps, Wait
from ._transport import CONNECTIONS_MAX, PAUSE_MAX, NoSuchRoute, Service

# Timers stand still in a suspend, and ignore a jump of the wall clock. Only a look notices either.
SLEEP_MAX = 1.0
# The service takes no more operations in a batch.
BATCH_MAX = 256
# The open requests can renew so many locks in one round trip.
RENEWALS_OPEN_MAX = 1024
# After this share of the TTL a request is overdue, and the next attempt starts beside it. So three
# attempts fit into the validity.
TIMEOUT_SHARE = 1 / 5
# Each overdue request takes a connection.
OVERDUE_MAX = 12
# Proxies cut a request that is silent for longer.
SILENCE_MAX = 30.0
# `check` pauses so that a late renewal can run, but for a tenth of the time at most.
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
    #: The number of its timer in the heaps. Its other timers there are stale.
    timer: int | None = None


Operations = dict[Hold, Operation]


class Timer(NamedTuple):
    """An entry of a heap. A heap cannot remove an entry cheaply, so a stale entry stays in it."""

    moment: float
    number: int
    hold: Hold

    @property
    def is_live(self) -> bool:
        return self.hold.timer == self.number and self.hold.renewal.is_kept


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
        self._holds_by_resource: dict[str, set[Hold]] = {}
        self._unplanned: set[Hold] = set()
        self._held_at_shutdown: list[Hold] | None = None
        self._yielded_at = -math.inf
        # The sleep of `_run`, which runs only while there are grants.
        self._sleep: Wait | None = None
        # Only the thread of the renewals uses the rest.
        self._timers: list[Timer] = []
        self._due: list[Timer] = []
        self._timer_numbers = itertools.count()
        # The time of the heaps. From one wake to the next it advances as far as the faster clock,
        # so a suspend or a jump of the wall clock makes no timer late.
        self._heap_time = 0.0
        self._woke_at = service.now()
        self._batch_size = BATCH_MAX
        self._batch_size_until = math.inf
        # The requests that are not yet overdue. Those that avoid batches have a bound of their own.
        self._open: set[Call] = set()
        self._open_alone: set[Call] = set()
        # The oldest comes first.
        self._overdue: list[Call] = []

    def keep(self, hold: Hold) -> None:
        with self._mutex:
            at = self._service.now()
            if self._held_at_shutdown is not None:
                raise Unavailable("the client is shut down")
            self._add(hold, at)

    def remaining(self, hold: Hold) -> float:
        with self._mutex:
            remaining = hold.renewal.remaining(self._service.now())
        if not remaining:
            self._report([hold])
        return remaining

    def has_work_under(self, resource: str) -> bool:
        return any(not hold.renewal.has_work_ended for hold in self._holds_of(resource))

    def _holds_of(self, resource: str) -> list[Hold]:
        return list(self._holds_by_resource.get(resource, ()))

    def yield_if_late(self, hold: Hold) -> None:
        """Lets a renewal run that gevent or a long hold of the GIL has delayed."""
        at = self._service.now()
        is_late = hold.renewal.is_kept and hold.renewal.until_renewal(at) < -YIELD_INTERVAL
        if is_late and at.boot - self._yielded_at > YIELD_INTERVAL:
            self._yielded_at = at.boot
            time.sleep(YIELD)

    def on_lost(self, hold: Hold, callback: Callable[[LockLost], object]) -> None:
        with self._mutex:
            hold.callbacks.append(callback)
        self._report([hold])

    def revoke(self, resource: str, why: LeaseholdError, token: int | None = None) -> list[GrantId]:
        """Takes the news that one or all grants of a resource have ended, and returns them."""
        holds = [hold for hold in self._holds_of(resource) if token in (None, hold.grant.id.token)]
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
            hold.renewal.end_work(at, keeps_at_least)
            if self._held_at_shutdown is not None:
                # No lock may begin to linger now, not even one that was lost before the shutdown.
                hold.renewal.shut_down(at)
            if not hold.renewal.loss:
                hold.callbacks.clear()
            if hold.renewal.phase is not Phase.IDLE:
                # A lost lock is released too, and a shutdown waits for that.
                self._add(hold, at)
        self._report([hold])
        return True

    def release(self, hold: Hold, headers: Headers) -> Steps[None]:
        """Sends the release, if one is called for. It may be repeated after an interruption."""
        if hold.renewal.phase is Phase.RELEASING:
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
                    hold.renewal.end()
                self._report([hold])
        if not self._holds and self.process.is_uwsgi_master:
            yield from self._wait_for_idle_thread()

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

    def _wait_for_idle_thread(self) -> Steps[None]:
        """uWSGI forks without Python's hooks, and a worker hangs if a thread wanted the GIL then.

        It polls, because a thread that signals still needs the GIL afterwards.
        """
        self._end_sleep()
        deadline = boot() + SLEEP_MAX
        while boot() < deadline:
            yield Wait(boot() + YIELD_INTERVAL)
            if self.process.renewals.is_idle:
                return

    def _release_failed(self, hold: Hold, error: LeaseholdError | ValueError) -> None:
        if not is_definite(error):
            self._repeat_releases([hold], error)
            return
        refusal = error if isinstance(error, LeaseholdError) else _as_failure(error)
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
                    hold.renewal.end()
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

    def _report(self, holds: Iterable[Hold]) -> None:
        """Follows each change of state. Listeners and log handlers run outside the mutex."""
        holds = [hold for hold in holds if hold.renewal.phase is not Phase.WORKING]
        lost = []
        finished = []
        callbacks = []
        with self._mutex:
            for hold in holds:
                if hold.renewal.phase is Phase.IDLE:
                    self._remove(hold)
                if hold.renewal.is_finished:
                    finished.append(hold)
                if loss := hold.renewal.loss:
                    callbacks += [partial(callback, loss) for callback in hold.callbacks]
                    hold.callbacks.clear()
                    if not hold.is_loss_reported:
                        hold.is_loss_reported = True
                        lost.append(hold)
        for hold in holds:
            if not hold.over.is_set:
                hold.over.set()
        for hold in finished:
            hold.finished.set()
        for callback in callbacks:
            self.process.run_in_thread(callback)
        if lost:
            _warn("lost %s: %r", lost, lost[0].renewal.loss)

    def _add(self, hold: Hold, at: Instant) -> None:
        """Has the lock planned, but wakes the keeper only if the keeper would oversleep."""
        self._holds.add(hold)
        # The set is stored last, because a signal handler may drop it from the index meanwhile.
        same = self._holds_by_resource.get(hold.grant.id.resource, set())
        same.add(hold)
        self._holds_by_resource[hold.grant.id.resource] = same
        if not hold.renewal.is_kept:
            return
        self._unplanned.add(hold)
        delay = min(hold.renewal.until_due(at), hold.renewal.until_transition(at), SLEEP_MAX)
        if self._sleep is None:
            sleep = Wait(at.boot + delay, (Flag(),))
            self.process.renewals.spawn(self._run(sleep))
            self._sleep = sleep
        elif at.boot + delay < self._sleep.deadline:
            self._end_sleep()

    def _remove(self, hold: Hold) -> None:
        self._holds.discard(hold)
        self._unplanned.discard(hold)
        same = self._holds_by_resource.get(hold.grant.id.resource, set())
        same.discard(hold)
        if not same:
            self._holds_by_resource.pop(hold.grant.id.resource, None)

    def _end_sleep(self) -> None:
        if self._sleep is not None:
            self._sleep.flags[0].set()

    def _run(self, sleep: Wait | None) -> Steps[None]:
        while sleep is not None:
            yield sleep
            with self._mutex:
                at = self._service.now()
                touched = self._wake(at)
                moment = self._timers[0].moment if _first(self._timers) else math.inf
                delay = min(moment - self._heap_time, SLEEP_MAX)
                sleep = Wait(at.boot + delay, (Flag(),)) if self._holds else None
                self._sleep = sleep
            self._report(touched)

    def _wake(self, at: Instant) -> set[Hold]:
        """Starts the requests that are due, and returns the locks whose state may have changed."""
        self._heap_time += at.since(self._woke_at)
        self._woke_at = at
        if at.boot >= self._batch_size_until:
            self._batch_size = BATCH_MAX
        touched, self._unplanned = self._unplanned, set()
        while _first(self._timers) and self._timers[0].moment <= self._heap_time:
            touched.add(heapq.heappop(self._timers).hold)
        for hold in touched:
            self._plan(hold, at)
        while first := _first(self._due):
            if self._may_avoid_batches(first, at):
                self._start([heapq.heappop(self._due).hold], self._open_alone, at)
            elif len(self._open) < min(RENEWALS_OPEN_MAX / self._batch_size, CONNECTIONS_MAX):
                self._start(self._next_request(at), self._open, at)
            else:
                break
        # Renewals leave a few stale timers for each lock. But with a long TTL, the timers of
        # released locks would pile up. This pass is rare, since it drops most of the heap.
        if len(self._timers) > 8 * len(self._holds):
            self._timers = sorted(timer for timer in self._timers if timer.is_live)
        return touched

    def _plan(self, hold: Hold, at: Instant) -> None:
        """Gives the lock a new timer, which makes its earlier timers stale."""
        hold.renewal.advance(at)
        hold.timer = next(self._timer_numbers)
        delay = hold.renewal.until_transition(at)
        until_due = hold.renewal.until_due(at)
        # The timer of a due lock is the end of its validity, which is also the order of `_due`.
        if until_due > 0:
            delay = min(delay, until_due)
        timer = Timer(self._heap_time + delay, hold.timer, hold)
        heapq.heappush(self._timers, timer)
        if until_due <= 0:
            heapq.heappush(self._due, timer)

    def _next_request(self, at: Instant) -> list[Hold]:
        """Takes locks that are due, and fills the request up with locks that are nearly due."""
        holds: list[Hold] = []
        while len(holds) < self._batch_size and (hold := _first(self._due)):
            if self._may_avoid_batches(hold, at):
                return holds
            holds.append(heapq.heappop(self._due).hold)
        while len(holds) < self._batch_size and (hold := _first(self._timers)):
            if not hold.renewal.is_nearly_due(at):
                break
            holds.append(heapq.heappop(self._timers).hold)
            hold.timer = None
        return holds

    def _may_avoid_batches(self, hold: Hold, at: Instant) -> bool:
        return len(self._open_alone) < CONNECTIONS_MAX and hold.renewal.must_avoid_batches(at)

    def _start(self, holds: Sequence[Hold], among: set[Call], at: Instant) -> None:
        operations = {hold: hold.renewal.begin_operation(at) for hold in holds}
        # A validity can end while the request is open, so a lock that has joined needs a new timer.
        for hold in holds:
            if hold.timer is None:
                self._plan(hold, at)
        call = Call(is_renewal=True)
        among.add(call)
        self.process.renewals.spawn(self._send(operations, call, among))

    def _send(self, operations: Operations, call: Call, among: set[Call]) -> Steps[None]:
        holds = list(operations)
        timeout = min(ATTEMPT_MAX, *(TIMEOUT_SHARE * hold.grant.ttl for hold in holds))
        call.headers = yield from self.headers.for_background(self.process, boot() + timeout)
        began = self._service.now()
        call.deadline = began.boot + max(timeout, self._helpful_for(holds, began))
        request = _request(operations)

        def on_silence(failure: Unavailable) -> bool:
            if call in among:
                among.remove(call)
                self._overdue.append(call)
                for oldest in self._overdue[:-OVERDUE_MAX]:
                    oldest.abort()
                self._settle(operations, [_as_failure(failure)] * len(holds))
            return self._helpful_for(holds, began) > 0

        try:
            answer = yield from self._service.attempt(request, call, timeout, on_silence)
            outcomes = answer if request.is_batch else [answer]
        except NoSuchRoute as refusal:
            log.debug("a batch of %d operations is refused: %r", len(holds), str(refusal))
            self._batch_size = max(min(len(holds) // 4, self._batch_size), 1)
            self._batch_size_until = boot() + PAUSE_MAX
            outcomes = [None] * len(holds)
        except Exception as error:
            log.debug("a request with %d operations has failed: %r", len(holds), str(error))
            outcomes = [_as_failure(error)] * len(holds)
        is_late = call in self._overdue
        (self._overdue if is_late else among).remove(call)
        self._settle(operations, outcomes, is_late)

    def _helpful_for(self, holds: Sequence[Hold], began: Instant) -> float:
        """How much longer the answer to a request is worth waiting for."""
        with self._mutex:
            at = self._service.now()
            longest = max(hold.renewal.helpful_for(began, at) for hold in holds)
        return min(longest, began.boot + SILENCE_MAX - at.boot)

    def _settle(
        self, operations: Operations, outcomes: Sequence[Outcome | None], is_late: bool = False
    ) -> None:
        """Applies the outcomes of a request. None stands for the refusal of the whole batch."""
        # With one jitter for all, the locks stay in one batch.
        jitter = self.process.random.uniform(0.5, 1)
        were_well = [hold for hold in operations if not hold.renewal.failure]
        unreleased: dict[Hold, LeaseholdError] = {}
        with self._mutex:
            at = self._service.now()
            for (hold, operation), outcome in zip(operations.items(), outcomes, strict=True):
                if is_late:
                    hold.renewal.answered_late(outcome, at)
                elif outcome is None:
                    hold.renewal.refused(operation)
                elif isinstance(outcome, Validity):
                    hold.renewal.renewed(outcome, at)
                elif operation == "renew" and isinstance(outcome, LeaseholdError):
                    hold.renewal.failed(outcome, at, jitter)
                elif isinstance(outcome, LeaseholdError) and outcome.code not in ENDED:
                    unreleased[hold] = outcome
                else:
                    hold.renewal.end()
            self._unplanned.update(operations)
            self._end_sleep()
        self._report(operations)
        if unreleased:
            self._repeat_releases(list(unreleased), unreleased.popitem()[1])
        failing = [hold for hold in were_well if hold.renewal.failure and hold.renewal.is_kept]
        if failing:
            message = "a renewal failed, so the state of %s is uncertain: %r"
            _warn(message, failing, failing[0].renewal.failure)


def _first(heap: list[Timer]) -> Hold | None:
    """Drops stale timers from the top of the heap, and returns the lock that is then first."""
    while heap and not heap[0].is_live:
        heapq.heappop(heap)
    return heap[0].hold if heap else None


def _request(operations: Operations) -> Request[Any]:
    """A single operation goes to its own route, which passes a gateway that refuses batches."""
    if len(operations) > 1:
        return Batch([(operation, hold.grant.id) for hold, operation in operations.items()])
    ((hold, operation),) = operations.items()
    return Renew(hold.grant.id) if operation == "renew" else Release(hold.grant.id)


def _as_failure(error: Exception) -> Unavailable:
    """For a whole request, `not_found` means that the route is missing, and must end no lock."""
    problem = error.problem if isinstance(error, LeaseholdError) else {}
    failure = Unavailable(str(error), None if problem.get("code") == "not_found" else problem)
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
