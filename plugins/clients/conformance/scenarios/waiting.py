"""A wait keeps its place, and ends only for a reason."""

import asyncio
import itertools
import time

from proxy import (
    BAD_GATEWAY,
    problem,
)
from scene import (
    HOUR_MS,
    TTL_MS,
    Scene,
    scenario,
)
from stage import until


@scenario
async def a_wait_of_several_parts_keeps_its_place(s: Scene) -> None:
    (proxy, client), first = await s.begin(), await s.rival()
    client.tell("acquire", **s.ask(wait_ms=HOUR_MS))
    await s.until_in_line(1)
    second = asyncio.create_task(s.rival(wait_ms=60_000))
    await until("a second part", lambda: len(proxy.seen("acquire")) > 1)
    assert proxy.seen("acquire")[0].body["wait_ms"] < 30_000, "a proxy would cut it"
    # Longer than the claim window, after which a place that was not taken up again is gone.
    await asyncio.sleep(2.5)
    await s.free(first)
    await client.hear(event="acquired")
    assert (await client.ask("state"))["remaining_ms"] <= TTL_MS
    await client.ask("release")
    assert "token" in await second


@scenario
async def a_page_of_a_proxy_is_retried_and_retry_after_is_obeyed(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("acquire", BAD_GATEWAY)
    proxy.next("acquire", problem(429, "shed", retry_after_ms=700))
    proxy.next("acquire", problem(503, "overloaded", retry_after_ms=700))
    await client.ask("acquire", **s.ask(wait_ms=20_000))
    calls = proxy.seen("acquire")
    assert [later.at - call.at >= 0.7 for call, later in itertools.pairwise(calls)][1:] == [
        True,
        True,
    ]
    assert len({call.body["request_id"] for call in calls}) == 1


@scenario
async def a_shed_wait_is_retried_to_its_end_unless_it_sheds_early(s: Scene) -> None:
    proxy, client = await s.begin()
    request = s.ask(ttl_ms=HOUR_MS)
    proxy.next("acquire", problem(429, "shed", retry_after_ms=20), 4)
    await client.ask("acquire", **request, wait_ms=HOUR_MS)
    await client.ask("release")

    proxy.next("acquire", problem(429, "shed", retry_after_ms=HOUR_MS))
    began = time.monotonic()
    granted = await client.ask("acquire", "last try", **request, wait_ms=2000)
    assert granted["at"] - began > 1, "it has ignored the advice"
    await client.ask("release", "last try")

    proxy.next("acquire", problem(429, "shed", retry_after_ms=20))
    client.tell("acquire", "early", **request, wait_ms=HOUR_MS, shed_early=True)
    await client.hear("early", kind="not_acquired", code="shed")
