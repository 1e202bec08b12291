"""The clocks that validities and deadlines are counted on."""

import time
from functools import partial
from typing import NamedTuple

_BOOTTIME = getattr(time, "CLOCK_BOOTTIME", None)
# freezegun replaces these functions in every module, but does not look into a partial.
_monotonic = partial(time.monotonic)
_wall = partial(time.time)


class Instant(NamedTuple):
    boot: float
    wall: float

    def since(self, earlier: "Instant") -> float:
        """A step of the wall clock may be the only trace of a paused machine, so it counts."""
        return max(self.boot - earlier.boot, self.wall - earlier.wall)


def boot() -> float:
    """The clock of every deadline. On Linux it runs through a suspend, unlike `monotonic`."""
    return _monotonic() if _BOOTTIME is None else time.clock_gettime(_BOOTTIME)


def now() -> Instant:
    return Instant(boot(), _wall())
