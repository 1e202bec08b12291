"""Several locks in one call are taken in one order, and held all or not at all."""

import asyncio

from proxy import Call, problem
from scene import HOUR_MS, ROOMY_TTL_MS, TTL, TTL_MS, Scene, scenario
from stage import Json, until

MOST_NAMES = 16


def three_names(s: Scene) -> list[str]:
    """They are sorted, and the scene's own resource is in the middle."""
    return [f"{s.home.name}/first", s.resource, f"{s.home.name}/third"]


@scenario
async def names_are_taken_once_each_in_the_order_of_their_utf8_bytes(s: Scene) -> None:
    proxy, client = await s.begin()
    outer = await client.ask("acquire", "outer", **s.ask(ttl_ms=HOUR_MS))
    # UTF-16 swaps the last two. A locale or a numeric order swaps others.
    endings = ["10", "9", "Z", "a", "a/b", "é", "\uff5e", "\U0001f512"]
    names = [f"{s.resource}/{ending}" for ending in endings]
    given = names[::-1] * 3
    granted = await client.ask(
        "acquire", resources=given, ttl_ms=HOUR_MS, wait_ms=HOUR_MS, holding=["outer"]
    )

    calls = proxy.answered("acquire")[1:]
    assert [call.body["resource"] for call in calls] == names
    assert len({call.body["request_id"] for call in calls}) == len(names)
    assert granted["tokens"] == {call.body["resource"]: call.answer["token"] for call in calls}
    held = {s.resource: outer["token"]}
    for call in calls:
        assert {it["resource"]: it["token"] for it in call.body["holding"]} == held
        held[call.body["resource"]] = call.answer["token"]

    await client.ask("release")
    for name in names:
        assert await s.ends(name) == ["released"]


@scenario
async def one_wait_covers_all_locks_and_the_rest_are_still_tried(s: Scene) -> None:
    async def a_second_late(call: Call) -> Json:
        await asyncio.sleep(1)
        return await call.forward()

    proxy, client = await s.begin()
    # A last try may ask for the shortest wait, so that its failure is a time-out.
    for wait_ms, most_left_ms in ((10_000, 9100), (500, 1)):
        proxy.next("acquire", a_second_late)
        await client.ask("acquire", resources=three_names(s), ttl_ms=HOUR_MS, wait_ms=wait_ms)
        assert proxy.seen("acquire")[-1].body.get("wait_ms", 0) <= most_left_ms
        await client.ask("release")


@scenario
async def a_lock_that_is_not_acquired_frees_the_others(s: Scene) -> None:
    _, client = await s.begin()
    first, _, third = names = three_names(s)
    await s.rival()
    client.tell("acquire", resources=names, ttl_ms=HOUR_MS)
    await client.hear(kind="not_acquired", code="held", holders=["rival"])
    await s.until_released(first)

    client.tell("acquire", "waits", resources=names, ttl_ms=HOUR_MS, wait_ms=500)
    await client.hear("waits", kind="not_acquired")
    await s.until_released(first, times=2)
    assert not await s.ends(third)


@scenario
async def a_cancel_or_a_deadline_frees_the_earlier_locks(s: Scene) -> None:
    _, client = await s.begin()
    first, _, third = names = three_names(s)
    request: Json = {"resources": names, "ttl_ms": HOUR_MS, "wait_ms": HOUR_MS}
    await s.rival()
    client.tell("acquire", **request)
    await s.until_in_line(1)
    client.tell("cancel")
    await client.hear(kind="cancelled")
    await s.until_released(first)

    client.tell("acquire", "hurried", **request, deadline_ms=1500)
    await client.hear("hurried", kind="cancelled")
    await s.until_released(first, times=2)
    await s.until_in_line(0)
    assert not await s.ends(third)


@scenario
async def the_loss_of_an_earlier_lock_fails_the_wait(s: Scene) -> None:
    proxy, client = await s.begin()
    rival = await s.rival()
    client.tell("acquire", resources=three_names(s), ttl_ms=TTL_MS, wait_ms=HOUR_MS)
    await s.until_in_line(1)
    await until("it renews while it waits", lambda: proxy.answered("renew"))
    await s.free(proxy.answered("acquire")[0].answer)
    # A client need not end its wait at the loss, but after this time it knows of it.
    await asyncio.sleep(TTL)
    await s.free(rival)
    await client.hear(kind="lost")
    await s.until_in_line(0, holders=0)
    assert "expired" not in await s.ends()


@scenario
async def the_loss_of_one_lock_is_the_loss_of_all(s: Scene) -> None:
    _, client = await s.begin()
    first, second, third = names = three_names(s)
    granted = await client.ask("acquire", resources=names, ttl_ms=ROOMY_TTL_MS)
    await s.free({"resource": second, "token": granted["tokens"][second]})
    await until("it reports the loss", lambda: client.losses)
    client.tell("release")
    await client.hear()
    await s.until_released(first)
    await s.until_released(third)


@scenario
async def a_release_that_fails_does_not_keep_the_other_locks(s: Scene) -> None:
    proxy, client = await s.begin()
    names = three_names(s)
    await client.ask("acquire", resources=names, ttl_ms=HOUR_MS, shared=True)
    assert {call.body["mode"] for call in proxy.seen("acquire")} == {"shared"}
    proxy.next("release", problem(403, "forbidden"))
    client.tell("release")
    await client.hear()
    names.remove(proxy.seen("release")[0].body["resource"])
    for name in names:
        await s.until_released(name)


@scenario
async def a_bad_list_is_refused_before_anything_is_sent(s: Scene) -> None:
    proxy, client = await s.begin()
    too_many = [f"{s.resource}/{number}" for number in range(MOST_NAMES + 1)]
    for names in ([], too_many):
        client.tell("acquire", resources=names, ttl_ms=HOUR_MS)
        assert str(MOST_NAMES) in (await client.hear(kind="invalid"))["detail"]
    client.tell("acquire", resources=three_names(s), ttl_ms=HOUR_MS, permits=2)
    assert "permits" in (await client.hear(kind="invalid"))["detail"].lower()
    assert not proxy.calls

    granted = await client.ask("acquire", resources=too_many[1:], ttl_ms=HOUR_MS, wait_ms=HOUR_MS)
    assert len(granted["tokens"]) == MOST_NAMES
