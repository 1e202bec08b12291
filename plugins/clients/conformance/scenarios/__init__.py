"""What every client must do. The proxy's log and the service judge, not the client's word alone.

A scenario sleeps only where the passing of a TTL is what it tests.
"""

from importlib import import_module

# Those that take longest come first, so that the others run beside them.
SUBJECTS = [
    "waiting",
    "leftovers",
    "footprint",
    "gateways",
    "slowness",
    "validity",
    "connections",
    "dns",
    "sockets",
    "election",
    "several",
    "combining",
    "bursts",
    "semaphores",
    "jobs",
    "hold_target",
    "answers",
    "deadlocks",
    "withdrawal",
    "cancellation",
    "lifetime",
    "security",
    "logs",
    "tracing",
    "failover",
    "transfers",
    "pool",
]


def load() -> None:
    for subject in SUBJECTS:
        import_module(f"{__name__}.{subject}")
