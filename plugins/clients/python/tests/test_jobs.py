"""What a job sends, and what each way to end the work tells the service."""

import asyncio
from collections.abc import Callable
from datetime import date
from typing import Any

import pytest
from leasehold_client import Client, Guard, Lock, LockLost, NotAcquired, Unavailable
from scripted import HOUR, TIMEOUT, Rule, Scripted, altered, due_soon, problem, reply


def reports(server: Scripted) -> list[tuple[str | None, str | None]]:
    """The outcome in the body and the one in the header, for each release."""
    return [(it.body.get("outcome"), it.headers["Work-Outcome"]) for it in server.seen["release"]]


def raise_in_a_block(lock: Lock) -> None:
    with pytest.raises(KeyError), lock:
        raise KeyError


def be_cancelled(lock: Lock) -> None:
    async def main() -> None:
        async with asyncio.timeout(None) as limit, lock:
            limit.reschedule(0)
            await asyncio.sleep(TIMEOUT)

    with pytest.raises(TimeoutError):
        asyncio.run(main())


def return_a_coroutine(lock: Lock) -> None:
    with pytest.raises(TypeError):
        lock(lambda: asyncio.sleep(0))().close()


def fail_and_release(lock: Lock) -> None:
    guard = lock.acquire()
    guard.fail()
    guard.release()


@pytest.mark.parametrize(
    "work", [raise_in_a_block, be_cancelled, return_a_coroutine, fail_and_release]
)
def test_a_failure_is_in_a_jobs_body_and_in_another_locks_header(
    server: Scripted, client: Client, work: Callable[[Lock], None]
) -> None:
    for lock in (client.lock("job", period="monday"), client.lock("plain")):
        work(lock)
        client.close()
    assert reports(server) == [("failed", None), (None, "failed")]


def test_a_leaders_term_has_no_outcome(server: Scripted, client: Client) -> None:
    with pytest.raises(ZeroDivisionError):
        client.lead("a", lambda guard: guard.fail() or 1 / 0)
    assert reports(server) == [(None, None)]


@pytest.mark.parametrize("calls_fail", [False, True])
def test_an_error_after_a_loss_is_no_failure_of_a_plain_lock(
    server: Scripted, client: Client, calls_fail: bool
) -> None:
    with pytest.raises(LockLost), client.lock("a") as guard:
        client.shutdown(timeout=0)
        if calls_fail:
            guard.fail()
        guard.check()
    assert reports(server) == [(None, "failed" if calls_fail else None)]


def test_the_cancellation_for_a_loss_fails_no_plain_lock(server: Scripted, client: Client) -> None:
    async def main() -> None:
        async with client.lock_all(["a", "b"]) as held:
            client.release("b", held["b"].token)
            await asyncio.sleep(TIMEOUT)

    with pytest.raises(LockLost):
        asyncio.run(main())
    assert reports(server) == [(None, None)] * 2


def test_a_job_that_has_lost_one_lock_has_failed_under_all(
    server: Scripted, client: Client
) -> None:
    with pytest.raises(LockLost), client.lock_all(["a", "b"], period="monday") as held:
        client.release("b", held["b"].token)
    assert reports(server) == [(None, None), ("failed", None)]


def test_only_an_explicit_release_gives_up_at_least(server: Scripted, client: Client) -> None:
    for task in (Guard.check, Guard.release):
        assert client.run_if_free("a", task, at_least=HOUR)
    assert [it.body.get("at_least_ms") for it in server.seen["release"]] == [None, 0]


def test_only_a_tasks_own_release_has_no_outcome(server: Scripted, client: Client) -> None:
    client.run_if_free("a", Guard.release, at_least=HOUR)
    asyncio.run(client.run_if_free_async("a", Guard.release_async, at_least=HOUR))
    client.run_if_free("a", lambda guard: guard.fail() or guard.release(), at_least=HOUR)
    client.run_if_free("a", Guard.check, at_least=HOUR)
    with client.lock("a", at_least=HOUR) as guard:
        guard.release()
    assert [body for body, _ in reports(server)] == [None, None, "failed", "succeeded", "succeeded"]


def test_fail_after_the_release_does_not_change_its_repeat(
    server: Scripted, client: Client
) -> None:
    server.script("release", *[reply(404, "")] * 3)
    with client.lock("a", period="monday") as guard:
        pass
    guard.fail()
    assert client.shutdown(TIMEOUT)
    assert reports(server) == [("succeeded", None)] * 4


@pytest.mark.parametrize("is_cancelled", [True, False])
def test_a_run_that_is_cancelled_or_lost_before_it_begins_is_withdrawn(
    server: Scripted, client: Client, is_cancelled: bool
) -> None:
    async def main() -> None:
        job = asyncio.create_task(client.run_if_free_async("a", pytest.fail, at_least=1, ttl=HOUR))
        await asyncio.sleep(0)
        # The loop is blocked, so the caller cannot take its grant.
        server.wait_for("renew")
        if is_cancelled:
            job.cancel()
        else:
            client.shutdown(timeout=0)
        with pytest.raises(asyncio.CancelledError if is_cancelled else LockLost):
            await job

    server.script("acquire", due_soon)
    asyncio.run(main())
    client.close()
    (withdrawal,) = server.seen["withdraw"]
    assert withdrawal.body["request_id"] == server.seen["acquire"][0].body["request_id"]
    assert not server.seen["release"]


def test_without_the_route_an_unused_run_is_released_as_failed(
    server: Scripted, client: Client
) -> None:
    server.script("acquire", altered(), problem(409, "held"))
    server.script("withdraw", reply(404, ""))
    with pytest.raises(NotAcquired):
        client.lock_all(["a", "b"], at_least=HOUR).acquire()
    (release,) = server.seen["release"]
    assert release.body == {"resource": "a", "token": 1, "outcome": "failed", "at_least_ms": 0}


def test_without_the_route_a_clean_up_makes_no_run(server: Scripted, client: Client) -> None:
    server.script("acquire", problem(500, "internal"))
    server.script("withdraw", reply(404, ""))
    with pytest.raises(Unavailable):
        client.run_if_free("a", pytest.fail, period="monday")
    client.close()
    assert {verb: len(seen) for verb, seen in server.seen.items()} == {"acquire": 1, "withdraw": 1}


@pytest.mark.parametrize(
    "refusal",
    [
        problem(400, "invalid_request", field="job"),
        problem(409, "conflict", field="job", reason="command_version"),
    ],
)
def test_a_service_without_jobs_is_no_held_lock(
    server: Scripted, client: Client, refusal: Rule
) -> None:
    server.script("acquire", refusal)
    with pytest.raises(ValueError, match=r"upgrade every node.* command version 9"):
        client.lock("a", alert_after=HOUR).acquire()


@pytest.mark.parametrize("option", [{"period": date(2027, 1, 8)}, {"alert_after": 0}])
def test_a_bad_option_is_named(client: Client, option: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=f"^{next(iter(option))}="):
        client.lock("a", **option)
