"""Keeps `run_if_free` from running a scheduled job a second time after a delayed acquire.

Several machines try for the job's lock at the same moment. The winner keeps the lock for
`at_least`, so the others find it held and skip the job. But an outage can delay one machine's
acquire until the winner has released the lock, and that machine would then run the job again.

So after a slow acquire we read from the lock's history the *gap*, the time between the previous
grant and ours. Our acquire began `delay` ago. If the gap is shorter than `at_least` plus `delay`,
the previous run's `at_least` may not have been over at that moment, and we skip the job.
"""

from ._clock import boot
from ._guard import Guard
from ._lock import Lock
from ._requests import GrantId, ReadGap

# An acquire that took fewer seconds than this has met no outage, so we do not read the history.
LATE_AFTER = 1.0


class JobTry:
    """One try for the lock of a job. The delay counts from the creation of this object."""

    def __init__(self, lock: Lock, at_least: float) -> None:
        self.lock = lock
        self._at_least = at_least
        self._began = boot()

    def confirm(self, guard: Guard) -> bool:
        """Returns whether the job may run under the lock that was just acquired.

        If the job may not run, or the history cannot be read, it releases the lock at once.
        """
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
            # A cancelled caller must not wait for the release.
            guard._release_in_background(keeps_at_least=False)
            raise
        may_run = gap >= self._at_least + delay
        if not may_run:
            await guard._release_async(keeps_at_least=False)
        return may_run

    def _needs_history(self, delay: float) -> bool:
        """Whether the acquire was slow, and was meant to fail if another run had the lock.

        A caller that waits for the lock, or shares it, accepts a run after or beside another.
        """
        if delay < LATE_AFTER or not self._at_least:
            return False
        options = self.lock._options
        return not options.wait and not options.shared


def _gap_before(guard: Guard) -> ReadGap:
    return ReadGap(GrantId(guard.resource, guard.token))
