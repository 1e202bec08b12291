"""`Client`, the entry point of the package.

It checks arguments and settings, and leaves the work to a `Runtime`, which has the connections and
the held locks. There is one runtime for each process, created at the first use, so a client that
was made before a fork, or was pickled for a child process, shares nothing with its parent.

A *guard* is the object that represents a held lock. It has the fencing token, and tells whether the
lock is *lost*, which means that somebody else may hold it.
"""

import inspect
import ssl
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Self, Unpack

from ._blocks import current_guard
from ._combiner import Combiner
from ._election import Candidate, election_metadata
from ._errors import NOT_FREE, NotAcquired
from ._guard import Guard
from ._headers import AddHeaders, ExtraHeaders, Headers
from ._lock import Lock
from ._multi_lock import MultiLock, lock_order
from ._options import JobOptions, LockAllOptions
from ._process import Process, current_process
from ._requests import GrantId, Job, Leader, LockOptions, ReadLeader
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

DEFAULT_TTL = 10
# The error codes for which `run_if_free` returns False. `would_deadlock` means that the job would
# wait for a lock that its own caller holds or blocks, so that lock is not free either.
JOB_NOT_FREE = (*NOT_FREE, "would_deadlock")
NO_JOB = Job()
# The service's limit on the permits of a semaphore.
PERMITS_MAX = 1024


class _Runtimes(dict[Process, Runtime]):
    """A client's runtime in each process. A pickle has none: locks stay with their process."""

    def __reduce__(self) -> tuple[type[Self], tuple[()]]:
        return type(self), ()


