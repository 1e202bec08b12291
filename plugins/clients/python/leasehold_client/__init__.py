"""Locks with fencing tokens from a Leasehold service. Times are seconds or timedeltas."""

from ._client import Client
from ._errors import Denied, LeaseholdError, LockLost, NotAcquired, Unavailable
from ._guard import Guard
from ._lock import Lock

__all__ = [
    "Client",
    "Denied",
    "Guard",
    "LeaseholdError",
    "Lock",
    "LockLost",
    "NotAcquired",
    "Unavailable",
]
