"""`FakeClient`, a client without a server, for the tests of code that takes locks.

It is the real `Client` with only its transport replaced: `_MemoryService` answers each request from
a table in memory, with JSON like the service's. So blocks, guards and the shutdown behave as in
production.
"""

import itertools
import ssl
import threading
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NoReturn

from ._call import Call
from ._client import Client
from ._clock import Instant, boot, now
from ._errors import Json, LeaseholdError, NotAcquired
from ._process import Process
from ._requests import Acquire, GrantId, Job, ReadLeader, Release, Request, Withdraw, make_problem
from ._settings import FOREVER
from ._steps import Flag, Steps
from ._transport import OnSilence, Service

__all__ = ["FakeClient"]


# The fake's grants are valid for far longer than any TTL. So no renewal is ever due, and a pause at
# a breakpoint loses no lock.
_VALID_FOR_MS = int(2 * FOREVER * 1000)
# A repeated release of one of the last so many grants returns False. An older one fails, as it does
# once the real service has forgotten the grant.
_RELEASES_REMEMBERED = 10_000
# As many runs of a job as the real service remembers.
_RUNS_REMEMBERED = 20


class FakeClient(Client):
    """A `Client` whose service is in memory. Its locks exclude and queue, but never expire.

    Its fencing tokens count from 1. With `clock_tokens` they are microseconds since 1970, and rise
    from one fake to the next. Use that with a real test database that checks tokens, which would
    otherwise refuse the tokens of a later test as stale.
    """

    def __init__(self, *, client_id: str = "fake", clock_tokens: bool = False) -> None:
        # This attribute comes first, so that `pickle` raises its error, and not one about `tls`.
        self._memory = _MemoryService(_CLOCK_TOKENS if clock_tokens else itertools.count(1))
        # With all of these given, no LEASEHOLD_* variable is read.
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        super().__init__("http://fake.invalid", client_id=client_id, credential="fake", tls=tls)

    def refuse(self, resource: str, error: Exception | type[Exception] | None = None) -> None:
        """Makes new acquires of the resource fail at once, until `allow` is called.

        They raise `error`. By default they fail as if another client held the lock.
        """
        if error is NotAcquired:
            # We use the default error, which has the code `held`. `run_if_free` would raise a
            # NotAcquired without that code, instead of returning False.
            error = None
        elif isinstance(error, type):
            error = error(f"the in-memory fake service refuses the lock {resource!r}")
        self._memory.refusals[resource] = error or _not_free("held", ["another"])

    def allow(self, resource: str) -> None:
        """Ends a `refuse`."""
        self._memory.refusals.pop(resource, None)

    def lose(self, resource: str) -> None:
        """Takes the lock from its holders, as an operator can. Their guards are lost on return."""
        problem = make_problem(410, "grant_ended", "the grant has ended: forced", how="forced")
        grants = self._runtime().keeper.revoke(resource, LeaseholdError(problem["detail"], problem))
        if not grants:
            raise ValueError(f"the lock {resource!r} is not held")
        for grant in grants:
            self._memory.end(grant)

    def held(self) -> set[str]:
        """The resources that are held now."""
        return self._memory.held()

    def _new_service(self, process: Process) -> Service:
        return self._memory


class _ClockTokens(Iterator[int]):
    """Strictly rising tokens that follow the time in microseconds. All fakes share one instance."""

    def __init__(self) -> None:
        self._mutex = threading.RLock()
        self._highest = 0
        # The wall clock is read only once. A test that shifted it ahead would otherwise store a
        # token from the future, and the database would refuse all later runs as stale.
        self._start = now()

    def __next__(self) -> int:
        seconds = self._start.wall + boot() - self._start.boot
        with self._mutex:
            self._highest = max(self._highest + 1, int(seconds * 1_000_000))
            return self._highest


_CLOCK_TOKENS = _ClockTokens()


@dataclass(eq=False)
class _Ticket:
    """One acquire in a lock's queue. It holds the lock once it has a token."""

    request: Acquire
    token: int | None = None
    slot: int | None = None
    granted: Flag = field(default_factory=Flag)


@dataclass
class _Run:
    """One run of a job. `began` is on the clock `boot`."""

    job: Job
    began: float
    has_succeeded: bool = False

    def blocks(self, period: str | None) -> bool:
        """In one process no request is late, so the service's rules for two clocks become one."""
        is_same_period = period is not None and period == self.job.period
        return is_same_period or boot() - self.began < self.job.at_least


