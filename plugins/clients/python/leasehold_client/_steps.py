"""Code that waits, written once for threads, greenlets and asyncio.

Such code is a generator that yields a `Wait` wherever it would block. `run_blocking` drives one
on the caller's thread, and a `Worker` drives any number on a thread of its own.
"""

import os
import select
import socket
import threading
from collections.abc import Callable, Generator, Sequence
from typing import NamedTuple, TypeVar

from ._clock import boot
from ._errors import Unavailable

# The time-outs of locks and of `poll` have limits that differ by system. All take an hour.
SLEEP_MAX = 3600.0
# Windows has no `poll`, and its `select` takes 512 sockets. More of them have to take turns.
SELECT_SOCKETS_MAX = 512
SELECT_GROUP_TIMEOUT = 0.01


class Flag:
    """An event that is set once and has listeners. It has no mutex, so it is safe in a signal."""

    def __init__(self) -> None:
        self.is_set = False
        self._listeners: list[Callable[[], object]] = []

    def set(self) -> None:
        self.is_set = True
        for listener in self._listeners.copy():
            listener()

    def listen(self, listener: Callable[[], object]) -> None:
        """The listener must not block, and may be called more than once."""
        self._listeners.append(listener)
        if self.is_set:
            listener()

    def forget(self, listener: Callable[[], object]) -> None:
        self._listeners.remove(listener)


class Waker:
    """Wakes one sleeper. Ringing it does not give up the GIL, as writing to a pipe would."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    def wake(self) -> None:
        # Each combined call rings here, and `contextlib.suppress` would cost three more calls.
        try:
            self._lock.release()
        except RuntimeError:
            return

    def is_woken(self) -> bool:
        return not self._lock.locked()

    def wait(self, deadline: float) -> None:
        self._lock.acquire(timeout=_time_until(deadline))


class Wait(NamedTuple):
    """A wait for one of the flags, or else for the socket, until the deadline at the latest."""

    deadline: float
    flags: tuple[Flag, ...] = ()
    sock: socket.socket | None = None
    for_writing: bool = False

    def is_over(self, at: float) -> bool:
        if at >= self.deadline:
            return True
        return bool(self.flags) and any(flag.is_set for flag in self.flags)


T = TypeVar("T")
Steps = Generator[Wait, None, T]


def as_steps(function: Callable[[], object]) -> Steps[None]:
    """Lets a worker call the function on its thread."""
    yield from ()
    function()


def run_blocking(steps: Steps[T]) -> T:
    """An exception from a signal handler closes the steps, so they cannot take it for their own."""
    pid = os.getpid()
    try:
        while True:
            block(next(steps))
            # Unlike a thread, a greenlet lives on in a child, and would read its parent's answer.
            if os.getpid() != pid:
                raise Unavailable("the call was started by the parent process, before the fork")
    except StopIteration as end:
        result: T = end.value
        return result
    finally:
        steps.close()


def block(wait: Wait) -> None:
    if wait.sock is not None:
        poll([wait], wait.deadline)
        return
    waker = Waker()
    # Each combined call of a thread waits here, and an ExitStack would slow it down measurably.
    listened_to = []
    try:
        for flag in wait.flags:
            flag.listen(waker.wake)
            listened_to.append(flag)
        while not wait.is_over(boot()):
            waker.wait(wait.deadline)
    finally:
        for flag in listened_to:
            flag.forget(waker.wake)


def poll(waits: Sequence[Wait], deadline: float) -> set[int]:
    """Returns the descriptors that are ready. It avoids epoll, whose state a child would share."""
    if not hasattr(select, "poll"):
        return _select(waits, _time_until(deadline))
    poller = select.poll()
    for wait in waits:
        if wait.sock is not None:
            poller.register(wait.sock, select.POLLOUT if wait.for_writing else select.POLLIN)
    return {descriptor for descriptor, _ in poller.poll(_time_until(deadline) * 1000)}


def _select(waits: Sequence[Wait], timeout: float) -> set[int]:
    if len(waits) > SELECT_SOCKETS_MAX:
        timeout = min(timeout, SELECT_GROUP_TIMEOUT)
    ready: set[int] = set()
    for start in range(0, len(waits), SELECT_SOCKETS_MAX):
        group = waits[start : start + SELECT_SOCKETS_MAX]
        readers = [wait.sock.fileno() for wait in group if wait.sock and not wait.for_writing]
        writers = [wait.sock.fileno() for wait in group if wait.sock and wait.for_writing]
        # Windows reports a failed connect in the third list.
        ready.update(*select.select(readers, writers, writers, timeout))
    return ready


def _time_until(deadline: float) -> float:
    return min(max(deadline - boot(), 0), SLEEP_MAX)
