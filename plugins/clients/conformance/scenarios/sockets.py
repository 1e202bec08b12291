"""Which connections a client uses, and which it gives up."""

import asyncio
import json

from enter_network import ADDRESSES
from local_node import free_port
from network import Network
from proxy import Call, page, problem, swallow
from scene import HOUR_MS, ROOMY_TTL_MS, Scene, needs_namespaces, scenario
from stage import Json, until

HELD = problem(409, "held")


@scenario
async def a_connection_in_use_is_dropped_with_the_idle_ones(s: Scene) -> None:
    has_failed_over = asyncio.Event()

    async def answer_late(call: Call) -> Json | None:
        await has_failed_over.wait()
        return await HELD(call)

    proxy, client = await s.begin()
    proxy.otherwise = HELD
    proxy.next("acquire", answer_late)
    client.tell("acquire", "slow", **s.ask(wait_ms=HOUR_MS))
    (slow,) = await until("it waits", lambda: proxy.seen("acquire"))
    proxy.next("acquire", problem(503, "shutting_down"))
    client.tell("acquire", **s.ask())
    await client.hear(code="held")
    has_failed_over.set()
    await client.hear("slow", code="held")

    client.tell("acquire", **s.ask())
    await client.hear(code="held")
    assert proxy.seen("acquire")[-1].connection != slow.connection


@scenario
async def an_answer_that_came_unasked_is_never_used(s: Scene) -> None:
    async def answer_twice(call: Call) -> Json | None:
        """The head takes in a whole answer, and so the proxy writes the end of a second one."""
        own = json.dumps(await HELD(call))
        rest = f"Content-Length: {len(own)}\r\n\r\n{own}HTTP/1.1 409 X\r\n"
        return await problem(409, "held", head=rest)(call)

    proxy, client = await s.begin()
    proxy.next("acquire", answer_twice)
    client.tell("acquire", **s.ask(ttl_ms=HOUR_MS))
    await client.hear(code="held")
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))


@scenario
@needs_namespaces
async def an_address_that_accepts_and_fails_is_passed_over(s: Scene) -> None:
    network = await Network.start(s)
    proxies = [await network.serve(address) for address in ADDRESSES]
    await network.client.ask("acquire", **s.ask(ttl_ms=ROOMY_TTL_MS))
    in_use = next(proxy for proxy in proxies if proxy.answered("acquire"))
    in_use.otherwise = swallow
    await network.client.until_renewed()


@scenario
async def a_refused_tunnel_ends_even_an_endless_wait(s: Scene) -> None:
    proxy = await s.proxy()
    server = f"https://localhost:{free_port()}"
    client = await s.driver(LEASEHOLD_SERVER=server, PROXY=proxy.url, TIMEOUT_MS=HOUR_MS)
    for status in (403, 407):
        proxy.otherwise = page(status, "No tunnel", 'Proxy-Authenticate: Basic realm="proxy"\r\n')
        client.tell("acquire", **s.ask(wait_ms=HOUR_MS))
        await until("it gives up", client.has_answered, within=30)
        assert str(status) in (await client.hear(kind="unavailable"))["detail"]
