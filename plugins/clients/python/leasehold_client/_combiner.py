"""Sends concurrent acquires and releases in shared HTTP requests, which saves CPU time.

A *call* is one acquire or release. A *batch* is one request that carries several calls, and is *in
flight* until it is answered. A *queued call* waits for the next batch, and a call *goes alone* if
it is sent as a request of its own. A `QueuedCall` records the progress of a queued call.

A caller queues its call in `_enter`, and sleeps. The *calls thread*, a background thread of the
process, empties the queue into batches in `_flush`. It does so while fewer than `YOUNG_MAX`
requests from the queue are *young*, which means unanswered and less than `LINGER` old. So calls
gather while earlier requests are in flight, but a stuck request delays them only briefly.
`_deliver` gives each result to its call, and the caller continues in the ordinary transport, which
reads the result as the response to the call's first attempt. Any retry goes alone.

Whichever thread removes a call from the queue decides how that call is sent, so it is never sent
both ways at once. Only the calls thread sends batches, so no signal or cancellation of one caller
ends a batch for the others. A call that gives up while its batch is in flight stays *in doubt*: it
may have taken effect, so an acquire is then withdrawn.

There is no mutex, because a signal handler may release a lock at any point, and would deadlock on a
mutex that its own thread holds. Each shared collection is changed only by single operations, which
are atomic.

Times are seconds. Functions that return `Steps` are generators that yield where they would block
(see `_steps.py`). "The combiner" in docs/client-design.md has the rules for all languages.
"""

import json
import math
from collections.abc import Sequence
from dataclasses import dataclass, field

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

# A call has *company*, and may be queued, if at least this many locks have calls under way. With
# fewer, a thread's hand-over to the calls thread and back costs more than a batch saves.
COMPANY_MIN = 16
# Calls still count as having company for this long afterwards. The calls of a batch all end
# together, so without this the next `COMPANY_MIN` calls would go alone.
COMPANY_FOR = 0.1
# A call also has company if this many calls, counting itself, are queued or about to start on the
# calls thread. The calls of asyncio tasks run there anyway, so their batch costs no hand-over.
TOGETHER_MIN = 4
# Calls gather in the queue while this many requests from it are young.
YOUNG_MAX = 2
# An unanswered request stops being young at this age. The value is above the GIL's switch interval
# of 5 ms, because a busy process often needs longer than that to read a response.
LINGER = 0.01
# A queued call goes alone if the calls thread is blocked for this long.
BLOCKED_MAX = 0.1
# A batch takes the whole queue, up to this many calls. Splitting the queue in two would let the
# node work on one half while we prepare the other. But Python needs several times as long for a
# call as the node, so that would only add requests.
OPERATIONS_MAX = 128
# A call with more bytes of JSON goes alone. That keeps a full batch under 200 KiB, which gateways
# accept.
OPERATION_BYTES_MAX = 1536
# A gateway may fail every batch in a way that looks like an outage. So until a batch has succeeded,
# a failed batch *pauses* combining: all calls go alone for this long, and for twice as long after
# each further failure, up to `PAUSE_MAX`.
PAUSE_FIRST = 5.0
# The status of an operation that has had no effect, and must be sent as a request of its own.
CONTINUE_ALONE = 307
# Refuses NaN, which is not JSON and would make the service refuse the whole batch.
STRICT_JSON = json.JSONEncoder(ensure_ascii=False, allow_nan=False)


@dataclass(eq=False)
class QueuedCall:
    """The record of one acquire or release, from its entry into the queue to its end."""

    resource: str
    is_release: bool
    call: Call
    #: The call's JSON for a batch.
    operation: Json
    #: Set when the caller can continue: the call is to go alone, or its batch has ended.
    ready: Flag = field(default_factory=Flag)
    #: Set when the whole call has ended, including its retries.
    ended: Flag = field(default_factory=Flag)
    #: Whether its batch may have carried out the operation.
    is_in_doubt: bool = False
    #: The outcome of the call in its batch. With None, the call makes its first attempt alone.
    attempt: MadeAttempt | None = None


