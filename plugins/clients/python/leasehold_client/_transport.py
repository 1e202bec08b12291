"""Takes a call to a server that can answer it. See "The transport" in docs/client-design.md.

`_repeat` makes attempts until the service has answered, or until the call's deadline. Each attempt
goes to the current server. `_read` decides whether a response is Leasehold's answer to this very
request. If it is not, or the server is failing, the next server becomes the current one. Before
each attempt of an acquire, `_take_turn` bounds the number of connections.

Repeating is safe, because an acquire has a request id, and a renewal or a release has a token. An
acquire that may have taken effect is *in doubt*, and its caller withdraws it after a failure.
"""

import dataclasses
import json
import math
import re
from collections.abc import Callable
from typing import NamedTuple, Protocol, TypeVar, cast

from ._call import Call
from ._clock import Instant, boot, now
from ._connection import Connection, NetworkError, Response, TimedOut
from ._errors import NOT_FREE, POLICY_FAILED, Json, LeaseholdError, Unavailable, refusal
from ._headers import ExtraHeaders
from ._log import log
from ._process import Process
from ._requests import Acquire, ForeignAnswer, MisdirectedAnswer, Request, read_problem
from ._server import ATTEMPT_MAX, Server, TunnelRefused
from ._settings import Settings
from ._steps import Flag, Steps
from ._turns import Turns

T = TypeVar("T")

# With several servers, the first attempts are short, so that a frozen one leaves time for the rest.
ATTEMPT_FIRST = 1.0
# The backoff doubles with each round of the servers, up to about the length of an election.
BACKOFF = 0.03
DOUBLINGS_MAX = 4
# How long the search for the leader passes over a server that has failed.
AVOID_FOR = 30.0
# For this long after a lock was found held, its acquires are waiters, and are not combined.
HELD_FOR = 1.0
HELD_LOCKS_MAX = 1024
# The keeper and the combiner each have at most so many batches open.
CONNECTIONS_MAX = 64
# This long after a refusal, the keeper and the combiner try their full batches again.
PAUSE_MAX = 600.0
# The node needs a moment after a wait to say that it is over.
WAIT_MARGIN_MS = 250
OTHER_SERVER = {"no_leader", "outcome_unknown", "shutting_down", "not_ready", "storage_full"}
# How gateways refuse a route that is not on their list.
UNLISTED_ROUTE = (403, 404, 405)
# `json.dumps` would make a new one for each request.
ENCODER = json.JSONEncoder(ensure_ascii=False)

#: Takes the failure that an attempt's silence amounts to. Returns whether to wait on.
OnSilence = Callable[[Unavailable], bool]


class Service(Protocol):
    """What a client needs of Leasehold. `Transport` is the real one, and `testing` has a fake."""

    def now(self) -> Instant:
        """The clock that its validities are counted on."""

    def call(self, request: Request[T], call: Call) -> Steps[T]:
        """Repeats the request until it is answered or the deadline has come."""

    def attempt(
        self, request: Request[T], call: Call, timeout: float, on_silence: OnSilence
    ) -> Steps[T]:
        """Asks one server. After the time-out it goes on for as long as `on_silence` says so."""

    def close_idle(self) -> None: ...


class NoSuchRoute(Unavailable):
    """A gateway or an older node has refused a batch, or another request that has a fallback."""


class Retryable(Unavailable):
    """An attempt has failed, and another may succeed."""


class ServerFailure(Retryable):
    """The next attempt should go to another server, or at least over a new connection."""


class LastingFailure(ServerFailure):
    """This server will fail in the same way again."""


class ProxyLoginRefused(LastingFailure):
    """The proxy has not passed the request on."""


class Exchange(NamedTuple):
    correlation_id: str
    credential: str
    sent: Instant
    response: Response
    #: The JSON of the response, if that was a part of a batch's and so is decoded already.
    answer: object = None


class MadeAttempt(NamedTuple):
    """A first attempt that has travelled in a batch."""

    server: Server
    outcome: Exchange | ServerFailure


