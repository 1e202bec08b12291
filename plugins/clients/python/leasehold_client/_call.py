"""What the attempts of one call share."""

import math
from dataclasses import dataclass, field

from ._clock import boot
from ._connection import Connection, KeepsWaiting
from ._errors import Unavailable
from ._headers import Headers
from ._steps import Flag, Steps, Wait

# Even the last attempt before the deadline gets the time for a round trip.
ATTEMPT_MIN = 0.05
# The time-outs of a batch and of its connection end it sooner than this.
BATCH_WAIT_MAX = 15.0


@dataclass(eq=False, repr=False)
class Call:
    """Another thread may abort it. It has no repr, which would show the values of its headers."""

    deadline: float = math.inf
    #: The application's own.
    headers: Headers = field(default_factory=dict)
    is_renewal: bool = False
    #: Whether its next request may travel in a batch with those of other calls.
    may_combine: bool = False
    #: True for an application's acquire, but not for the acquire that a withdrawal repeats.
    takes_turns: bool = False
    #: Whether it may wait in the service's queue, on a connection of its own, without a turn.
    is_waiter: bool = False
    #: It is set when its batch can no longer take effect for this call.
    batch_ended: Flag | None = None
    #: Whether an attempt may have taken effect.
    is_in_doubt: bool = False
    #: Lets its connections wait beyond their time-outs.
    keeps_waiting: KeepsWaiting | None = None
    #: Whether such a time-out has passed. The server has been left for it then.
    is_overdue: bool = False
    aborted: Flag = field(default_factory=Flag)
    _connection: Connection | None = None

    def limit(self, timeout: float) -> float:
        """Shortens a time-out to what the deadline leaves."""
        return min(timeout, max(self.deadline - boot(), ATTEMPT_MIN))

    def abort(self) -> None:
        self.aborted.set()
        self.hang_up()

    def check(self) -> None:
        # A caller that has cancelled is gone, so this error is seen only after a shutdown.
        if self.aborted.is_set:
            raise Unavailable("the client is shut down")

    def sleep_until(self, deadline: float, *flags: Flag) -> Steps[None]:
        yield Wait(deadline, (self.aborted, *flags))
        self.check()

    def attach(self, connection: Connection) -> None:
        self._connection = connection
        connection.keeps_waiting = self.keeps_waiting
        self.check()

    def detach(self) -> None:
        if self._connection:
            self._connection.keeps_waiting = None
        self._connection = None

    def hang_up(self) -> None:
        """Ends the present attempt."""
        if connection := self._connection:
            connection.hang_up()
