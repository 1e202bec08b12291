"""How long a lock stays: the longest hold, at-least, forks and shutdown."""

import asyncio
import time
from collections.abc import Awaitable

from proxy import BAD_GATEWAY, pass_on, withhold_answer
from scene import (
    HOUR_MS,
    ROOMY_TTL_MS,
    TTL_MS,
    Scene,
    scenario,
)
from stage import until


@scenario
async def the_longest_hold_ends_it(s: Scene) -> None:
    _, client = await s.begin()
    await client.ask("acquire", **s.ask(max_hold_ms=TTL_MS // 2))
    assert (await client.ask("state"))["remaining_ms"] <= TTL_MS // 2
    assert "token" in await s.rival(wait_ms=60_000)
    assert await client.state() == "lost"
    # A driver may release the lock before it writes the event.
    await until("it reports the loss", lambda: client.losses)


@scenario
async def a_run_keeps_the_lock_at_least_so_long_even_if_its_process_ends(s: Scene) -> None:
    _, client = await s.begin()
    for dies in (False, True):
        began = time.monotonic()
        for ran in (True, False):
            assert (
                await client.ask(
                    "once", **s.ask(ttl_ms=1000 if dies else HOUR_MS, at_least_ms=4000)
                )
            )["ran"] == ran
        if dies:
            await client.stop()
        await s.free(await s.rival(wait_ms=60_000))
        assert time.monotonic() - began >= 4


@scenario
async def a_delayed_try_runs_its_job_only_if_nobody_has_run_it_meanwhile(s: Scene) -> None:
    async def try_after_outage(outage: Awaitable[object]) -> bool:
        earlier = len(proxy.seen("acquire"))
        proxy.otherwise = BAD_GATEWAY
        client.tell("once", **s.ask(ttl_ms=HOUR_MS, at_least_ms=100))
        await until("it has begun to ask", lambda: len(proxy.seen("acquire")) > earlier)
        await outage
        await asyncio.sleep(1.5)
        proxy.otherwise = pass_on
        return bool((await client.hear(event="ran"))["ran"])

    async def run_elsewhere() -> None:
        await s.free(await s.rival(wait_ms=60_000))

    proxy = await s.proxy()
    client = await s.driver(proxy, TIMEOUT_MS=HOUR_MS)
    await run_elsewhere()
    # That run is long over when the first try begins.
    await asyncio.sleep(3)
    assert await try_after_outage(asyncio.sleep(0))
    await s.until_released(s.resource, times=2)
    assert not await try_after_outage(run_elsewhere())
    await s.until_released(s.resource, times=4)


@scenario
async def a_child_process_neither_renews_nor_releases(s: Scene) -> None:
    _, client = await s.begin()
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    client.tell("fork", resource=f"{s.resource}/child")
    forked = await client.hear()
    s.note = "the language has no fork" if forked["event"] == "unsupported" else ""
    assert s.note or forked["is_lost"]
    assert await client.state() == "held" and await s.ends() == ["held"]


@scenario
async def the_longest_hold_frees_the_lock_of_work_that_hangs(s: Scene) -> None:
    proxy, client = await s.begin()
    began = time.monotonic()
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS, max_hold_ms=1000, hangs=True))
    assert "token" in await s.rival(wait_ms=20_000)
    await until("it reports the loss", lambda: client.losses)
    assert proxy.seen("release")[0].at - began > 1.9, "the work had no second to end in"


@scenario
async def a_shutdown_ends_waits_and_frees_a_lock_when_its_work_ends(s: Scene) -> None:
    proxy, client = await s.begin()
    await client.ask("acquire", **s.ask(ttl_ms=ROOMY_TTL_MS, hangs=True))
    client.tell("acquire", "waiter", **s.ask(ttl_ms=HOUR_MS, wait_ms=HOUR_MS))
    await s.until_in_line(1)

    client.tell("close", "close", timeout_ms=60_000)
    await until("it tells the work", lambda: "a" in client.losses, within=20)
    assert await client.state() == "lost"
    await client.hear("waiter", kind="unavailable")
    client.tell("acquire", "late", **s.ask(resource=f"{s.resource}/late"))
    await client.hear("late", kind="unavailable")

    earlier = len(proxy.seen("renew"))
    await until("it still renews", lambda: len(proxy.seen("renew")) > earlier, within=20)
    await s.until_in_line(0)
    assert not proxy.seen("release") and not client.has_answered("close")
    client.tell("release")
    await client.hear("close", event="closed", freed=True)
    await client.stop()
    assert await s.ends() == ["released"]


@scenario
async def a_shutdown_leaves_hanging_work_and_at_least_to_the_ttl(s: Scene) -> None:
    proxy, client = await s.begin()
    job = f"{s.resource}/job"
    await client.ask("once", "job", **s.ask(resource=job, at_least_ms=600_000))
    await client.ask("acquire", **s.ask(hangs=True))
    assert not (await client.ask("close", "close", timeout_ms=200))["freed"]
    assert "token" in await s.rival(wait_ms=30_000), "it renews after the shutdown"
    assert not proxy.seen("release")
    assert await s.ends(job) == ["held"]


@scenario
async def a_shutdown_waits_for_the_clean_up_of_a_cancelled_call(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("acquire", withhold_answer)
    client.tell("acquire", **s.ask(ttl_ms=HOUR_MS, wait_ms=HOUR_MS))
    await s.until_in_line(0)
    client.tell("cancel")
    await client.hear(kind="cancelled")
    assert (await client.ask("close", "close", timeout_ms=60_000))["freed"]
    await client.stop()
    assert await s.is_cleaned_up()
