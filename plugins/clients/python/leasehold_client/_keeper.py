"""The keeper renews all locks of a client, reports their losses, and sends their releases.

Each lock has a `Hold`, whose `Renewal` is the state machine that decides what is due and when (see
`_renewal.py`). A lock's *validity* is the time for which the service has confirmed it. Its *work*
is the application's code under the lock, which ends with the block or the release.

The keeper's loop runs on the process's *renewals thread*. `_plan` puts a lock into the heap
`_timers`, at the next moment at which it needs attention. `_wake` takes out the locks whose moment
has come, and those that need a request wait in the heap `_due`. `_next_request` picks locks from
there for one *batch*, a request with several operations. `_send` sends the batch, and `_settle`
applies the response. No step goes through all locks, so the CPU time for one lock hardly grows with
their number.

A request that times out counts as failed, and its locks are tried again. But it stays open as
*overdue*, because on a slow network its late response still renews them. A release that fails goes
to the *leftovers*, which retry it in the background. They also release the lock of work that hangs.

Only the renewals thread touches the heaps, so a signal handler that releases a lock never finds one
half changed. Other code puts a lock into `_unplanned`. Most locks are released before the keeper
wakes, and never reach a heap. The keeper holds its mutex neither while it waits for the network nor
while it runs the application's code, so it reports a loss on time.

Times are seconds. Functions that return `Steps` are generators that yield where they would block
(see `_steps.py`). "The keeper" in docs/client-design.md has the rules for all languages.
"""

import contextlib
import heapq
import itertools
import math
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Literal, NamedTuple

from ._call import Call
from ._clock import Instant, boot
from ._errors import LeaseholdError, LockLost, Unavailable, is_definite
from ._headers import ExtraHeaders, Headers
from ._leftovers import Leftover, Leftovers
from ._log import log
from ._process import CleanUps, Process
from ._renewal import Phase, Renewal, State
from ._requests import Batch, Grant, GrantId, Outcome, Release, Renew, Request, Validity, Withdraw
from ._server import ATTEMPT_MAX
from ._steps import Flag, Steps, Wait
from ._transport import CONNECTIONS_MAX, PAUSE_MAX, NoSuchRoute, Service

# The keeper reads the clocks at least this often. A sleep does not count a suspend of the machine
# or a jump of the wall clock, so a longer sleep would report the resulting losses late.
SLEEP_MAX = 1.0
# The service's limit on the operations in a batch.
BATCH_MAX = 256
# Limits the open requests to as many as would carry this many locks when full. So if a gateway
# forces smaller batches, more requests may be open, up to `CONNECTIONS_MAX`.
RENEWALS_OPEN_MAX = 1024
# A request becomes overdue after this share of the TTL, and the next attempt starts beside it. So
# three attempts fit into what is left of the validity when a renewal is due.
TIMEOUT_SHARE = 1 / 5
# Each overdue request keeps a connection open, so beyond this many the oldest is aborted.
OVERDUE_MAX = 12
# The longest wait for the response to an overdue request. Proxies cut a longer silence anyway.
SILENCE_MAX = 30.0
# If a renewal is more than `YIELD_INTERVAL` late, `Guard.check` sleeps for `YIELD` to let the
# renewals thread run. It does so once per interval, so it costs a tenth of the time at most.
YIELD = 0.002
YIELD_INTERVAL = 0.02

REPEATED = "releasing %s failed, and is repeated in the background: %r"
LEFT_TO_TTL = "releasing %s failed, so the lock may stay held until its TTL expires: %r"

#: How the application has let go of a lock: it has left the block ("left"), it has called `release`
#: ("released"), or the work has never begun ("unused").
Ending = Literal["left", "released", "unused"]


