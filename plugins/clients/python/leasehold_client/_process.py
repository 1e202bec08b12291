"""What the clients of a process share, and a forked child must not inherit."""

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

# A clean-up or release tries for about so long in one go. An exit does not wait for its repeats.
CLEAN_UP_WAIT = 5.0


class Process:
    def __init__(self) -> None:
        self.pid = os.getpid()
        # Renewals have a thread of their own, so that no number of waiters delays them.
        self.renewals = Worker("leasehold-renewals")
        self.calls = Worker("leasehold-calls")
        self.clean_ups = CleanUps(self.calls.spawn)
        # The global generator is the application's, and is the same in all workers of uWSGI.
        self.random = random.Random()
        self._id_prefix = uuid.uuid4().hex
        self._id_numbers = itertools.count()

    @property
    def is_current(self) -> bool:
        return self is current_process()

    @property
    def is_uwsgi_master(self) -> bool:
        worker_id = getattr(sys.modules.get("uwsgi"), "worker_id", None)
        return worker_id is not None and worker_id() == 0

    def start(self) -> None:
        self.renewals.start()
        self.calls.start()

    def correlation_id(self) -> str:
        """It counts, since asking the system for random bytes gives up the GIL."""
        return f"{self._id_prefix}-{next(self._id_numbers)}"

    def run_in_thread(self, function: Callable[[], object]) -> None:
        """For code that blocks. If no thread can be started, it delays calls, but no renewal."""
        try:
            start_thread(function)
        except RuntimeError:
            self.calls.spawn(as_steps(function))


class CleanUps:
    """Background work that should be over before the client or the process ends."""

    def __init__(self, spawn: Callable[[Steps[None]], None]) -> None:
        self._spawn = spawn
        self._running: set[Flag] = set()

    @property
    def count(self) -> int:
        return len(self._running)

    def spawn(self, steps: Steps[None]) -> None:
        ended = Flag()

        def tracked() -> Steps[None]:
            try:
                yield from steps
            finally:
                self._running.discard(ended)
                ended.set()

        self._running.add(ended)
        self._spawn(tracked())

    def wait(self, deadline: float) -> Steps[bool]:
        """Returns whether those that are running now have ended in time."""
        running = self._running.copy()
        for ended in running:
            yield Wait(deadline, (ended,))
        return all(ended.is_set for ended in running)


_by_pid: dict[int, Process] = {}


def current_process() -> Process:
    """Looks at the pid each time, since uWSGI forks without running Python's hooks.

    It takes no mutex, which a child might have inherited in the locked state.
    """
    pid = os.getpid()
    return _by_pid.get(pid) or _by_pid.setdefault(pid, Process())


@atexit.register
def _finish_clean_ups() -> None:
    if process := _by_pid.get(os.getpid()):
        run_blocking(process.clean_ups.wait(boot() + CLEAN_UP_WAIT))


# Where hooks do run, they also cover a child that gets the pid of an ancestor.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _by_pid.pop(os.getpid(), None))
