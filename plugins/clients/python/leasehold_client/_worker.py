"""A lasting thread that drives many `Steps` at once.

An asyncio loop would not do. It gives up the GIL several times in a turn, and under gevent every
greenlet would take it for its own running loop.
"""

import asyncio
import contextlib
import contextvars
import math
import os
import socket
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

from ._clock import boot
from ._log import log
from ._steps import Steps, Wait, Waker, poll

T = TypeVar("T")

# A round starts at most so many calls, and then reads the answers that have come. If a busy process
# started all calls of a burst first, their grants would expire before it had read them.
STARTS_MAX = 256


class Worker:
    def __init__(self, name: str) -> None:
        #: How often it has looked at its steps. The number stands still while a step blocks.
        self.rounds = 0
        self._name = name
        self._pid = os.getpid()
        self._mutex = threading.RLock()
        self._is_started = False
        self._running = threading.Lock()
        self._new: deque[Steps[None]] = deque()
        self._urgent: deque[Steps[None]] = deque()
        self._waiting: dict[Steps[None], Wait] = {}
        self._waker = Waker()
        # The waker cannot end a poll. A byte through this pair of sockets can.
        self._pair: tuple[socket.socket, socket.socket] | None = None
        self._is_polling = False
        self._is_parked = False

    @property
    def is_idle(self) -> bool:
        """Its thread will not wake until it gets new steps."""
        return self._is_parked and not self._waker.is_woken()

    def start(self) -> None:
        with self._mutex:
            if not self._is_started:
                start_thread(self._run, self._name)
                self._is_started = True

    def enable_sockets(self) -> None:
        """Must precede steps that wait for a socket. The fake does without, and so opens none."""
        with self._mutex:
            if self._pair is None:
                pair = socket.socketpair()
                for end in pair:
                    end.setblocking(False)
                self._pair = pair

    def spawn(self, steps: Steps[None]) -> None:
        self._new.append(steps)
        self._wake()

    def spawn_urgent(self, steps: Steps[None]) -> None:
        """For steps that calls under way depend on. They do not wait behind a burst."""
        self._urgent.append(steps)
        self._wake()

    def _wake(self) -> None:
        self._waker.wake()
        if self._is_polling and self._pair and os.getpid() == self._pid:
            # A full buffer wakes the worker as well.
            with contextlib.suppress(BlockingIOError):
                self._pair[1].send(b"!")

    def _run(self) -> None:
        # A start that a signal has interrupted is repeated, though its thread may be running.
        if not self._running.acquire(blocking=False):
            return
        ready: set[int] = set()
        # Under gevent this is a greenlet, which lives on in a child.
        while os.getpid() == self._pid:
            self._advance_all(ready)
            ready = self._sleep()

    def _advance_all(self, ready: set[int]) -> None:
        self.rounds += 1
        at = boot()
        for steps, wait in list(self._waiting.items()):
            if wait.is_over(at) or (wait.sock and wait.sock.fileno() in ready):
                del self._waiting[steps]
                for flag in wait.flags:
                    flag.forget(self._wake)
                self._advance(steps)
        for _ in range(min(len(self._new), STARTS_MAX)):
            self._advance(self._new.popleft())
        for _ in range(len(self._urgent)):
            self._advance(self._urgent.popleft())
        if self._new:
            self._waker.wake()

    def _advance(self, steps: Steps[None]) -> None:
        try:
            wait = next(steps, None)
        except BaseException:
            # Whatever a callback raises, the other locks need this thread.
            log.exception("a background task has failed")
            return
        if wait is not None:
            self._waiting[steps] = wait
            for flag in wait.flags:
                flag.listen(self._wake)

    def _sleep(self) -> set[int]:
        """Returns the descriptors that are ready."""
        deadline = min((wait.deadline for wait in self._waiting.values()), default=math.inf)
        on_sockets = [wait for wait in self._waiting.values() if wait.sock]
        if not on_sockets:
            self._is_parked = not self._waiting and not self._waker.is_woken()
            self._waker.wait(deadline)
            self._is_parked = False
            return set()
        assert self._pair is not None
        reader = self._pair[0]
        self._is_polling = True
        if self._waker.is_woken():
            deadline = 0
        ready = poll([*on_sockets, Wait(deadline, sock=reader)], deadline)
        self._is_polling = False
        if self._waker.is_woken():
            self._waker.wait(0)
        if reader.fileno() in ready and os.getpid() == self._pid:
            with contextlib.suppress(BlockingIOError):
                reader.recv(4096)
        return ready


def start_thread(function: Callable[[], object], name: str | None = None) -> None:
    """Tracing libraries give a thread the context of its starter, who is some caller by chance."""
    thread = threading.Thread(target=function, name=name, daemon=True)
    contextvars.Context().run(thread.start)


def run_async(steps: Steps[T], spawn: Callable[[Steps[None]], None]) -> "asyncio.Future[T]":
    """Has a worker drive the steps. They go on if the loop is blocked or the future cancelled."""
    outcome: Future[T] = Future()
    outcome.set_running_or_notify_cancel()

    def report() -> Steps[None]:
        try:
            outcome.set_result((yield from steps))
        except Exception as error:
            outcome.set_exception(error)

    future = asyncio.wrap_future(outcome, loop=asyncio.get_running_loop())
    spawn(report())
    return future
