"""Lets concurrent acquires and releases share a request. See docs/client-design.md.

A call `_enter`s the queue and sleeps. The thread of the calls `_flush`es the queue into batches
while fewer than `YOUNG_MAX` requests are young, and `_deliver`s each result to its seat. The
transport reads that result as the answer to the call's first attempt, and sends any retry alone.

So the combiner changes only how one attempt travels, and whoever pops a seat from the queue decides
that. A call that gives up in an open batch stays in doubt, and its caller withdraws it.

Batches are formed and sent on the thread of the calls, so no signal or cancellation of one caller
ends them for the others. There is no mutex, because a signal handler may release a lock at any
point. Instead, each shared collection is changed by single operations, which are atomic.
"""

import json
import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TypeVar

from ._call import BATCH_WAIT_MAX, Call
from ._clock import Instant, boot
from ._connection import Response
from ._errors import Json, LeaseholdError, Unavailable
from ._headers import ExtraHeaders
from ._log import log
from ._process import Process
from ._requests import Acquire, Release, Request, read_problem, read_results
from ._server import Server
from ._settings import Settings
from ._steps import Flag, Steps, Wait, as_steps
from ._transport import (
    CONNECTIONS_MAX,
    OTHER_SERVER,
    PAUSE_MAX,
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
COMPANY_MIN = 16
# The company counts for this much longer. The calls of a batch all end together, and without this
# the next `COMPANY_MIN` calls would go alone.
COMPANY_FOR = 0.1
# Calls gather in the queue while this many requests from it are young.
YOUNG_MAX = 2
# A request is young until it is answered or this old, so a stuck one holds back others no longer.
# A busy process often needs more than the GIL's switch interval of 5 ms to read an answer.
LINGER = 0.01
# A call leaves the queue and goes alone if the thread of the calls is blocked for this long.
BLOCKED_MAX = 0.1
# A request takes the whole queue, up to this size. With halves the node could work meanwhile, but
# the client needs several times as long as the node, and would only pay for more requests.
OPERATIONS_MAX = 128
# A larger call goes alone. That keeps a full batch under 200 KiB, which gateways accept.
OPERATION_BYTES_MAX = 1536
# A gateway may fail every batch with what looks like an outage. The first such pause is this long.
PAUSE_FIRST = 5.0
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
    is_batch = True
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


class Combiner(Transport):
    def __init__(self, settings: Settings, headers: ExtraHeaders, process: Process) -> None:
        super().__init__(settings, headers, process)
        self._fixed_headers = headers.fixed
        self._queue: dict[Seat, bool] = {}
        # The calls under way, by lock. A race can lose an entry, and the service then sees two
        # concurrent calls for that lock in an arbitrary order.
        self._busy: dict[str, list[Seat]] = {}
        self._has_company_until = -math.inf
        # A flush is planned until then. A flag would stay set if a signal kept it from starting.
        self._flush_expected_by = -math.inf
        # Only the thread of the calls writes the rest.
        self._young = 0
        self._open_batches = 0
        self._has_batch_succeeded = False
        self._paused_until = -math.inf
        self._next_pause = PAUSE_FIRST

    def call(self, request: Request[T], call: Call) -> Steps[T]:
        seat = _seat_for(request, call)
        if seat is None:
            return (yield from super().call(request, call))
        same_lock = self._busy.setdefault(seat.resource, [])
        same_lock.append(seat)
        try:
            first = same_lock[0]
            if first is not seat:
                yield from self._follow(seat, first)
            elif self._may_combine(seat) and (operation := self._operation(seat, request)):
                seat.operation = operation
                yield from self._enter(seat)
            return (yield from self._repeat(request, call, seat.attempt))
        finally:
            same_lock.remove(seat)
            if not same_lock:
                self._busy.pop(seat.resource, None)
            seat.ended.set()

    def _may_combine(self, seat: Seat) -> bool:
        at = boot()
        if len(self._busy) >= COMPANY_MIN:
            self._has_company_until = at + COMPANY_FOR
        # Headers that a function has made for this call may be its trace.
        is_plain = seat.call.may_combine and seat.call.headers == self._fixed_headers
        is_combining = self._paused_until <= at < self._has_company_until
        return is_plain and is_combining and not self._was_found_held(seat.resource)

    def _follow(self, seat: Seat, first: Seat) -> Steps[None]:
        """Keeps an acquire from overtaking a call for the same lock that the queue has delayed."""
        self._go_alone(first)
        if first.operation and not seat.is_release:
            # An acquire that overtook a release would find the lock still held.
            awaited = first.ended if first.is_release else first.ready
            yield from seat.call.sleep_until(boot() + LINGER, awaited)

    def _operation(self, seat: Seat, request: Request[T]) -> Json | None:
        """Returns None if the call is too large for a batch, or its JSON would spoil one."""
        body = request.body()
        timeout_ms = announced_timeout_ms(body, seat.call.limit(self._attempt_timeout(1)))
        verb = "release" if seat.is_release else "acquire"
        operation = {"op": verb, "timeout_ms": timeout_ms, **body}
        # A release has only a token, and a name that the service has accepted.
        if seat.is_release:
            return operation
        try:
            size = len(STRICT_JSON.encode(operation).encode())
        except (TypeError, ValueError):
            return None
        return operation if size <= OPERATION_BYTES_MAX else None

    def _enter(self, seat: Seat) -> Steps[None]:
        """Queues the call, and returns when its batch has ended or it may go alone."""
        call = seat.call
        call.check()
        # A signal can end this wait anywhere, so the call is in doubt until the opposite is known.
        call.batch_ended = seat.ready
        call.is_in_doubt = True
        try:
            self._queue[seat] = True
            # An `on_lost` callback can block the thread of the calls. A thread that is only busy
            # keeps its queue, because calls that go alone would give it even more work.
            rounds = None
            while seat in self._queue and rounds != self._process.calls.rounds:
                rounds = self._process.calls.rounds
                self._plan_flush()
                yield from call.sleep_until(boot() + call.limit(BLOCKED_MAX), seat.ready)
                if boot() >= call.deadline:
                    break
            self._go_alone(seat)
            if not seat.ready.is_set:
                # Only the deadline ends this wait, so that no retry overtakes an open batch.
                yield from call.sleep_until(boot() + call.limit(BATCH_WAIT_MAX), seat.ready)
            if not seat.ready.is_set:
                raise Unavailable("no server could serve the request: the connection timed out")
        finally:
            self._go_alone(seat)
            if seat.ready.is_set:
                call.is_in_doubt = seat.is_in_doubt

    def _go_alone(self, seat: Seat) -> None:
        """Does nothing if the call has left the queue already."""
        if self._queue.pop(seat, False):
            seat.ready.set()

    def _has_room(self, queued: int) -> bool:
        return self._young < YOUNG_MAX or queued >= OPERATIONS_MAX

    def _plan_flush(self) -> None:
        """Without room it does nothing, because the end of a request's youth brings a flush."""
        if self._has_room(len(self._queue)) and boot() >= self._flush_expected_by:
            self._flush_expected_by = boot() + BLOCKED_MAX
            self._process.calls.spawn_urgent(as_steps(self._flush_as_planned))

    def _flush_as_planned(self) -> None:
        self._flush_expected_by = -math.inf
        self._flush()

    def _count_as_young(self, until: Flag) -> None:
        self._young += 1
        self._process.calls.spawn_urgent(self._age(until))

    def _age(self, until: Flag) -> Steps[None]:
        yield Wait(boot() + LINGER, (until,))
        self._young -= 1
        self._flush()

    def _flush(self) -> None:
        # Releases come first, because others may be waiting for their locks.
        queued = sorted(self._queue.copy(), key=lambda seat: not seat.is_release)
        if boot() < self._paused_until:
            for seat in queued:
                self._go_alone(seat)
            return
        while queued and self._has_room(len(queued)):
            if self._open_batches >= CONNECTIONS_MAX:
                queued = [seat for seat in queued if seat.is_release]
            seats = [seat for seat in queued[:OPERATIONS_MAX] if self._queue.pop(seat, False)]
            del queued[:OPERATIONS_MAX]
            if len(seats) > 1:
                self._open_batches += 1
                self._process.calls.spawn_urgent(self._send_batch(seats))
                self._count_as_young(until=seats[0].ready)
            elif seats:
                seats[0].ready.set()
                self._count_as_young(until=seats[0].ended)

    def _send_batch(self, seats: Sequence[Seat]) -> Steps[None]:
        """Makes the one attempt of a batch. Its deadline is the latest among its calls."""
        server = self._current
        batch = IndependentBatch(seats)
        call = Call(max(seat.call.deadline for seat in seats), self._fixed_headers)
        failure = None
        try:
            yield from self._attempt_at(server, batch, call, call.limit(self._attempt_timeout(1)))
        except NoSuchRoute as refusal:
            self._pause(PAUSE_MAX, refusal)
        except LeaseholdError as error:
            # There is neither if the pooled connection was closed. The calls then go alone.
            failure = batch.exchange or (error if isinstance(error, ServerFailure) else None)
            # A closed connection counts too, because a gateway may hang up on every batch.
            is_route_suspect = not batch.results and not self._has_batch_succeeded
            # Batches that fail together must not each double the pause.
            if is_route_suspect and boot() >= self._paused_until:
                self._pause(self._next_pause, error)
                self._next_pause = min(2 * self._next_pause, PAUSE_MAX)
        finally:
            self._has_batch_succeeded |= bool(batch.results)
            self._open_batches -= 1
            for index, seat in enumerate(seats):
                seat.is_in_doubt = call.is_in_doubt
                if batch.exchange and batch.results:
                    self._deliver(seat, server, batch.exchange, batch.results[index])
                elif failure and not seat.is_release:
                    # A release goes alone instead, since a full or stopping node still serves that.
                    seat.attempt = MadeAttempt(server, failure)
                seat.ready.set()
            self._flush()

    def _pause(self, duration: float, why: Exception) -> None:
        log.debug("calls go alone for %d s, because a batch has failed: %r", duration, str(why))
        self._paused_until = boot() + duration

    def _deliver(self, seat: Seat, server: Server, exchange: Exchange, result: Json) -> None:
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
        """Keeps the response to a batch, so that each of its calls can read that response too."""
        if isinstance(request, IndependentBatch):
            request.exchange = exchange
        return super()._read(server, request, exchange)


def _seat_for(request: Request[T], call: Call) -> Seat | None:
    if isinstance(request, Acquire):
        return Seat(request.options.resource, is_release=False, call=call)
    if isinstance(request, Release):
        return Seat(request.grant.resource, is_release=True, call=call)
    return None
