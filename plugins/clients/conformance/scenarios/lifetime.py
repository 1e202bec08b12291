"""How long a lock stays: the longest hold, forks and shutdown."""

import time

from proxy import withhold_answer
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
async def a_shutdown_leaves_hanging_work_to_the_ttl(s: Scene) -> None:
    proxy, client = await s.begin()
    await client.ask("acquire", **s.ask(hangs=True))
    assert not (await client.ask("close", "close", timeout_ms=200))["freed"]
    assert "token" in await s.rival(wait_ms=30_000), "it renews after the shutdown"
    assert not proxy.seen("release")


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
