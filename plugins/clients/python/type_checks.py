"""Tests the client's type annotations. `mypy --strict` checks this file, and nothing runs it.

A plain line must be accepted. A line with an `ignore` comment must be refused, because mypy reports
each such comment that hides no error.
"""

from collections.abc import Callable
from datetime import date, timedelta

from leasehold_client import Client, Guard


def a_permit_has_a_slot(locks: Client, render: Callable[[int], None]) -> None:
    with locks.lock("gpu/pool", permits=4) as permit:
        render(permit.slot)
        permit.slot.upper()  # type: ignore[union-attr]


def options_are_checked(locks: Client) -> None:
    locks.lock_all(["a"], ttl=3, wait=timedelta(minutes=1), at_least=1)
    locks.lock_all(["a"], tll=3)  # type: ignore[call-arg]
    locks.lock_all(["a"], wait="x")  # type: ignore[arg-type]
    locks.lock_all(["a"], permits=2)  # type: ignore[arg-type]
    locks.run_if_free("a", Guard.check, at_least=1, permits=2, metadata={"job": "a"})
    locks.run_if_free("a", Guard.check, at_least=1, tll=3)  # type: ignore[call-arg]
    locks.run_if_free("a", Guard.check, at_least=1, wait="x")  # type: ignore[arg-type]
    locks.run_if_free("a", Guard.fail, period="2027-01", until_success=True, alert_after=3600)
    locks.run_if_free("a", Guard.check, period=date.today())  # type: ignore[arg-type]


async def options_are_checked_with_asyncio(locks: Client) -> None:
    await locks.run_if_free_async("a", Guard.release_async, at_least=1, ttl=3)
    await locks.run_if_free_async("a", Guard.release_async, at_least=1, tll=3)  # type: ignore[call-arg]
