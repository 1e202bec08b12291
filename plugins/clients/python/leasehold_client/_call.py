"""The state that all attempts of one call share.

A *call* is one thing that the client wants from the service, such as an acquire. It consists of
*attempts*, each of which is an HTTP request or one operation in a *batch*, a request that carries
several calls. Times are seconds, and deadlines are on `boot`, a clock that never jumps.
"""

import math
from dataclasses import dataclass, field

from ._clock import boot
from ._connection import Connection, KeepsWaiting
from ._errors import Unavailable
from ._headers import Headers
from ._steps import Flag, Steps, Wait

# The shortest timeout of an attempt, so that one that starts just before the call's deadline still
# has time for a round trip.
ATTEMPT_MIN = 0.05
# The longest wait for a batch that is in flight. It is only a safety net, because the timeouts for
# connecting and for the response end a batch sooner.
BATCH_WAIT_MAX = 15.0


@dataclass(eq=False, repr=False)
class Call:
    """A call's deadline, headers and progress. Any thread may abort the call.

    It has no generated repr, which would show header values that may be secrets.
    """

    deadline: float = math.inf
    #: The headers that the application adds, such as a trace context or a gateway's key.
    headers: Headers = field(default_factory=dict)
    #: True for the requests of the loop that renews locks (see `_keeper.py`). They do not wait for
    #: a DNS lookup if an address is known.
    is_renewal: bool = False
    #: Whether its next request may travel in a batch with those of other calls.
    may_combine: bool = False
    #: Whether each attempt needs one of the limited *turns* that bound the connections of acquires
    #: (see `_turns.py`). False for an acquire that is repeated only in order to undo it.
    takes_turns: bool = False
    #: Whether the acquire needs no turn, because it may wait in the lock's queue for a long time.
    is_waiter: bool = False
    #: Set when the call's batch has ended, or the call has left the queue for batches unsent. None
    #: if the call was never queued for a batch.
    batch_ended: Flag | None = None
    #: Whether an attempt may have taken effect. A failed acquire must then be withdrawn.
    is_in_doubt: bool = False
    #: If set, the connection asks this function at a timeout whether to keep waiting.
    keeps_waiting: KeepsWaiting | None = None
    #: Whether the attempt has timed out and is kept open by `keeps_waiting`. The client has then
    #: counted the server as failed already, and must not do so again when the attempt ends.
    is_overdue: bool = False
    aborted: Flag = field(default_factory=Flag)
    _connection: Connection | None = None

    def limit(self, timeout: float) -> float:
        """Shortens a timeout to the time until the deadline, or to `ATTEMPT_MIN` at the least."""
        return min(timeout, max(self.deadline - boot(), ATTEMPT_MIN))

    def abort(self) -> None:
        self.aborted.set()
        self.hang_up()

    def check(self) -> None:
        """Raises Unavailable if the call was aborted."""
        # The message names only the shutdown, because after any other abort the application does
        # not get this error: the caller has been cancelled, or gets LockLost instead.
        if self.aborted.is_set:
            raise Unavailable("the client is shut down")

    def sleep_until(self, deadline: float, *flags: Flag) -> Steps[None]:
        """Waits for the deadline or one of the flags. Raises Unavailable if the call is aborted."""
        yield Wait(deadline, (self.aborted, *flags))
        self.check()

    def attach(self, connection: Connection) -> None:
        """Registers the connection of the present attempt, so that `hang_up` can end it."""
        self._connection = connection
        connection.keeps_waiting = self.keeps_waiting
        self.check()

    def detach(self) -> None:
        if self._connection:
            self._connection.keeps_waiting = None
        self._connection = None

    def hang_up(self) -> None:
        """Makes the present attempt time out at once. Unlike `abort`, it allows a retry."""
        if connection := self._connection:
            connection.hang_up()
