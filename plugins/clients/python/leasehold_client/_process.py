"""What all clients of one process share: two background threads, and their pending clean-ups.

The *renewals thread* renews locks and reports their loss. The *calls thread* runs all other
background work, including the calls of asyncio tasks. That work has the form of `Steps`, generators
that yield where they would block (see `_steps.py`). A *clean-up* is a release, or the withdrawal of
an abandoned acquire, that runs in the background.

Threads do not survive a fork, and a child that used its parent's connections could read its
parent's grants. So this state is looked up by the process id, and a child gets its own.
"""

import asyncio
import atexit
import itertools
import os
import random
import sys
import uuid
from collections.abc import Callable

from ._clock import boot
from ._steps import Flag, Steps, Wait, as_steps, run_blocking
from ._worker import Worker, start_thread

# How many seconds `Client.close` and the exit of the process wait for clean-ups. That is about the
# timeout of one try. An exit does not wait for the retries that follow a failed try.
CLEAN_UP_WAIT = 5.0


class Process:
    def __init__(self) -> None:
        self.pid = os.getpid()
        # Renewals have a thread of their own, so that no number of waiters delays them.
        self.renewals = Worker("leasehold-renewals")
        self.calls = Worker("leasehold-calls")
        self.clean_ups = CleanUps(self.calls)
        # We do not use the global generator. It is the application's, and has the same state in all
        # workers of uWSGI, which would then all retry at the same moments.
        self.random = random.Random()
        self._id_prefix = uuid.uuid4().hex
        self._id_numbers = itertools.count()

    @property
    def is_current(self) -> bool:
        """False in a forked child for the object that it has inherited from its parent."""
        return self is current_process()

    @property
    def is_uwsgi_master(self) -> bool:
        """Whether this is the process from which the web server uWSGI forks its workers."""
        worker_id = getattr(sys.modules.get("uwsgi"), "worker_id", None)
        return worker_id is not None and worker_id() == 0

    def start(self) -> None:
        self.renewals.start()
        self.calls.start()

    def correlation_id(self) -> str:
        """A unique id for an HTTP request, which the response must echo.

        It uses a counter, because asking the system for random bytes would give up the GIL.
        """
        return f"{self._id_prefix}-{next(self._id_numbers)}"

    def run_in_thread(self, function: Callable[[], object]) -> None:
        """Runs a function that may block, such as a DNS lookup or a callback, on a new thread.

        If no thread can be started, the function runs on the calls thread. It then delays other
        calls, but not the renewals thread.
        """
        try:
            start_thread(function)
        except RuntimeError:
            self.calls.spawn(as_steps(function))


class CleanUps:
    """Starts clean-ups and tracks them, so that a shutdown or an exit can wait for them."""

    def __init__(self, driver: Worker | CleanUps) -> None:
        self._driver = driver
        self._running: set[Flag] = set()

    @property
    def count(self) -> int:
        return len(self._running)

    def spawn(self, steps: Steps[None]) -> None:
        self._driver.spawn(self._track(steps))

    def run_async[T](self, steps: Steps[T]) -> asyncio.Future[T]:
        return self._driver.run_async(self._track(steps))

    def _track[T](self, steps: Steps[T]) -> Steps[T]:
        """The steps count as running from now on, and not only once the driver has started them."""
        ended = Flag()

        def tracked() -> Steps[T]:
            try:
                return (yield from steps)
            finally:
                self._running.discard(ended)
                ended.set()

        self._running.add(ended)
        return tracked()

    def wait(self, deadline: float) -> Steps[bool]:
        """Waits for the clean-ups that are running now. Returns whether all ended in time."""
        running = self._running.copy()
        for ended in running:
            yield Wait(deadline, (ended,))
        return all(ended.is_set for ended in running)


_by_pid: dict[int, Process] = {}


def current_process() -> Process:
    """The state of the current process, which is created at its first use.

    It compares the pid each time, because uWSGI forks without running Python's fork hooks. It takes
    no mutex, which a child might have inherited in the locked state.
    """
    pid = os.getpid()
    return _by_pid.get(pid) or _by_pid.setdefault(pid, Process())


@atexit.register
def _finish_clean_ups() -> None:
    if process := _by_pid.get(os.getpid()):
        run_blocking(process.clean_ups.wait(boot() + CLEAN_UP_WAIT))


# A child can get the pid of an ancestor that has exited, and would then find that ancestor's entry.
# Where fork hooks do run, this hook removes the entry.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _by_pid.pop(os.getpid(), None))
