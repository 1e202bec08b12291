"""The client of Leasehold, a lock service whose locks come with fencing tokens.

Begin with `Client`. `Client.lock` returns a `Lock`, and acquiring that gives a `Guard`, which has
the token and tells whether the lock is still held. All times are seconds or timedeltas.
"""

from ._client import Client
from ._errors import Denied, LeaseholdError, LockLost, NotAcquired, Reentered, Unavailable
from ._guard import Guard
from ._lock import Lock
from ._multi_lock import MultiGuard, MultiLock
from ._requests import Leader
from ._stale import is_stale_token

__all__ = [
    "Client",
    "Denied",
    "Guard",
    "Leader",
    "LeaseholdError",
    "Lock",
    "LockLost",
    "MultiGuard",
    "MultiLock",
    "NotAcquired",
    "Reentered",
    "Unavailable",
    "is_stale_token",
]
