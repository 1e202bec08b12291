"""The client."""

import inspect
import ssl
import sys
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from ._blocks import current_guard
from ._combiner import Combiner
from ._election import Candidate, election_metadata
from ._errors import NOT_FREE, NotAcquired
from ._guard import Guard
from ._headers import AddHeaders, ExtraHeaders, Headers
from ._late_try import JobTry
from ._lock import Lock
from ._multi_lock import MultiLock, lock_order
from ._options import JobOptions, LockAllOptions
from ._process import Process, current_process
from ._requests import AT_LEAST_MARGIN, GrantId, Leader, LockOptions, ReadLeader
from ._runtime import HOLDING_MAX, Runtime
from ._settings import (
    FOREVER,
    Credential,
    Duration,
    Settings,
    parse_proxy,
    parse_servers,
    read_ca,
    seconds,
    unless_blank,
)
from ._steps import run_blocking
from ._transport import Service, Transport
from ._worker import run_async

if sys.version_info >= (3, 11):  # noqa: UP036
    from typing import Unpack
elif TYPE_CHECKING:
    from typing_extensions import Unpack

Self = TypeVar("Self", bound="Client")
T = TypeVar("T")

DEFAULT_TTL = 10
# A job that would wait for its own caller is not free either.
JOB_NOT_FREE = (*NOT_FREE, "would_deadlock")
# The service takes no more.
PERMITS_MAX = 1024
# These versions start no thread once the main thread has returned.
MUST_START_EARLY = (3, 12) <= sys.version_info < (3, 12, 3)


