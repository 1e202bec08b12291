"""Concurrent calls share requests, and each caller fares as it would alone.

Timing decides which calls travel together. So a scenario repeats a round of concurrent calls, each
time for new locks, until the proxy has seen the batch that it needs.
"""

import asyncio
import itertools
import secrets
from collections.abc import Iterator

from proxy import CONTINUE_ALONE, Call, Proxy, Rule, for_every_batch, page, pass_on, problem
from scene import HOUR_MS, TTL_MS, Scene, needs_jobs, scenario
from stage import Driver, Json, header, until

from scenarios.hold_target import DELAY, TARGET_MS, begin_with_targets
from scenarios.jobs import job, outcomes

CALLERS = 16
ROUNDS_MAX = 30
NO_SUCH_ROUTE = "<h1>No such route</h1>"
_round_numbers = itertools.count()


def rounds(s: Scene) -> Iterator[list[str]]:
    """Gives the names of each round's locks, which are also the ids of its orders."""
    for _ in range(ROUNDS_MAX):
        prefix = f"{s.resource}/{next(_round_numbers)}"
        yield [f"{prefix}/{caller}" for caller in range(CALLERS)]
    raise AssertionError(f"{ROUNDS_MAX} rounds have not brought the batch that the scenario needs")


def tell_acquire(client: Driver, name: str, **more: object) -> None:
    client.tell("acquire", name, **{"resource": name, "ttl_ms": HOUR_MS, **more})


async def acquire_until_a_batch(s: Scene, proxy: Proxy, client: Driver) -> list[str]:
    """Returns the locks of all rounds, as soon as a batch has reached the proxy."""

    def is_round_decided() -> bool:
        return bool(proxy.batches) or all(client.has_answered(name) for name in asked)

    asked: list[str] = []
    for names in rounds(s):
        asked += names
        for name in names:
            tell_acquire(client, name)
        await until("a batch has come, or all calls have gone alone", is_round_decided)
        if proxy.batches:
            break
    return asked


async def check_and_release(s: Scene, client: Driver, names: list[str]) -> None:
    """Each of these callers must get the only grant of its own lock. Then all release at once."""
    tokens = {name: (await client.hear(name, event="acquired"))["token"] for name in names}
    for name in names:
        client.tell("release", name)
    for name in names:
        await client.hear(name, event="released")
        grants = [(grant["token"], grant.get("how")) for grant in await s.history(name)]
        assert grants == [(tokens[name], "released")], f"{name} has had {grants}"


async def play_round(s: Scene, client: Driver, names: list[str]) -> None:
    for name in names:
        tell_acquire(client, name)
    await check_and_release(s, client, names)


@scenario
async def concurrent_calls_share_requests_and_get_their_own_answers(s: Scene) -> None:
    def verbs_in_batches() -> set[str]:
        batches = [it.body["operations"] for it in proxy.batches if "results" in it.answer]
        return {it["op"] for batch in batches for it in batch}

    proxy, client = await s.begin()
    for names in rounds(s):
        await play_round(s, client, names)
        if verbs_in_batches() == {"acquire", "release"}:
            break
    # A client that ignored the results would still get its grants, by repeating each call.
    granted = [call.body["resource"] for call in proxy.seen("acquire") if "token" in call.answer]
    assert len(granted) == len(set(granted)), "it has repeated an acquire that was granted"


