"""Locks with fencing tokens from a Leasehold service. Times are seconds or timedeltas."""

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
