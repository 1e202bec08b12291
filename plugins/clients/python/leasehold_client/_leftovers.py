"""What an outage has kept a client from freeing is freed in the background.

No clock ends an entry, because a restart or a failover gives a grant its whole TTL again.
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

# It bounds the memory of a long outage. Further grants are left to their TTL.
LEFTOVERS_MAX = 10_000
# A lock is free about this soon after an outage. Jitter spreads the clients over half of it.
PAUSE_MAX = 2.0


class Leftover(NamedTuple):
    resource: str
    #: Makes one try, which is safe to repeat.
    free: Callable[[Call], Steps[object]]


class Leftovers:
    def __init__(self, process: Process, headers: ExtraHeaders) -> None:
        #: How many have found no room, or were refused for good.
        self.given_up = 0
        self._process = process
        self._headers = headers
        # It is reentrant, since a signal handler may release a lock.
        self._mutex = threading.RLock()
        # An entry stays at the front while it is tried.
        self._queue: deque[Leftover] = deque()
        self._stopped = Flag()
        # The loop runs only while there are entries.
        self._loop_ended = Flag()
        self._loop_ended.set()

    def add(self, leftover: Leftover) -> bool:
        """Returns whether it is taken. Either way, the caller gives the one warning."""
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
        """Returns whether none is left."""
        yield Wait(deadline, (self._loop_ended, self._stopped))
        return not self._queue

    def stop(self) -> None:
        """Leaves the remaining grants to their TTL."""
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
        """Returns whether Leasehold has given a definite answer."""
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
    """Whether the answer to a release, or to the repeat of an acquire, shows that all is freed."""
    return isinstance(error, LeaseholdError) and error.code in (*ENDED, *NOT_FREE)