@scenario
async def a_refused_or_waiting_call_does_not_affect_its_neighbours(s: Scene) -> None:
    def statuses_beside_a_grant() -> set[int]:
        answers = [batch.answer.get("results", []) for batch in proxy.batches]
        mixed = [results for results in answers if any("grant" in it for it in results)]
        return {it["status"] for results in mixed for it in results}

    limits = ("--set", f"min_ttl_ms={TTL_MS}", "--set", f"max_ttl_ms={HOUR_MS}")
    await s.enforce("--policy", "ttl-limits", *limits)
    proxy, client = await s.begin()
    for names in rounds(s):
        # The first calls of a round tend to go alone, so the special ones are among the last.
        denied, held, awaited = names[-6::2]
        await s.rival(resource=held)
        rival = await s.rival(resource=awaited)
        special: dict[str, Json] = {
            denied: {"ttl_ms": TTL_MS - 1},
            held: {},
            awaited: {"wait_ms": HOUR_MS},
        }
        for name in names:
            tell_acquire(client, name, **special.get(name, {}))

        await check_and_release(s, client, [name for name in names if name not in special])
        await client.hear(denied, kind="denied", code="policy_denied")
        await client.hear(held, kind="not_acquired", code="held", holders=["rival"])
        assert not client.has_answered(awaited)
        await s.free(rival)
        assert (await client.hear(awaited, event="acquired"))["token"] > rival["token"]
        if statuses_beside_a_grant() >= {403, 409, CONTINUE_ALONE}:
            break


@scenario
async def each_combined_call_keeps_its_hold_target_through_a_delay(s: Scene) -> None:
    def targets_in_batches() -> set[int | None]:
        return {it.body.get("hold_target_ms") for it in proxy.seen("acquire") if it.is_combined}

    async def delay_if_combined(call: Call) -> Json | None:
        is_combined_acquire = call.is_combined and call.verb == "acquire"
        return await (DELAY if is_combined_acquire else serve)(call)

    proxy, client = await begin_with_targets(s)
    serve, proxy.otherwise = proxy.otherwise, delay_if_combined
    choices = (None, TARGET_MS, HOUR_MS)
    asked: dict[str, int | None] = {}
    for names in rounds(s):
        asked.update(zip(names, itertools.cycle(choices)))
        for name in names:
            target = {"hold_target_ms": asked[name]} if asked[name] else {}
            tell_acquire(client, name, wait_ms=HOUR_MS, **target)
        await check_and_release(s, client, names)
        if targets_in_batches() == set(choices):
            break
    for call in proxy.seen("acquire"):
        assert call.body.get("hold_target_ms") == asked[call.body["resource"]]


@scenario
@needs_jobs
async def concurrent_calls_keep_their_jobs_and_outcomes(s: Scene) -> None:
    """A client may send these calls alone. Their plain neighbours show that it was combining."""

    def combined_verbs() -> set[str]:
        return {it.verb for it in proxy.calls if it.is_combined and it.body["resource"] in locks}

    proxy, client = await s.begin()
    # A client may need as many as `CALLERS` calls under way before it combines the later ones.
    for early, late in itertools.batched(rounds(s), 2, strict=True):
        locks, jobs = early + late, [f"{name}/job" for name in late]
        failing = late[::2] + jobs[::2]
        for name in early:
            tell_acquire(client, name)
        for name, run in zip(late, jobs, strict=True):
            client.tell("once", run, **job(s, resource=run, period=run, fails=run in failing))
            tell_acquire(client, name)
        for name in locks:
            await client.hear(name, event="acquired")
        for name in locks:
            client.tell("release", name, fails=name in failing)

        for name in locks:
            await client.hear(name, event="released")
            (grant,) = await s.history(name)
            assert grant.get("outcome") == ("failed" if name in failing else None), name
        for run in jobs:
            await client.hear(run, event="ran", ran=True)
            assert await outcomes(s, run) == ["failed" if run in failing else "succeeded"], run
        if combined_verbs() == {"acquire", "release"}:
            break
    for call in proxy.seen("acquire"):
        name = call.body["resource"]
        assert call.body.get("job", {}).get("period") == (name if name.endswith("/job") else None)
    assert not any(header(batch.head, "work-outcome") for batch in proxy.batches)


@scenario
async def concurrent_calls_keep_their_traces(s: Scene) -> None:
    proxy, client = await s.begin()
    # This shows that the client combines such calls if they have no trace.
    await check_and_release(s, client, await acquire_until_a_batch(s, proxy, client))

    traces = {name: f"00-{secrets.token_hex(16)}-{'1' * 16}-01" for name in next(rounds(s))}
    earlier = len(proxy.calls)
    for name, trace in traces.items():
        tell_acquire(client, name, trace=trace)
    await check_and_release(s, client, list(traces))
    for call in proxy.calls[earlier:]:
        assert header(call.head, "traceparent") == traces[call.body["resource"]]