class Client:
    """Make one for a process. What is left out comes from the LEASEHOLD_* variables.

    `timeout` limits a call with its retries, beyond its wait for the lock. `proxy` is a URL like
    http://user:password@host:3128. `with` and `async with` shut the client down at their end.

    `headers` go with every request. A function adds them to the dict that it gets, once for each
    call and in its caller's context. For renewals it runs in nobody's context. It must not block.

    With `combine`, many concurrent acquires and releases share requests. A call to which that
    function has added a header, such as its trace, always has a request of its own.
    """

    def __init__(
        self,
        servers: str | Sequence[str] | None = None,
        *,
        client_id: str | None = None,
        credential: str | None = None,
        credential_file: str | Path | None = None,
        ca_file: str | Path | None = None,
        tls: ssl.SSLContext | None = None,
        timeout: Duration = 15,
        proxy: str | None = None,
        headers: Headers | AddHeaders | None = None,
        combine: bool = True,
    ) -> None:
        self._settings = Settings(
            servers=parse_servers(servers),
            credential=Credential(unless_blank(credential), unless_blank(credential_file)),
            tls=tls,
            ca=None if tls else read_ca(ca_file),
            proxy=parse_proxy(unless_blank(proxy)),
        )
        self._extra_headers = ExtraHeaders(headers, self._settings)
        self._combine = combine
        self._client_id = unless_blank(client_id)
        self._timeout = seconds("timeout", timeout)
        self._runtimes: dict[Process, Runtime] = {}
        if MUST_START_EARLY:
            current_process().start()

    def lock(
        self,
        resource: str,
        *,
        ttl: Duration = DEFAULT_TTL,
        wait: Duration = 0,
        shared: bool | None = None,
        permits: int | None = None,
        max_hold: Duration | None = None,
        shed_early: bool = False,
        metadata: Mapping[str, str] | None = None,
        holding: Iterable[Guard] = (),
        at_least: Duration = 0,
    ) -> Lock:
        """A request for `with` or `async with`, which raise NotAcquired, Denied or Unavailable.

        Others get the lock `ttl` after this process has died. It is lost after `max_hold`.
        With `shed_early`, a wait that the service expects to be in vain is refused at once.
        So is a wait that would deadlock with the enclosing blocks or the guards in `holding`.
        A block that ends sooner keeps the lock until `at_least` after its start.
        With `permits` it is a semaphore: a shared lock for that many holders, each with a `slot`.
        """
        _check_resource(resource)
        if permits is not None:
            _check_permits(permits, shared)
        at_least = seconds("at_least", at_least, least=0)
        options = LockOptions(
            resource=resource,
            ttl=max(seconds("ttl", ttl), at_least * AT_LEAST_MARGIN),
            at_least=at_least,
            wait=seconds("wait", wait, least=0),
            shared=bool(shared or permits),
            permits=permits,
            max_hold=FOREVER if max_hold is None else seconds("max_hold", max_hold),
            shed_early=shed_early,
            metadata=dict(metadata or {}),
        )
        return Lock(self._runtime, options, _guards(holding))

    def lock_all(self, resources: Iterable[str], **options: "Unpack[LockAllOptions]") -> MultiLock:
        """A request for 1 to 16 locks, all or none. Its guard has the guard of each by name.

        Takes the options of `lock`, except `permits`. They apply to each lock, and `wait` to all.
        """
        names = lock_order(resources)
        if options.get("permits") is not None:
            raise ValueError(
                f"permits={options['permits']!r} works only with lock(), not lock_all()"
            )
        first = self.lock(names[0], **options)
        return MultiLock(self._runtime, first._options, first._holding, names)

    def lead(
        self,
        resource: str,
        task: Callable[[Guard], T],
        *,
        ttl: Duration = DEFAULT_TTL,
        metadata: Mapping[str, str] | None = None,
    ) -> T | None:
        """Runs the task whenever this instance leads. It must watch its guard, and end at a loss.

        If the task ends while it leads, the call ends with its result or error. After a shutdown
        it returns None. It outlasts outages, and raises only errors that a retry cannot mend.
        A policy's denial ends it only before its first term, and within the client's `timeout`.
        """
        return self._candidate(resource, ttl, metadata).lead(task)

    async def lead_async(
        self,
        resource: str,
        task: Callable[[Guard], Awaitable[T]],
        *,
        ttl: Duration = DEFAULT_TTL,
        metadata: Mapping[str, str] | None = None,
    ) -> T | None:
        """Like `lead`. A loss cancels the task."""
        return await self._candidate(resource, ttl, metadata).lead_async(task)

    def leader(self, resource: str) -> Leader | None:
        """Who holds the lock exclusively, if anybody. A dead leader shows until its TTL ends."""
        _check_resource(resource)
        return self._runtime().read(ReadLeader(resource))

    async def leader_async(self, resource: str) -> Leader | None:
        """Like `leader`."""
        _check_resource(resource)
        return await self._runtime().read_async(ReadLeader(resource))

    def run_if_free(
        self,
        resource: str,
        task: Callable[[Guard], object],
        *,
        at_least: Duration,
        **options: "Unpack[JobOptions]",
    ) -> bool:
        """Runs the task unless the lock is held, and returns whether it did.

        Nobody gets the lock until `at_least` after its start, even if the task fails or this
        process dies: the TTL is raised to that. Takes the options of `lock`.

        An exclusive try that took a second or more reads the lock's history, and returns False if
        another run's `at_least` reached into that time. If that read fails, it raises the error.
        """
        job_try = self._job_try(resource, at_least, options)
        try:
            guard = job_try.lock.acquire()
        except NotAcquired as error:
            if error.code in JOB_NOT_FREE:
                return False
            raise
        if not job_try.confirm(guard):
            return False
        with guard:
            result = task(guard)
            if inspect.isawaitable(result):
                if inspect.iscoroutine(result):
                    result.close()
                guard.release()
                raise TypeError(
                    "the task returned a coroutine, which was not run: use run_if_free_async"
                )
        return True

    async def run_if_free_async(
        self,
        resource: str,
        task: Callable[[Guard], Awaitable[object]],
        *,
        at_least: Duration,
        **options: "Unpack[JobOptions]",
    ) -> bool:
        """Like `run_if_free`. A loss cancels the task."""
        job_try = self._job_try(resource, at_least, options)
        try:
            guard = await job_try.lock.acquire_async()
        except NotAcquired as error:
            if error.code in JOB_NOT_FREE:
                return False
            raise
        if not await job_try.confirm_async(guard):
            return False
        async with guard:
            await task(guard)
        return True

    def release(self, resource: str, token: int) -> bool:
        """Frees a lock by its name and token, also if another process has taken it.

        Returns False if it was released before, perhaps by a retry within this call. Raises
        LockLost if the grant has ended in another way, or the token is not that of this lock and
        principal. Nothing is repeated in the background, so call again after Unavailable.

        A guard of the grant is lost: at once in this client, and elsewhere at its next renewal.
        """
        return self._runtime().release(_grant_id(resource, token))

    async def release_async(self, resource: str, token: int) -> bool:
        """Like `release`. If it is cancelled, the call goes on in the background."""
        return await self._runtime().release_async(_grant_id(resource, token))

    def current_guard(self, resource: str | None = None) -> Guard:
        """The guard of the innermost block or decorated function that the caller is inside.

        That includes the tasks and `to_thread` calls that the block has started, until it ends.
        Inside several locks, `resource` says which is meant.
        """
        if guard := current_guard(self._runtime().keeper, resource):
            return guard
        lock = "a lock" if resource is None else f"the lock {resource!r}"
        raise RuntimeError(f"this thread or task is not inside {lock} of this client")

    def close(self) -> None:
        """Waits up to 5 s for clean-ups, and closes the idle connections. Locks stay held."""
        if runtime := self._runtimes.get(current_process()):
            runtime.close()

    def shutdown(self, timeout: Duration = 10) -> bool:
        """Ends all waits, and tells every guard that it is lost. Later acquires fail.

        Each lock is freed when its work has ended. Returns whether all were within `timeout`.
        The others end with their TTL, since their work may still be running. Releases that have
        failed are repeated until `timeout`, and no longer.
        """
        return run_blocking(self._runtime().shut_down(seconds("timeout", timeout, least=0)))

    async def shutdown_async(self, timeout: Duration = 10) -> bool:
        """Like `shutdown`. It cancels the `async with` blocks."""
        runtime = self._runtime()
        steps = runtime.shut_down(seconds("timeout", timeout, least=0))
        return await run_async(steps, runtime.process.calls.spawn)

    def __enter__(self: Self) -> Self:
        return self

    def __exit__(self, kind: object, error: object, trace: object) -> None:
        self.shutdown()

    async def __aenter__(self: Self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: object, trace: object) -> None:
        await self.shutdown_async()

    def _job_try(self, resource: str, at_least: Duration, options: JobOptions) -> JobTry:
        """Refuses an override of `lock` with which another machine could repeat the job."""
        at_least = seconds("at_least", at_least, least=0)
        lock = self.lock(resource, at_least=at_least, **options)
        if not isinstance(lock, Lock) or lock._options.at_least < at_least:
            raise TypeError(
                f"{type(self).__name__}.lock() must pass at_least on to Client.lock() and return "
                "its result, or the job could run twice"
            )
        return JobTry(lock, at_least)

    def _candidate(
        self, resource: str, ttl: Duration, metadata: Mapping[str, str] | None
    ) -> Candidate:
        lock = self.lock(resource, ttl=ttl, wait=FOREVER, metadata=election_metadata(metadata))
        return Candidate(self._runtime(), lock, self._timeout)

    def _runtime(self) -> Runtime:
        process = current_process()
        if process not in self._runtimes:
            service = self._new_service(process)
            runtime = Runtime(service, process, self._extra_headers, self._client_id, self._timeout)
            # Of two threads that get here, both go on with the first one's.
            self._runtimes.setdefault(process, runtime)
        return self._runtimes[process]

    def _new_service(self, process: Process) -> Service:
        transport = Combiner if self._combine else Transport
        return transport(self._settings, self._extra_headers, process)


