"""A program written against the Python client of release 0.4.0.

Never edit it: if it does not run, the client has broken its users.
It uses what that release added. `clients-0.3.0` uses the rest.
"""

import asyncio
import os
from collections.abc import Callable
from datetime import timedelta
from typing import TypeVar

from leasehold_client import (
    Client,
    Guard,
    Leader,
    LockLost,
    MultiGuard,
    MultiLock,
    NotAcquired,
    Unavailable,
    is_stale_token,
)
from leasehold_client.testing import FakeClient

HOUR = timedelta(hours=1)
MINUTE = timedelta(minutes=1)
E = TypeVar("E", bound=Exception)


def raised(kind: type[E], call: Callable[[], object]) -> E:
    try:
        call()
    except kind as error:
        return error
    raise AssertionError(f"{kind.__name__} was not raised")


def semaphore(billing: Client, reports: Client) -> None:
    pool = "python/pool"
    with billing.lock(pool, ttl=HOUR, permits=2) as first:
        second = reports.lock(pool, ttl=HOUR, permits=2).acquire()
        assert (first.slot, second.slot) == (0, 1)
        assert raised(NotAcquired, reports.lock(pool, permits=2).acquire).code == "held"
        second.release()


def several_locks(billing: Client, reports: Client) -> None:
    accounts: MultiLock = billing.lock_all(["python/b", "python/a"], ttl=HOUR, wait=MINUTE)
    held: MultiGuard
    with accounts as held:
        held.check()
        assert list(held) == ["python/a", "python/b"]
        assert held["python/a"].token < held["python/b"].token
        raised(NotAcquired, reports.lock_all(["python/0", "python/b"]).acquire)
    reports.lock_all(["python/0", "python/b"], ttl=HOUR).acquire().release()


def election(billing: Client, reports: Client) -> None:
    def schedule(term: Guard) -> str:
        leader: Leader | None = reports.leader("python/leader")
        assert leader is not None
        assert (leader.client_id, leader.token) == ("billing", term.token)
        return leader.metadata["zone"]

    assert billing.lead("python/leader", schedule, ttl=HOUR, metadata={"zone": "a"}) == "a"
    assert reports.leader("python/leader") is None


def deadlock(client: Client) -> None:
    outer = client.lock("python/outer", ttl=HOUR).acquire()
    inner = client.lock("python/outer", wait=MINUTE, holding=[outer])
    assert raised(NotAcquired, inner.acquire).code == "would_deadlock"
    outer.release()


def scheduled_job(billing: Client, reports: Client) -> None:
    @billing.lock("python/nightly", ttl=HOUR, at_least=10 * MINUTE)
    def report() -> str:
        return billing.current_guard().resource

    assert report() == "python/nightly"
    assert not reports.run_if_free("python/nightly", Guard.check, at_least=MINUTE)


async def with_asyncio() -> None:
    async with Client(client_id="worker") as client:

        async def schedule(term: Guard) -> bool:
            leader = await client.leader_async(term.resource)
            return leader is not None and leader.token == term.token

        assert await client.lead_async("python/async-leader", schedule, ttl=HOUR)
        assert await client.run_if_free_async("python/async-job", schedule, at_least=MINUTE)
        async with client.lock_all(["python/c", "python/d"], ttl=HOUR) as held:
            assert len(held) == 2
        guard = await client.lock("python/c", ttl=HOUR).acquire_async()
        await guard.release_async()
        assert await client.shutdown_async(timeout=MINUTE)


def stale_token() -> None:
    class DriverError(Exception):
        sqlstate = "LH001"

    assert is_stale_token(DriverError())
    assert not is_stale_token(ValueError("another error"))


def proxy() -> None:
    with Client(proxy=os.environ["DEAD_SERVER"], timeout=0.1) as cut_off:
        raised(Unavailable, cut_off.lock("python/a").acquire)


def fake() -> None:
    locks = FakeClient()
    locks.refuse("nightly")
    assert not locks.run_if_free("nightly", Guard.check, at_least=MINUTE)
    locks.refuse("nightly", Unavailable("down"))
    raised(Unavailable, locks.lock("nightly").acquire)
    locks.allow("nightly")

    guard = locks.lock("nightly").acquire()
    assert locks.held() == {"nightly"}
    locks.lose("nightly")
    raised(LockLost, guard.check)


def main() -> None:
    billing = Client(client_id="billing", timeout=MINUTE)
    with Client(client_id="reports") as reports:
        semaphore(billing, reports)
        several_locks(billing, reports)
        election(billing, reports)
        deadlock(billing)
        scheduled_job(billing, reports)
    assert billing.shutdown(timeout=MINUTE)
    raised(Unavailable, billing.lock("python/a").acquire)

    asyncio.run(with_asyncio())
    stale_token()
    proxy()
    fake()
    print("done")


if __name__ == "__main__":
    main()
