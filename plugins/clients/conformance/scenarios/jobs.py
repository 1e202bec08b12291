"""A client leaves it to the service to refuse a second run, and says how the work has ended."""

import asyncio
import time
from datetime import datetime
from urllib.parse import quote

from proxy import BAD_GATEWAY, Call, drop_answer, page, pass_on, problem
from scene import HOUR_MS, ROOMY_TTL_MS, Scene, needs_jobs, scenario, with_a_cluster
from stage import Driver, Json, header, until

from scenarios.withdrawal import ALWAYS

# Longer than any TTL that the node allows.
WEEK_MS = 7 * 24 * HOUR_MS
UNKNOWN_FIELD = problem(400, "invalid_request", field="job", detail="`job` is not a field")


def job(s: Scene, **more: object) -> Json:
    return s.ask(**{"ttl_ms": HOUR_MS, "at_least_ms": 0, **more})


async def outcomes(s: Scene, resource: str = "") -> list[str | None]:
    """Waits until the lock is free. Returns the outcome of each of its job's runs, newest first."""

    async def is_free() -> bool:
        return not (await s.lock(resource))["holders"]

    await until("the lock is free", is_free, within=20)
    jobs = await s.node.call(f"/v1/jobs?resource={quote(resource or s.resource)}")
    return [run.get("outcome") for each in jobs["items"] for run in each["runs"]]


def reports(release: Call) -> tuple[str | None, str]:
    """The outcome in the body, and the one in the header."""
    return release.body.get("outcome"), header(release.head, "work-outcome")


@scenario
@needs_jobs
async def a_period_runs_once(s: Scene) -> None:
    proxy, client = await s.begin()
    began = time.time()
    for period, runs in [("monday", True), ("monday", False), ("tuesday", True), ("monday", False)]:
        order = job(s, period=period, alert_after_ms=WEEK_MS, hold_target_ms=HOUR_MS)
        assert (await client.ask("once", **order))["ran"] == runs
        assert set(await outcomes(s)) == {"succeeded"}
    assert len(await outcomes(s)) == 2

    acquire = proxy.seen("acquire")[0].body
    assert began - 1 < datetime.fromisoformat(acquire["job"]["due_at"]).timestamp() < time.time()
    assert acquire["job"]["alert_after_ms"] == WEEK_MS
    assert not any(map(acquire.get, ("wait_ms", "keep_place", "claim_ms", "hold_target_ms")))
    assert {it.body.get("outcome") for it in proxy.seen("release")} == {"succeeded"}


@scenario
@needs_jobs
async def a_failed_run_is_repeated_only_until_success(s: Scene) -> None:
    _, client = await s.begin()
    steps: list[tuple[Json, bool, list[str]]] = [
        ({"fails": True}, True, ["failed"]),
        ({}, False, ["failed"]),
        ({"until_success": True}, True, ["succeeded", "failed"]),
        ({"until_success": True}, False, ["succeeded", "failed"]),
    ]
    for more, runs, recorded in steps:
        assert (await client.ask("once", **job(s, period="monday", **more)))["ran"] == runs
        assert await outcomes(s) == recorded


@scenario
@needs_jobs
async def the_lock_is_free_at_once_but_the_job_is_skipped_for_its_at_least_time(s: Scene) -> None:
    proxy, client = await s.begin()
    order = job(s, at_least_ms=WEEK_MS)
    assert (await client.ask("once", **order))["ran"]
    assert await outcomes(s) == ["succeeded"]
    assert proxy.seen("acquire")[0].body["ttl_ms"] == HOUR_MS

    assert not (await client.ask("once", **order))["ran"]
    assert not (await client.ask("once", **job(s)))["ran"]
    assert "job" not in proxy.seen("acquire")[-1].body, "a call without job options is no job"
    client.tell("acquire", **s.ask())
    await client.hear(kind="not_acquired", code="held")
    await client.ask("acquire", **s.ask(wait_ms=HOUR_MS))


