"""Locks with fencing tokens from a Leasehold service. Times are in seconds."""

from ._client import Client, Lock
from ._errors import Denied, LeaseholdError, LockLost, NotAcquired, Unavailable
from ._guard import Guard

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
