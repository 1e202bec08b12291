"""Leader election: a task runs while this instance holds a lock, which it asks for without end."""

import asyncio
import contextlib
import inspect
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Generic, TypeVar

from ._cancel import cancellations
from ._clock import boot
from ._errors import Denied, LeaseholdError, LockLost, NotAcquired, Unavailable
from ._guard import Guard
from ._lock import Lock
from ._log import log
from ._requests import ELECTION_KEY
from ._runtime import Runtime
from ._steps import Steps, Wait, run_blocking
from ._worker import run_async

T = TypeVar("T")

# The pause doubles with each refusal. Its bound limits how long nobody leads.
BACKOFF = 0.1
BACKOFF_MAX = 5.0
# The service takes 16 pairs, and one marks the election.
METADATA_MAX = 15


def election_metadata(metadata: Mapping[str, str] | None) -> dict[str, str]:
    pairs = dict(metadata or {})
    if len(pairs) > METADATA_MAX:
        raise ValueError(f"metadata has {len(pairs)} pairs, and lead takes at most {METADATA_MAX}")
    return pairs | {ELECTION_KEY: "true"}


class Candidate:
    def __init__(self, runtime: Runtime, lock: Lock, timeout: float) -> None:
        self._runtime = runtime
        self._lock = lock
        # A policy that denies after this is a freeze or a quota, and no mistake of the caller.
        self._start_ends = boot() + timeout
        self._backoff = BACKOFF

    def lead(self, task: Callable[[Guard], T]) -> T | None:
        if not callable(task) or inspect.iscoroutinefunction(task):
            raise TypeError(f"lead needs a function, not {task!r}; lead_async takes an `async def`")
        while guard := self._wait_for_lock():
            term: Term[T] = self._begin_term(guard)
            with contextlib.suppress(LockLost), guard, term.running():
                term.result = task(guard)
            if inspect.iscoroutine(term.result):
                term.result.close()
                raise TypeError("the task returned a coroutine, which was not run: use lead_async")
            if term.is_last:
                return term.outcome()
        return None

    async def lead_async(self, task: Callable[[Guard], Awaitable[T]]) -> T | None:
        if not callable(task):
            raise TypeError(f"lead_async needs a function, not {task!r}")
        earlier_cancellations = cancellations()
        while guard := await self._wait_for_lock_async():
            term: Term[T] = self._begin_term(guard)
            with contextlib.suppress(LockLost):
                async with guard:
                    with term.running():
                        term.result = await task(guard)
            if term.is_last:
                return term.outcome()
            # A task that was stopping for a loss may have swallowed the caller's cancellation.
            if cancellations() > earlier_cancellations:
                raise asyncio.CancelledError
        return None

    def _wait_for_lock(self) -> Guard | None:
        """Returns None once the client is shut down."""
        while not self._runtime.stopped.is_set:
            try:
                return self._lock.acquire()
            except (Denied, NotAcquired, Unavailable) as error:
                if self._is_lasting(error):
                    raise
                run_blocking(self._pause_after(error))
        return None

    async def _wait_for_lock_async(self) -> Guard | None:
        while not self._runtime.stopped.is_set:
            try:
                return await self._lock.acquire_async()
            except (Denied, NotAcquired, Unavailable) as error:
                if self._is_lasting(error):
                    raise
                await run_async(self._pause_after(error), self._runtime.process.calls.spawn)
        return None

    def _begin_term(self, guard: Guard) -> "Term[T]":
        self._start_ends = boot()
        self._backoff = BACKOFF
        return Term(guard)

    def _is_lasting(self, error: LeaseholdError) -> bool:
        if isinstance(error, Denied):
            return error.code != "policy_denied" or boot() < self._start_ends
        if isinstance(error, Unavailable):
            return error._is_misconfigured
        return error.code == "would_deadlock"

    def _pause_after(self, error: LeaseholdError) -> Steps[None]:
        jitter = self._runtime.process.random.uniform(0.5, 1)
        pause = min(error.retry_after + jitter * self._backoff, BACKOFF_MAX)
        self._backoff = min(2 * self._backoff, BACKOFF_MAX)
        # The warning about the server names only the first failure of an outage.
        is_outage = isinstance(error, Unavailable) and not self._runtime.stopped.is_set
        write = log.warning if is_outage or isinstance(error, Denied) else log.debug
        write("standing for election again in %.3f s: %r", pause, str(error))
        yield Wait(boot() + pause, (self._runtime.stopped,))


class Term(Generic[T]):
    """Keeps the outcome of one run of the task apart from what the release raises."""

    def __init__(self, guard: Guard) -> None:
        self.result: T | None = None
        #: Whether the task has ended while it was leading.
        self.is_last = False
        self._guard = guard
        self._error: Exception | None = None

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            self._error = error
        self.is_last = not self._guard._was_lost
        if not self.is_last and not isinstance(self._error, LockLost | None):
            log.warning(
                "the leader's task for %r failed after its leadership ended: %r",
                self._guard,
                self._error,
            )

    def outcome(self) -> T | None:
        if self._error is not None:
            raise self._error
        return self.result
