"""A lock is kept whenever a new connection would reach the service."""

from proxy import (
    Call,
    Proxy,
    hang_up,
    pass_on,
    problem,
    swallow,
)
from scene import (
    ROOMY_TTL_MS,
    Scene,
    scenario,
)
from stage import Driver, Json, until

# Trying this many dead connections in turn takes longer than a TTL.
POOL_SIZE = 8


async def fill_pool(s: Scene, proxy: Proxy, client: Driver) -> None:
    """Leaves the client with idle connections, as a burst of calls does."""

    async def refuse_together(call: Call) -> Json | None:
        await until("all have asked", lambda: len(proxy.seen("acquire")) >= POOL_SIZE)
        return await problem(409, "held")(call)

    proxy.otherwise = refuse_together
    ids = [f"burst-{number}" for number in range(POOL_SIZE)]
    for id in ids:
        client.tell("acquire", id, **s.ask())
    for id in ids:
        await client.hear(id, code="held")
    proxy.otherwise = pass_on


@scenario
async def a_lock_outlives_dead_idle_connections(s: Scene) -> None:
    proxy, client = await s.begin()
    await fill_pool(s, proxy, client)
    await client.ask("acquire", **s.ask(ttl_ms=ROOMY_TTL_MS))
    # A client may have a connection for renewals alone, which must die too.
    await client.until_renewed()
    proxy.on_open_connections(swallow)
    await client.until_renewed()


@scenario
async def behind_one_address_a_new_connection_finds_another_node(s: Scene) -> None:
    proxy, client = await s.begin()
    await fill_pool(s, proxy, client)
    refused = proxy.on_open_connections(problem(503, "shutting_down"))
    await client.ask("acquire", **s.ask(ttl_ms=ROOMY_TTL_MS))
    assert len(refused) == 1, "it has kept idle connections to the node that refuses"
    await client.until_renewed()
    proxy.on_open_connections(problem(503, "no_leader"))
    await client.until_renewed()


@scenario
async def a_closed_connection_is_replaced_without_a_failover(s: Scene) -> None:
    first = await s.proxy()
    second = await s.proxy()
    client = await s.driver(first, second)
    # No node takes part, since a slow one would be a reason for a failover.
    refusal = problem(409, "held")
    first.otherwise = second.otherwise = refusal

    async def next_call() -> Call:
        client.tell("acquire", **s.ask())
        await client.hear(code="held")
        return max(first.calls + second.calls, key=lambda call: call.at)

    in_use = first if await next_call() in first.calls else second
    in_use.next("acquire", hang_up)
    assert await next_call() in in_use.calls

    in_use.next("acquire", problem(409, "held", head="Connection: close\r\n"))
    last_of_its_connection = await next_call()
    assert (await next_call()).connection != last_of_its_connection.connection
