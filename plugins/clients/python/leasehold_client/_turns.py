"""Limits concurrent acquire requests, so that a burst cannot use up the file descriptors.

An acquire needs a *turn* for each HTTP request of its own, and gives it back when that request
ends. The acquires form one queue, in which a `Flag` stands for each, and the first `TURNS_MAX` of
the queue have the turns. The transport exempts acquires that are known to wait for a held lock. See
also "Turns" in docs/client-design.md.

There is no counter and no mutex, which an exception from a signal handler could leave wrong for
good. The queue is changed only by single operations on a list, which are atomic.
"""

import contextlib
from functools import partial

from ._call import Call
from ._errors import Unavailable
from ._steps import Flag, Steps

# Each turn can take a connection. This is far below the usual limit of 1,024 file descriptors.
TURNS_MAX = 64
# An acquire may ask the service to wait for its lock only while at most this many turns are taken.
# Such a request can keep its turn for a long time, and the other turns must stay available for
# acquires that are answered at once.
WAITING_TURNS_MAX = 32


class Turns:
    def __init__(self) -> None:
        self._queue: list[Flag] = []

    def take(self, turn: Flag, call: Call) -> Steps[bool]:
        """Waits for a turn, and returns whether the request may ask to wait for its lock.

        `turn` is a new flag that identifies the acquire. `give_back` must follow, even if this
        raises an error. The result is a generator that yields while it waits (see `_steps.py`).
        """
        # An exception from a signal handler can skip the caller's `give_back`. The call is then
        # aborted, so this listener keeps the turn from being lost for ever.
        call.aborted.listen(partial(self.give_back, turn))
        self._queue.append(turn)
        if turn not in self._queue[:TURNS_MAX]:
            yield from call.sleep_until(call.deadline, turn)
            if not turn.is_set:
                raise Unavailable("the request timed out behind other acquires of this client")
        return len(self._queue) <= WAITING_TURNS_MAX

    def give_back(self, turn: Flag) -> None:
        """Leaves the queue, and wakes the acquires that now have a turn. It is safe to repeat."""
        with contextlib.suppress(ValueError):
            self._queue.remove(turn)
        # We check all acquires that have a turn. If we woke only the last of them, one would be
        # missed when two threads give their turns back at once.
        for other in self._queue[:TURNS_MAX]:
            if not other.is_set:
                other.set()
