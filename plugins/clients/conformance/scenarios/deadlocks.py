"""A wait that can never end is refused, and no other is."""

import asyncio

from scene import (
    HOUR_MS,
    Scene,
    scenario,
)


@scenario
async def readers_share_a_lock(s: Scene) -> None:
    _, client = await s.begin()
    for id in "ab":
        assert (await client.ask("acquire", id, **s.ask(shared=True)))["headers"][
            "Fencing-Mode"
        ] == "shared"
    assert (await s.rival())["code"] == "held"


@scenario
async def a_wait_that_closes_a_cycle_is_refused(s: Scene) -> None:
    _, client = await s.begin()
    other = f"{s.resource}/other"
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    holding = [{"resource": other, "token": (await s.rival(resource=other))["token"]}]
    rival = asyncio.create_task(s.rival(wait_ms=60_000, holding=holding))
    s.exits.callback(rival.cancel)
    await s.until_in_line(1)
    client.tell("acquire", "b", **s.ask(resource=other, wait_ms=10_000, holding=["a"]))
    await client.hear("b", kind="not_acquired", code="would_deadlock")
    await client.ask("release")
    assert "token" in await rival


@scenario
async def a_lock_inside_itself_is_refused_with_the_reason(s: Scene) -> None:
    _, client = await s.begin()
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    client.tell("acquire", "waits", **s.ask(wait_ms=10_000, holding=["a"]))
    refusal = await client.hear("waits", kind="not_acquired", code="would_deadlock")
    assert "reentrant" in refusal["detail"]

    holders = [it["client_id"] for it in (await s.lock())["holders"]]
    client.tell("acquire", "tries", **s.ask(holding=["a"]))
    refusal = await client.hear("tries", kind="not_acquired", code="held", holders=holders)
    assert "reentrant" in refusal["detail"]
    for wait_ms in (0, 10_000):
        job = s.ask(at_least_ms=0, wait_ms=wait_ms, holding=["a"])
        assert not (await client.ask("once", "job", **job))["ran"]
    assert await s.ends() == ["held"]


@scenario
async def an_innocent_caller_is_never_refused(s: Scene) -> None:
    proxy, client = await s.begin()
    request = s.ask(ttl_ms=HOUR_MS, wait_ms=HOUR_MS)
    await client.ask("acquire", **request)
    client.tell("acquire", "reader", **request, shared=True)
    await s.until_in_line(1)
    assert not any(call.body.get("holding") for call in proxy.calls)
    await client.ask("release")
    await client.hear("reader", event="acquired")
    await client.ask("acquire", "inner reader", **request, shared=True, holding=["reader"])