class Client:
    """A client of a Leasehold service. One client can serve all threads and tasks of a process.

    The servers, the credential and the CA file default to the LEASEHOLD_* environment variables.
    `timeout` limits a call with all its retries, not counting its wait for the lock. `proxy` is a
    URL like http://user:password@host:3128. `with` and `async with` shut the client down at their
    end.

    `headers` go with every request. It is a mapping, or a function that adds headers to the dict
    that it gets. The function runs once for each call, in the caller's thread and task. For
    background requests such as renewals, it runs outside any caller's context. It must not block.

    With `combine`, many concurrent acquires and releases share HTTP requests. A call to which the
    function in `headers` has added a header, such as its trace, always has a request of its own.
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
        self._runtimes = _Runtimes()

    def __deepcopy__(self, memo: object) -> Self:
        """Returns this client, because a second one would miss its shutdown and its held locks."""
        return self

    def lock(
        self,
        resource: str,
        *,
        ttl: Duration = DEFAULT_TTL,
        wait: Duration = 0,
        shared: bool | None = None,
        permits: int | None = None,
        max_hold: Duration | None = None,
        hold_target: Duration | None = None,
        shed_early: bool = False,
        metadata: Mapping[str, str] | None = None,
        holding: Iterable[Guard] = (),
        at_least: Duration = 0,
        period: str | None = None,
        until_success: bool = False,
        alert_after: Duration | None = None,
    ) -> Lock:
        """Describes a lock to take with `with`, `async with` or `acquire()`. It sends nothing yet.

        Taking the lock raises NotAcquired, Denied or Unavailable if it fails.

        - `ttl`: how long the lock outlives this process if the process dies.
        - `wait`: how long to wait in the lock's queue if the lock is held.
        - `shared`: lets other shared holders have the lock at the same time.
        - `permits`: makes it a semaphore, a shared lock for that many holders, each with a `slot`.
        - `max_hold`: the lock counts as lost after this time, and is then released.
        - `hold_target`: the longest hold that is still of use, from 0.05 s to 1 h. Take half of
          your shortest time limit. While most holders with this target take longer, the service
          sheds the surplus acquires. It never ends a hold. By default, the domain's target applies.
        - `shed_early`: fails at once if the service predicts that the wait would time out.
        - `metadata`: key-value pairs that others see when they inspect the lock.
        - `holding`: guards that the caller holds besides those of the enclosing `with` blocks. A
          wait that would deadlock with either kind is refused at once.

        Each of the following makes the lock a *job*, whose runs the service remembers. A run that
        would repeat another raises NotAcquired. A job cannot wait or share its lock, and it ignores
        `hold_target`.

        - `at_least`: the least time from the start of this run to the start of another.
        - `period`: the name of the period that this run is for, such as a date. Each runs once.
        - `until_success`: lets this run repeat one that has failed or was lost.
        - `alert_after`: the job is overdue if no run that began within this time has succeeded.
        """
        _check_resource(resource)
        if permits is not None:
            _check_permits(permits, shared)
        options = LockOptions(
            resource=resource,
            ttl=seconds("ttl", ttl),
            job=_job(at_least, period, until_success, alert_after),
            wait=seconds("wait", wait, least=0),
            shared=bool(shared or permits),
            permits=permits,
            max_hold=FOREVER if max_hold is None else seconds("max_hold", max_hold),
            hold_target=None if hold_target is None else seconds("hold_target", hold_target),
            shed_early=shed_early,
            metadata=dict(metadata or {}),
        )
        if options.job and (options.wait or options.shared):
            raise ValueError(
                "at_least, period, until_success and alert_after make the lock a job, which takes "
                "no wait, shared or permits: to keep such a lock for longer, sleep inside the lock"
            )
        return Lock(self._runtime, options, _guards(holding))

    def lock_all(self, resources: Iterable[str], **options: Unpack[LockAllOptions]) -> MultiLock:
        """Like `lock`, for 1 to 16 locks that are taken all or none.

        The resulting guard maps each name to that lock's guard. Takes the options of `lock`, except
        `permits`. They apply to each lock, but `wait` limits the total wait.
        """
        names = lock_order(resources)
        if options.get("permits") is not None:
            raise ValueError(
                f"permits={options['permits']!r} works only with lock(), not lock_all()"
            )
        first = self.lock(names[0], **options)
        return MultiLock(self._runtime, first._options, first._holding, names)

    def lead[T](
        self,
        resource: str,
        task: Callable[[Guard], T],
        *,
        ttl: Duration = DEFAULT_TTL,
        metadata: Mapping[str, str] | None = None,
    ) -> T | None:
        """Leader election: waits for the lock, and runs the task while this instance holds it.

        The task must watch its guard, and end when the lock is lost. The instance then waits for
        the lock again. If the task ends while the lock is still held, `lead` returns its result or
        raises its error. After a shutdown, `lead` returns None.

        `lead` keeps trying through outages, and raises only errors that a retry cannot mend. It
        raises a policy's denial only if this instance has not led yet, and the client's `timeout`
        has not passed since the call began.
        """
        return self._candidate(resource, ttl, metadata).lead(task)

    async def lead_async[T](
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
        """The lock's exclusive holder, or None. A dead leader is returned until its TTL ends."""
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
        at_least: Duration = 0,
        **options: Unpack[JobOptions],
    ) -> bool:
        """Runs the task unless the lock is held or the job has run, and returns whether it did.

        Takes the options of `lock`. With none of those for a job, it only tries the lock. An
        exception from the task is raised again, and the service records the run as failed.
        """
        lock = self._job_lock(resource, at_least, options)
        try:
            guard = lock.acquire()
        except NotAcquired as error:
            if error.code in JOB_NOT_FREE:
                return False
            raise
        guard._holds[0].is_task = True
        with guard:
            result = task(guard)
            if inspect.isawaitable(result):
                if inspect.iscoroutine(result):
                    result.close()
                guard.fail()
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
        at_least: Duration = 0,
        **options: Unpack[JobOptions],
    ) -> bool:
        """Like `run_if_free`. A loss cancels the task."""
        lock = self._job_lock(resource, at_least, options)
        try:
            guard = await lock.acquire_async()
        except NotAcquired as error:
            if error.code in JOB_NOT_FREE:
                return False
            raise
        guard._holds[0].is_task = True
        async with guard:
            await task(guard)
        return True

    def release(self, resource: str, token: int) -> bool:
        """Releases a lock by its name and token, even if another process has acquired it.

        Returns False if it was released before, perhaps by a retry within this call. Raises
        LockLost if the grant has ended in another way, if the token is not this lock's, or if the
        lock belongs to another principal (the identity behind a credential). Nothing is repeated in
        the background, so call again after Unavailable.

        The holder's guard reports a loss: at once in this client, and elsewhere at its next
        renewal.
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
        """Closes the idle connections. Locks stay held, and the client stays usable.

        It first waits up to 5 s for releases and withdrawals that run in the background.
        """
        if runtime := self._runtimes.get(current_process()):
            runtime.close()

    def shutdown(self, timeout: Duration = 10) -> bool:
        """Ends all waits, and tells every guard that its lock is lost. Later acquires fail.

        Each lock is released when its block ends or its guard is released. Returns whether all
        locks were released within `timeout`. The others are left to expire, because their work may
        still be running. Releases that have failed are retried until `timeout`, and no longer.
        """
        return run_blocking(self._runtime().shut_down(seconds("timeout", timeout, least=0)))

    async def shutdown_async(self, timeout: Duration = 10) -> bool:
        """Like `shutdown`. It cancels the `async with` blocks."""
        runtime = self._runtime()
        steps = runtime.shut_down(seconds("timeout", timeout, least=0))
        return await runtime.process.calls.run_async(steps)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: object, trace: object) -> None:
        self.shutdown()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: object, trace: object) -> None:
        await self.shutdown_async()

    def _job_lock(self, resource: str, at_least: Duration, options: JobOptions) -> Lock:
        """The lock of `run_if_free`.

        A subclass may override `lock`. If the override dropped `at_least` or `period`, another
        machine could repeat the job, so that raises TypeError.
        """
        at_least = seconds("at_least", at_least, least=0)
        lock = self.lock(resource, at_least=at_least, **options)
        if isinstance(lock, Lock):
            job = lock._options.job or NO_JOB
            if job.at_least >= at_least and options.get("period") in (None, job.period):
                return lock
        raise TypeError(
            f"{type(self).__name__}.lock() must pass at_least and period on to Client.lock() and "
            "return its result, or the job could run twice"
        )

    def _candidate(
        self, resource: str, ttl: Duration, metadata: Mapping[str, str] | None
    ) -> Candidate:
        lock = self.lock(resource, ttl=ttl, wait=FOREVER, metadata=election_metadata(metadata))
        return Candidate(self._runtime(), lock, self._timeout)

    def _runtime(self) -> Runtime:
        """This client's runtime in the current process, which is created at its first use."""
        process = current_process()
        if runtime := self._runtimes.get(process):
            return runtime
        service = self._new_service(process)
        runtime = Runtime(service, process, self._extra_headers, self._client_id, self._timeout)
        # If two threads get here at once, both use the runtime that was stored first.
        return self._runtimes.setdefault(process, runtime)

    def _new_service(self, process: Process) -> Service:
        """Creates the object that sends the requests. `FakeClient` overrides this method."""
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


def _job(
    at_least: Duration, period: str | None, until_success: bool, alert_after: Duration | None
) -> Job | None:
    if period is not None and not isinstance(period, str):
        raise ValueError(f"period={period!r} is not a string")
    alert_after = None if alert_after is None else seconds("alert_after", alert_after)
    job = Job(seconds("at_least", at_least, least=0), period, until_success, alert_after)
    return None if job == NO_JOB else job


def _guards(holding: Iterable[Guard]) -> list[Guard]:
    guards = list(holding) if isinstance(holding, Iterable) else None
    if guards is None or not all(isinstance(guard, Guard) for guard in guards):
        raise ValueError(f"holding={holding!r} is not a list of guards")
    if len(guards) > HOLDING_MAX:
        raise ValueError(f"holding has {len(guards)} guards, and at most {HOLDING_MAX} are allowed")
    return guards
