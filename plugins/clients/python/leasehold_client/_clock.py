"""The clocks on which the client counts deadlines, and the time for which a lock is valid.

Deadlines use `boot`, which never jumps. A lock's validity is counted on both `boot` and the wall
clock, and the clock that has run further decides. So neither a suspend nor a step of the wall clock
can make the client believe in a lock that has expired at the service.
"""

import time
from dataclasses import dataclass
from functools import partial

_BOOTTIME = getattr(time, "CLOCK_BOOTTIME", None)
# freezegun, with which applications fake the time in tests, replaces these functions in every
# module. It does not look into a partial, so the client keeps the real clocks.
_monotonic = partial(time.monotonic)
wall = partial(time.time)


@dataclass(slots=True)
class Instant:
    """One moment on both clocks, in seconds."""

    boot: float
    wall: float

    def since(self, earlier: Instant) -> float:
        """The seconds since `earlier`, on the clock that has advanced more.

        When a paused virtual machine resumes, a step of the wall clock may be the only sign of it.
        """
        return max(self.boot - earlier.boot, self.wall - earlier.wall)


def boot() -> float:
    """The clock of every deadline. On Linux it runs through a suspend, unlike `monotonic`."""
    return _monotonic() if _BOOTTIME is None else time.clock_gettime(_BOOTTIME)


def now() -> Instant:
    return Instant(boot(), wall())
