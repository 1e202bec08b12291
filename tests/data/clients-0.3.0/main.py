"""A program written against the Python client of release 0.3.0.

Never edit it: if it does not run, the client has broken its users.
"""

import asyncio
import os
import queue
import ssl
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from leasehold_client import (
    Client,
    Denied,
    Guard,
    LeaseholdError,
    Lock,
    LockLost,
    NotAcquired,
    Unavailable,
)

HOUR = 3600
E = TypeVar("E", bound=Exception)


def raised(kind: type[E], call: Callable[[], object]) -> E:
    try:
        call()
    except kind as error:
        return error
    raise AssertionError(f"no {kind.__name__} was raised")


def exclusive(billing: Client, reports: Client) -> None:
    request: Lock = billing.lock(
        "python/invoice", ttl=HOUR, wait=60, shed_early=True, metadata={"job": "7"}
    )
    with request as guard:
        guard.check()
        assert (guard.resource, guard.state) == ("python/invoice", "held")
        assert guard.remaining > 0
        assert guard.headers["Fencing-Token"] == str(guard.token)
        held = raised(NotAcquired, reports.lock("python/invoice").acquire)
        assert (held.code, held.holders) == ("held", ["billing"])
        assert held.problem["status"] == 409
    raised(LockLost, guard.check)

    successor: Guard = reports.lock("python/invoice", ttl=HOUR).acquire()
    assert successor.token > guard.token
    successor.release()


async def shared(billing: Client, reports: Client) -> None:
    async with billing.lock("python/ledger", ttl=HOUR, shared=True):
        async with reports.lock("python/ledger", ttl=HOUR, shared=True) as guard:
            assert guard.shared


def scheduled_job(billing: Client, reports: Client) -> None:
    assert billing.run_if_free("python/nightly", Guard.check, at_least=600, ttl=HOUR)
    assert not reports.run_if_free("python/nightly", Guard.check, at_least=600)


def loss(client: Client) -> None:
    guard = client.lock("python/brief", ttl=HOUR, max_hold=0.2).acquire()
    losses: queue.Queue[LockLost] = queue.Queue()
    guard.on_lost(losses.put)
    assert guard.wait_lost(timeout=HOUR)
    assert isinstance(losses.get(), LeaseholdError)
    assert guard.state == "lost"
    raised(LockLost, guard.release)


def refusals(client: Client) -> None:
    denied = raised(Denied, client.lock("outside/1").acquire)
    assert (denied.code, denied.retry_after) == ("forbidden", 0)
    raised(ValueError, lambda: client.lock("python/invoice", wait=-1))
    cut_off = Client(os.environ["DEAD_SERVER"], tls=ssl.create_default_context(), timeout=0.1)
    raised(Unavailable, cut_off.lock("python/invoice").acquire)


def main() -> None:
    secret_file = Path(os.environ["LEASEHOLD_CREDENTIAL_FILE"])
    billing = Client(
        [os.environ["LEASEHOLD_SERVER"]],
        client_id="billing",
        credential_file=secret_file,
        ca_file=os.environ["LEASEHOLD_SERVER_CA"],
        timeout=60,
    )
    reports = Client(client_id="reports", credential=secret_file.read_text())
    exclusive(billing, reports)
    asyncio.run(shared(billing, reports))
    scheduled_job(billing, reports)
    loss(Client())
    refusals(billing)
    billing.close()
    print("done")


main()
