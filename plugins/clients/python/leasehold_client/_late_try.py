"""Keeps a scheduled job from running again because its try was delayed.

An outage on one machine can hold up a try until another machine has run the job, and has kept the
lock for its time. The lock is free then, so only the history can tell.
"""

from ._clock import boot
from ._guard import Guard
from ._lock import Lock
from ._requests import GrantId, ReadGap

# A try that took less has met no outage, and is spared the read.
LATE_AFTER = 1.0


class JobTry:
    """One try for the lock of a job. Its delay counts from the moment that it is made."""

    def __init__(self, lock: Lock, at_least: float) -> None:
        self.lock = lock
        self._at_least = at_least
        self._began = boot()

    def confirm(self, guard: Guard) -> bool:
        """Returns whether the job may run. If not, or if that is unknown, it frees the lock."""
        delay = boot() - self._began
        if not self._needs_history(delay):
            return True
        may_run = False
        try:
            gap = self.lock._runtime().read(_gap_before(guard))
            may_run = gap >= self._at_least + delay
        finally:
            if not may_run:
                guard._release(keeps_at_least=False)
        return may_run

    async def confirm_async(self, guard: Guard) -> bool:
        delay = boot() - self._began
        if not self._needs_history(delay):
            return True
        try:
            gap = await self.lock._runtime().read_async(_gap_before(guard))
        except Exception:
            await guard._release_async(keeps_at_least=False)
            raise
        except BaseException:
            # A cancellation returns at once.
            guard._release_in_background(keeps_at_least=False)
            raise
        may_run = gap >= self._at_least + delay
        if not may_run:
            await guard._release_async(keeps_at_least=False)
        return may_run

    def _needs_history(self, delay: float) -> bool:
        if delay < LATE_AFTER or not self._at_least:
            return False
        options = self.lock._options
        return not options.wait and not options.shared


def _gap_before(guard: Guard) -> ReadGap:
    return ReadGap(GrantId(guard.resource, guard.token))
