"""A lock is renewed, and known to be lost before it passes on."""

import asyncio
import signal
import time

from proxy import (
    BAD_GATEWAY,
    Call,
    problem,
    swallow,
)
from scene import (
    HOUR_MS,
    ROOMY_TTL,
    ROOMY_TTL_MS,
    TTL,
    TTL_MS,
    Scene,
    needs_namespaces,
    scenario,
)
from stage import Json, header, until


@scenario
async def a_lock_is_renewed_and_released_once(s: Scene) -> None:
    proxy, client = await s.begin()
    await client.ask("acquire", **s.ask())
    await asyncio.sleep(3 * TTL)
    assert await client.state() != "lost" and (await s.rival())["code"] == "held"
    # Just after a renewal, no other is under way that could arrive behind the release.
    earlier = len(proxy.seen("renew"))
    await until("the next renewal", lambda: len(proxy.seen("renew")) > earlier)
    await client.ask("release")
    await client.ask("release")
    assert await s.ends() == ["released"]
    renewals = len(proxy.seen("renew"))
    await asyncio.sleep(TTL / 2)
    assert await client.state() == "lost" and not client.losses
    assert len(proxy.seen("release")) == 1
    assert len(proxy.seen("renew")) == renewals, "it renews after the release"
    assert 3 <= renewals <= 20
    assert all(header(call.head, "leasehold-timeout-ms") for call in proxy.calls), (
        "the gate needs a deadline"
    )


@scenario
async def the_time_left_counts_from_the_sending(s: Scene) -> None:
    async def late(call: Call) -> Json:
        return await asyncio.sleep(1.5, await call.forward())

    proxy, client = await s.begin()
    proxy.next("acquire", late)
    proxy.next("renew", swallow, 100)
    await client.ask("acquire", **s.ask(ttl_ms=10_000))
    assert 0 < (await client.ask("state"))["remaining_ms"] <= 8500


@scenario
async def a_grant_that_comes_after_its_validity_is_never_handed_out(s: Scene) -> None:
    async def void(call: Call) -> Json:
        return await call.forward() | {"valid_for_ms": 0, "remaining_ms": 0}

    proxy, client = await s.begin()
    proxy.next("acquire", void)
    await client.ask("acquire", **s.ask())
    assert await client.state() == "held" and await s.ends() == ["held"]


