"""What the attempts of one call share."""

import math

from ._clock import boot
from ._connection import Connection, KeepsWaiting
from ._errors import Unavailable
from ._headers import Headers
from ._steps import Flag, Steps, Wait

# Even the last attempt before the deadline gets the time for a round trip.
ATTEMPT_MIN = 0.05
# The time-outs of a batch and of its connection end it sooner than this.
BATCH_WAIT_MAX = 15.0


class Call:
    """Another thread may abort it."""

    def __init__(
        self,
        deadline: float = math.inf,
        headers: Headers | None = None,
        *,
        is_renewal: bool = False,
        may_combine: bool = False,
        takes_turns: bool = False,
    ) -> None:
        self.deadline = deadline
        #: The application's own.
        self.headers = headers or {}
        self.is_renewal = is_renewal
        #: Whether its next request may travel in a batch with those of other calls.
        self.may_combine = may_combine
        #: True for an application's acquire, but not for the acquire that a withdrawal repeats.
        self.takes_turns = takes_turns
        #: Whether it may wait in the service's queue, on a connection of its own, without a turn.
        self.is_waiter = False
        #: It is set when its batch can no longer take effect for this call.
        self.batch_ended: Flag | None = None
        #: Whether an attempt may have taken effect.
        self.is_in_doubt = False
        #: Lets its connections wait beyond their time-outs.
        self.keeps_waiting: KeepsWaiting | None = None
        #: Whether such a time-out has passed. The server has been left for it then.
        self.is_overdue = False
        self.aborted = Flag()
        self._connection: Connection | None = None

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