class Transport:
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
        self._held_until: dict[str, float] = {}
        # Whether any attempt has ended otherwise than by a lasting failure. A wait is silent, so
        # a standby may have reached Leasehold without an answer.
        self._is_address_plausible = False

    def now(self) -> Instant:
        return now()

    def close_idle(self) -> None:
        for server in self._servers:
            server.close_idle()

    def call(self, request: Request[T], call: Call) -> Steps[T]:
        return self._repeat(request, call, made=None)

    def _repeat(self, request: Request[T], call: Call, made: MadeAttempt | None) -> Steps[T]:
        count = len(self._servers)
        failures = 0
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
                # The mark must be there before the next acquire of this lock gets the turn.
                if isinstance(request, Acquire) and getattr(error, "code", None) in NOT_FREE:
                    self._mark_held(request.options.resource)
                if sent is request:
                    raise
                # The wait was left out, and the caller must get the answer to its own request.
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
        """Returns what to send: the request itself, or the request without its wait."""
        if self._is_waiter(request, call):
            return request
        may_wait = yield from self._turns.take(turn, call)
        if self._is_waiter(request, call):
            self._turns.give_back(turn)
        elif request.waits and not may_wait:
            return dataclasses.replace(request, wait_ends=None)
        # From now on it may have a place in the queue, which an attempt without the wait gives up.
        call.is_waiter = request.waits
        return request

    def _is_waiter(self, request: Acquire, call: Call) -> bool:
        if request.waits and self._was_found_held(request.options.resource):
            call.is_waiter = True
        return call.is_waiter

    def _mark_held(self, resource: str) -> None:
        # A forgotten mark costs only a round trip.
        if len(self._held_until) >= HELD_LOCKS_MAX:
            self._held_until.clear()
        self._held_until[resource] = boot() + HELD_FOR

    def _was_found_held(self, resource: str) -> bool:
        return boot() < self._held_until.get(resource, -math.inf)

    def _replay(self, made: MadeAttempt, request: Request[T], call: Call) -> T:
        """Ends a call's first attempt with the outcome of its batch."""
        server, outcome = made
        if isinstance(outcome, ServerFailure):
            # Each call gets an error of its own, since a traceback is written into it.
            kind = LastingFailure if isinstance(outcome, LastingFailure) else ServerFailure
            raise kind(str(outcome), outcome.problem) from outcome.__cause__
        try:
            return self._read(server, request, outcome)
        except (LeaseholdError, ValueError) as error:
            if _shows_no_effect(error):
                call.is_in_doubt = False
            raise

    def _attempt_timeout(self, growth: int) -> float:
        return ATTEMPT_MAX if len(self._servers) == 1 else min(growth * ATTEMPT_FIRST, ATTEMPT_MAX)

    def attempt(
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

    def _attempt_at(
        self, server: Server, request: Request[T], call: Call, timeout: float
    ) -> Steps[T]:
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
            # An abort hangs up, which is not the server's fault.
            call.check()
            self._fail_over(server, call, error, connection)
            raise _network_failure(server, error) from error.__cause__ or error
        except ServerFailure as error:
            self._fail_over(server, call, error, connection)
            raise
        finally:
            server.unwatch(call)

    def _ask(
        self,
        server: Server,
        connection: Connection,
        request: Request[T],
        call: Call,
        timeout: float,
    ) -> Steps[T]:
        """The connection is kept only after our own answer from a server that is well."""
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

    def _exchange(
        self,
        server: Server,
        connection: Connection,
        request: Request[T],
        call: Call,
        timeout: float,
    ) -> Steps[Exchange]:
        try:
            call.attach(connection)
            # The check gives up the GIL, so it is left out where the echo does its job.
            if connection.lacks_echo:
                connection.check_quiet()
            correlation_id = self._process.correlation_id()
            credential = self._credential.get()
            body = request.body()
            wait_ms = body.get("wait_ms", 0)
            # A slow node would give up at the time-out, although its answer is still awaited.
            awaited_for = call.limit(math.inf) if call.keeps_waiting else timeout
            timeout_ms = announced_timeout_ms(body, awaited_for)
            headers = {**call.headers, **_headers(correlation_id, credential, timeout_ms)}
            text = ENCODER.encode(body) if body else ""
            data = server.encode(request.method, request.target, headers, text.encode())
            # An earlier start of the validity is safe, and a later one is not.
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

    def _read(self, server: Server, request: Request[T], exchange: Exchange) -> T:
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
        if problem["status"] == 401:
            return self._credential.get(was_refused=True) != credential
        return problem["status"] in (408, 503) and problem.get("reason") not in POLICY_FAILED

    def _note_answer(self, server: Server, response: Response) -> None:
        server.note_success()
        self._is_address_plausible = True
        # A node that has forwarded the request does not lead.
        if "leasehold-leader" in response.headers:
            self._move_on_from(server)

    def _fail_over(
        self, server: Server, call: Call, why: Exception, connection: Connection | None
    ) -> None:
        # The end of an overdue attempt is old news, and the server may be well again.
        if call.is_overdue:
            return
        server.note_failure(why, connection)
        self._move_on_from(server)

    def _move(self, quiet: Server, other: Server) -> None:
        if self._current is quiet:
            self._current = other

    def _move_on_from(self, server: Server) -> None:
        """Goes to the next server that has not failed lately, or else to the first that did."""
        if self._current is server:
            after = self._servers.index(server) + 1
            ring = self._servers[after:] + self._servers[:after]
            long_ago = boot() - AVOID_FOR
            self._current = min(ring, key=lambda other: max(other.failed_at, long_ago))


def is_refused(status: int, problem: Json | None) -> bool:
    """Whether a batch without results got an answer that a single call would not have got."""
    if status == 401:
        # Without Leasehold's problem, this may be how a gateway refuses a route.
        return problem is None
    return status == 501 or (status < 500 and status not in (407, 408, 429))


def _shows_no_effect(error: Exception) -> bool:
    """A refusal, by Leasehold or by the proxy, shows that the attempt has had no effect."""
    return isinstance(error, ProxyLoginRefused) or not isinstance(error, Unavailable)


def announced_timeout_ms(body: Json, timeout: float) -> int:
    """How long the node may take to answer."""
    wait_ms: int = body.get("wait_ms", 0)
    return wait_ms + WAIT_MARGIN_MS if wait_ms else int(timeout * 1000)


def _headers(correlation_id: str, credential: str, timeout_ms: int) -> dict[str, str]:
    headers = {
        "Accept-Encoding": "identity",
        "Content-Type": "application/json",
        "Leasehold-Correlation-Id": correlation_id,
        "Leasehold-Timeout-Ms": str(timeout_ms),
    }
    if credential:
        headers["Authorization"] = f"Bearer {credential}"
    return headers


def _decode(exchange: Exchange) -> object:
    if exchange.answer is not None:
        return exchange.answer
    # An answer without the echo is accepted, because a gateway may strip the header.
    echo = exchange.response.headers.get("leasehold-correlation-id")
    if echo not in (None, exchange.correlation_id):
        raise MisdirectedAnswer
    try:
        return json.loads(exchange.response.body.decode())
    except (ValueError, RecursionError):
        raise ForeignAnswer from None


def _network_failure(server: Server, error: NetworkError) -> ServerFailure:
    if isinstance(error, TunnelRefused):
        return _foreign_failure(server, str(error), error.response)
    message = f"{server}: {error}"
    return LastingFailure(message) if error.is_lasting else ServerFailure(message)


def _foreign_failure(server: Server, why: str, response: Response) -> ServerFailure:
    if response.status == 407:
        return ProxyLoginRefused(f"{server}: the proxy refuses the login with HTTP 407")
    message = f"{server}: {why}"
    if response.status < 500 and response.status not in (408, 429):
        return LastingFailure(message)
    retry_after = response.headers.get("retry-after", "")
    if re.fullmatch("[0-9]{1,9}", retry_after):
        return ServerFailure(message, {"retry_after_ms": int(retry_after) * 1000})
    return ServerFailure(message)
