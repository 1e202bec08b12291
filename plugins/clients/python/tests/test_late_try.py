"""A job's delayed try reads the history, and keeps the lock only if the job runs."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest
from leasehold_client import Client, Denied, Guard, Unavailable
from leasehold_client.testing import FakeClient
from scripted import HOUR, TIMEOUT, Rule, Scripted, altered, problem, reply, silence

Run = Callable[..., bool]


def run(client: Client, task: Callable[[Guard], object], **options: Any) -> bool:
    return client.run_if_free("a&b", task, **{"at_least": HOUR, **options})


def run_async(client: Client, task: Callable[[Guard], object], **options: Any) -> bool:
    async def job(guard: Guard) -> None:
        task(guard)

    return asyncio.run(client.run_if_free_async("a&b", job, **{"at_least": HOUR, **options}))


def forbidden_task(_: Guard) -> Any:
    raise AssertionError("the job has run")


def history(*grants: tuple[int, str], resource: str = "a&b") -> Rule:
    items = [
        {"resource": resource, "token": token, "granted_at": f"2030-01-01T{time}.000Z"}
        for token, time in grants
    ]
    return reply(200, {"items": items})


both_styles = pytest.mark.parametrize("run", [run, run_async])


@pytest.fixture(autouse=True)
def every_try_is_late(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("leasehold_client._late_try.LATE_AFTER", 0)


@both_styles
@pytest.mark.parametrize(
    ("rule", "may_run"),
    [
        (altered(), True),
        (history((1, "12:00:00"), (7, "10:00:00")), True),
        (history((1, "12:00:00"), (7, "11:00:00")), False),
        (history((2, "12:00:00"), (1, "10:00:00")), False),
        (history(), False),
    ],
)
def test_the_history_decides(
    server: Scripted, client: Client, run: Run, rule: Rule, may_run: bool
) -> None:
    server.script("grants", rule)
    assert run(client, Guard.check if may_run else forbidden_task) == may_run
    assert server.seen["grants"][0].target == "/v1/grants?resource=a%26b&limit=2"
    assert len(server.seen["release"]) == (0 if may_run else 1)


@both_styles
def test_an_answer_about_another_resource_is_not_believed(
    server: Scripted, client: Client, run: Run
) -> None:
    server.script("grants", history((1, "12:00:00"), resource="other"), history((2, "12:00:00")))
    assert not run(client, forbidden_task)


@both_styles
@pytest.mark.parametrize(
    ("rule", "error"),
    [
        (problem(403, "forbidden"), Denied),
        (problem(429, "shed"), Unavailable),
        (history((1, "at noon")), Unavailable),
    ],
)
def test_a_failed_read_frees_the_lock_and_is_the_error(
    server: Scripted, client: Client, run: Run, rule: Rule, error: type[Exception]
) -> None:
    server.script("grants", rule)
    server.script("release", problem(410, "grant_ended", how="forced"))
    with pytest.raises(error):
        run(client, forbidden_task)
    assert len(server.seen["release"]) == 1


def test_a_cancellation_during_the_read_leaves_no_lock(server: Scripted, client: Client) -> None:
    async def main() -> None:
        job = asyncio.create_task(client.run_if_free_async("a", forbidden_task, at_least=HOUR))
        await asyncio.to_thread(server.wait_for, "grants")
        job.cancel()
        with pytest.raises(asyncio.CancelledError):
            await job

    server.script("grants", silence)
    asyncio.run(main())
    server.wait_for("release")


def test_a_shutdown_during_the_read_leaves_no_lock(server: Scripted, client: Client) -> None:
    async def main() -> None:
        job = asyncio.create_task(asyncio.to_thread(run, client, forbidden_task))
        await asyncio.to_thread(server.wait_for, "grants")
        assert await client.shutdown_async(TIMEOUT)
        with pytest.raises(Unavailable, match="shut down"):
            await job

    server.script("grants", silence)
    asyncio.run(main())
    assert len(server.seen["release"]) == 1


@both_styles
@pytest.mark.parametrize("options", [{"at_least": 0}, {"wait": HOUR}, {"shared": True}])
def test_other_jobs_read_nothing(
    server: Scripted, client: Client, run: Run, options: dict[str, Any]
) -> None:
    assert run(client, Guard.check, **options)
    assert not server.seen["grants"]


@both_styles
def test_the_fake_knows_no_earlier_run(run: Run) -> None:
    locks = FakeClient()
    assert run(locks, Guard.release)
    assert run(locks, Guard.release)
