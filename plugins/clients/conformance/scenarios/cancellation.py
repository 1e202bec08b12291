"""A caller that gives up returns at once, and leaves nothing behind."""

import asyncio
import socket

from local_node import free_port
from proxy import (
    Call,
    Proxy,
    withhold_answer,
)
from scene import (
    HOUR_MS,
    Scene,
    scenario,
)
from stage import Driver, Json, until


@scenario
async def a_cancel_in_line_leaves_nothing(s: Scene) -> None:
    def has_left() -> bool:
        is_withdrawn = any("was" in call.answer for call in proxy.seen("withdraw"))
        return is_withdrawn or bool(proxy.answered("cancel-wait"))

    (proxy, client), _ = await s.begin(), await s.rival()
    client.tell("acquire", **s.ask(wait_ms=HOUR_MS))
    await s.until_in_line(1)
    client.tell("cancel")
    await client.hear(kind="cancelled")
    await until("it has left the line itself", has_left)
    await s.until_in_line(0, within=1)


@scenario
async def a_cancel_against_the_grant_leaves_nothing(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("acquire", withhold_answer)
    client.tell("acquire", **s.ask(ttl_ms=HOUR_MS, wait_ms=HOUR_MS))
    await s.until_in_line(0)
    client.tell("cancel")
    await client.hear(kind="cancelled")
    await s.until_in_line(0, holders=0, within=10)


async def give_up_on_a_grant(
    s: Scene, proxy: Proxy, client: Driver, kind: str, **more: object
) -> None:
    """The service grants the lock, and then nothing is answered until the call has returned.

    A client that cleans up before it returns does so in vain, and leaves the lock held.
    """
    has_returned = asyncio.Event()

    async def hold_back(call: Call) -> Json:
        await has_returned.wait()
        return await call.forward()

    async def has_sent_a_request() -> bool:
        client.tell("acquire", **s.ask(ttl_ms=HOUR_MS, **more))
        await client.hear(kind=kind)
        return bool(proxy.seen("acquire"))

    proxy.next("acquire", withhold_answer)
    proxy.otherwise = hold_back
    # A cold runtime on a busy machine can use up the time before it has sent anything.
    await until("it has sent a request", has_sent_a_request)
    has_returned.set()
    await s.until_cleaned_up(s.resource)


@scenario
async def a_deadline_does_not_wait_for_the_clean_up(s: Scene) -> None:
    proxy, client = await s.begin()
    await give_up_on_a_grant(s, proxy, client, "cancelled", wait_ms=10_000, deadline_ms=1500)


@scenario
async def a_time_out_does_not_wait_for_the_clean_up(s: Scene) -> None:
    proxy = await s.proxy()
    client = await s.driver(proxy, TIMEOUT_MS=2000)
    await give_up_on_a_grant(s, proxy, client, "unavailable")


@scenario
async def a_call_that_never_connected_needs_no_clean_up(s: Scene) -> None:
    port = free_port()
    client = await s.driver(LEASEHOLD_SERVER=f"http://127.0.0.1:{port}")
    client.tell("acquire", **s.ask(wait_ms=1000, deadline_ms=300))
    await client.hear(kind="cancelled")
    proxy = await s.proxy(listener=socket.create_server(("127.0.0.1", port)))
    # It waits for all clean-ups.
    assert (await client.ask("close", "close", timeout_ms=60_000))["freed"]
    assert not proxy.calls
