"""A small event loop on a permanent background thread.

A `Worker` drives many `Steps` at once. Those are generators that yield a `Wait`, for a flag, a
socket or a deadline, wherever they would block (see `_steps.py`). In each *round*, the worker
resumes the steps whose wait is over and starts new ones. It hands the round's results to the
asyncio tasks that await them, and then sleeps until the next wait ends.

An asyncio loop would not do. It gives up the GIL several times in each iteration, which delays
renewals in a busy process. And under gevent, every greenlet would take it for its own running loop.
"""

import asyncio
import contextlib
import contextvars
import math
import os
import socket
import threading
from collections import deque
from collections.abc import Callable, Container
from functools import partial
from typing import Any

from ._clock import boot
from ._log import log
from ._steps import Steps, Wait, Waker, poll

# A round starts at most this many new steps, and then reads the responses that have arrived. If a
# busy process started all acquires of a burst first, their grants would expire before it read them.
STARTS_MAX = 256

type Result = tuple[asyncio.Future[Any], Callable[[], None]]


class Worker:
    def __init__(self, name: str) -> None:
        #: The number of rounds so far. Other threads watch it to notice that the worker is blocked.
        self.rounds = 0
        self._name = name
        self._pid = os.getpid()
        self._mutex = threading.RLock()
        self._is_started = False
        # Held for ever by the thread that runs the loop, so that a second thread cannot run it too.
        self._running = threading.Lock()
        self._thread_id: int | None = None
        self._new: deque[Steps[None]] = deque()
        self._urgent: deque[Steps[None]] = deque()
        self._waiting: dict[Steps[None], Wait] = {}
        # The results of this round for each asyncio loop: a future, and a function that settles it.
        self._results: dict[asyncio.AbstractEventLoop, list[Result]] = {}
        self._waker = Waker()
        # The waker cannot interrupt a `poll` on sockets, so `_wake` then sends a byte through this
        # pair.
        self._pair: tuple[socket.socket, socket.socket] | None = None
        self._is_polling = False
        # The last round whose `poll` has been sent a byte. Each further byte would only make its
        # sender give up the GIL.
        self._interrupted_round = 0
        # Whether the thread is sleeping and has no steps to wait for.
        self._is_parked = False

    @property
    def is_idle(self) -> bool:
        """Whether the thread is asleep, and will not wake until it gets new steps."""
        return self._is_parked and not self._waker.is_woken()

    @property
    def about_to_start(self) -> int:
        """The number of steps from `spawn` that have not begun.

        Other threads get 0. They must not count on those steps, because the worker may be blocked.
        """
        return len(self._new) if threading.get_ident() == self._thread_id else 0

    def start(self) -> None:
        with self._mutex:
            if not self._is_started:
                start_thread(self._run, self._name)
                self._is_started = True

    def enable_sockets(self) -> None:
        """Must be called before any steps wait for a socket.

        It is separate from `start`, so that `FakeClient` opens no socket at all.
        """
        with self._mutex:
            if self._pair is None:
                pair = socket.socketpair()
                for end in pair:
                    end.setblocking(False)
                self._pair = pair

    def spawn(self, steps: Steps[None]) -> None:
        """Queues the steps to run on the worker's thread. Any thread may call this."""
        self._new.append(steps)
        self._wake()

    def spawn_urgent(self, steps: Steps[None]) -> None:
        """Like `spawn`, but the steps do not queue behind a burst of new calls.

        It is for steps on which running calls depend, such as a probe of a silent server.
        """
        self._urgent.append(steps)
        self._wake()

    def run_async[T](self, steps: Steps[T]) -> asyncio.Future[T]:
        """Like `spawn`, and returns a future of the running asyncio loop for the steps' result.

        The steps keep running if that loop is blocked or closed, or the future is cancelled.
        """
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self.spawn(self._keep_result(steps, future))
        return future

    def _keep_result[T](self, steps: Steps[T], future: asyncio.Future[T]) -> Steps[None]:
        try:
            settle = partial(future.set_result, (yield from steps))
        except Exception as error:
            settle = partial(future.set_exception, error)
        self._results.setdefault(future.get_loop(), []).append((future, settle))

    def _wake(self) -> None:
        self._waker.wake()
        this_round = self.rounds
        needs_byte = self._is_polling and self._interrupted_round != this_round
        if needs_byte and self._pair and os.getpid() == self._pid:
            # If the buffer is full, the bytes that are in it wake the worker anyway.
            with contextlib.suppress(BlockingIOError):
                self._pair[1].send(b"!")
            self._interrupted_round = this_round

    def _run(self) -> None:
        # If a signal handler's exception interrupts `start`, the next `start` creates another
        # thread, although the first may be running.
        if not self._running.acquire(blocking=False):
            return
        self._thread_id = threading.get_ident()
        ready: Container[int] = ()
        # Under gevent this thread is a greenlet, which lives on in a forked child. It must stop
        # there, or it would use its parent's connections.
        while os.getpid() == self._pid:
            self._advance_all(ready)
            ready = self._sleep()

    def _advance_all(self, ready: Container[int]) -> None:
        """Runs one round. `ready` has the descriptors of the sockets that are ready."""
        self.rounds += 1
        at = boot()
        for steps, wait in list(self._waiting.items()):
            if wait.descriptor in ready or wait.is_over(at):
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
        # Waking a loop gives up the GIL, so we do it once, and when the round's work is done.
        while self._results:
            _hand_over(*self._results.popitem())

    def _advance(self, steps: Steps[None]) -> None:
        try:
            wait = next(steps, None)
        except BaseException:
            # The thread must survive any exception, even SystemExit from the application's
            # callback, because all other steps depend on it.
            log.exception("a background task has failed")
            return
        if wait is not None:
            self._waiting[steps] = wait
            for flag in wait.flags:
                flag.listen(self._wake)

    def _sleep(self) -> Container[int]:
        """Sleeps until a wait ends or new steps arrive. Returns the descriptors that are ready."""
        deadline = min([wait.deadline for wait in self._waiting.values()], default=math.inf)
        on_sockets = [wait for wait in self._waiting.values() if wait.descriptor >= 0]
        if not on_sockets:
            self._is_parked = not self._waiting and not self._waker.is_woken()
            self._waker.wait(deadline)
            self._is_parked = False
            return ()
        assert self._pair is not None
        reader = self._pair[0]
        # We set `_is_polling` before we check the waker, and `_wake` does the reverse. So a
        # concurrent wake is either seen here, or sends a byte that ends the poll.
        self._is_polling = True
        if self._waker.is_woken():
            deadline = 0
        ready = poll([*on_sockets, Wait(deadline, (), reader.fileno())], deadline)
        self._is_polling = False
        # Consume the wake, or the next sleep would end at once.
        if self._waker.is_woken():
            self._waker.wait(0)
        if reader.fileno() in ready and os.getpid() == self._pid:
            with contextlib.suppress(BlockingIOError):
                reader.recv(4096)
        return ready


def start_thread(function: Callable[[], object], name: str | None = None) -> None:
    """Starts a daemon thread with an empty context.

    Tracing libraries copy the starter's context to a new thread. The thread's requests would then
    appear in the trace of whichever caller happened to start it.
    """
    thread = threading.Thread(target=function, name=name, daemon=True)
    contextvars.Context().run(thread.start)


def _hand_over(loop: asyncio.AbstractEventLoop, results: list[Result]) -> None:
    try:
        loop.call_soon_threadsafe(_settle, results)
    except RuntimeError:
        # A loop that is closed has no task to wake.
        pass
    except BaseException:
        # The loop is the application's code, so the thread must survive it, as in `_advance`.
        log.exception("cannot wake an asyncio loop")


def _settle(results: list[Result]) -> None:
    """Runs on the asyncio loop of the futures."""
    for future, settle in results:
        if not future.cancelled():
            settle()