@dataclass
class IndependentBatch(Request[None]):
    """The request for a batch. The service treats each operation like a request of its own."""

    path = "/v1/batch"
    is_batch = True
    may_redial = False

    members: Sequence[QueuedCall]
    #: The HTTP answer, once there is one.
    exchange: Exchange | None = None
    #: One result for each member, or no results if the batch has failed as a whole.
    results: Sequence[Json] = ()

    def body(self) -> Json:
        return {"independent": True, "operations": [queued.operation for queued in self.members]}

    def read(self, answer: object, sent: Instant) -> None:
        """Checks the results, and stores them in `results`.

        If a result says that this server cannot serve, as with `no_leader`, it also raises
        ServerFailure, so that the transport changes servers once for the whole batch.
        """
        results = read_results(answer, len(self.members))
        refusals = [result for result in results if result["status"] not in (200, CONTINUE_ALONE)]
        problems = [read_problem(refusal.get("problem"), refusal["status"]) for refusal in refusals]
        self.results = results
        for problem in problems:
            if problem["code"] in OTHER_SERVER:
                raise ServerFailure(problem["detail"], problem)


class Combiner(Transport):
    """A transport that sends the first attempts of concurrent calls in batches."""

    def __init__(self, settings: Settings, headers: ExtraHeaders, process: Process) -> None:
        super().__init__(settings, headers, process)
        self._fixed_headers = headers.fixed
        # The queued calls. The dict serves as an ordered set whose `pop` is atomic.
        self._queue: dict[QueuedCall, bool] = {}
        # The calls under way, queued or not, by the name of their lock. A race between threads can
        # lose an entry. The only harm is that two concurrent calls for that lock then reach the
        # service in an arbitrary order.
        self._busy: dict[str, list[Call]] = {}
        # The calls under way that are or have been in the queue.
        self._records: dict[Call, QueuedCall] = {}
        self._has_company_until = -math.inf
        # Until this time, callers rely on a flush that is already scheduled. A boolean would stay
        # true for ever if an exception from a signal handler kept that flush from being scheduled.
        self._flush_expected_by = -math.inf
        # Only the calls thread writes the fields below.
        self._young = 0
        self._open_batches = 0
        self._has_batch_succeeded = False
        self._paused_until = -math.inf
        self._next_pause = PAUSE_FIRST

    def call[T](self, request: Request[T], call: Call) -> Steps[T]:
        resource = _lock_of(request)
        if resource is None:
            return (yield from super().call(request, call))
        is_release = isinstance(request, Release)
        same_lock = self._busy.setdefault(resource, [])
        same_lock.append(call)
        made = None
        try:
            first = same_lock[0]
            if first is not call:
                yield from self._follow(call, is_release, first)
            elif self._may_combine(resource, call):
                if operation := self._operation(request, call, is_release):
                    queued = self._records[call] = QueuedCall(resource, is_release, call, operation)
                    made = yield from self._enter(queued)
            return (yield from self._repeat(request, call, made))
        finally:
            same_lock.remove(call)
            if not same_lock:
                self._busy.pop(resource, None)
            if record := self._records.pop(call, None):
                record.ended.set()

    def _may_combine(self, resource: str, call: Call) -> bool:
        """Whether the call may be queued.

        An acquire of a lock that was recently found held goes alone, because it will probably have
        to wait, and no operation waits inside a batch.
        """
        at = boot()
        if len(self._busy) >= COMPANY_MIN:
            self._has_company_until = at + COMPANY_FOR
        together = 1 + len(self._queue) + self._process.calls.about_to_start
        has_company = at < self._has_company_until or together >= TOGETHER_MIN
        # Headers of this call alone, such as its trace context, would be lost in a batch.
        is_plain = call.may_combine and call.headers == self._fixed_headers
        is_combining = has_company and at >= self._paused_until
        return is_plain and is_combining and not self._was_found_held(resource)

    def _follow(self, call: Call, is_release: bool, first: Call) -> Steps[None]:
        """Prepares a call to go alone because `first`, a call for the same lock, is under way.

        If `first` is queued, it goes alone too. An acquire then waits for it, for `LINGER` at most,
        so as not to overtake a call that the queue has delayed.
        """
        if queued := self._records.get(first):
            self._go_alone(queued)
            if not is_release:
                # An acquire that overtook a release would find the lock still held.
                awaited = queued.ended if queued.is_release else queued.ready
                yield from call.sleep_until(boot() + LINGER, awaited)

    def _operation[T](self, request: Request[T], call: Call, is_release: bool) -> Json | None:
        """The call's JSON for a batch, or None if it is too large or cannot be encoded.

        A value that cannot be encoded must fail only its own call, and not a whole batch.
        """
        body = request.body()
        timeout_ms = announced_timeout_ms(body, call.limit(self._attempt_timeout(1)))
        verb = "release" if is_release else "acquire"
        operation = {"op": verb, "timeout_ms": timeout_ms, **body}
        # A release needs no check: it has only a token, and a name that the service has accepted.
        if is_release:
            return operation
        try:
            size = len(STRICT_JSON.encode(operation).encode())
        except TypeError, ValueError:
            return None
        return operation if size <= OPERATION_BYTES_MAX else None

    def _enter(self, queued: QueuedCall) -> Steps[MadeAttempt | None]:
        """Queues the call. Returns its outcome in a batch, or None once it may go alone."""
        call = queued.call
        call.check()
        # An exception from a signal handler can end this function at any line. So the call counts
        # as in doubt until we know that it has had no effect.
        call.batch_ended = queued.ready
        call.is_in_doubt = True
        try:
            self._queue[queued] = True
            # Wait in the queue for as long as the calls thread makes progress, which `rounds`
            # shows. Application code, such as an `on_lost` callback, can block that thread, and the
            # call then goes alone. If the thread is only busy, the call stays queued, because calls
            # that go alone would give the thread even more work.
            rounds = None
            while queued in self._queue and rounds != self._process.calls.rounds:
                rounds = self._process.calls.rounds
                self._plan_flush()
                yield from call.sleep_until(boot() + call.limit(BLOCKED_MAX), queued.ready)
                if boot() >= call.deadline:
                    break
            self._go_alone(queued)
            if not queued.ready.is_set:
                # The call is in a batch. If the batch does not end in time, the call fails without
                # a retry, because a retry could overtake the batch.
                yield from call.sleep_until(boot() + call.limit(BATCH_WAIT_MAX), queued.ready)
            if not queued.ready.is_set:
                raise Unavailable("no server could serve the request: the connection timed out")
            return queued.attempt
        finally:
            self._go_alone(queued)
            if queued.ready.is_set:
                call.is_in_doubt = queued.is_in_doubt

    def _go_alone(self, queued: QueuedCall) -> None:
        """Takes the call out of the queue and wakes its caller, unless it has left the queue."""
        if self._queue.pop(queued, False):
            queued.ready.set()

    def _has_room(self, queue_length: int) -> bool:
        """Whether a request may leave now. A full batch always may, since it cannot grow."""
        return self._young < YOUNG_MAX or queue_length >= OPERATIONS_MAX

    def _plan_flush(self) -> None:
        """Schedules a flush on the calls thread, unless one is scheduled or no request may leave.

        In the second case, `_age` flushes as soon as a request stops being young.
        """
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
        """Waits until a young request is answered or `LINGER` old, and then flushes the queue."""
        yield Wait(boot() + LINGER, (until,))
        self._young -= 1
        self._flush()

    def _flush(self) -> None:
        """Sends the queued calls for as long as requests may leave. Runs on the calls thread."""
        # Releases come first, because others may be waiting for their locks.
        waiting = sorted(self._queue.copy(), key=lambda queued: not queued.is_release)
        if boot() < self._paused_until:
            for queued in waiting:
                self._go_alone(queued)
            return
        while waiting and self._has_room(len(waiting)):
            # Acquires stay queued at this bound, so that they cannot use up the file descriptors.
            if self._open_batches >= CONNECTIONS_MAX:
                waiting = [queued for queued in waiting if queued.is_release]
            members = [
                queued for queued in waiting[:OPERATIONS_MAX] if self._queue.pop(queued, False)
            ]
            del waiting[:OPERATIONS_MAX]
            if len(members) > 1:
                self._open_batches += 1
                self._process.calls.spawn_urgent(self._send_batch(members))
                self._count_as_young(until=members[0].ready)
            elif members:
                # A single call goes alone. It counts as young, so that later calls gather.
                members[0].ready.set()
                self._count_as_young(until=members[0].ended)

    def _send_batch(self, members: Sequence[QueuedCall]) -> Steps[None]:
        """Sends a batch once, without retries, and wakes each of its callers with the outcome."""
        server = self._current
        batch = IndependentBatch(members)
        call = Call(max(queued.call.deadline for queued in members), self._fixed_headers)
        failure = None
        try:
            yield from self._attempt_at(server, batch, call, call.limit(self._attempt_timeout(1)))
        except NoSuchRoute as refusal:
            # A gateway or the node does not accept batches. The calls go alone, and see no error.
            self._pause(PAUSE_MAX, refusal)
        except LeaseholdError as error:
            # The calls take the response, or else the network error, as their own failure. If the
            # pooled connection was already closed, there is neither, and they go alone.
            failure = batch.exchange or (error if isinstance(error, ServerFailure) else None)
            # Any failure without results may mean that a gateway does not pass batches. That
            # includes a closed connection, because a gateway may hang up on every batch.
            is_route_suspect = not batch.results and not self._has_batch_succeeded
            # Batches that fail together must not each double the pause.
            if is_route_suspect and boot() >= self._paused_until:
                self._pause(self._next_pause, error)
                self._next_pause = min(2 * self._next_pause, PAUSE_MAX)
        finally:
            self._has_batch_succeeded |= bool(batch.results)
            self._open_batches -= 1
            for index, queued in enumerate(members):
                queued.is_in_doubt = call.is_in_doubt
                if batch.exchange and batch.results:
                    self._deliver(queued, server, batch.exchange, batch.results[index])
                elif failure and not queued.is_release:
                    # A release does not take the failure, and goes alone. A node that is full or
                    # stopping refuses batches, but still serves releases.
                    queued.attempt = MadeAttempt(server, failure)
                queued.ready.set()
            self._flush()

    def _pause(self, duration: float, why: Exception) -> None:
        log.debug("calls go alone for %d s, because a batch has failed: %r", duration, str(why))
        self._paused_until = boot() + duration

    def _deliver(self, queued: QueuedCall, server: Server, batch: Exchange, result: Json) -> None:
        """Turns a result of a batch into the response that the call would have got alone."""
        if result["status"] == CONTINUE_ALONE:
            queued.is_in_doubt = False
            if result.get("held"):
                self._mark_held(queued.resource)
            return
        success = "released" if queued.is_release else "grant"
        answer = result.get(success if result["status"] == 200 else "problem")
        response = Response(result["status"], {})
        own = Exchange(batch.correlation_id, batch.credential, batch.sent, response, answer)
        queued.attempt = MadeAttempt(server, own)

    def _read[T](self, server: Server, request: Request[T], exchange: Exchange) -> T:
        """Keeps the response to a batch, so that each of its calls can read that response too."""
        if isinstance(request, IndependentBatch):
            request.exchange = exchange
        return super()._read(server, request, exchange)


def _lock_of[T](request: Request[T]) -> str | None:
    """The lock of an acquire or a release. Other requests are never combined, and get None."""
    if isinstance(request, Acquire):
        return request.options.resource
    return request.grant.resource if isinstance(request, Release) else None
