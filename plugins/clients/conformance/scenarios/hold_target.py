"""A client sends its caller's hold target, and never passes a delay on as a result."""

import asyncio

from proxy import Call, Proxy, problem
from scene import HOUR_MS, Scene, needs_jobs, scenario
from stage import Driver, Json

TARGET_MS = 2500
# The service delays no request with a shorter wait.
DELAYED_WAIT_MS_MIN = 701
DELAY = problem(429, "shed", reason="holders_stalled", retry_after_ms=20)
UNKNOWN_FIELD = problem(
    400, "invalid_request", field="hold_target_ms", detail="`hold_target_ms` is not a field"
)


async def begin_with_targets(s: Scene) -> tuple[Proxy, Driver]:
    """Like `Scene.begin`. A node of 0.8.0 refuses a target, so the proxy then leaves it out."""

    async def without_target(call: Call) -> Json:
        if call.verb != "acquire":
            return await call.forward()
        left_out = ("hold_target_ms", "op", "timeout_ms")
        body = {name: value for name, value in call.body.items() if name not in left_out}
        return {"status": 200} | await s.node.call("/v1/acquire-lock", **body)

    proxy, client = await s.begin()
    if "token" not in await s.rival(resource=f"{s.resource}/probe", hold_target_ms=HOUR_MS):
        proxy.otherwise = without_target
    return proxy, client


def targets(proxy: Proxy) -> dict[str, int | None]:
    return {it.body["resource"]: it.body.get("hold_target_ms") for it in proxy.seen("acquire")}


@scenario
async def every_kind_of_acquire_sends_the_hold_target_if_it_is_set(s: Scene) -> None:
    proxy, client = await begin_with_targets(s)
    lock, permit, job, first, second, plain = (f"{s.resource}/{number}" for number in range(6))
    stated = {"ttl_ms": HOUR_MS, "wait_ms": 2000, "hold_target_ms": TARGET_MS}
    await client.ask("acquire", lock, resource=lock, **stated)
    await client.ask("acquire", permit, resource=permit, permits=2, **stated)
    await client.ask("once", job, resource=job, at_least_ms=0, **stated)
    await client.ask("acquire", first, resources=[first, second], **stated)
    limits = {"wait_ms": 2000, "max_hold_ms": HOUR_MS, "deadline_ms": HOUR_MS}
    await client.ask("acquire", plain, resource=plain, ttl_ms=HOUR_MS, **limits)
    expected = dict.fromkeys([lock, permit, job, first, second], TARGET_MS)
    assert targets(proxy) == expected | {plain: None}


@scenario
@needs_jobs  # A node without jobs has no hold targets either.
async def a_hold_target_out_of_range_is_an_invalid_argument(s: Scene) -> None:
    _, client = await s.begin()
    for wrong_ms in (49, HOUR_MS + 1):
        client.tell("acquire", **s.ask(hold_target_ms=wrong_ms))
        assert "target" in (await client.hear(kind="invalid"))["detail"].lower()


@scenario
async def an_older_nodes_refusal_of_the_hold_target_is_passed_on(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("acquire", UNKNOWN_FIELD)
    client.tell("acquire", **s.ask(wait_ms=HOUR_MS, hold_target_ms=TARGET_MS))
    assert "hold_target_ms" in (await client.hear(kind="invalid"))["detail"]
    assert len(proxy.seen("acquire")) == 1


async def check_retries(s: Scene, proxy: Proxy, client: Driver, **more: object) -> None:
    """The caller must get its lock, although the proxy's next rules delay the acquire."""
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS, hold_target_ms=TARGET_MS, **more))
    assert not proxy.rules["acquire"]
    for call in proxy.seen("acquire"):
        assert call.body["wait_ms"] > 0, "the service would refuse a request without a wait"
        assert call.body["hold_target_ms"] == TARGET_MS
    await client.ask("release")


@scenario
async def a_delay_is_retried_with_a_wait_and_the_same_target(s: Scene) -> None:
    proxy, client = await begin_with_targets(s)
    # Only the last part of a wait has `shed_early`, so the service may delay an earlier part.
    for more in ({}, {"deadline_ms": 20_000}, {"shed_early": True}):
        proxy.next("acquire", DELAY, 2)
        await check_retries(s, proxy, client, wait_ms=HOUR_MS, **more)


@scenario
async def a_delay_that_arrives_after_the_wait_is_retried_too(s: Scene) -> None:
    async def delay_late(call: Call) -> Json | None:
        await asyncio.sleep(call.body["wait_ms"] / 1000)
        return await DELAY(call)

    proxy, client = await begin_with_targets(s)
    proxy.next("acquire", delay_late)
    await check_retries(s, proxy, client, wait_ms=DELAYED_WAIT_MS_MIN)
