"""Retries failed releases, and failed withdrawals of acquires, in the background.

A *leftover* is a grant or a queued acquire that the application has given up, but that the client
could not remove from the service because of an outage. Without a retry, others would wait for that
lock until its TTL ends. The leftovers are tried one at a time, with a pause after each failure,
until the service gives a final answer or the client shuts down. They have no time limit, because a
restart or a failover of the service gives every grant its whole TTL again.

Functions that return `Steps` are generators that yield where they would block (see `_steps.py`).
"""

import threading
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from ._call import Call
from ._clock import boot
from ._errors import ENDED, NOT_FREE, LeaseholdError, is_definite
from ._headers import ExtraHeaders
from ._log import log
from ._process import Process
from ._server import ATTEMPT_MAX
from ._steps import Flag, Steps, Wait

# Bounds the memory that a long outage can take. Further grants are left to expire.
LEFTOVERS_MAX = 10_000
# The pause after a failed try is between half and all of this many seconds. So a lock is free soon
# after an outage, and the clients do not all retry at once.
PAUSE_MAX = 2.0


class Leftover(NamedTuple):
    resource: str
    #: Makes one try to release or withdraw. It is safe to repeat.
    free: Callable[[Call], Steps[object]]


class Leftovers:
    """The queue of one client's leftovers, and the loop that retries them."""

    def __init__(self, process: Process, headers: ExtraHeaders) -> None:
        #: How many leftovers `add` has not accepted, or the service has refused for good.
        self.given_up = 0
        self._process = process
        self._headers = headers
        # The mutex is reentrant, because a signal handler may release a lock while its thread holds
        # the mutex.
        self._mutex = threading.RLock()
        # An entry stays at the front while it is tried, so that `wait` and `stop` count it.
        self._queue: deque[Leftover] = deque()
        self._stopped = Flag()
        # Set while `_work_off` is not running. That loop runs only while there are entries.
        self._loop_ended = Flag()
        self._loop_ended.set()

    def add(self, leftover: Leftover) -> bool:
        """Queues the leftover. Returns False if the queue is full, or after `stop`.

        It logs nothing, because the caller warns of the failure in either case.
        """
        with self._mutex:
            if self._stopped.is_set or len(self._queue) >= LEFTOVERS_MAX:
                self.given_up += 1
                return False
            if self._loop_ended.is_set:
                self._process.calls.spawn(self._work_off())
                self._loop_ended = Flag()
            self._queue.append(leftover)
            return True

    def wait(self, deadline: float) -> Steps[bool]:
        """Waits until the queue is empty, or until the deadline. Returns whether it is empty."""
        yield Wait(deadline, (self._loop_ended, self._stopped))
        return not self._queue

    def stop(self) -> None:
        """Ends the retries for good, and leaves the remaining grants to expire."""
        if self._queue and not self._stopped.is_set:
            log.warning(
                "the shutdown leaves locks to their TTL; releases still failing: %d",
                len(self._queue),
            )
        self._stopped.set()

    def _work_off(self) -> Steps[None]:
        while leftover := self._next():
            if (yield from self._settle(leftover)):
                self._queue.popleft()
            else:
                self._queue.rotate(-1)
                pause = PAUSE_MAX * self._process.random.uniform(0.5, 1)
                yield Wait(boot() + pause, (self._stopped,))

    def _next(self) -> Leftover | None:
        with self._mutex:
            if self._queue and not self._stopped.is_set:
                return self._queue[0]
            self._loop_ended.set()
            return None

    def _settle(self, leftover: Leftover) -> Steps[bool]:
        """Tries the leftover once. Returns True if it is freed, or if no retry can free it."""
        headers = yield from self._headers.for_background(self._process, boot() + ATTEMPT_MAX)
        call = Call(boot() + ATTEMPT_MAX, headers)
        self._stopped.listen(call.abort)
        try:
            yield from leftover.free(call)
        except Exception as error:
            if not is_definite(error):
                log.debug("cannot free the lock %r yet: %r", leftover.resource, str(error))
                return False
            if not says_no_grant(error):
                self.given_up += 1
                log.info("the lock %r is left to its TTL: %r", leftover.resource, str(error))
        finally:
            self._stopped.forget(call.abort)
        return True


def says_no_grant(error: Exception) -> bool:
    """Whether the error of a release or a withdrawal shows that we have no grant left to free.

    If a gateway lacks the route for withdrawals, the client repeats the acquire to learn the token
    to release. If that repeat finds the lock held, the holder is somebody else.
    """
    return isinstance(error, LeaseholdError) and error.code in (*ENDED, *NOT_FREE)
