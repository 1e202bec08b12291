#!/usr/bin/env python3
"""Compares the CPU time that a held lock costs each client among few locks and among many.

The client holds few locks, then many, and then few again. The cheaper of the two runs with few
locks counts, because a JIT compiler's work in the first run would hide a cost that grows.
"""

import argparse
import asyncio
import contextlib
import ctypes
import math
import sys
import tempfile
import time
from pathlib import Path

from clients import BUILDS, LANGUAGES, Driver, copy_work_tree, start_driver, start_node

DEFAULT_TTL_MS = 10_000
# More than one round of renewals, so that taking or releasing the locks is not measured.
SETTLE_SECONDS = 5
ORDERS_AT_ONCE = 50


def cpu_seconds(driver: Driver) -> float:
    """The ticks of 10 ms in /proc are too coarse for a client that is almost idle."""
    clock = ctypes.c_int()
    error = ctypes.CDLL(None).clock_getcpuclockid(driver.process.pid, ctypes.byref(clock))
    assert not error, "the driver has ended"
    return time.clock_gettime(clock.value)


async def order_for_each(driver: Driver, op: str, numbers: range) -> None:
    """The orders lack the field `many`, with which a driver may renew one lease for all locks."""
    for start in range(0, len(numbers), ORDERS_AT_ONCE):
        names = [f"held/{number}" for number in numbers[start : start + ORDERS_AT_ONCE]]
        await asyncio.gather(
            *(driver.ask(op, name, resource=name, ttl_ms=DEFAULT_TTL_MS) for name in names)
        )


async def cost(driver: Driver, locks: int, seconds: float) -> float:
    """Returns the microseconds of CPU time per lock and second."""
    await asyncio.sleep(SETTLE_SECONDS)
    used_before = cpu_seconds(driver)
    began = time.monotonic()
    await asyncio.sleep(seconds)
    share_of_a_core = (cpu_seconds(driver) - used_before) / (time.monotonic() - began)
    assert not driver.losses, f"it has lost {len(driver.losses)} of {locks} locks"
    return 1e6 * share_of_a_core / locks


async def measure(driver: Driver, options: argparse.Namespace) -> tuple[float, float]:
    """Returns the cost of a lock among few, and among many."""
    await order_for_each(driver, "acquire", range(options.few))
    before = await cost(driver, options.few, options.seconds)
    await order_for_each(driver, "acquire", range(options.few, options.many))
    among_many = await cost(driver, options.many, options.seconds)
    await order_for_each(driver, "release", range(options.few, options.many))
    after = await cost(driver, options.few, options.seconds)
    return min(before, after), among_many


async def compare(language: str, sources: Path, home: Path, options: argparse.Namespace) -> bool:
    command = [options.rust] if language == "rust" else await BUILDS[language](sources / language)
    async with contextlib.AsyncExitStack() as exits:
        node = await start_node(options.binary, home, exits)
        driver = await start_driver(command, node, home / "driver.log", exits)
        try:
            among_few, among_many = await measure(driver, options)
        except AssertionError as error:
            print(f"FAILED {language:6} {error}", flush=True)
            return False
    ratio = among_many / among_few
    has_passed = ratio <= options.at_most
    print(
        f"{'ok' if has_passed else 'FAILED':6} {language:6} {ratio:.2f} times:",
        f"{among_many:.1f} µs per lock and second among {options.many} locks,",
        f"and {among_few:.1f} µs among {options.few}",
        flush=True,
    )
    return has_passed


async def main(options: argparse.Namespace, home: Path) -> bool:
    sources = copy_work_tree(home)
    languages = options.only or (LANGUAGES if options.rust else BUILDS)
    return all([await compare(it, sources, home, options) for it in languages])


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True, help="an optimised server")
    parser.add_argument("--rust", metavar="DRIVER", help="Rust's optimised driver")
    parser.add_argument("--only", action="append", choices=LANGUAGES, help="one language")
    parser.add_argument("--few", type=int, default=1000, help="the smaller number of locks")
    parser.add_argument("--many", type=int, default=10_000, help="the larger number of locks")
    parser.add_argument("--seconds", type=float, default=20, help="the length of one run")
    parser.add_argument("--at-most", type=float, default=math.inf, help="the highest ratio")
    arguments = parser.parse_args()
    if not 0 < arguments.few < arguments.many:
        parser.error(f"--few {arguments.few} must be above 0 and below --many {arguments.many}")
    if not arguments.seconds >= DEFAULT_TTL_MS / 3000:
        parser.error(f"--seconds {arguments.seconds} is shorter than one round of renewals")
    if "rust" in (arguments.only or ()) and not arguments.rust:
        parser.error("--only rust needs --rust DRIVER")
    with tempfile.TemporaryDirectory() as directory:
        sys.exit(0 if asyncio.run(main(arguments, Path(directory))) else 1)