@scenario
@needs_jobs
async def a_request_that_is_delayed_past_the_at_least_time_does_not_run_twice(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.otherwise = BAD_GATEWAY
    client.tell("once", **job(s, at_least_ms=100))
    await until("it has begun to ask", lambda: proxy.seen("acquire"))
    asked = proxy.seen("acquire")[0].body["job"]
    await s.free(await s.rival(job=asked))
    await asyncio.sleep(0.2)
    proxy.otherwise = pass_on
    await client.hear(event="ran", ran=False)
    assert all(call.body.get("job") == asked for call in proxy.seen("acquire"))

    assert (await client.ask("once", **job(s, at_least_ms=100)))["ran"], "the next tick is skipped"


@scenario
@needs_jobs
async def a_grant_whose_answer_is_lost_is_withdrawn_and_is_no_run(s: Scene) -> None:
    async def was_granted() -> bool:
        client.tell("once", **order)
        await client.hear(kind="unavailable")
        return bool(await s.ends())

    order = job(s, period="monday", at_least_ms=HOUR_MS)
    proxy = await s.proxy()
    proxy.next("acquire", drop_answer, ALWAYS)
    client = await s.driver(proxy, TIMEOUT_MS=2000)
    # A cold runtime on a busy machine can use up the time before it has sent anything.
    await until("a try has got the lock", was_granted)
    assert await outcomes(s) == []

    retrier = await s.driver(s.node)
    assert (await retrier.ask("once", **order))["ran"]


@scenario
@needs_jobs
async def a_run_that_a_shutdown_interrupts_has_failed(s: Scene) -> None:
    proxy, client = await s.begin()
    client.tell("once", **job(s, period="monday", ttl_ms=ROOMY_TTL_MS, work_ms=ROOMY_TTL_MS))
    # The grant alone does not show that the task has begun.
    await until("it renews the lock", lambda: proxy.seen("renew"))
    assert (await client.ask("close", "close", timeout_ms=60_000))["freed"]
    assert await outcomes(s) == ["failed"]


@scenario
@needs_jobs
async def a_run_that_exceeds_its_longest_hold_has_failed(s: Scene) -> None:
    _, client = await s.begin()
    client.tell("once", **job(s, period="monday", max_hold_ms=1000, work_ms=2500))
    await client.hear()
    assert await outcomes(s) == ["failed"]


@scenario
@needs_jobs
async def a_repeated_release_keeps_its_outcome(s: Scene) -> None:
    proxy, client = await s.begin()
    # A client retries the first within the call, and the second in the background.
    failures = [BAD_GATEWAY, page(404, "<h1>Not Found</h1>")]
    proxy.rules["release"] = failures.copy()
    client.tell("once", **job(s, period="monday"))
    await client.hear()
    assert await outcomes(s) == ["succeeded"]

    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    proxy.rules["release"] = failures.copy()
    client.tell("release", fails=True)
    await s.until_released(s.resource, times=2)
    assert (await s.history())[0].get("outcome") == "failed"


@scenario
async def a_plain_lock_reports_only_a_failure_and_only_in_the_header(s: Scene) -> None:
    proxy, client = await s.begin()
    for more in ({}, {"fails": True}):
        await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
        await client.ask("release", **more)
    await s.until_released(s.resource, times=2)
    healthy, *_, failed = proxy.seen("release")
    assert set(healthy.body) == set(failed.body) <= {"resource", "token", "client_id"}
    assert [reports(healthy), reports(failed)] == [(None, ""), (None, "failed")]


@scenario
async def a_plain_lock_has_no_outcome_after_its_longest_hold_or_a_shutdown(s: Scene) -> None:
    proxy, client = await s.begin()
    await client.ask("acquire", "hung", **s.ask(ttl_ms=HOUR_MS, max_hold_ms=100, hangs=True))
    await s.until_released(s.resource)
    client.tell("release", "hung")

    task, term = f"{s.resource}/task", f"{s.resource}/term"
    client.tell("lead", term, resource=term, ttl_ms=HOUR_MS)
    await client.hear(term, event="leading")
    client.tell("once", task, **job(s, resource=task, ttl_ms=ROOMY_TTL_MS, work_ms=ROOMY_TTL_MS))
    await until("the task has the lock", lambda: s.ends(task))
    assert (await client.ask("close", "close", timeout_ms=60_000))["freed"]
    assert {reports(release) for release in proxy.seen("release")} == {(None, "")}


@scenario
async def the_client_refuses_a_job_that_waits_or_shares(s: Scene) -> None:
    proxy, client = await s.begin()
    for more in ({"wait_ms": 1000}, {"shared": True}, {"permits": 2}):
        client.tell("once", **job(s, at_least_ms=HOUR_MS, **more))
        assert "sleep inside the lock" in (await client.hear(kind="invalid"))["detail"].lower()
    assert not proxy.calls


async def check_that_it_names_the_upgrade(s: Scene, client: Driver) -> None:
    client.tell("once", **job(s, at_least_ms=HOUR_MS))
    failure = await client.hear(event="failed")
    assert "`leasehold cluster status` shows command version 9" in failure["detail"], failure
    assert failure["kind"] != "not_acquired", "a caller would take it for a held lock"


@scenario
async def a_job_fails_at_once_at_a_node_that_refuses_the_field(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("acquire", UNKNOWN_FIELD)
    await check_that_it_names_the_upgrade(s, client)
    assert len(proxy.seen("acquire")) == 1


@scenario
@needs_jobs
@with_a_cluster
async def a_job_fails_at_once_below_command_version_9(s: Scene) -> None:
    s.node = s.own_node("--command-version-max", 8)
    await s.node.ready()
    proxy, client = await s.begin()
    await check_that_it_names_the_upgrade(s, client)
    # An earlier attempt may have timed out on a busy machine.
    codes = [call.answer.get("code") for call in proxy.answered("acquire")]
    assert codes.count(codes[-1]) == 1, f"the refusal was retried: {codes}"

    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    await client.ask("release", fails=True)
    await s.until_released(s.resource)
