"""A burst of acquires opens a bounded number of connections, and holds up no other call."""

import asyncio

from proxy import Call, Proxy, Rule, page, problem, swallow
from scene import HOUR_MS, ROOMY_TTL_MS, Scene, alone, heavy, scenario
from stage import Driver, Json, until

BURST = 600
# These three are constants of docs/client-design.md.
TURNS_MAX = 64
WAITING_TURNS_MAX = 32
CONNECTIONS_MAX = 64
# A pool may open a connection that it then does not need, and the proxy sees a closing late.
CONNECTIONS_ALLOWED = TURNS_MAX + CONNECTIONS_MAX + 16
WAITERS = TURNS_MAX + 6
ROUND_TRIP = 0.02
TRACE = f"00-{'1' * 32}-{'1' * 16}-01"


async def from_afar(request: Call) -> Json:
    await asyncio.sleep(ROUND_TRIP)
    return await request.forward()


async def begin_far_away(s: Scene) -> tuple[Proxy, Driver]:
    proxy = await s.proxy()
    proxy.gateway = lambda _: from_afar
    # The time without a turn counts against a call's time-out, and a busy machine needs long.
    return proxy, await s.driver(proxy, TIMEOUT_MS=HOUR_MS)


def tell_burst(client: Driver, prefix: str, count: int, **more: object) -> list[str]:
    """Returns the names of the locks, which are also the ids of the orders."""
    names = [f"{prefix}/{number}" for number in range(count)]
    for name in names:
        client.tell("acquire", name, resource=name, ttl_ms=HOUR_MS, many=True, **more)
    return names


def check_the_connections(s: Scene, proxy: Proxy) -> None:
    s.note = f"at most {proxy.most_connections_at_once} connections"
    assert proxy.most_connections_at_once <= CONNECTIONS_ALLOWED


async def play_burst(s: Scene, proxy: Proxy, client: Driver, **more: object) -> None:
    for name in tell_burst(client, s.resource, BURST, **more):
        await client.hear(name, event="acquired")
    check_the_connections(s, proxy)


@scenario
@heavy
async def the_first_burst_is_combined(s: Scene) -> None:
    proxy, client = await begin_far_away(s)
    await play_burst(s, proxy, client)
    combined = sum(call.is_combined for call in proxy.seen("acquire"))
    s.note += f", {combined} of {BURST} calls in {len(proxy.batches)} batches"
    assert combined > BURST / 2


@scenario
@alone
async def a_traced_burst_has_few_connections(s: Scene) -> None:
    proxy, client = await begin_far_away(s)
    await play_burst(s, proxy, client, trace=TRACE)


@scenario
@alone
async def a_traced_burst_that_may_wait_has_few_connections(s: Scene) -> None:
    proxy, client = await begin_far_away(s)
    await play_burst(s, proxy, client, trace=TRACE, wait_ms=HOUR_MS)


@scenario
@alone
async def a_burst_has_few_connections_if_batches_are_refused(s: Scene) -> None:
    refusal = page(403, "<h1>Not allowed</h1>")
    proxy, client = await begin_far_away(s)
    proxy.gateway = lambda request: refusal if request.path == "/v1/batch" else from_afar
    await play_burst(s, proxy, client)


@scenario
@heavy
async def more_waiters_than_turns_reach_their_queues_and_block_no_acquire(s: Scene) -> None:
    async def are_all_in_line() -> bool:
        while not_in_line and (await s.lock(not_in_line[-1])).get("queue_length"):
            not_in_line.pop()
        return not not_in_line and (await s.lock()).get("queue_length") == WAITERS

    _, client = await s.begin()
    await s.rival()
    rivals = [await s.rival(resource=f"{s.resource}/{number}") for number in range(WAITERS)]
    names = [rival["resource"] for rival in rivals]
    not_in_line = names.copy()
    waiting = s.ask(ttl_ms=HOUR_MS, wait_ms=HOUR_MS)
    # One group waits for the same lock. In the other each has its own lock, and is never combined.
    for number in range(WAITERS):
        client.tell("acquire", f"same/{number}", **waiting)
    for name in names:
        client.tell("acquire", name, **waiting | {"resource": name, "trace": TRACE})
    # A waiter that wrongly keeps a turn gives it back after 25 s, when one part of its wait ends.
    await until("all are in line", are_all_in_line, within=20, pause=0.1)
    client.tell("acquire", **waiting | {"resource": f"{s.resource}/free", "trace": TRACE})
    await until("it has the free lock", client.has_answered, within=20)
    await client.hear(event="acquired")

    await s.free(rivals[-1])
    await client.hear(names[-1], event="acquired")


@scenario
async def a_busy_node_makes_no_waiter(s: Scene) -> None:
    proxy, client = await s.begin()
    waiting = s.ask(ttl_ms=HOUR_MS, wait_ms=HOUR_MS, trace=TRACE)
    proxy.next("acquire", swallow, WAITING_TURNS_MAX)
    for number in range(WAITING_TURNS_MAX):
        client.tell("acquire", str(number), **waiting | {"resource": f"{s.resource}/{number}"})
    await until("turns are scarce", lambda: len(proxy.seen("acquire")) == WAITING_TURNS_MAX)

    # From now on only a waiter sends its wait, and no turn bounds the connections of waiters.
    for status, code in ((503, "overloaded"), (408, "request_timeout")):
        earlier = len(proxy.seen("acquire"))
        proxy.next("acquire", problem(status, code))
        await client.ask("acquire", code, **waiting | {"resource": f"{s.resource}/{code}"})
        waits = [call.body.get("wait_ms") for call in proxy.seen("acquire")[earlier:]]
        assert not any(waits), f"a {status} has made it a waiter"


@scenario
@heavy
async def a_renewal_a_release_and_a_withdrawal_overtake_a_stuck_burst(s: Scene) -> None:
    def hold_up_acquires(request: Call) -> Rule | None:
        operations = request.body.get("operations", [{"op": request.verb}])
        return swallow if any(it["op"] == "acquire" for it in operations) else None

    def traced_arrivals() -> int:
        return len({call.body["resource"] for call in proxy.seen("acquire")}.intersection(traced))

    proxy = await s.proxy()
    client = await s.driver(proxy, TIMEOUT_MS=HOUR_MS)
    released = f"{s.resource}/released"
    await s.rival()
    client.tell("acquire", "waiter", **s.ask(ttl_ms=HOUR_MS, wait_ms=HOUR_MS))
    await s.until_in_line(1)
    await client.ask("acquire", released, resource=released, ttl_ms=HOUR_MS)
    await client.ask("acquire", resource=f"{s.resource}/renewed", ttl_ms=2 * ROOMY_TTL_MS)
    # A driver may open a lease for the first of many locks.
    (first,) = tell_burst(client, f"{s.resource}/first", 1)
    await client.hear(first, event="acquired")

    proxy.gateway = hold_up_acquires
    tell_burst(client, f"{s.resource}/untraced", BURST // 6)
    traced = tell_burst(client, f"{s.resource}/traced", BURST, trace=TRACE)
    await until("all turns are taken", lambda: len(proxy.seen("acquire")) > TURNS_MAX)
    # The driver has read the whole burst when it answers this.
    await client.state()

    client.tell("cancel", "waiter")
    await client.ask("release", released)
    await s.until_released(released)
    await until("it has withdrawn the waiter", lambda: proxy.answered("withdraw"))
    await client.until_renewed()
    # Each time-out frees a turn, so a call that queues behind the burst also gets through at last.
    assert traced_arrivals() < BURST, "the whole burst was sent first"