@scenario
async def a_grant_that_a_long_wait_has_shortened_is_asked_for_again(s: Scene) -> None:
    async def as_after_a_long_wait(call: Call) -> Json:
        await asyncio.sleep(TTL * 1.1)
        grant = await call.forward()
        waited_ms = int((time.monotonic() - call.at) * 1000)
        return grant | {"valid_for_ms": waited_ms + TTL_MS // 2, "remaining_ms": TTL_MS // 2}

    proxy, client = await s.begin()
    proxy.next("acquire", as_after_a_long_wait)
    await client.ask("acquire", **s.ask(wait_ms=20_000))
    assert len(proxy.answered("acquire")) + len(proxy.answered("renew")) > 1, "it has begun to work"
    assert await client.state() == "held" and await s.ends() == ["held"]


@scenario
async def a_grant_that_a_slow_network_has_shortened_is_handed_out(s: Scene) -> None:
    async def late(call: Call) -> Json:
        return await asyncio.sleep(ROOMY_TTL * 0.45, await call.forward())

    proxy, client = await s.begin()
    proxy.next("acquire", late, 1000)
    await client.ask("acquire", **s.ask(ttl_ms=ROOMY_TTL_MS, wait_ms=20_000))
    assert await s.ends() == ["held"]


@scenario
async def a_failed_renewal_makes_it_uncertain_until_one_succeeds(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("renew", BAD_GATEWAY, 1000)
    await client.ask("acquire", **s.ask(ttl_ms=2 * TTL_MS))
    for wanted in ("uncertain", "held"):

        async def has_state(wanted: str = wanted) -> bool:
            assert (state := await client.state()) != "lost"
            return state == wanted

        await until(wanted, has_state)
        proxy.rules.clear()


@scenario
async def silence_loses_it_before_a_rival_gets_it_and_for_good(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("renew", swallow, 1000)
    await client.ask("acquire", **s.ask())
    await s.free(await s.rival(wait_ms=60_000))
    assert await client.state() == "lost"
    await until("it reports the loss unasked", lambda: client.losses)
    proxy.rules.clear()
    client.tell("release")
    await client.hear(kind="lost")


@scenario
async def a_late_renewal_revives_nothing(s: Scene) -> None:
    async def late(call: Call) -> Json:
        renewed = await call.forward()
        await until("it is lost", lambda: client.losses)
        return renewed

    proxy, client = await s.begin()
    proxy.next("renew", late, 1000)
    await client.ask("acquire", **s.ask())
    await until("it is lost", lambda: client.losses)
    await s.until_in_line(0, holders=0)
    assert await client.state() == "lost"


@scenario
async def the_first_look_after_a_stop_finds_it_lost(s: Scene) -> None:
    _, client = await s.begin()
    await client.ask("acquire", **s.ask())
    client.process.send_signal(signal.SIGSTOP)
    assert "token" in await s.rival(wait_ms=60_000)
    client.tell("state")
    client.process.send_signal(signal.SIGCONT)
    await client.hear(state="lost")


@scenario
async def the_first_look_after_a_busy_loop_finds_it_lost(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("renew", swallow, 1000)
    await client.ask("acquire", **s.ask(ttl_ms=1500))
    assert await client.state(spin_ms=1500) == "lost"


@scenario
@needs_namespaces
async def the_clock_counts_a_suspend(s: Scene) -> None:
    ahead = 100_000_000
    through = f"unshare --map-root-user --time --boottime {ahead} --fork --kill-child"
    client = await s.driver(s.node, through=through)
    assert (await client.ask("clock"))["boot_ms"] > ahead * 1000


@scenario
async def an_expiry_that_only_the_release_shows_is_a_loss(s: Scene) -> None:
    """As after a pause of the machine, in which all its clocks stood still."""
    proxy, client = await s.begin()
    proxy.next("release", problem(410, "grant_ended", how="expired"))
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    client.tell("release")
    await client.hear(kind="lost")


@scenario
async def renewals_follow_the_ttl_that_a_policy_has_shortened(s: Scene) -> None:
    await s.bind("ttl-limits", f"max_ttl_ms={TTL_MS}")
    _, client = await s.begin()
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    await asyncio.sleep(1.5 * TTL)
    assert await client.state() != "lost" and await s.ends() == ["held"]


@scenario
async def a_forced_release_loses_it_with_the_reason(s: Scene) -> None:
    _, client = await s.begin()
    for id, when in [("a", "now"), ("b", "drain")]:
        token = (await client.ask("acquire", id, **s.ask()))["token"]
        await s.node.call(
            "/v1/lock/force-release", resource=s.resource, token=token, reason="r", when=when
        )
        await s.free(await s.rival(wait_ms=60_000))
        assert when == "now" or await client.state(id) == "lost"
        await until("it is lost", lambda id=id: id in client.losses)  # type: ignore[misc]
    assert "forced" in client.losses["a"]["detail"]


@scenario
async def a_renewal_that_is_answered_during_a_stall_counts(s: Scene) -> None:
    async def answer_during_a_stall(call: Call) -> Json:
        renewed = await call.forward()
        # Longer than the time-out of one attempt, which is a fifth of the TTL.
        client.tell("state", "staller", spin_ms=ROOMY_TTL_MS // 4)
        # A driver cannot say that its loop has begun. If it is late, the scenario is only easier.
        await asyncio.sleep(0.1)
        proxy.otherwise = swallow
        return renewed

    proxy, client = await s.begin()
    await client.ask("acquire", "staller", resource=f"{s.resource}/staller", ttl_ms=HOUR_MS)
    await client.ask("acquire", **s.ask(ttl_ms=ROOMY_TTL_MS))
    proxy.otherwise = answer_during_a_stall
    await client.until_renewed()


@scenario
async def a_stop_that_leaves_time_for_a_renewal_loses_nothing(s: Scene) -> None:
    _, client = await s.begin()
    await client.ask("acquire", **s.ask(ttl_ms=ROOMY_TTL_MS))
    end, _ = await client.valid_until()
    client.process.send_signal(signal.SIGSTOP)
    await asyncio.sleep(end - ROOMY_TTL / 2 - time.monotonic())
    client.process.send_signal(signal.SIGCONT)
    await client.until_renewed()
