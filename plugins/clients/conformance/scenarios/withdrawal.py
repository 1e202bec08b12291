"""A clean-up frees what its request has got, and takes nothing itself."""

from proxy import (
    BAD_GATEWAY,
    Call,
    Proxy,
    Rule,
    altered,
    drop_answer,
    page,
    pass_on,
    problem,
    swallow,
    withhold_answer,
)
from scene import HOUR_MS, Scene, scenario
from stage import Driver, until

ONCE_A_DAY = 'now - previous.ended >= duration("20h")'
NO_SUCH_ROUTE = problem(404, "not_found")
# More requests than any scenario sends.
ALWAYS = 10_000


async def cancel_unanswered(s: Scene, proxy: Proxy, client: Driver, in_line: int = 0) -> None:
    """The request holds the lock, or is in line, and the node does not see the client hang up."""
    proxy.next("acquire", withhold_answer)
    client.tell("acquire", **s.ask(ttl_ms=HOUR_MS, wait_ms=HOUR_MS))
    await s.until_in_line(in_line)
    client.tell("cancel")
    await client.hear(kind="cancelled")


async def cancel_undelivered(s: Scene, proxy: Proxy, client: Driver) -> Call:
    """Returns the request, which has not reached the node."""
    earlier = len(proxy.seen("acquire"))
    proxy.next("acquire", swallow)
    client.tell("acquire", **s.ask(ttl_ms=HOUR_MS, wait_ms=HOUR_MS))
    await until("it has asked", lambda: len(proxy.seen("acquire")) > earlier)
    client.tell("cancel")
    await client.hear(kind="cancelled")
    return proxy.seen("acquire")[earlier]


async def finish_clean_ups(client: Driver) -> None:
    closed = await client.ask("close", "close", timeout_ms=60_000)
    assert closed["freed"]


@scenario
async def a_clean_up_after_a_gateways_502_makes_no_grant(s: Scene) -> None:
    async def has_tried() -> bool:
        client.tell("once", **job)
        await client.hear(kind="unavailable")
        return bool(proxy.calls)

    def is_cleaning_up() -> bool:
        return any(call.verb != "acquire" for call in proxy.calls)

    await s.enforce("--rule", ONCE_A_DAY)
    job = s.ask(ttl_ms=HOUR_MS, at_least_ms=0)
    proxy = await s.proxy()
    proxy.otherwise = BAD_GATEWAY
    client = await s.driver(proxy, TIMEOUT_MS=2000)
    # A cold runtime on a busy machine can use up the time before it has sent anything.
    await until("a try has reached the gateway", has_tried)
    await until("the clean-up has met the outage", is_cleaning_up)
    proxy.otherwise = pass_on
    await finish_clean_ups(client)
    assert await s.ends() == []

    retrier = await s.driver(proxy)
    assert (await retrier.ask("once", **job))["ran"]
    await s.until_released(s.resource)
    assert (await s.rival())["code"] == "policy_denied", "the rule is not in force"


@scenario
async def an_acquire_that_arrives_after_its_clean_up_makes_no_grant(s: Scene) -> None:
    proxy, client = await s.begin()
    # While the lock is held, a clean-up that repeats the acquire leaves no trace of the request.
    rival = await s.rival()
    delayed = await cancel_undelivered(s, proxy, client)
    await finish_clean_ups(client)
    await s.free(rival)
    assert (await delayed.forward()).get("code") == "grant_ended"
    assert await s.ends() == ["released"]


@scenario
async def a_withdrawal_that_fails_at_first_makes_no_grant(s: Scene) -> None:
    proxy, client = await s.begin()
    for failure in (BAD_GATEWAY, page(400, "<h1>Bad Request</h1>"), drop_answer):
        proxy.next("withdraw", failure)
    await cancel_undelivered(s, proxy, client)
    await finish_clean_ups(client)
    assert await s.ends() == []
    assert len(proxy.seen("acquire")) == 1


@scenario
async def a_clean_up_after_the_route_has_appeared_makes_no_grant(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("withdraw", NO_SUCH_ROUTE, ALWAYS)
    await cancel_unanswered(s, proxy, client)
    await s.until_released(s.resource)
    proxy.rules.clear()
    await cancel_undelivered(s, proxy, client)
    await finish_clean_ups(client)
    assert await s.ends() == ["released"]


@scenario
async def a_grant_whose_answer_is_lost_goes_to_the_next_in_line(s: Scene) -> None:
    proxy, client = await s.begin()
    await cancel_unanswered(s, proxy, client)
    assert "token" in await s.rival(wait_ms=20_000)
    await finish_clean_ups(client)
    assert await s.ends() in (["held", "passed_on"], ["held", "released"])


@scenario
async def the_answer_to_another_withdrawal_ends_no_clean_up(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("withdraw", page(200, {"request_id": "another", "was": "holding"}))
    await cancel_unanswered(s, proxy, client)
    await s.until_cleaned_up(s.resource)


@scenario
async def a_grant_that_the_application_has_had_is_never_withdrawn(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("acquire", drop_answer)
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    proxy.next("release", BAD_GATEWAY)
    await client.ask("release")
    await finish_clean_ups(client)
    assert await s.ends() == ["released"]
    assert not proxy.seen("withdraw")


async def shed_the_repeats(s: Scene, first_attempt: Rule) -> None:
    proxy, client = await s.begin()
    # Only a refusal without advice is final.
    for rule in (first_attempt, problem(429, "shed", retry_after_ms=1), problem(429, "shed")):
        proxy.next("acquire", rule)
    client.tell("acquire", **s.ask(ttl_ms=HOUR_MS, wait_ms=HOUR_MS))
    await client.hear(event="failed", code="shed")
    await finish_clean_ups(client)
    assert await s.is_cleaned_up(), "the first attempt's grant is still held"


@scenario
async def a_late_grant_is_freed_if_the_repeats_are_shed(s: Scene) -> None:
    await shed_the_repeats(s, altered(valid_for_ms=0))


@scenario
async def an_unanswered_grant_is_freed_if_the_repeats_are_shed(s: Scene) -> None:
    await shed_the_repeats(s, drop_answer)


async def clean_up_without_the_route(s: Scene, *refusals: Rule) -> None:
    proxy, client = await s.begin()
    for refusal in refusals:
        proxy.rules.clear()
        proxy.next("withdraw", refusal, ALWAYS)
        await cancel_unanswered(s, proxy, client)
        await s.until_in_line(0, holders=0, within=20)
    assert await s.ends() == ["released"] * len(refusals)

    await s.rival()
    await cancel_unanswered(s, proxy, client, in_line=1)
    await finish_clean_ups(client)
    assert (await s.lock())["queue_length"] == 0


@scenario
async def nothing_is_left_if_the_route_is_not_found(s: Scene) -> None:
    await clean_up_without_the_route(s, NO_SUCH_ROUTE)


@scenario
async def nothing_is_left_behind_a_gateway_that_refuses_the_route(s: Scene) -> None:
    refusals = [page(status, "<h1>No such route</h1>") for status in (403, 404, 405)]
    await clean_up_without_the_route(s, *refusals)
