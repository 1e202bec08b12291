"""Sends a call to a server that can answer it, with retries and failover.

A *call* is one thing that the client wants from the service, such as an acquire. `_repeat` makes
*attempts*, each an HTTP request to the current server, until the service has answered or the call's
deadline has come. `_read` decides whether a response is Leasehold's answer to this very request. A
*problem*, the JSON object with which Leasehold refuses, is such an answer. A response from a
gateway is not, and is called *foreign*. After a foreign response, or if the server is failing, the
next server becomes the current one.

Repeating is safe, because an acquire has a request id, and a renewal or a release has a token. An
acquire that may have taken effect is *in doubt*, and its caller withdraws it after a failure.

So that a burst of acquires cannot use up the file descriptors, each attempt of an acquire first
takes one of a limited number of *turns*. A *waiter*, an acquire that probably waits in its lock's
queue, needs no turn, because it could keep the turn for as long as the lock is held.

Two other parts build on this one. The *keeper* renews locks, and schedules its own retries. The
*combiner* is a subclass that sends the first attempts of several calls in one request, a *batch*.

Times are seconds. Functions that return `Steps` are generators that yield where they would block
(see `_steps.py`). "The transport" in docs/client-design.md has the rules for all languages.
"""

import dataclasses
import json
import math
import re
from collections.abc import Callable
from typing import Protocol, cast

from ._call import Call
from ._clock import Instant, boot, now
from ._connection import Connection, NetworkError, Response, TimedOut, header_lines
from ._errors import NOT_FREE, POLICY_FAILED, Json, LeaseholdError, Unavailable, refusal
from ._headers import ExtraHeaders
from ._log import log
from ._process import Process
from ._requests import Acquire, ForeignAnswer, MisdirectedAnswer, Request, read_problem
from ._server import ATTEMPT_MAX, Server, TunnelRefused
from ._settings import Settings
from ._steps import Flag, Steps
from ._turns import Turns

# With several servers, the timeout of an attempt begins at this value, so that a frozen server
# leaves time to try the others. It doubles with each round over the servers, up to `ATTEMPT_MAX`.
ATTEMPT_FIRST = 1.0
# The longest pause before a retry begins at `BACKOFF`, and doubles with each round over the
# servers, up to about the time that the cluster needs to elect a leader.
BACKOFF = 0.03
DOUBLINGS_MAX = 4
# For this long after a server has failed, the client prefers the other servers.
AVOID_FOR = 30.0
# For this long after the service has said that a lock is held, its acquires are not put into
# batches, and those with a wait count as waiters. At most `HELD_LOCKS_MAX` locks are remembered.
HELD_FOR = 1.0
HELD_LOCKS_MAX = 1024
# The keeper and the combiner each have at most this many batches in flight, which bounds their
# connections.
CONNECTIONS_MAX = 64
# This long after a gateway has refused a batch, the keeper and the combiner try full batches again.
PAUSE_MAX = 600.0
# A request tells the node its timeout. For an acquire that waits, that timeout is this much longer
# than the wait, so that the node has time to answer `wait_timeout`.
WAIT_MARGIN_MS = 250
# The codes with which a node says that it cannot serve now, although another node may.
OTHER_SERVER = {"no_leader", "outcome_unknown", "shutting_down", "not_ready", "storage_full"}
# The statuses with which gateways refuse a route that they are not configured to pass.
UNLISTED_ROUTE = (403, 404, 405)
# With this option, `json.dumps` would create a new encoder for each request.
ENCODER = json.JSONEncoder(ensure_ascii=False)
DECODER = json.JSONDecoder()

#: Called at an attempt's timeout, and regularly afterwards, with the error that the attempt would
#: raise. Returns whether to keep waiting for the response.
OnSilence = Callable[[Unavailable], bool]


class Service(Protocol):
    """What a client needs of Leasehold. `Transport` is the real one, and `testing` has a fake."""

    def now(self) -> Instant:
        """The current time, on the clocks on which the validity of its grants is counted."""

    def call[T](self, request: Request[T], call: Call) -> Steps[T]:
        """Repeats the request until it is answered or the deadline has come."""

    def attempt[T](
        self, request: Request[T], call: Call, timeout: float, on_silence: OnSilence
    ) -> Steps[T]:
        """Makes one attempt, which outlasts its timeout while `on_silence` returns True."""

    def close_idle(self) -> None: ...