class _MemoryService:
    """Implements the `Service` protocol of `_transport.py` with a queue for each lock."""

    def __init__(self, tokens: Iterator[int]) -> None:
        self.refusals: dict[str, Exception] = {}
        self._mutex = threading.RLock()
        self._tokens = tokens
        # The queue of each lock that is held: first its holders, and then its waiters in order.
        self._lines: dict[str, list[_Ticket]] = {}
        self._released: deque[GrantId] = deque(maxlen=_RELEASES_REMEMBERED)
        # The runs of each job, oldest first.
        self._runs: dict[str, list[_Run]] = {}

    def __reduce__(self) -> NoReturn:
        raise TypeError("a FakeClient cannot be pickled, because its locks exist in one process")

    def now(self) -> Instant:
        """The time without the wall clock, so that a test that shifts that clock loses no lock."""
        return Instant(boot(), 0)

    def call[T](self, request: Request[T], call: Call) -> Steps[T]:
        answer = yield from self._answer(request, call)
        return request.read(answer, self.now())

    def attempt[T](
        self, request: Request[T], call: Call, timeout: float, on_silence: OnSilence
    ) -> Steps[T]:
        return self.call(request, call)

    def close_idle(self) -> None:
        """There are no connections."""

    def held(self) -> set[str]:
        with self._mutex:
            return set(self._lines)

    def end(self, grant: GrantId) -> bool:
        """Ends the grant, and passes the lock on. Returns whether the grant was held."""
        with self._mutex:
            for ticket in self._lines.get(grant.resource, []):
                if ticket.token == grant.token:
                    self._leave(ticket)
                    return True
        return False

    def _release(self, request: Release) -> Json:
        grant = request.grant
        with self._mutex:
            if self.end(grant):
                self._released.append(grant)
                if request.outcome or not request.keeps_at_least:
                    run = self._runs[grant.resource][-1]
                    run.has_succeeded = request.outcome == "succeeded"
                    if not request.keeps_at_least:
                        run.job = run.job._replace(at_least=0)
                return {"released": True}
            if grant in self._released:
                return {"released": False}
        detail = f"token {grant.token} does not hold {grant.resource}"
        raise NotAcquired(detail, make_problem(409, "not_holder", detail))

    def _answer[T](self, request: Request[T], call: Call) -> Steps[Json]:
        if isinstance(request, Acquire):
            return (yield from self._acquire(request, call))
        if isinstance(request, Release):
            return self._release(request)
        if isinstance(request, ReadLeader):
            call.check()
            return self._read_lock(request.resource)
        # The fake never needs a renewal, and withdraws only the run of a job that has not begun.
        assert isinstance(request, Withdraw)
        with self._mutex:
            for ticket in self._lines.get(request.resource, [])[:1]:
                if ticket.request.request_id == request.request_id:
                    self._runs[request.resource].pop()
                    self._leave(ticket)
        return {"request_id": request.request_id, "was": "holding"}

    def _read_lock(self, resource: str) -> Json:
        with self._mutex:
            holders = [_grant(ticket) for ticket in self._lines.get(resource, []) if ticket.token]
        return {"resource": resource, "holders": holders}

    def _acquire(self, request: Acquire, call: Call) -> Steps[Json]:
        call.check()
        resource = request.options.resource
        if resource in self.refusals:
            raise self.refusals[resource].with_traceback(None)
        if _waits_for_own_permit(request):
            raise _not_free("would_deadlock", [request.client_id])
        ticket = _Ticket(request)
        with self._mutex:
            if resource not in self._lines and self._has_run(request):
                detail = f"the job {resource!r} has already run"
                raise NotAcquired(detail, make_problem(409, "held", detail, reason="already_ran"))
            line = self._lines.setdefault(resource, [])
            line.append(ticket)
            self._grant_first(line)
            if ticket.token and (job := request.options.job):
                earlier = self._runs.get(resource, [])[-_RUNS_REMEMBERED:]
                self._runs[resource] = [*earlier, _Run(job, boot())]
        try:
            if request.wait_ends is not None:
                yield from call.sleep_until(request.wait_ends, ticket.granted)
            if ticket.token is None:
                holders = [other.request.client_id for other in line if other.token]
                raise _not_free("wait_timeout" if request.waits else "held", holders)
        except BaseException:
            self._leave(ticket)
            raise
        return _grant(ticket)

    def _has_run(self, request: Acquire) -> bool:
        """Whether an earlier run of a job keeps the acquire from its free lock."""
        job = request.options.job or Job()
        runs = self._runs.get(request.options.resource, [])[-_RUNS_REMEMBERED:]
        counted = [run for run in runs if run.has_succeeded or not job.until_success]
        return not request.waits and any(run.blocks(job.period) for run in counted)

    def _leave(self, ticket: _Ticket) -> None:
        resource = ticket.request.options.resource
        with self._mutex:
            line = self._lines.get(resource, [])
            if ticket in line:
                line.remove(ticket)
                self._grant_first(line)
                if not line:
                    del self._lines[resource]

    def _grant_first(self, line: list[_Ticket]) -> None:
        """Grants the lock to the waiters in order, up to the first that must keep waiting."""
        for place, ticket in enumerate(line):
            if ticket.token:
                continue
            holders = line[:place]
            if not _fits(ticket.request, holders):
                return
            if permits := ticket.request.options.permits:
                ticket.slot = min(set(range(permits)).difference(each.slot for each in holders))
            ticket.token = next(self._tokens)
            ticket.granted.set()


def _fits(request: Acquire, holders: list[_Ticket]) -> bool:
    """Whether the request can hold the lock together with these holders."""
    options = request.options
    if options.permits and len(holders) >= options.permits:
        return False
    return not holders or (options.shared and holders[0].request.options.shared)


def _waits_for_own_permit(request: Acquire) -> bool:
    """Whether the caller holds all permits of the semaphore for which it wants to wait."""
    options = request.options
    own = sum(grant.resource == options.resource for grant in request.holding)
    return request.waits and options.permits is not None and own >= options.permits


def _grant(ticket: _Ticket) -> Json:
    granted = {"token": ticket.token, "slot": ticket.slot, "valid_for_ms": _VALID_FOR_MS}
    return ticket.request.body() | granted


def _not_free(code: str, holders: list[str]) -> NotAcquired:
    detail = f"the lock is held by {', '.join(holders)}"
    listed = [{"client_id": holder} for holder in holders]
    return NotAcquired(detail, make_problem(409, code, detail, holders=listed))
