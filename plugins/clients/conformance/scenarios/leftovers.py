"""What an outage has kept a client from freeing is freed when the outage ends."""

import asyncio

from proxy import BAD_GATEWAY, Call, page, pass_on, problem
from scene import HOUR_MS, Scene, scenario
from stage import Json, until

# Longer than the time that any client gives to a release or a clean-up in one go.
OUTAGE = 13
# Backoff sends some hundreds of requests during the outage, and a busy loop many thousands.
MOST_TRIES_IN_THE_OUTAGE = 1500
NOT_FOUND = page(404, "<h1>Not Found</h1>")


@scenario
async def every_kind_of_grant_is_freed_after_an_outage(s: Scene) -> None:
    async def begin_outage(call: Call) -> Json | None:
        await call.forward()
        proxy.otherwise = BAD_GATEWAY
        return await BAD_GATEWAY(call)

    proxy = await s.proxy()
    client = await s.driver(proxy, TIMEOUT_MS=10_000)
    kinds = ("exclusive", "shared", "first", "second", "hung", "unanswered")
    names = {kind: f"{s.resource}/{kind}" for kind in kinds}

    def request(kind: str, **more: object) -> Json:
        return s.ask(resource=names[kind], ttl_ms=HOUR_MS, **more)

    await client.ask("acquire", "exclusive", **request("exclusive"))
    await client.ask("acquire", "shared", **request("shared", shared=True))
    several = [names["first"], names["second"]]
    await client.ask("acquire", "several", resources=several, ttl_ms=HOUR_MS)
    await client.ask("acquire", "hung", **request("hung", max_hold_ms=1000, hangs=True))
    proxy.next("acquire", begin_outage)
    client.tell("acquire", "unanswered", **request("unanswered"))
    await until("the outage has begun", lambda: proxy.otherwise is BAD_GATEWAY)
    for id in ("exclusive", "shared", "several"):
        client.tell("release", id)

    await client.hear("unanswered", kind="unavailable")
    await asyncio.sleep(OUTAGE)
    assert len(proxy.calls) < MOST_TRIES_IN_THE_OUTAGE
    proxy.otherwise = pass_on
    await s.until_cleaned_up(names.pop("unanswered"))
    for name in names.values():
        await s.until_released(name)
    client.tell("release", "hung")
    assert (await client.ask("close", "close", timeout_ms=60_000))["freed"]


@scenario
async def a_shutdown_waits_for_a_release_that_has_failed(s: Scene) -> None:
    proxy, client = await s.begin()
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    proxy.otherwise = NOT_FOUND
    client.tell("release")
    await client.hear()

    client.tell("close", "close", timeout_ms=60_000)
    earlier = len(proxy.seen("release"))
    await until("it still tries", lambda: len(proxy.seen("release")) > earlier + 1, within=20)
    assert not client.has_answered("close")
    proxy.otherwise = pass_on
    await client.hear("close", event="closed", freed=True)
    await client.stop()
    assert await s.ends() == ["released"]


@scenario
async def a_shutdown_tells_of_a_release_that_still_fails(s: Scene) -> None:
    proxy, client = await s.begin()
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    proxy.otherwise = NOT_FOUND
    client.tell("release")
    await client.hear()
    assert not (await client.ask("close", "close", timeout_ms=200))["freed"]


@scenario
async def a_shutdown_does_not_wait_for_an_address_that_was_always_wrong(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.otherwise = NOT_FOUND
    client.tell("acquire", **s.ask())
    await client.hear(kind="unavailable")
    await client.ask("close", "close", timeout_ms=HOUR_MS)


@scenario
async def a_release_that_is_refused_is_not_repeated(s: Scene) -> None:
    proxy, client = await s.begin()
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    proxy.next("release", problem(403, "forbidden"))
    client.tell("release")
    await client.hear()
    # It would wait for a repeat.
    await client.ask("close", "close", timeout_ms=60_000)
    assert await s.ends() == ["held"]
