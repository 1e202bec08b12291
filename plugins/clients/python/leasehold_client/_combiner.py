"""Lets concurrent acquires and releases share a request.

It changes only how the first attempt of a call travels. The transport reads the result as the
answer to that attempt, and sends any retry alone. Withdrawing remains the caller's job.

Batches are formed and sent on the thread of the calls, so no signal or cancellation of one caller
ends them for the others. There is no mutex, because a signal handler may release a lock at any
point. Instead, each shared collection is changed by single operations, which are atomic.
"""

import contextlib
import json
import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TypeVar

from ._call import BATCH_WAIT_MAX, Call
from ._clock import Instant, boot
from ._connection import Response
from ._errors import NOT_FREE, Json, LeaseholdError, NotAcquired, Unavailable
from ._headers import ExtraHeaders
from ._log import log
from ._process import Process
from ._requests import Acquire, Release, Request, read_problem, read_results
from ._server import Server
from ._settings import Settings
from ._steps import Flag, Steps, Wait
from ._transport import (
    OTHER_SERVER,
    Exchange,
    MadeAttempt,
    NoSuchRoute,
    ServerFailure,
    Transport,
    announced_timeout_ms,
)

T = TypeVar("T")

# Calls go alone until so many locks have calls under way. Smaller batches save no CPU time in
# Python, so waiting for them would only add latency.
BUSY_LOCKS_MIN = 16
# The client counts as busy for this much longer, since the calls of a batch all end together.
BUSY_FOR = 0.1
# Calls gather in the queue while this many requests from it are young.
YOUNG_MAX = 2
# A request is young until it is answered or this old, so a stuck one holds back others no longer.
# A busy process often needs more than the GIL's switch interval of 5 ms to read an answer.
LINGER = 0.01
# After this long a call leaves the queue and goes alone, in case the thread of the calls is stuck.
QUEUE_WAIT_MAX = 0.1
OPERATIONS_MAX = 128
# A larger call goes alone. That keeps a full batch under 200 KiB, which gateways accept.
OPERATION_BYTES_MAX = 1536
# A service that refuses a batch counts each lock in it, so a trial batch is small.
TRIAL_OPERATIONS = 2
# After a refused batch, calls go alone for this long. Then batches may be accepted again.
PAUSE = 600.0
# A gateway may refuse batches with what looks like an outage, so failed trials back off too.
TRIAL_PAUSE_FIRST = 5.0
# Calls for a lock go alone for this long after it was found held, because no batch waits for it.
HELD_FOR = 1.0
HELD_LOCKS_MAX = 1024
# The status of an operation that has had no effect, and must be sent as a request of its own.
CONTINUE_ALONE = 307
STRICT_JSON = json.JSONEncoder(ensure_ascii=False, allow_nan=False)


@dataclass(eq=False)
class Seat:
    """An acquire or a release that is under way."""

    resource: str
    is_release: bool
    call: Call
    #: Its part of a batch. It is empty unless the call has entered the queue.
    operation: Json = field(default_factory=dict)
    #: It is set when the call may go alone, or its batch has ended.
    ready: Flag = field(default_factory=Flag)
    ended: Flag = field(default_factory=Flag)
    #: Whether its batch may have carried out the operation.
    is_in_doubt: bool = False
    #: What came of its batch. With None, the call makes its first attempt alone.
    attempt: MadeAttempt | None = None


@dataclass
class IndependentBatch(Request[None]):
    path = "/v1/batch"
    may_redial = False

    seats: Sequence[Seat]
    #: The HTTP answer, once there is one.
    exchange: Exchange | None = None
    #: One for each seat, or none if the batch has failed as a whole.
    results: Sequence[Json] = ()

    def body(self) -> Json:
        return {"independent": True, "operations": [seat.operation for seat in self.seats]}

    def read(self, answer: object, sent: Instant) -> None:
        """If any result shows that the server is failing, it raises that once for all of them."""
        results = read_results(answer, len(self.seats))
        refusals = [result for result in results if result["status"] not in (200, CONTINUE_ALONE)]
        problems = [read_problem(refusal.get("problem"), refusal["status"]) for refusal in refusals]
        self.results = results
        for problem in problems:
            if problem["code"] in OTHER_SERVER:
                raise ServerFailure(problem["detail"], problem)


