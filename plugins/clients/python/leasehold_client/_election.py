"""Leader election, behind `Client.lead`: the instance that holds a certain lock is the leader.

A `Candidate` waits for the lock without a time limit, and runs the application's task while it
holds the lock. One such run is a `Term`. If the lock is lost, the candidate waits for it again once
the task has ended. If the task ends while the lock is still held, the election is over for this
instance, and the caller gets the task's result or error.

A failed acquire is retried after a pause, unless the error shows a mistake in the caller's setup.
Otherwise an outage would end every candidate, and nobody would lead afterwards.
"""

import asyncio
import contextlib
import inspect
from collections.abc import Awaitable, Callable, Iterator, Mapping

from ._cancel import cancellations
from ._clock import boot
from ._errors import Denied, LeaseholdError, LockLost, NotAcquired, Unavailable
from ._guard import Guard
from ._lock import Lock
from ._log import log
from ._requests import ELECTION_KEY
from ._runtime import Runtime
from ._steps import Steps, Wait, run_blocking

# The pause after a failed acquire, in seconds. It doubles with each failure up to the maximum,
# which limits how long nobody leads after an outage.
BACKOFF = 0.1
BACKOFF_MAX = 5.0
# The service allows 16 pairs of metadata, and `ELECTION_KEY` takes one of them.
METADATA_MAX = 15


def election_metadata(metadata: Mapping[str, str] | None) -> dict[str, str]:
    """Adds the pair that tells the service not to raise an alert for a candidate's long wait."""
    pairs = dict(metadata or {})
    if len(pairs) > METADATA_MAX:
        raise ValueError(f"metadata has {len(pairs)} pairs, and lead takes at most {METADATA_MAX}")
    return pairs | {ELECTION_KEY: "true"}


class Candidate:
    """One call of `Client.lead` or `Client.lead_async`."""

    def __init__(self, runtime: Runtime, lock: Lock, timeout: float) -> None:
        self._runtime = runtime
        self._lock = lock
        # Until this time, or the first term, a denial by one of the service's policies is raised as
        # the caller's mistake. A later denial is taken to be temporary, such as a change freeze or
        # a quota, and is retried.
        self._start_ends = boot() + timeout
        self._backoff = BACKOFF

    def lead[T](self, task: Callable[[Guard], T]) -> T | None:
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

    async def lead_async[T](self, task: Callable[[Guard], Awaitable[T]]) -> T | None:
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
            # A task that was being cancelled for the loss may have swallowed a cancellation by the
            # caller too. Without this check, the cancelled candidate would keep running.
            if cancellations() > earlier_cancellations:
                raise asyncio.CancelledError
        return None

    def _wait_for_lock(self) -> Guard | None:
        """Retries until it has the lock. Returns None once the client is shut down."""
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
                await self._runtime.process.calls.run_async(self._pause_after(error))
        return None

    def _begin_term[T](self, guard: Guard) -> Term[T]:
        self._start_ends = boot()
        self._backoff = BACKOFF
        return Term(guard)

    def _is_lasting(self, error: LeaseholdError) -> bool:
        """Whether no retry can mend the error, so that `lead` must raise it."""
        if isinstance(error, Denied):
            return error.code != "policy_denied" or boot() < self._start_ends
        if isinstance(error, Unavailable):
            return error._is_misconfigured
        return error.code == "would_deadlock"

    def _pause_after(self, error: LeaseholdError) -> Steps[None]:
        jitter = self._runtime.process.random.uniform(0.5, 1)
        pause = min(error.retry_after + jitter * self._backoff, BACKOFF_MAX)
        self._backoff = min(2 * self._backoff, BACKOFF_MAX)
        # The transport warns only of the first failure of an outage. We warn of each one, or a
        # later and different cause would appear only in the debug log.
        is_outage = isinstance(error, Unavailable) and not self._runtime.stopped.is_set
        write = log.warning if is_outage or isinstance(error, Denied) else log.debug
        write("standing for election again in %.3f s: %r", pause, str(error))
        yield Wait(boot() + pause, (self._runtime.stopped,))


class Term[T]:
    """One run of the task.

    It stores the task's result or exception, so that `lead` can tell a LockLost that the task has
    raised from one that the release of the election's lock raises.
    """

    def __init__(self, guard: Guard) -> None:
        self.result: T | None = None
        #: Whether the task has ended while the lock was still held, so that `lead` returns.
        self.is_last = False
        self._guard = guard
        guard._holds[0].is_term = True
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