async def cancel_in_an_open_batch(
    s: Scene, *, is_delivered_first: bool, first_withdrawal: Rule = pass_on
) -> list[str]:
    """Holds up a batch or its answer until one of its callers has cancelled and withdrawn.

    All other callers must get their locks. Returns how the cancelled caller's grants have ended.
    """
    is_held_up, may_go_on, has_gone_on = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def hold_up(batch: Call) -> Json:
        answer = await batch.forward() if is_delivered_first else None
        is_held_up.set()
        await may_go_on.wait()
        answer = answer or await batch.forward()
        has_gone_on.set()
        return answer

    proxy, client = await s.begin()
    # The batch reaches the node even if the client hangs up.
    proxy.next("batch", lambda batch: asyncio.shield(hold_up(batch)))
    proxy.next("withdraw", first_withdrawal)
    names = await acquire_until_a_batch(s, proxy, client)
    await until("the batch is held up", is_held_up.is_set)

    cancelled = proxy.batches[0].body["operations"][0]["resource"]
    client.tell("cancel", cancelled)
    await client.hear(cancelled, kind="cancelled")
    await until("it has withdrawn the call", lambda: proxy.answered("withdraw"))
    may_go_on.set()
    await until("the node has answered the batch", has_gone_on.is_set)
    await check_and_release(s, client, [name for name in names if name != cancelled])
    # It waits for all clean-ups.
    assert (await client.ask("close", "close", timeout_ms=60_000))["freed"]
    return await s.ends(cancelled)


@scenario
async def a_cancel_before_the_batch_is_answered_frees_only_its_own_grant(s: Scene) -> None:
    ends = await cancel_in_an_open_batch(s, is_delivered_first=True)
    assert ends == ["passed_on"]


@scenario
async def a_batch_that_arrives_after_a_withdrawal_makes_no_grant(s: Scene) -> None:
    assert await cancel_in_an_open_batch(s, is_delivered_first=False) == []


@scenario
async def a_cancelled_call_is_withdrawn_again_after_its_batch(s: Scene) -> None:
    # The service remembers only a limited number of withdrawals that have overtaken their request.
    async def forget(call: Call) -> Json:
        call.answer = {"request_id": call.body["request_id"], "was": "unknown"}
        return call.answer | {"status": 200}

    ends = await cancel_in_an_open_batch(s, is_delivered_first=False, first_withdrawal=forget)
    assert ends == ["passed_on"]


async def go_on_without_batches(s: Scene, refusal: Rule) -> None:
    proxy, client = await s.begin()
    proxy.gateway = for_every_batch(refusal)
    await check_and_release(s, client, await acquire_until_a_batch(s, proxy, client))
    # Several batches may have left before the first refusal arrived.
    refused = len(proxy.batches)
    await play_round(s, client, next(rounds(s)))
    assert len(proxy.batches) == refused, "it goes on sending batches"


@scenario
async def a_batch_that_is_refused_as_invalid_causes_no_error(s: Scene) -> None:
    await go_on_without_batches(s, problem(400, "invalid_request"))


@scenario
async def a_gateway_that_refuses_batches_causes_no_error(s: Scene) -> None:
    for status in (401, 403, 404, 405, 413, 501) if s.is_full else (404,):
        s.note = f"the gateway answers {status}"
        await go_on_without_batches(s, page(status, NO_SUCH_ROUTE))
    s.note = ""


@scenario
async def releases_go_alone_if_a_gateway_begins_to_refuse_batches(s: Scene) -> None:
    refused: list[Call] = []

    async def refuse_releases(batch: Call) -> Json | None:
        if batch.body["operations"][0]["op"] != "release":
            return await batch.forward()
        refused.append(batch)
        return await page(404, NO_SUCH_ROUTE)(batch)

    proxy, client = await s.begin()
    proxy.next("batch", refuse_releases, times=ROUNDS_MAX * CALLERS)
    for names in rounds(s):
        await play_round(s, client, names)
        if refused:
            break