def _check_resource(resource: object) -> None:
    if not isinstance(resource, str):
        raise ValueError(f"resource={resource!r} is not a string")


def _grant_id(resource: str, token: object) -> GrantId:
    _check_resource(resource)
    if isinstance(token, bool) or not isinstance(token, int) or token < 1:
        raise ValueError(f"token={token!r} must be an int, at least 1")
    return GrantId(resource, token)


def _check_permits(permits: object, shared: bool | None) -> None:
    if isinstance(permits, bool) or not isinstance(permits, int) or not 1 <= permits <= PERMITS_MAX:
        raise ValueError(f"permits={permits!r} is not a whole number from 1 to {PERMITS_MAX}")
    if shared is not None and not shared:
        raise ValueError(
            f"permits={permits!r} makes the lock a semaphore, which needs the shared mode: "
            f"leave out shared={shared!r}"
        )


def _guards(holding: Iterable[Guard]) -> list[Guard]:
    guards = list(holding) if isinstance(holding, Iterable) else None
    if guards is None or not all(isinstance(guard, Guard) for guard in guards):
        raise ValueError(f"holding={holding!r} is not a list of guards")
    if len(guards) > HOLDING_MAX:
        raise ValueError(f"holding has {len(guards)} guards, and at most {HOLDING_MAX} are allowed")
    return guards
