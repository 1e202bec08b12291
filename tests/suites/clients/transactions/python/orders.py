"""Takes the orders that ../workers.py describes."""

import sys
from collections.abc import Callable

from leasehold_client import Client, LockLost, is_stale_token
from leasehold_client.testing import FakeClient


def kind_of(error: Exception) -> str:
    if is_stale_token(error):
        return "stale"
    return "lost" if isinstance(error, LockLost) else "failed"


def serve(load_and_pay: Callable[[Client, int], None]) -> None:
    real = Client()
    for order in sys.stdin:
        tokens, *payments = order.split()
        locks = real if tokens == "real" else FakeClient(clock_tokens=tokens == "clock")
        try:
            for payment in payments:
                load_and_pay(locks, int(payment))
            print("outcome: paid", flush=True)
        except Exception as error:
            print(f"outcome: {kind_of(error)} {error!r}", flush=True)
