"""A program written against the Python client of release 0.5.0.

Never edit it: if it does not run, the client has broken its users.
It uses what that release added. The programs of earlier releases use the rest.
"""

import asyncio
from collections.abc import Callable
from contextvars import ContextVar
from datetime import timedelta
from typing import TypeVar

from leasehold_client import Client, Guard, NotAcquired, Reentered, is_stale_token

HOUR = timedelta(hours=1)
MINUTE = timedelta(minutes=1)
TRACE_ID = "4bf92f3577b34da6a3ce929d0e0e4736"
TRACEPARENT = f"00-{TRACE_ID}-00f067aa0ba902b7-01"
CURRENT_TRACE: ContextVar[str] = ContextVar("trace")
E = TypeVar("E", bound=Exception)


def raised(kind: type[E], call: Callable[[], object]) -> E:
    try:
        call()
    except kind as error:
        return error
    raise AssertionError(f"{kind.__name__} was not raised")


def inject(headers: dict[str, str]) -> None:
    if trace := CURRENT_TRACE.get(None):
        headers["traceparent"] = trace


def extra_headers(holder: Client) -> None:
    """A refusal names the trace that the service has received."""
    with (
        holder.lock("python/traced", ttl=HOUR),
        Client(headers={"traceparent": TRACEPARENT}) as fixed,
        Client(headers=inject) as traced,
    ):
        CURRENT_TRACE.set(TRACEPARENT)
        for client in [fixed, traced]:
            refusal = raised(NotAcquired, client.lock("python/traced").acquire)
            assert refusal.problem["trace_id"] == TRACE_ID
    raised(ValueError, lambda: Client(headers={"Authorization": "Bearer mine"}))


def inside_its_own_lock(client: Client) -> None:
    lock = client.lock("python/nightly", ttl=HOUR)
    with lock:
        refusal: NotAcquired = raised(Reentered, lock.__enter__)
        assert refusal.code == "held"
        assert not client.run_if_free("python/nightly", Guard.check, at_least=MINUTE, wait=MINUTE)


async def current_guard(client: Client) -> None:
    async def in_a_task() -> Guard:
        return client.current_guard()

    async with client.lock("python/block", ttl=HOUR) as guard:
        assert await asyncio.create_task(in_a_task()) is guard
        assert await asyncio.to_thread(client.current_guard) is guard


def stale_token() -> None:
    class DriverError(Exception):
        sqlstate = "LH001"

    assert is_stale_token(ExceptionGroup("writes", [ValueError(), DriverError()]))
    assert not is_stale_token(ExceptionGroup("writes", [ValueError()]))


def main() -> None:
    with Client(client_id="billing") as billing:
        extra_headers(billing)
        inside_its_own_lock(billing)
        asyncio.run(current_guard(billing))
    stale_token()
    print("done")


if __name__ == "__main__":
    main()
