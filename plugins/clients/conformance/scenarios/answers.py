"""A client acts only on Leasehold's answer to its own request."""

import asyncio
import re
from urllib.parse import quote

from local_node import free_port
from proxy import (
    CORRELATION,
    Call,
    Rule,
    altered,
    drop_answer,
    page,
    problem,
)
from scene import (
    HOUR_MS,
    TTL,
    TTL_MS,
    Scene,
    scenario,
)
from stage import Json, header, until

OTHER_ECHO = f"{CORRELATION}: of-another-request\r\n"
GATEWAY_OK = page(200, {"status": "ok"})


@scenario
async def dropped_answers_make_one_grant_and_no_error(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("acquire", drop_answer)
    proxy.next("release", drop_answer)
    await client.ask("acquire", **s.ask())
    await client.ask("release")
    assert len({call.body["request_id"] for call in proxy.seen("acquire")}) == 1
    assert await s.ends() == ["released"]


@scenario
async def the_failures_are_told_apart(s: Scene) -> None:
    (proxy, client), _ = await s.begin(), await s.rival()
    client.tell("acquire", **s.ask())
    await client.hear(kind="not_acquired", code="held", holders=["rival"])
    client.tell("acquire", **s.ask(wait_ms=200, shed_early=True))
    await client.hear(kind="not_acquired", code="wait_timeout")
    assert proxy.seen("acquire")[-1].body["shed_early"]
    client.tell("acquire", **s.ask(ttl_ms=1))
    # A client may name its own option in place of the field `ttl_ms`.
    assert "ttl" in (await client.hear(kind="invalid"))["detail"].lower()
    alone = await s.driver(LEASEHOLD_SERVER=f"http://127.0.0.1:{free_port()}", TIMEOUT_MS=300)
    alone.tell("acquire", **s.ask())
    await alone.hear(kind="unavailable")


@scenario
async def a_denial_is_not_retried(s: Scene) -> None:
    await s.bind("ttl-limits", f"max_ttl_ms={TTL_MS}")
    await s.node.command("policy", "bind", s.home.name, "--set", f"min_ttl_ms={TTL_MS}")
    proxy, client = await s.begin()
    client.tell("acquire", **s.ask(ttl_ms=1000, wait_ms=20_000))
    await client.hear(kind="denied", code="policy_denied")
    assert len(proxy.calls) == 1


@scenario
async def names_and_tokens_are_exact_and_unknown_fields_are_ignored(s: Scene) -> None:
    async def large(call: Call) -> Json:
        return await call.forward() | {
            "token": 2**53 - 1,
            "new": [{"a": None, "b": -1.5e3}, "]}\\"],
        }

    proxy, client = await s.begin()
    s.resource += "/a b+c%2F\"'\\*~(é)🔒"
    proxy.next("acquire", large)
    granted = await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    headers = {
        "Fencing-Resource": quote(s.resource),
        "Fencing-Token": str(2**53 - 1),
        "Fencing-Mode": "exclusive",
    }
    assert (granted["token"], granted["headers"], await s.ends()) == (2**53 - 1, headers, ["held"])
    client.tell("release")
    await client.hear()
    assert (
        proxy.seen("release")[0].body | {"resource": s.resource, "token": 2**53 - 1}
        == proxy.seen("release")[0].body
    )


def lookalike(status: int, code: str, head: str = "") -> Rule:
    """A gateway's error that differs from a node's only in its type."""
    texts = {"type": "about:blank", "title": "Refused", "detail": "by the gateway"}
    return page(status, {"status": status, "code": code, **texts}, head)


@scenario
async def a_grant_for_another_request_is_neither_used_nor_released(s: Scene) -> None:
    proxy, client = await s.begin()
    foreign_token = 2**50
    changes = {"resource": "other", "client_id": "other", "mode": "shared", "head": OTHER_ECHO}
    for name, value in changes.items():
        earlier = len(proxy.seen("acquire"))
        proxy.next("acquire", altered(token=foreign_token, **{name: value}))
        granted = await client.ask("acquire", name, **s.ask(ttl_ms=HOUR_MS))
        assert granted["token"] != foreign_token, f"it took a grant with {name} {value!r}"
        first, second, *_ = proxy.seen("acquire")[earlier:]
        assert first.connection != second.connection
        await client.ask("release", name)
    assert await s.ends() == ["released"] * len(changes)
    assert not any(str(foreign_token) in str(call.body) for call in proxy.calls)


@scenario
async def each_attempt_of_each_process_has_its_own_correlation_id(s: Scene) -> None:
    proxy = await s.proxy()
    for _ in range(2):
        client = await s.driver(proxy)
        proxy.next("acquire", drop_answer)
        await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
        client.tell("fork", resource=f"{s.resource}/child")
        await client.hear()
        await client.ask("release")
    ids = [header(call.head, CORRELATION) for call in proxy.calls]
    assert all(re.fullmatch("[A-Za-z0-9_-]{1,64}", it) for it in ids), ids
    assert len(set(ids)) == len(ids), ids


@scenario
async def the_answer_to_another_renewal_extends_nothing(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("renew", altered(head=OTHER_ECHO), 1000)
    await client.ask("acquire", **s.ask())
    await asyncio.sleep(TTL)
    assert await client.state() == "lost"
    assert proxy.seen("renew")


async def check_that_a_renewal_is_repeated(s: Scene, wrong_answer: Rule) -> None:
    async def is_renewed() -> bool:
        event = await client.ask("state")
        assert event["state"] != "lost", "the answer has ended the lock"
        return bool(event["remaining_ms"] > HOUR_MS // 2)

    proxy, client = await s.begin()
    # With half of its TTL left, the lock is due at once.
    proxy.next("acquire", altered(valid_for_ms=HOUR_MS // 2))
    proxy.next("renew", wrong_answer)
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    await until("it is renewed", is_renewed)
    assert proxy.answered("renew"), "it took the answer for a renewal"
    await client.ask("release")
    assert await s.ends() == ["released"]


@scenario
async def the_answer_for_a_wrong_route_ends_no_lock(s: Scene) -> None:
    await check_that_a_renewal_is_repeated(s, problem(404, "not_found"))


@scenario
async def another_grant_without_an_echo_renews_no_lock(s: Scene) -> None:
    grant = await s.rival(resource=f"{s.resource}/other")
    await check_that_a_renewal_is_repeated(s, page(200, grant))


@scenario
async def a_job_is_skipped_only_if_the_lock_is_held(s: Scene) -> None:
    proxy, client = await s.begin()
    job = s.ask(ttl_ms=HOUR_MS, at_least_ms=0)
    proxy.next("acquire", lookalike(429, "rate_limited", "Retry-After: 1\r\n"))
    assert (await client.ask("once", **job))["ran"], "a gateway's 429 has skipped the job"
    refused, repeated, *_ = proxy.seen("acquire")
    assert repeated.at - refused.at >= 1

    for rule in (problem(429, "shed"), lookalike(409, "held")):
        proxy.otherwise = rule
        client.tell("once", **job)
        await client.hear(event="failed")


@scenario
async def a_gateways_200_fails_the_call_at_once(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.otherwise = GATEWAY_OK
    client.tell("acquire", **s.ask(wait_ms=HOUR_MS))
    await until("it gives up", lambda: client.has_answered() or len(proxy.calls) > 10)
    assert client.has_answered(), "it goes on asking"
    assert "not from Leasehold" in (await client.hear(kind="unavailable"))["detail"]


@scenario
async def a_gateways_answer_leads_to_the_next_server(s: Scene) -> None:
    gateways = []
    for rule in (page(500, "<h1>Error</h1>"), GATEWAY_OK, lookalike(410, "grant_ended")):
        gateway = await s.proxy()
        gateway.otherwise = rule
        gateways.append(gateway)
    client = await s.driver(*gateways, s.node)
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    assert all(gateway.calls for gateway in gateways)
    assert await s.ends() == ["held"]


@scenario
async def a_gateways_answer_ends_no_lock(s: Scene) -> None:
    proxy, client = await s.begin()
    gone = lookalike(410, "grant_ended")
    for rule in (gone, lookalike(404, "not_found"), GATEWAY_OK, page(200, {"results": [{}]})):
        proxy.next("renew", rule)
    await client.ask("acquire", **s.ask(ttl_ms=10_000))
    await client.until_renewed()
    assert not proxy.rules["renew"], "it took one of them for a renewal"
    proxy.next("release", gone)
    client.tell("release")
    assert (await client.hear()).get("kind") != "lost"