@dataclass(eq=False)
class Hold:
    """The keeper's record of one granted lock. Guards read it, and only the keeper changes it."""

    grant: Grant
    renewal: Renewal
    #: For the run of a job, the request that undoes its acquire. None for other locks.
    withdrawal: Withdraw | None = None
    ending: Ending | None = None
    #: Whether the work has raised an exception before any loss, or has called `Guard.fail`.
    has_failed: bool = False
    #: Whether the work is a leader's term, which has no outcome.
    is_term: bool = False
    #: Whether the work is a task of `run_if_free`, which may still fail after its own release.
    is_task: bool = False
    #: Set when the lock is lost or its work has ended.
    over: Flag = field(default_factory=Flag)
    #: Set when no release can follow: the grant has ended, or is left to expire after its work.
    finished: Flag = field(default_factory=Flag)
    is_loss_reported: bool = False
    #: The application's `on_lost` callbacks that have not been called yet.
    callbacks: list[Callable[[LockLost], object]] = field(default_factory=list)
    #: The number of the lock's current `Timer`. Heap entries with another number are stale.
    timer: int | None = None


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
        self.clean_ups = CleanUps(process.clean_ups)
        self._service = service
        # The mutex is reentrant, because a signal handler may release a lock while its thread holds
        # the mutex.
        self._mutex = threading.RLock()
        self._holds: set[Hold] = set()
        self._holds_by_resource: dict[str, set[Hold]] = {}
        # The locks that need a new timer at the next wake.
        self._unplanned: set[Hold] = set()
        # None until the shutdown begins.
        self._held_at_shutdown: list[Hold] | None = None
        self._yielded_at = -math.inf
        # The current sleep of `_run`, or None if that loop is not running. It runs only while there
        # are locks.
        self._sleep: Wait | None = None
        # Only the renewals thread uses the fields below.
        self._timers: list[Timer] = []
        self._due: list[Timer] = []
        self._timer_numbers = itertools.count()
        # The clock of the timers. From one wake to the next it advances as far as the boot clock or
        # the wall clock, whichever has run further. Validities are counted in the same way, so a
        # suspend or a jump of the wall clock makes no timer late.
        self._heap_time = 0.0
        self._woke_at = service.now()
        # The size shrinks when a gateway refuses a batch, and is reset at `_batch_size_until`.
        self._batch_size = BATCH_MAX
        self._batch_size_until = math.inf
        # The open requests that are not yet overdue. `_open_alone` has the renewals that avoid
        # batches (see `_may_avoid_batches`). They have a bound of their own, so that stuck batches
        # cannot hold them up.
        self._open: set[Call] = set()
        self._open_alone: set[Call] = set()
        # The overdue requests, oldest first.
        self._overdue: list[Call] = []

    def keep(self, hold: Hold) -> None:
        """Begins to renew a new lock. Raises Unavailable once the shutdown has begun."""
        with self._mutex:
            at = self._service.now()
            if self._held_at_shutdown is not None:
                raise Unavailable("the client is shut down")
            self._add(hold, at)

    def remaining(self, hold: Hold) -> float:
        """How long the work may rely on the lock. Reports the loss if the lock is lost."""
        with self._mutex:
            remaining = hold.renewal.remaining(self._service.now())
        if not remaining:
            self._report([hold])
        return remaining

    def has_work_under(self, resource: str) -> bool:
        """Whether the application has a lock on this resource that it has not released yet."""
        return any(not hold.renewal.has_work_ended for hold in self._holds_of(resource))

    def _holds_of(self, resource: str) -> list[Hold]:
        return list(self._holds_by_resource.get(resource, ()))

    def yield_if_late(self, hold: Hold) -> None:
        """Sleeps briefly if the lock's renewal is late.

        The renewals thread cannot run while the application holds the GIL, or under gevent while a
        greenlet does not yield. The sleep gives it a chance to save the lock.
        """
        at = self._service.now()
        is_late = hold.renewal.is_kept and hold.renewal.until_renewal(at) < -YIELD_INTERVAL
        if is_late and at.boot - self._yielded_at > YIELD_INTERVAL:
            self._yielded_at = at.boot
            time.sleep(YIELD)

    def on_lost(self, hold: Hold, callback: Callable[[LockLost], object]) -> None:
        """Registers a callback for the loss of the lock. If the lock is lost, it is called now."""
        with self._mutex:
            hold.callbacks.append(callback)
        self._report([hold])

    def revoke(self, resource: str, why: LeaseholdError, token: int | None = None) -> list[GrantId]:
        """Marks the grant with this token, or all grants of the resource, as ended and lost.

        `why` must have one of the codes in `ENDED`. Returns the grants that were found.
        """
        holds = [hold for hold in self._holds_of(resource) if token in (None, hold.grant.id.token)]
        with self._mutex:
            at = self._service.now()
            for hold in holds:
                hold.renewal.failed(why, at, jitter=1)
        self._report(holds)
        return [hold.grant.id for hold in holds]

    def fail(self, hold: Hold) -> None:
        """Records that the work has failed, unless it has ended already."""
        if not hold.renewal.has_work_ended:
            hold.has_failed = True

    def end_work(self, hold: Hold, ending: Ending) -> bool:
        """Records that the application is done with the lock.

        Returns False if that was recorded before. After True, the caller must run `release`.
        """
        with self._mutex:
            at = self._service.now()
            if hold.renewal.has_work_ended:
                return False
            hold.ending = ending
            hold.renewal.end_work(at)
            if not hold.renewal.loss:
                hold.callbacks.clear()
            if hold not in self._holds and hold.renewal.phase is not Phase.IDLE:
                # A lost lock has left the keeper, but the service may still have its grant. So it
                # comes back until it is released, and a shutdown waits for that.
                self._add(hold, at)
        self._report([hold])
        return True

    def release(self, hold: Hold, headers: Headers) -> Steps[None]:
        """Sends the release after `end_work`, unless the grant has ended.

        It is safe to run this again after an interruption.
        """
        if hold.renewal.phase is Phase.RELEASING:
            call = Call(boot() + min(hold.grant.ttl, ATTEMPT_MAX), headers, may_combine=True)
            try:
                yield from self._free(hold, call)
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

    def _free(self, hold: Hold, call: Call) -> Steps[None]:
        """Makes the call that ends the grant, and tells the service how the work has ended."""
        release = Release(hold.grant.id)
        if hold.withdrawal and hold.ending == "unused":
            # A release would count as a run, so it is only for a gateway that lacks the route.
            with contextlib.suppress(NoSuchRoute):
                return (yield from self._service.call(hold.withdrawal, call))
            release = Release(hold.grant.id, "failed", keeps_at_least=False)
        elif hold.withdrawal:
            release = Release(hold.grant.id, keeps_at_least=hold.ending != "released")
            if hold.has_failed or hold.renewal.loss:
                release.outcome = "failed"
            elif not (hold.is_task and hold.ending == "released"):
                release.outcome = "succeeded"
        elif hold.has_failed and not hold.is_term:
            # A node of 0.8.0 ignores the header. A call with a header of its own is not combined.
            call.headers = {**call.headers, "Work-Outcome": "failed"}
        yield from self._service.call(release, call)

    def release_all(self, holds: Sequence[Hold], headers: Headers) -> Steps[None]:
        """Releases several locks that were acquired in the given order.

        The first lock is released last, so that its next holder finds the others free. The others
        are released concurrently, so that an outage does not cost one timeout for each.
        """
        if len(holds) > 1:
            others = CleanUps(self.clean_ups)
            for hold in holds[1:]:
                others.spawn(self.release(hold, headers))
            yield from others.wait(boot() + ATTEMPT_MAX)
        if holds:
            yield from self.release(holds[0], headers)

    def _wait_for_idle_thread(self) -> Steps[None]:
        """Ends the keeper's loop, and waits until the renewals thread sleeps without a timer.

        The master process of uWSGI forks without running Python's fork hooks, and the new worker
        hangs if another thread was waiting for the GIL at that moment. We poll, because a thread
        that told us that it is idle would still need the GIL afterwards.
        """
        self._end_sleep()
        deadline = boot() + SLEEP_MAX
        while boot() < deadline:
            yield Wait(boot() + YIELD_INTERVAL)
            if self.process.renewals.is_idle:
                return

    def _release_failed(self, hold: Hold, error: LeaseholdError | ValueError) -> None:
        """Has the release retried in the background, unless the service's refusal is final."""
        if not is_definite(error):
            with self._mutex:
                left = self._hand_to_leftovers([hold])
            self._report([hold])
            _warn(LEFT_TO_TTL if left else REPEATED, [hold], error)
            return
        refusal = error if isinstance(error, LeaseholdError) else _as_failure(error)
        with self._mutex:
            hold.renewal.release_failed(refusal, self._service.now())
        self._report([hold])
        if hold.renewal.state is not State.ENDED:
            _warn(LEFT_TO_TTL, [hold], error)

    def _hand_to_leftovers(self, holds: Iterable[Hold]) -> list[Hold]:
        """Has the locks released in the background. The caller holds the mutex.

        Returns those for which the leftovers have no room, and which are left to expire.
        """
        left = []
        for hold in holds:
            # The grant may have ended meanwhile, for example through a concurrent release.
            if hold.renewal.state is State.ENDED:
                continue
            if self.leftovers.add(Leftover(hold.grant.id.resource, partial(self._free, hold))):
                hold.renewal.end()
            else:
                hold.renewal.give_up()
                left.append(hold)
        return left

    def shut_down(self, deadline: float) -> Steps[bool]:
        """Reports every lock as lost, and waits until the deadline for their releases.

        The locks are renewed meanwhile, because their work may still be running. Returns whether
        each lock was released.
        """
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
        return all(hold.renewal.state is State.ENDED for hold in holds)

    def _report(self, holds: Iterable[Hold]) -> None:
        """Acts on the state of these locks, and must follow every change of that state.

        It drops the locks that need no more requests, sets their flags, and reports losses.
        Listeners, callbacks and log handlers run outside the mutex, because they may block.
        """
        lost = []
        callbacks = []
        for hold in holds:
            renewal = hold.renewal
            if renewal.phase is Phase.WORKING:
                continue
            with self._mutex:
                if renewal.phase is Phase.IDLE:
                    self._remove(hold)
                is_finished = renewal.is_finished
                if loss := renewal.loss:
                    callbacks += [partial(callback, loss) for callback in hold.callbacks]
                    hold.callbacks.clear()
                    if not hold.is_loss_reported:
                        hold.is_loss_reported = True
                        lost.append(hold)
            if not hold.over.is_set:
                hold.over.set()
            if is_finished:
                hold.finished.set()
        for callback in callbacks:
            self.process.run_in_thread(callback)
        if lost:
            _warn("lost %s: %r", lost, lost[0].renewal.loss)

    def _add(self, hold: Hold, at: Instant) -> None:
        """Registers the lock for a new timer. The caller holds the mutex.

        It wakes the keeper's loop only if that would otherwise sleep past the lock's next moment.
        """
        self._holds.add(hold)
        # We store the set after adding to it. A signal handler that releases another lock of this
        # resource may remove the set from the dict meanwhile, and our lock would go with it.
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
        """The keeper's loop. It ends when there are no locks, and `_add` starts it again."""
        while sleep is not None:
            yield sleep
            with self._mutex:
                at = self._service.now()
                touched = self._wake(at)
                hung = [hold for hold in touched if hold.renewal.is_release_due(at)]
                left = self._hand_to_leftovers(hung)
                moment = self._timers[0].moment if _first(self._timers) else math.inf
                delay = min(moment - self._heap_time, SLEEP_MAX)
                sleep = Wait(at.boot + delay, (Flag(),)) if self._holds else None
                self._sleep = sleep
            self._report(touched)
            _warn(LEFT_TO_TTL, left, Unavailable("too many releases are pending"))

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
        # Each lock normally has a few stale timers. But with a long TTL, the timers of released
        # locks would pile up, so we rebuild the heap (a sorted list is a valid heap). That is rare,
        # because it drops most of the entries.
        if len(self._timers) > 8 * len(self._holds):
            self._timers = sorted(timer for timer in self._timers if timer.is_live)
        return touched

    def _plan(self, hold: Hold, at: Instant) -> None:
        """Gives the lock a new timer, which makes its earlier timers stale."""
        hold.renewal.advance(at)
        hold.timer = next(self._timer_numbers)
        delay = hold.renewal.until_transition(at)
        until_due = hold.renewal.until_due(at)
        # A lock that is due already gets its timer at the end of its validity. The same timer goes
        # into `_due`, so the lock that is closest to its loss is renewed first.
        if until_due > 0:
            delay = min(delay, until_due)
        timer = Timer(self._heap_time + delay, hold.timer, hold)
        heapq.heappush(self._timers, timer)
        if until_due <= 0:
            heapq.heappush(self._due, timer)

    def _next_request(self, at: Instant) -> list[Hold]:
        """Takes locks that are due, and fills the request up with locks that are nearly due.

        So locks that were acquired at different times come to share their renewals.
        """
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
        """Whether to renew the lock in a request of its own, in case a gateway drops batches."""
        return len(self._open_alone) < CONNECTIONS_MAX and hold.renewal.must_avoid_batches(at)

    def _start(self, holds: Sequence[Hold], among: set[Call], at: Instant) -> None:
        """Starts one request for these locks, and adds it to `among`, a set of open requests."""
        for hold in holds:
            hold.renewal.begin_attempt()
            # A lock that has joined early has lost its timer. It needs a new one, because its
            # validity can end while the request is open.
            if hold.timer is None:
                self._plan(hold, at)
        call = Call(is_renewal=True)
        among.add(call)
        self.process.renewals.spawn(self._send(holds, call, among))

    def _send(self, holds: Sequence[Hold], call: Call, among: set[Call]) -> Steps[None]:
        """Makes one attempt of a request, and applies its outcome to the locks."""
        timeout = min(ATTEMPT_MAX, *(TIMEOUT_SHARE * hold.grant.ttl for hold in holds))
        call.headers = yield from self.headers.for_background(self.process, boot() + timeout)
        began = self._service.now()
        call.deadline = began.boot + max(timeout, self._helpful_for(holds, began))
        request = _request(holds)

        def on_silence(failure: Unavailable) -> bool:
            """Makes the request overdue at its timeout. Returns whether to keep waiting for it."""
            if call in among:
                among.remove(call)
                self._overdue.append(call)
                for oldest in self._overdue[:-OVERDUE_MAX]:
                    oldest.abort()
                self._settle(holds, [_as_failure(failure)] * len(holds))
            return self._helpful_for(holds, began) > 0

        try:
            answer = yield from self._service.attempt(request, call, timeout, on_silence)
            outcomes = answer if request.is_batch else [answer]
        except NoSuchRoute as refusal:
            # A gateway may limit the size of a body, or not know the route. Smaller batches get
            # past the first, and single requests past the second.
            log.debug("a batch of %d operations is refused: %r", len(holds), str(refusal))
            self._batch_size = max(min(len(holds) // 4, self._batch_size), 1)
            self._batch_size_until = boot() + PAUSE_MAX
            outcomes = [None] * len(holds)
        except Exception as error:
            log.debug("a request with %d operations has failed: %r", len(holds), str(error))
            outcomes = [_as_failure(error)] * len(holds)
        is_late = call in self._overdue
        (self._overdue if is_late else among).remove(call)
        self._settle(holds, outcomes, is_late)

    def _helpful_for(self, holds: Sequence[Hold], began: Instant) -> float:
        """How much longer the answer to a request is worth waiting for."""
        with self._mutex:
            at = self._service.now()
            longest = max(hold.renewal.helpful_for(began, at) for hold in holds)
        return min(longest, began.boot + SILENCE_MAX - at.boot)

    def _settle(
        self, holds: Sequence[Hold], outcomes: Sequence[Outcome | None], is_late: bool = False
    ) -> None:
        """Applies the outcomes of a request to its locks.

        None as an outcome means that the whole batch was refused. `is_late` marks the end of an
        overdue request, which has been settled as a failure once already.
        """
        # All locks get the same random backoff, so that their retries share a batch again.
        jitter = self.process.random.uniform(0.5, 1)
        # We warn only of a lock's first failure in a row.
        were_well = [hold for hold in holds if not hold.renewal.failure]
        with self._mutex:
            at = self._service.now()
            for hold, outcome in zip(holds, outcomes, strict=True):
                if is_late:
                    hold.renewal.answered_late(outcome, at)
                elif outcome is None:
                    # That says nothing about the grant, so the renewal is due without a backoff.
                    hold.renewal.end_attempt()
                elif isinstance(outcome, Validity):
                    hold.renewal.renewed(outcome, at)
                else:
                    hold.renewal.failed(outcome, at, jitter)
            self._unplanned.update(holds)
            self._end_sleep()
        self._report(holds)
        failing = [hold for hold in were_well if hold.renewal.failure and hold.renewal.is_kept]
        if failing:
            message = "a renewal failed, so the state of %s is uncertain: %r"
            _warn(message, failing, failing[0].renewal.failure)


def _first(heap: list[Timer]) -> Hold | None:
    """Drops stale timers from the top of the heap, and returns the lock that is then first."""
    while heap and not heap[0].is_live:
        heapq.heappop(heap)
    return heap[0].hold if heap else None


def _request(holds: Sequence[Hold]) -> Request[Any]:
    """Builds the request. A single renewal uses its own route, in case batches are refused."""
    grants = [hold.grant.id for hold in holds]
    return Batch(grants) if len(grants) > 1 else Renew(grants[0])


def _as_failure(error: Exception) -> Unavailable:
    """Turns the error of a whole request into the failure of each of its operations.

    The code `not_found` is dropped, because it means that the route is missing, and says nothing
    about any lock. The failure then counts as one without an answer from Leasehold.
    """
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
