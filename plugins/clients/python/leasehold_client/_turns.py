"""Bounds the connections of the acquires that go alone. See "Turns" in docs/client-design.md.

The acquires stand in one line, and the first `TURNS_MAX` of the line have the turns. There is no
counter and no mutex, which an exception from a signal handler could leave wrong for good. The line
is changed only by single operations on a list, which are atomic.
"""

import contextlib
from functools import partial

from ._call import Call
from ._errors import Unavailable
from ._steps import Flag, Steps

# Far below the usual limit of 1,024 descriptors.
TURNS_MAX = 64
# Acquires that are sent with their waits can keep so many turns. The other turns always move.
WAITING_TURNS_MAX = 32


class Turns:
    def __init__(self) -> None:
        self._queue: list[Flag] = []

    def take(self, turn: Flag, call: Call) -> Steps[bool]:
        """Waits for the turn, and returns whether the acquire may be sent with its wait.

        `give_back` must follow, also if this raises an error.
        """
        # A signal can interrupt the caller's `give_back`, but the call is then aborted.
        call.aborted.listen(partial(self.give_back, turn))
        self._queue.append(turn)
        if turn not in self._queue[:TURNS_MAX]:
            yield from call.sleep_until(call.deadline, turn)
            if not turn.is_set:
                raise Unavailable("the request timed out behind other acquires of this client")
        return len(self._queue) <= WAITING_TURNS_MAX

    def give_back(self, turn: Flag) -> None:
        """It may be repeated."""
        with contextlib.suppress(ValueError):
            self._queue.remove(turn)
        # Waking only the last of these would miss a turn when two threads give theirs back at once.
        for other in self._queue[:TURNS_MAX]:
            if not other.is_set:
                other.set()
