"""Measures how long the application can stall before its lock is lost.

The README's advice on choosing a TTL comes from this script. It needs gevent, and a node at
LEASEHOLD_SERVER. Each trial is a child process that holds one lock and stalls in one of three ways:
it holds the GIL, blocks gevent's only thread, or blocks an asyncio loop. The stalls sleep in C and
use no CPU time, so many trials can run side by side.
"""

import asyncio
import ctypes
import gc
import logging
import subprocess
import sys
import time
import timeit
import uuid
from collections.abc import Callable

from leasehold_client import Client, Guard, LockLost

TTL = 4.0
# The lengths of the stalls, as shares of the TTL.
SHARES_OF_TTL = (0.05, 0.1, 0.15, 0.2, 0.25, 0.3, 0.4, 0.6, 0.7, 2.0)
# When the first stall begins after the grant, as shares of the TTL. The last value is the worst
# case, just before a renewal.
STARTS = (0.0, 0.15, 0.29)
# The number of lists on the heap whose garbage collection is timed.
OBJECTS = 5_000_000


def hold_the_gil(seconds: float) -> None:
    """Sleeps without letting other threads run: a call through PyDLL keeps the GIL."""
    ctypes.PyDLL(None).usleep(int(seconds * 1e6))


def block_the_thread(seconds: float) -> None:
    """Sleeps without the GIL, but also without yielding to other greenlets or tasks."""
    ctypes.CDLL(None).usleep(int(seconds * 1e6))


STALLS = {"GIL": hold_the_gil, "gevent": block_the_thread, "asyncio": block_the_thread}
# One stall, stalls back to back, or stalls back to back with `guard.check()` between them.
PATTERNS = ("once", "repeated", "checked")


def work(guard: Guard, stall: Callable[[float], None], pattern: str, seconds: float) -> None:
    end = time.monotonic() + 3 * TTL
    stall(seconds)
    while pattern != "once" and time.monotonic() < end:
        if pattern == "checked":
            guard.check()
        stall(seconds)
    time.sleep(TTL / 2)


def is_kept(kind: str, pattern: str, share: float, start: float) -> bool:
    """Runs one trial, and returns whether the lock has survived it."""
    if kind == "gevent":
        from gevent import monkey  # type: ignore[import-not-found, import-untyped, unused-ignore]

        monkey.patch_all(ssl=False)
    lock = Client().lock(f"stalls/{uuid.uuid4()}", ttl=TTL)

    def stall_under(guard: Guard) -> None:
        time.sleep(start * TTL)
        work(guard, STALLS[kind], pattern, share * TTL)

    async def on_a_loop() -> None:
        async with lock as guard:
            stall_under(guard)

    try:
        if kind == "asyncio":
            asyncio.run(on_a_loop())
        else:
            with lock as guard:
                stall_under(guard)
    except LockLost:
        return False
    return True


def measure(kind: str, pattern: str) -> list[int]:
    """Returns how many trials have kept their lock, for each length of a stall."""

    def begin(share: float, start: float) -> subprocess.Popen[bytes]:
        command = [sys.executable, __file__, kind, pattern, str(share), str(start)]
        trial = subprocess.Popen(command, stdout=subprocess.PIPE, bufsize=0)
        # We wait until this trial has started. Interpreters that all started at once would stall
        # the trials that are running.
        assert trial.stdout
        trial.stdout.readline()
        return trial

    trials = [[begin(share, start) for start in STARTS] for share in SHARES_OF_TTL]
    return [sum(int(trial.communicate()[0]) for trial in group) for group in trials]


def time_a_collection() -> float:
    """Times a full garbage collection of a large heap, as an example of a real stall."""
    _heap = [[number] for number in range(OBJECTS)]
    return timeit.timeit(gc.collect, number=1)


def main() -> None:
    print(f"Locks kept, of {len(STARTS)}, by the length of a stall as a share of the TTL")
    print(" " * 18, *(f"{share:5}" for share in SHARES_OF_TTL))
    rows = [(kind, pattern) for kind in ("GIL", "gevent") for pattern in PATTERNS]
    for kind, pattern in [*rows, ("asyncio", "repeated")]:
        print(f"{kind:8} {pattern:9}", *(f"{kept:5}" for kept in measure(kind, pattern)))
    print(f"A full collection of {OBJECTS:,} lists holds the GIL for {time_a_collection():.2f} s.")


if __name__ == "__main__":
    match sys.argv[1:]:
        case []:
            main()
        case [kind, pattern, share, start]:
            logging.disable()
            print("started", flush=True)
            print(int(is_kept(kind, pattern, float(share), float(start))))
        case arguments:
            sys.exit(f"measure_stalls.py takes no arguments, and got {arguments}")
