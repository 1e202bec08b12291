"""The clock that validity is counted on."""

import time
from typing import NamedTuple

_BOOTTIME = getattr(time, "CLOCK_BOOTTIME", None)


class Instant(NamedTuple):
    boot: float
    wall: float

    def since(self, earlier: "Instant") -> float:
        """A step of the wall clock may be the only trace of a paused machine, so it counts."""
        return max(self.boot - earlier.boot, self.wall - earlier.wall)


def now() -> Instant:
    # `monotonic` stands still in a suspend.
    boot = time.monotonic() if _BOOTTIME is None else time.clock_gettime(_BOOTTIME)
    return Instant(boot, time.time())
