"""Lets code that waits be written once for threads, greenlets and asyncio.

Such code is a generator, of the type `Steps`, that yields a `Wait` wherever it would block. Its
*driver* does the waiting, and then resumes it. `run_blocking` drives one generator on the caller's
thread. A `Worker` (see `_worker.py`) drives any number on a background thread, which also serves
asyncio callers. The generator is not told why it was resumed, so it checks its condition itself.
"""

import os
import select
import threading
from collections.abc import Callable, Container, Generator, Sequence
from dataclasses import dataclass

from ._clock import boot
from ._errors import Unavailable

# The longest single sleep, in seconds. Systems limit the timeouts of `threading.Lock` and `poll`
# differently, but all accept an hour.
SLEEP_MAX = 3600.0
# Windows has no `poll`, and its `select` takes at most 512 sockets. More sockets are checked in
# groups, each with a short timeout, so that one group does not keep the others waiting.
SELECT_SOCKETS_MAX = 512
SELECT_GROUP_TIMEOUT = 0.01


class Flag:
    """An event that stays set once it is set, and calls its listeners.

    Unlike `threading.Event` it has no mutex, so a signal handler can set it without a deadlock.
    """

    def __init__(self) -> None:
        self.is_set = False
        self._listeners: list[Callable[[], object]] = []

    def set(self) -> None:
        self.is_set = True
        for listener in self._listeners.copy():
            listener()

    def listen(self, listener: Callable[[], object]) -> None:
        """Calls the listener when the flag is set, or at once if it is set already.

        The listener runs on the thread that sets the flag. It must not block, and may be called
        more than once.
        """
        self._listeners.append(listener)
        if self.is_set:
            listener()

    def forget(self, listener: Callable[[], object]) -> None:
        self._listeners.remove(listener)


class Waker:
    """Wakes one sleeping thread. A `wake` that comes before the `wait` is not lost.

    It is a lock that `wait` acquires and `wake` releases. Releasing a lock does not give up the
    GIL, as writing to a pipe would.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    def wake(self) -> None:
        # RuntimeError means that a wake is pending already. This is a hot path, on which
        # `contextlib.suppress` would cost three more function calls.
        try:
            self._lock.release()
        except RuntimeError:
            return

    def is_woken(self) -> bool:
        return not self._lock.locked()

    def wait(self, deadline: float) -> None:
        self._lock.acquire(timeout=_time_until(deadline))


@dataclass(slots=True)
class Wait:
    """Asks the driver to wait for one of the flags, or for the socket, until the deadline at most.

    A wait has flags or a socket, but not both. The deadline is in seconds on the clock `boot`.
    """

    deadline: float
    flags: tuple[Flag, ...] = ()
    #: The socket's descriptor, or -1 without a socket.
    descriptor: int = -1
    for_writing: bool = False

    def is_over(self, at: float) -> bool:
        """Whether the deadline has come or a flag is set. It does not look at the socket."""
        for flag in self.flags:
            if flag.is_set:
                return True
        return at >= self.deadline


type Steps[T] = Generator[Wait, None, T]


def as_steps(function: Callable[[], object]) -> Steps[None]:
    """Wraps a plain function as steps that never wait, so that a worker can run it."""
    yield from ()
    function()


def run_blocking[T](steps: Steps[T]) -> T:
    """Drives the steps on the caller's thread, and returns their result.

    If a signal handler raises during a wait, the steps are closed. The exception is not thrown into
    them, because they could mistake it for a failure of their own request and retry.
    """
    pid = os.getpid()
    try:
        while True:
            block(next(steps))
            # Unlike a thread, a greenlet lives on in a forked child. There it would read the
            # response that is meant for its parent.
            if os.getpid() != pid:
                raise Unavailable("the call was started by the parent process, before the fork")
    except StopIteration as end:
        result: T = end.value
        return result
    finally:
        steps.close()


def block(wait: Wait) -> None:
    """Blocks the calling thread for one wait."""
    if wait.descriptor >= 0:
        poll([wait], wait.deadline)
        return
    waker = Waker()
    # This is a hot path, which an ExitStack would slow down measurably.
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


def poll(waits: Sequence[Wait], deadline: float) -> Container[int]:
    """Waits until a socket of the waits is ready, or the deadline. Returns the ready descriptors.

    It avoids epoll, whose state a forked child would share with its parent.
    """
    if not hasattr(select, "poll"):
        return _select(waits, _time_until(deadline))
    poller = select.poll()
    for wait in waits:
        poller.register(wait.descriptor, select.POLLOUT if wait.for_writing else select.POLLIN)
    return dict(poller.poll(_time_until(deadline) * 1000))


def _select(waits: Sequence[Wait], timeout: float) -> set[int]:
    if len(waits) > SELECT_SOCKETS_MAX:
        timeout = min(timeout, SELECT_GROUP_TIMEOUT)
    ready: set[int] = set()
    for start in range(0, len(waits), SELECT_SOCKETS_MAX):
        group = waits[start : start + SELECT_SOCKETS_MAX]
        readers = [wait.descriptor for wait in group if not wait.for_writing]
        writers = [wait.descriptor for wait in group if wait.for_writing]
        # Windows reports a failed connect in the third list.
        ready.update(*select.select(readers, writers, writers, timeout))
    return ready


def _time_until(deadline: float) -> float:
    return min(max(deadline - boot(), 0), SLEEP_MAX)