class NoSuchRoute(Unavailable):
    """A gateway has refused a batch, or another request that has a fallback."""


class Retryable(Unavailable):
    """An attempt has failed, and another may succeed."""


class ServerFailure(Retryable):
    """The next attempt should go to another server, or at least over a new connection."""


class LastingFailure(ServerFailure):
    """A retry at this server would fail in the same way, as with a bad certificate."""


class ProxyLoginRefused(LastingFailure):
    """The proxy has answered 407, so the request has not reached the service."""


@dataclasses.dataclass(slots=True, repr=False)
class Exchange:
    """A response, with what we need to know about the request that it should answer."""

    correlation_id: str
    credential: str
    sent: Instant
    response: Response
    #: The decoded JSON, if the response is one result out of a batch. Otherwise None.
    answer: object = None


@dataclasses.dataclass(slots=True)
class MadeAttempt:
    """The outcome of a call's first attempt, which the combiner has sent in a batch."""

    server: Server
    outcome: Exchange | ServerFailure


class Transport:
    """The `Service` that speaks HTTP to the configured servers."""

    def __init__(self, settings: Settings, headers: ExtraHeaders, process: Process) -> None:
        process.renewals.enable_sockets()
        process.calls.enable_sockets()
        tls = settings.tls_context()
        self._servers = [
            Server(url, tls, settings.proxy, headers, process) for url in settings.servers
        ]
        self._current = self._servers[0]
        self._credential = settings.credential
        self._process = process
        self._turns = Turns()
        # The locks that the service has recently reported as held, and until when that counts.
        self._held_until: dict[str, float] = {}
        # Whether any attempt has ended otherwise than by a `LastingFailure`. Until then, a failed
        # call is blamed on the settings. A timeout or a broken connection counts too: a client that
        # only waits for a lock may have reached Leasehold without ever getting a response.
        self._is_address_plausible = False

    def now(self) -> Instant:
        return now()

    def close_idle(self) -> None:
        for server in self._servers:
            server.close_idle()

    def call[T](self, request: Request[T], call: Call) -> Steps[T]:
        return self._repeat(request, call, made=None)

    def _repeat[T](self, request: Request[T], call: Call, made: MadeAttempt | None) -> Steps[T]:
        """Makes attempts until the service answers, the deadline comes, or no server can work.

        If `made` is given, it takes the place of the first attempt.
        """
        count = len(self._servers)
        failures = 0
        # The servers whose last failure was lasting.
        hopeless: set[Server] = set()
        while True:
            growth = 2 ** min(failures // count, DOUBLINGS_MAX)
            turn = Flag() if call.takes_turns and not made else None
            sent = request
            try:
                if turn and isinstance(request, Acquire):
                    sent = cast("Request[T]", (yield from self._take_turn(turn, request, call)))
                server = made.server if made else self._current
                if made:
                    return self._replay(made, request, call)
                timeout = call.limit(self._attempt_timeout(growth))
                return (yield from self._attempt_at(server, sent, call, timeout))
            except Retryable as error:
                failure = error
            except (LeaseholdError, ValueError) as error:
                # We mark the lock before `finally` gives the turn back, so that the next acquire of
                # this lock already counts as a waiter.
                if isinstance(request, Acquire) and getattr(error, "code", None) in NOT_FREE:
                    self._mark_held(request.options.resource)
                if sent is request:
                    raise
                # `_take_turn` has left out the wait, so this refusal does not answer the caller's
                # request. We send the real request at once, as a waiter.
                call.is_waiter = True
                continue
            finally:
                if turn:
                    self._turns.give_back(turn)
            made = None
            failures += 1
            if isinstance(failure, LastingFailure):
                hopeless.add(server)
            else:
                hopeless.discard(server)
                self._is_address_plausible = True
            pause = 0.0
            # We try another server at once. We pause only before the same server, or after a whole
            # round.
            if self._current is server or failures % count == 0:
                pause = failure.retry_after + self._process.random.uniform(0, BACKOFF * growth)
            if len(hopeless) == count or boot() + pause >= call.deadline:
                message = f"no server could serve the request: {failure}"
                unavailable = Unavailable(message, failure.problem)
                unavailable._is_misconfigured = not self._is_address_plausible
                raise unavailable from failure.__cause__
            log.debug("retrying %s in %.3f s: %r", request.path, pause, str(failure))
            yield from call.sleep_until(boot() + pause)

    def _take_turn(self, turn: Flag, request: Acquire, call: Call) -> Steps[Acquire]:
        """Waits for a turn unless the acquire is a waiter, and returns the request to send.

        If many turns are taken, the request is sent without its wait. Otherwise acquires that turn
        out to wait could keep all turns, and block the acquires of free locks.
        """
        if self._is_waiter(request, call):
            return request
        may_wait = yield from self._turns.take(turn, call)
        # The lock may have been found held while we waited for the turn.
        if self._is_waiter(request, call):
            self._turns.give_back(turn)
        elif request.waits and not may_wait:
            return dataclasses.replace(request, wait_ends=None)
        # Once it is sent with its wait, the acquire may have a place in the lock's queue. Its
        # retries must be waiters, because an attempt without the wait would give that place up.
        call.is_waiter = request.waits
        return request

    def _is_waiter(self, request: Acquire, call: Call) -> bool:
        if request.waits and self._was_found_held(request.options.resource):
            call.is_waiter = True
        return call.is_waiter

    def _mark_held(self, resource: str) -> None:
        # Clearing all marks is crude, but a forgotten mark costs only one more round trip.
        if len(self._held_until) >= HELD_LOCKS_MAX:
            self._held_until.clear()
        self._held_until[resource] = boot() + HELD_FOR

    def _was_found_held(self, resource: str) -> bool:
        return boot() < self._held_until.get(resource, -math.inf)

    def _replay[T](self, made: MadeAttempt, request: Request[T], call: Call) -> T:
        """Returns or raises a call's outcome from a batch, as if it had been sent singly."""
        outcome = made.outcome
        if isinstance(outcome, ServerFailure):
            # The calls of a batch share the failure. Each raises a copy, because raising writes a
            # traceback into the exception.
            kind = LastingFailure if isinstance(outcome, LastingFailure) else ServerFailure
            raise kind(str(outcome), outcome.problem) from outcome.__cause__
        try:
            return self._read(made.server, request, outcome)
        except (LeaseholdError, ValueError) as error:
            if _shows_no_effect(error):
                call.is_in_doubt = False
            raise

    def _attempt_timeout(self, growth: int) -> float:
        """An attempt's timeout. It is short only if there is another server to try."""
        return ATTEMPT_MAX if len(self._servers) == 1 else min(growth * ATTEMPT_FIRST, ATTEMPT_MAX)

    def attempt[T](
        self, request: Request[T], call: Call, timeout: float, on_silence: OnSilence
    ) -> Steps[T]:
        server = self._current

        def keeps_waiting(connection: Connection, silence: TimedOut) -> bool:
            self._fail_over(server, call, silence, connection)
            call.is_overdue = True
            return on_silence(_network_failure(server, silence))

        call.keeps_waiting = keeps_waiting
        try:
            return (yield from self._attempt_at(server, request, call, timeout))
        finally:
            call.keeps_waiting = None

    def _attempt_at[T](
        self, server: Server, request: Request[T], call: Call, timeout: float
    ) -> Steps[T]:
        """Makes one attempt at this server, and changes the current server if this one fails.

        A pooled connection may have been closed while it was idle. That says nothing about the
        server, so the request is then sent once more, on a new connection.
        """
        call.check()
        connection = server.take_idle(request.waits)
        try:
            if len(self._servers) > 1:
                server.watch(call, request.waits, self._servers, self._move)
            if connection:
                try:
                    return (yield from self._ask(server, connection, request, call, timeout))
                except NetworkError as error:
                    if isinstance(error, TimedOut) or connection.has_answered or call.is_overdue:
                        raise
                log.debug("retrying %s: %s has closed the connection", request.path, server.url)
                server.close_idle()
                if not request.may_redial:
                    raise Unavailable(f"{server} has closed the connection")
            connection = yield from server.dial(call, timeout)
            return (yield from self._ask(server, connection, request, call, timeout))
        except NetworkError as error:
            # Aborting a call hangs its connection up. `check` then raises before the server is
            # blamed.
            call.check()
            self._fail_over(server, call, error, connection)
            raise _network_failure(server, error) from error.__cause__ or error
        except ServerFailure as error:
            self._fail_over(server, call, error, connection)
            raise
        finally:
            server.unwatch(call)

    def _ask[T](
        self,
        server: Server,
        connection: Connection,
        request: Request[T],
        call: Call,
        timeout: float,
    ) -> Steps[T]:
        """Sends the request on this connection, and interprets the response.

        The connection is reused only after Leasehold's answer to this request from a healthy
        server. A new connection may reach another node behind the same address.
        """
        was_in_doubt = call.is_in_doubt
        try:
            exchange = yield from self._exchange(server, connection, request, call, timeout)
            return self._read(server, request, exchange)
        except (LeaseholdError, ValueError) as error:
            if isinstance(error, ServerFailure | NoSuchRoute):
                connection.close()
            if _shows_no_effect(error):
                call.is_in_doubt = was_in_doubt
            raise
        finally:
            server.give_back(connection)

    def _exchange[T](
        self,
        server: Server,
        connection: Connection,
        request: Request[T],
        call: Call,
        timeout: float,
    ) -> Steps[Exchange]:
        """Encodes and sends the request, and receives the response without interpreting it."""
        try:
            call.attach(connection)
            # Stray data on an idle connection could be mistaken for our response. The echo of the
            # correlation id normally reveals that. `check_quiet` costs a system call, so we use it
            # only where a gateway strips the echo.
            if connection.lacks_echo:
                connection.check_quiet()
            correlation_id = self._process.correlation_id()
            credential = self._credential.get()
            body = request.body()
            wait_ms = body.get("wait_ms", 0)
            # We tell the node how long we will really wait. For an attempt that outlasts its
            # timeout, a slow node would otherwise give up on a response that we still want.
            awaited_for = call.limit(math.inf) if call.keeps_waiting else timeout
            lines = (
                "Accept-Encoding: identity\r\nContent-Type: application/json\r\n"
                f"Leasehold-Correlation-Id: {correlation_id}\r\n"
                f"Leasehold-Timeout-Ms: {announced_timeout_ms(body, awaited_for)}\r\n"
                f"{header_lines(call.headers)}"
            )
            if credential:
                lines += f"Authorization: Bearer {credential}\r\n"
            text = ENCODER.encode(body) if body else ""
            data = server.encode(request.method, request.target, lines, text.encode())
            # The validity of a grant counts from `sent`. We read the clock before sending, because
            # a later reading could make us rely on the lock after it has expired.
            sent = now()
            call.is_in_doubt = True
            response = yield from connection.exchange(data, call.limit(wait_ms / 1000 + timeout))
        except BaseException:
            connection.close()
            raise
        finally:
            call.detach()
        server.note_answer()
        connection.lacks_echo = "leasehold-correlation-id" not in response.headers
        return Exchange(correlation_id, credential, sent, response)

    def _read[T](self, server: Server, request: Request[T], exchange: Exchange) -> T:
        """Returns the result in a response, or raises an error whose type says what to do next.

        ServerFailure asks for another server, Retryable for a retry, and NoSuchRoute for the
        caller's fallback. Any other error is the service's final refusal.
        """
        response = exchange.response
        try:
            answer = _decode(exchange)
            if response.status == 200:
                result = request.read(answer, exchange.sent)
                self._note_answer(server, response)
                return result
            problem = read_problem(answer, response.status)
        except MisdirectedAnswer:
            raise ServerFailure(
                f"{server.url}: the answer belongs to another request: check any proxy or "
                "cache between the client and the server"
            ) from None
        except ForeignAnswer:
            why = f"the answer (HTTP {response.status}) is not from Leasehold"
            is_unlisted = request.has_fallback and response.status in UNLISTED_ROUTE
            if is_unlisted or (request.is_batch and is_refused(response.status, problem=None)):
                raise NoSuchRoute(why) from None
            raise _foreign_failure(server, why, response) from None
        if problem["code"] in OTHER_SERVER:
            raise ServerFailure(problem["detail"], problem)
        self._note_answer(server, response)
        is_unknown = request.has_fallback and problem["code"] == "not_found"
        if is_unknown or (request.is_batch and is_refused(response.status, problem)):
            raise NoSuchRoute(problem["detail"])
        if self._is_worth_repeating(problem, exchange.credential):
            raise Retryable(problem["detail"], problem)
        raise refusal(request.reword(problem))

    def _is_worth_repeating(self, problem: Json, credential: str) -> bool:
        """Whether to retry after a problem: the node was only busy, or the credential has changed.

        A request on which a policy has failed is not retried, or the service would block the
        caller.
        """
        if problem["status"] == 401:
            return self._credential.get(was_refused=True) != credential
        return problem["status"] in (408, 503) and problem.get("reason") not in POLICY_FAILED

    def _note_answer(self, server: Server, response: Response) -> None:
        server.note_success()
        self._is_address_plausible = True
        # This header shows that a follower has forwarded the request. We try the next server from
        # now on, because talking to the leader saves a hop.
        if "leasehold-leader" in response.headers:
            self._move_on_from(server)

    def _fail_over(
        self, server: Server, call: Call, why: Exception, connection: Connection | None
    ) -> None:
        # An overdue attempt, which has outlasted its timeout, has caused a failover at that
        # timeout. The server may have recovered since.
        if call.is_overdue:
            return
        server.note_failure(why, connection)
        self._move_on_from(server)

    def _move(self, quiet: Server, other: Server) -> None:
        """Leaves a silent server for `other`, which has reported that the leader has changed."""
        if self._current is quiet:
            self._current = other

    def _move_on_from(self, server: Server) -> None:
        """If `server` is the current one, changes to the next that has not failed in `AVOID_FOR`.

        If all have failed within that time, it takes the server whose failure is oldest.
        """
        if self._current is server:
            after = self._servers.index(server) + 1
            ring = self._servers[after:] + self._servers[:after]
            long_ago = boot() - AVOID_FOR
            self._current = min(ring, key=lambda other: max(other.failed_at, long_ago))


def is_refused(status: int, problem: Json | None) -> bool:
    """Whether the status of a failed batch means that its calls could succeed one by one.

    A gateway that does not know the route answers so, and so does a limit on the body's size. A
    proxy's 407, a 408, a 429 and the other 5xx would have met a single call too.
    """
    if status == 401:
        # Leasehold's own 401 is about the credential. Any other may be a gateway's way to refuse
        # the route.
        return problem is None
    return status == 501 or (status < 500 and status not in (407, 408, 429))


def _shows_no_effect(error: Exception) -> bool:
    """A refusal, by Leasehold or by the proxy, shows that the attempt has had no effect."""
    return isinstance(error, ProxyLoginRefused) or not isinstance(error, Unavailable)


def announced_timeout_ms(body: Json, timeout: float) -> int:
    """The timeout to announce to the node, after which it gives up on the request."""
    wait_ms: int = body.get("wait_ms", 0)
    return wait_ms + WAIT_MARGIN_MS if wait_ms else int(timeout * 1000)


def _decode(exchange: Exchange) -> object:
    """Decodes the response's JSON, after checking that it echoes our correlation id."""
    if exchange.answer is not None:
        return exchange.answer
    # An answer without the echo is accepted, because a gateway may strip the header.
    echo = exchange.response.headers.get("leasehold-correlation-id")
    if echo not in (None, exchange.correlation_id):
        raise MisdirectedAnswer
    try:
        return DECODER.decode(exchange.response.body.decode())
    except ValueError, RecursionError:
        raise ForeignAnswer from None


def _network_failure(server: Server, error: NetworkError) -> ServerFailure:
    if isinstance(error, TunnelRefused):
        return _foreign_failure(server, str(error), error.response)
    message = f"{server}: {error}"
    return LastingFailure(message) if error.is_lasting else ServerFailure(message)


def _foreign_failure(server: Server, why: str, response: Response) -> ServerFailure:
    """The error for a response that is not Leasehold's.

    A gateway answers 408, 429 or 5xx during a failover, so those are retried, after any
    `Retry-After`. Other statuses point to a wrong setting, which waiting would not mend.
    """
    if response.status == 407:
        return ProxyLoginRefused(f"{server}: the proxy refuses the login with HTTP 407")
    message = f"{server}: {why}"
    if response.status < 500 and response.status not in (408, 429):
        return LastingFailure(message)
    retry_after = response.headers.get("retry-after", "")
    if re.fullmatch("[0-9]{1,9}", retry_after):
        return ServerFailure(message, {"retry_after_ms": int(retry_after) * 1000})
    return ServerFailure(message)
