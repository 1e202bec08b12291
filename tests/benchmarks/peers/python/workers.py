"""Runs the rounds that rounds.py orders, on threads or as tasks of asyncio."""

import asyncio
import os
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import NoReturn

WAIT_S = 5
HOLD_S = 0.001

# Each is called once for a worker. What it returns is called once for a cycle.
type Locks = Callable[[str], Callable[[], AbstractContextManager[object]]]
type AsyncLocks = Callable[[str], Callable[[], AbstractAsyncContextManager[object]]]


class Worker:
    def __init__(self, lock_name: str, begin: float, seconds: float) -> None:
        self.lock_name = lock_name
        self.begin = begin
        self.end = begin + seconds
        self.times: list[float] = []

    def work(self, locks: Locks) -> None:
        lock, now = locks(self.lock_name), time.monotonic
        while (asked := now()) < self.end:
            with lock():
                if (granted := now()) < self.begin:
                    time.sleep(HOLD_S)
                releasing = now()
            self.times += (asked, granted, releasing, now())

    async def work_async(self, locks: AsyncLocks) -> None:
        lock, now = locks(self.lock_name), time.monotonic
        while (asked := now()) < self.end:
            async with lock():
                if (granted := now()) < self.begin:
                    await asyncio.sleep(HOLD_S)
                releasing = now()
            self.times += (asked, granted, releasing, now())


def rounds() -> Iterator[list[Worker]]:
    """Gives the workers of each order, and prints their times once the caller has run them."""
    print("ready", flush=True)
    for line in sys.stdin:
        begin_ms, seconds, *names = line.split()
        begin = time.monotonic() + int(begin_ms) / 1000 - time.time()
        workers = [Worker(name, begin, float(seconds)) for name in names]
        yield workers
        for worker in workers:
            times = " ".join(str(round((it - begin) * 1e6)) for it in worker.times)
            print("cycles", times, flush=True)


def exit_with(failure: threading.ExceptHookArgs) -> NoReturn:
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def serve(locks: Locks) -> None:
    threading.excepthook = exit_with
    for workers in rounds():
        threads = [threading.Thread(target=worker.work, args=[locks]) for worker in workers]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()


async def serve_async(locks: AsyncLocks) -> None:
    for workers in rounds():
        await asyncio.gather(*(worker.work_async(locks) for worker in workers))