class CombiningTransport(Transport):
    def __init__(self, settings: Settings, headers: ExtraHeaders, process: Process) -> None:
        super().__init__(settings, headers, process)
        self._fixed_headers = headers.fixed
        # Whoever pops a seat decides how it travels: a caller, or the thread of the calls.
        self._queue: dict[Seat, bool] = {}
        # A race can lose an entry. The service then sees concurrent calls in an arbitrary order.
        self._seats_by_lock: dict[str, list[Seat]] = {}
        self._held_until: dict[str, float] = {}
        self._busy_until = -math.inf
        # A flush is planned until then. A flag would stay set if a signal kept it from starting.
        self._flush_expected_by = -math.inf
        # Only the thread of the calls writes the rest.
        # One wait for each request from the queue, which is over when that stops being young.
        self._young: list[Wait] = []
        self._has_batch_succeeded = False
        self._paused_until = -math.inf
        self._trial_pause = 0.0

    def call(self, request: Request[T], call: Call) -> Steps[T]:
        seat = _seat_for(request, call)
        if seat is None:
            return (yield from super().call(request, call))
        same_lock = self._seats_by_lock.setdefault(seat.resource, [])
        same_lock.append(seat)
        try:
            first = same_lock[0]
            if first is not seat:
                yield from self._follow(seat, first)
            elif self._may_combine(seat) and (operation := self._operation(seat, request)):
                seat.operation = operation
                yield from self._wait_for_batch(seat)
            return (yield from self._repeat(request, call, seat.attempt))
        except NotAcquired as refusal:
            if refusal.code in NOT_FREE:
                self._mark_held(seat.resource)
            raise
        finally:
            same_lock.remove(seat)
            if not same_lock:
                self._seats_by_lock.pop(seat.resource, None)
            seat.ended.set()

    def _may_combine(self, seat: Seat) -> bool:
        at = boot()
        if len(self._seats_by_lock) >= BUSY_LOCKS_MIN:
            self._busy_until = at + BUSY_FOR
        # Headers that a function has made for this call may be its trace.
        is_plain = seat.call.may_combine and seat.call.headers == self._fixed_headers
        alone_until = max(self._paused_until, self._held_until.get(seat.resource, -math.inf))
        return is_plain and alone_until <= at < self._busy_until

    def _follow(self, seat: Seat, first: Seat) -> Steps[None]:
        """Keeps an acquire from overtaking a call for the same lock that the queue has delayed."""
        self._leave_queue(first)
        if first.operation and not seat.is_release:
            # A try that overtook a release would find the lock still held.
            awaited = first.ended if first.is_release else first.ready
            yield from seat.call.sleep_until(boot() + LINGER, awaited)

    def _operation(self, seat: Seat, request: Request[T]) -> Json | None:
        """Returns None if the call is too large for a batch, or its JSON would spoil one."""
        body = request.body()
        timeout_ms = announced_timeout_ms(body, seat.call.limit(self._attempt_timeout(1)))
        verb = "release" if seat.is_release else "acquire"
        operation = {"op": verb, "timeout_ms": timeout_ms, **body}
        with contextlib.suppress(TypeError, ValueError):
            if len(STRICT_JSON.encode(operation).encode()) <= OPERATION_BYTES_MAX:
                return operation
        return None

    def _wait_for_batch(self, seat: Seat) -> Steps[None]:
        call = seat.call
        call.check()
        # A signal can end this wait anywhere, so the call is in doubt until the opposite is known.
        call.batch_ended = seat.ready
        call.is_in_doubt = True
        try:
            self._queue[seat] = True
            queued_at = boot()
            if queued_at >= self._flush_expected_by:
                self._flush_expected_by = queued_at + QUEUE_WAIT_MAX
                self._process.calls.spawn(self._flush_when_room())
            yield from call.sleep_until(queued_at + call.limit(QUEUE_WAIT_MAX), seat.ready)
            self._leave_queue(seat)
            if not seat.ready.is_set:
                # Only the deadline ends this wait, so that no retry overtakes an open batch.
                yield from call.sleep_until(boot() + call.limit(BATCH_WAIT_MAX), seat.ready)
            if not seat.ready.is_set:
                raise Unavailable("no server could serve the request: the connection timed out")
        finally:
            self._leave_queue(seat)
            if seat.ready.is_set:
                call.is_in_doubt = seat.is_in_doubt

    def _leave_queue(self, seat: Seat) -> None:
        if self._queue.pop(seat, False):
            seat.ready.set()

    def _flush_when_room(self) -> Steps[None]:
        self._young = [request for request in self._young if not request.is_over(boot())]
        latest = self._young[-YOUNG_MAX:]
        if len(latest) == YOUNG_MAX:
            yield Wait(latest[0].deadline, tuple(request.flags[0] for request in latest))
        self._flush_expected_by = -math.inf
        self._dispatch([seat for seat in self._queue.copy() if self._queue.pop(seat, False)])

    def _dispatch(self, seats: list[Seat]) -> None:
        # Releases come first, because others may be waiting for their locks.
        seats.sort(key=lambda seat: not seat.is_release)
        while len(seats) > 1 and boot() >= self._paused_until:
            is_trial = not self._has_batch_succeeded
            if is_trial:
                # Other calls go alone while the trial is open.
                self._paused_until = boot() + PAUSE
            count = TRIAL_OPERATIONS if is_trial else OPERATIONS_MAX
            self._young.append(Wait(boot() + LINGER, (seats[0].ready,)))
            self._process.calls.spawn(self._send(seats[:count], is_trial))
            del seats[:count]
        for seat in seats:
            self._young.append(Wait(boot() + LINGER, (seat.ended,)))
            seat.ready.set()

    def _send(self, seats: Sequence[Seat], is_trial: bool) -> Steps[None]:
        """Makes the one attempt of a batch, which lasts as long as its most patient call."""
        server = self._current
        batch = IndependentBatch(seats)
        call = Call(max(seat.call.deadline for seat in seats), self._fixed_headers)
        is_refused = False
        failure = None
        try:
            yield from self._attempt_at(server, batch, call, call.limit(self._attempt_timeout(1)))
        except NoSuchRoute as error:
            log.debug("calls go alone for %d s, as a batch is refused: %r", PAUSE, str(error))
            is_refused = True
        except LeaseholdError as error:
            # After a stale connection or a lasting failure, each call has to find out by itself.
            failure = batch.exchange or (error if type(error) is ServerFailure else None)
        finally:
            if is_refused:
                self._has_batch_succeeded = False
                self._paused_until = boot() + PAUSE
            elif is_trial:
                self._has_batch_succeeded = bool(batch.results)
                doubled = max(2 * self._trial_pause, TRIAL_PAUSE_FIRST)
                self._trial_pause = 0.0 if batch.results else min(doubled, PAUSE)
                self._paused_until = boot() + self._trial_pause
            for index, seat in enumerate(seats):
                seat.is_in_doubt = call.is_in_doubt
                if batch.exchange and batch.results:
                    self._give_result(seat, server, batch.exchange, batch.results[index])
                elif failure and not seat.is_release:
                    # A release goes alone instead, since a draining node still serves that.
                    seat.attempt = MadeAttempt(server, failure)
                seat.ready.set()

    def _give_result(self, seat: Seat, server: Server, exchange: Exchange, result: Json) -> None:
        """Makes of a result the response that the call would have got alone."""
        if result["status"] == CONTINUE_ALONE:
            seat.is_in_doubt = False
            if result.get("held"):
                self._mark_held(seat.resource)
            return
        success = "released" if seat.is_release else "grant"
        answer = result.get(success if result["status"] == 200 else "problem")
        own = exchange._replace(response=Response(result["status"], {}), answer=answer)
        seat.attempt = MadeAttempt(server, own)

    def _read(self, server: Server, request: Request[T], exchange: Exchange) -> T:
        """Tells a batch that a node or gateway does not take from one that has merely failed."""
        batch = request if isinstance(request, IndependentBatch) else None
        if batch:
            batch.exchange = exchange
        try:
            return super()._read(server, request, exchange)
        except (LeaseholdError, ValueError) as error:
            if not batch or batch.results or _would_fail_alone(exchange.response.status, error):
                raise
            raise NoSuchRoute(str(error)) from None

    def _mark_held(self, resource: str) -> None:
        # A forgotten mark costs only a round trip.
        if len(self._held_until) >= HELD_LOCKS_MAX:
            self._held_until.clear()
        self._held_until[resource] = boot() + HELD_FOR


def _seat_for(request: Request[T], call: Call) -> Seat | None:
    if isinstance(request, Acquire):
        return Seat(request.options.resource, is_release=False, call=call)
    if isinstance(request, Release):
        return Seat(request.grant.resource, is_release=True, call=call)
    return None


def _would_fail_alone(status: int, error: Exception) -> bool:
    """Whether a batch has failed for a reason that would also strike a single call."""
    if status == 401:
        # A gateway may answer so for a route that it does not know.
        return isinstance(error, LeaseholdError) and error.code is not None
    return status in (408, 429) or (status >= 500 and status != 501)
