"""A semaphore admits its number of holders, and never turns into a plain shared lock."""

from proxy import Call
from scene import HOUR_MS, Scene, scenario
from stage import Json

MOST_PERMITS = 1024


@scenario
async def waiters_get_the_free_slot_in_order_and_do_not_poll(s: Scene) -> None:
    proxy, client = await s.begin()
    request = s.ask(ttl_ms=HOUR_MS, permits=2)
    assert (await client.ask("acquire", "a", **request))["slot"] == 0
    assert (await client.ask("acquire", "b", **request))["slot"] == 1
    client.tell("acquire", "tries", **request)
    await client.hear("tries", kind="not_acquired", code="held")
    client.tell("acquire", "gives up", **request, wait_ms=300)
    await client.hear("gives up", kind="not_acquired", code="wait_timeout")
    await s.until_in_line(0, holders=2)

    earlier = len(proxy.seen("acquire"))
    for place, id in enumerate("cd", start=1):
        client.tell("acquire", id, **request, wait_ms=HOUR_MS)
        await s.until_in_line(place, holders=2)
    await client.ask("release", "b")
    await client.hear("c", event="acquired", slot=1)
    assert not client.has_answered("d")
    await client.ask("release", "a")
    await client.hear("d", event="acquired", slot=0)
    sent = [(it.body["mode"], it.body["permits"]) for it in proxy.seen("acquire")[earlier:]]
    assert sent == [("shared", 2)] * 2


@scenario
async def the_permit_of_a_dead_worker_comes_back(s: Scene) -> None:
    _, client = await s.begin()
    await s.rival(mode="shared", permits=2)
    await client.ask("acquire", **s.ask(permits=2))
    await client.stop()
    assert (await s.rival(mode="shared", permits=2, wait_ms=30_000))["slot"] == 1
    assert sorted(await s.ends()) == ["expired", "held", "held"]


@scenario
async def a_wait_for_a_pool_that_the_caller_fills_is_refused(s: Scene) -> None:
    _, client = await s.begin()
    request = s.ask(ttl_ms=HOUR_MS, wait_ms=10_000, permits=2)
    await client.ask("acquire", "a", **request)
    await client.ask("acquire", "b", **request, holding=["a"])
    client.tell("acquire", "c", **request, holding=["a", "b"])
    await client.hear("c", kind="not_acquired", code="would_deadlock")


@scenario
async def bad_permits_are_refused_before_anything_is_sent(s: Scene) -> None:
    proxy, client = await s.begin()
    for permits in (0, MOST_PERMITS + 1):
        client.tell("acquire", **s.ask(permits=permits))
        detail = (await client.hear(kind="invalid"))["detail"]
        assert "permits" in detail.lower() and str(permits) in detail, detail
    assert not proxy.calls
    await client.ask("acquire", **s.ask(permits=MOST_PERMITS))


@scenario
async def a_grant_without_a_slot_of_the_pool_is_never_used(s: Scene) -> None:
    async def beyond_the_pool(call: Call) -> Json:
        return await call.forward() | {"slot": 2}

    async def strip_permits(call: Call) -> Json:
        if call.verb != "acquire":
            return await call.forward()
        body = {name: value for name, value in call.body.items() if name != "permits"}
        return {"status": 200} | await s.node.call("/v1/acquire-lock", **body)

    proxy = await s.proxy()
    client = await s.driver(proxy, TIMEOUT_MS=3000)
    request = s.ask(ttl_ms=HOUR_MS, permits=2)
    proxy.next("acquire", beyond_the_pool)
    client.tell("acquire", **request)
    answer = await client.hear()
    # A client may ask again, or conclude that its only server is not Leasehold.
    assert answer.get("slot") == 0 or answer.get("kind") == "unavailable", answer

    proxy.otherwise = strip_permits
    client.tell("acquire", "stripped", **request)
    await client.hear("stripped", kind="unavailable")
    assert all(call.body["permits"] == 2 for call in proxy.seen("acquire"))
