"""A slow answer to a renewal counts, from the time at which its own attempt was sent."""

import asyncio
import contextlib

from proxy import Call, pass_on, problem, swallow, with_connection_close
from relay import relay_to
from scene import Scene, scenario
from stage import Driver, Json, header, until

DEFAULT_TTL_MS = 10_000
DEFAULT_TTL = DEFAULT_TTL_MS / 1000
# Both are above a fifth of that TTL, by when a client has turned to its next attempt.
SLOW_ANSWER = 2.6
SLOW_HANDSHAKE = 2.3
# A client that paces its attempts sends a handful in one TTL, and a busy loop hundreds.
MOST_ATTEMPTS = 30


async def answer_slowly(call: Call) -> Json:
    answer = await call.forward()
    await asyncio.sleep(SLOW_ANSWER)
    return answer


async def check_that_it_is_kept(s: Scene, client: Driver) -> None:
    """From the second on, a renewal meets the attempts that the one before has left."""
    renewals = 8 if s.is_full else 2
    for _ in range(renewals):
        await client.until_renewed()
    assert await s.ends() == ["held"]


@scenario
async def a_lock_outlives_slow_answers(s: Scene) -> None:
    proxy, client = await s.begin()
    await client.ask("acquire", **s.ask(ttl_ms=DEFAULT_TTL_MS))
    proxy.otherwise = answer_slowly
    await check_that_it_is_kept(s, client)


@scenario
async def a_lock_outlives_a_slow_node(s: Scene) -> None:
    async def answer_as_a_slow_node(call: Call) -> Json | None:
        """Unlike a gateway, a node gives up when the request's `Leasehold-Timeout-Ms` is over."""
        allowed = int(header(call.head, "leasehold-timeout-ms")) / 1000
        if allowed >= SLOW_ANSWER:
            return await answer_slowly(call)
        s.note = f"Leasehold-Timeout-Ms has ended a renewal after {allowed} s"
        await asyncio.sleep(allowed)
        return await problem(503, "outcome_unknown")(call)

    proxy, client = await s.begin()
    await client.ask("acquire", **s.ask(ttl_ms=DEFAULT_TTL_MS))
    proxy.otherwise = answer_as_a_slow_node
    await check_that_it_is_kept(s, client)


@scenario
async def a_lock_outlives_slow_tls_handshakes(s: Scene) -> None:
    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(asyncio.CancelledError):
            if proxy.answered("acquire"):
                await asyncio.sleep(SLOW_HANDSHAKE)
            await relay_to(proxy.port, reader, writer)

    proxy = await s.tls_proxy()
    proxy.otherwise = with_connection_close
    front = await asyncio.start_server(accept, "127.0.0.1", 0)
    s.exits.callback(front.close)
    server = f"https://localhost:{front.sockets[0].getsockname()[1]}"
    client = await s.driver(LEASEHOLD_SERVER=server, LEASEHOLD_SERVER_CA=await s.ca())
    await client.ask("acquire", **s.ask(ttl_ms=DEFAULT_TTL_MS))
    await check_that_it_is_kept(s, client)


@scenario
async def a_slow_answer_counts_from_the_sending_of_its_own_attempt(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("renew", answer_slowly)
    proxy.next("renew", swallow, 1000)
    await client.ask("acquire", **s.ask(ttl_ms=DEFAULT_TTL_MS))
    await client.until_renewed()
    end, _ = await client.valid_until()
    assert end <= proxy.seen("renew")[0].at + DEFAULT_TTL


@scenario
async def an_answer_that_was_overtaken_changes_no_validity(s: Scene) -> None:
    is_overtaken = asyncio.Event()

    async def answer_last(call: Call) -> Json:
        answer = await call.forward()
        await is_overtaken.wait()
        return answer

    proxy, client = await s.begin()
    proxy.next("renew", answer_last)
    proxy.next("renew", pass_on)
    proxy.next("renew", swallow, 1000)
    await client.ask("acquire", **s.ask(ttl_ms=DEFAULT_TTL_MS))
    await client.until_renewed()
    earliest, latest = await client.valid_until()
    is_overtaken.set()
    # Nothing shows that a client has ignored an answer. If it is late, the scenario is only easier.
    await asyncio.sleep(0.3)
    new_earliest, new_latest = await client.valid_until()
    assert new_latest >= earliest, "it is shorter"
    assert new_earliest <= latest, "it is longer"


@scenario
async def attempts_without_an_answer_are_few_and_come_to_an_end(s: Scene) -> None:
    hung_up: list[Call] = []

    async def keep_silent(call: Call) -> None:
        try:
            await swallow(call)
        finally:
            hung_up.append(call)

    proxy, client = await s.begin()
    proxy.next("renew", keep_silent, 1000)
    await client.ask("acquire", **s.ask())
    await until("it is lost", lambda: client.losses)
    await until("it has hung up", lambda: len(hung_up) == len(proxy.seen("renew")), within=20)
    assert 0 < len(hung_up) <= MOST_ATTEMPTS
