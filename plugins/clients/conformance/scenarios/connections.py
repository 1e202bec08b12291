"""A lock is kept whenever a new connection would reach the service, and none is left open."""

import asyncio
import contextlib
from pathlib import Path

from proxy import (
    Call,
    Proxy,
    hang_up,
    pass_on,
    problem,
    swallow,
)
from scene import (
    HOUR_MS,
    ROOMY_TTL_MS,
    Scene,
    scenario,
)
from stage import Driver, Json, read_message, until

# Trying this many dead connections in turn takes longer than a TTL.
POOL_SIZE = 8
# Far more than any answer, and than the buffers of a connection. Each can have 32 MiB.
FLOOD_MIB = 128
# The state of a socket in /proc/net/tcp.
ESTABLISHED = "01"


def open_connections(proxy: Proxy) -> int:
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
    return sum(row[1].endswith(f":{proxy.port:04X}") and row[3] == ESTABLISHED for row in rows)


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
        return max(first.seen("acquire") + second.seen("acquire"), key=lambda call: call.at)

    in_use = first if await next_call() in first.calls else second
    in_use.next("acquire", hang_up)
    assert await next_call() in in_use.calls

    in_use.next("acquire", problem(409, "held", head="Connection: close\r\n"))
    last_of_its_connection = await next_call()
    assert (await next_call()).connection != last_of_its_connection.connection


@scenario
async def a_shutdown_leaves_no_connection(s: Scene) -> None:
    proxy, client = await s.begin()
    await fill_pool(s, proxy, client)
    # A client that drops its pool for this failure must close it too.
    proxy.next("acquire", problem(503, "no_leader"))
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    await client.ask("release")
    assert open_connections(proxy)
    await client.ask("close", "close", timeout_ms=60_000)
    await until("all connections are closed", lambda: not open_connections(proxy), within=20)


@scenario
async def a_cancelled_wait_hangs_up(s: Scene) -> None:
    hung_up: list[Call] = []

    async def keep_waiting(call: Call) -> None:
        try:
            await swallow(call)
        finally:
            hung_up.append(call)

    proxy, client = await s.begin()
    proxy.next("acquire", keep_waiting)
    client.tell("acquire", **s.ask(wait_ms=HOUR_MS))
    await until("it waits", lambda: proxy.calls)
    client.tell("cancel")
    await client.hear(kind="cancelled")
    # One part of a wait would end by itself after 25 s.
    await until("it has hung up", lambda: hung_up, within=20)


@scenario
async def an_endless_answer_is_cut_off(s: Scene) -> None:
    floods_taken: list[str] = []

    async def flood(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        chunk = b"100000\r\n" + b" " * 2**20 + b"\r\n"
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
            head, _ = await read_message(reader)
            writer.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
            for _mebibyte in range(FLOOD_MIB):
                writer.write(chunk)
                await writer.drain()
            floods_taken.append(head)

    server = await asyncio.start_server(flood, "127.0.0.1", 0)
    s.exits.callback(server.close)
    port = server.sockets[0].getsockname()[1]
    client = await s.driver(LEASEHOLD_SERVER=f"http://127.0.0.1:{port},{s.node.url}")
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    assert not floods_taken
