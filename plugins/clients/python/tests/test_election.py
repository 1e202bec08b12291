"""When a candidate stands again, when it gives up, and what an observer is told."""

import asyncio
import contextlib
from collections.abc import Callable

import pytest
from leasehold_client import Client, Denied, Guard, Leader, LockLost, NotAcquired, Unavailable
from leasehold_client.testing import FakeClient
from scripted import TIMEOUT, Rule, Scripted, altered, problem, reply

Lead = Callable[[Client, str, Callable[[Guard], object]], object]


def lead_async(client: Client, resource: str, task: Callable[[Guard], object]) -> object:
    async def run(guard: Guard) -> object:
        return task(guard)

    return asyncio.run(client.lead_async(resource, run))


both_styles = pytest.mark.parametrize("lead", [Client.lead, lead_async])


@both_styles
def test_it_stands_again_however_the_task_ends_after_a_loss(lead: Lead) -> None:
    locks = FakeClient()

    def task(guard: Guard) -> int:
        if guard.token <= 3:
            locks.lose("a")
        if guard.token == 1:
            raise OSError("the fence has refused")
        if guard.token == 2:
            guard.check()
        return guard.token

    assert lead(locks, "a", task) == 4
    assert not locks.held()


@both_styles
@pytest.mark.parametrize("error", [OSError, LockLost, Unavailable])
def test_the_error_of_a_leading_task_ends_the_call(lead: Lead, error: type[Exception]) -> None:
    locks = FakeClient()

    def task(guard: Guard) -> None:
        if guard.token == 1:
            raise error("of another lock")

    with pytest.raises(error, match="of another lock"):
        lead(locks, "a", task)
    assert not locks.held()


@both_styles
def test_it_outlasts_passing_refusals(server: Scripted, client: Client, lead: Lead) -> None:
    server.script("acquire", problem(429, "shed"), problem(409, "wait_timeout", policy="short"))
    assert lead(client, "a", lambda guard: guard.token) == 3
    assert server.seen["acquire"][-1].body["metadata"] == {"leasehold.election": "true"}


@both_styles
@pytest.mark.parametrize(
    ("rule", "error"),
    [
        (problem(400, "invalid_request"), ValueError),
        (problem(403, "policy_denied"), Denied),
        (problem(409, "would_deadlock"), NotAcquired),
        (reply(200, "<h1>Welcome</h1>"), Unavailable),
    ],
)
def test_a_lasting_error_ends_the_call(
    server: Scripted, client: Client, lead: Lead, rule: Rule, error: type[Exception]
) -> None:
    server.script("acquire", rule)
    with pytest.raises(error):
        lead(client, "a", Guard.check)


@both_styles
@pytest.mark.parametrize("code", ["policy_denied", "forbidden", "unauthenticated"])
def test_after_a_term_it_outlasts_only_the_denial_of_a_policy(
    server: Scripted, client: Client, lead: Lead, code: str
) -> None:
    denial = problem(401 if code == "unauthenticated" else 403, code)
    server.script("acquire", altered(), denial)
    server.script("release", problem(410, "grant_ended", how="forced"))

    def task(guard: Guard) -> int:
        with contextlib.suppress(LockLost):
            guard.release()
        return guard.token

    if code == "policy_denied":
        assert lead(client, "a", task) == 3
    else:
        with pytest.raises(Denied, match=code):
            lead(client, "a", task)


def test_a_task_that_nobody_awaits_is_an_error() -> None:
    with pytest.raises(TypeError, match="lead_async"):
        FakeClient().lead("a", lambda _: asyncio.sleep(0))


def test_a_loss_and_a_shutdown_cancel_the_task_and_wait_for_its_end() -> None:
    locks = FakeClient()
    events: asyncio.Queue[object] = asyncio.Queue()

    async def task(guard: Guard) -> None:
        events.put_nowait(await locks.leader_async("a"))
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            events.put_nowait(locks.held())

    async def main() -> None:
        assert await locks.leader_async("a") is None
        leading = asyncio.create_task(locks.lead_async("a", task, metadata={"url": "here"}))
        assert await events.get() == Leader("fake", 1, {"url": "here"})
        locks.lose("a")
        assert await events.get() == set()
        assert await events.get() == Leader("fake", 2, {"url": "here"})
        standby = asyncio.create_task(locks.lead_async("a", task))
        await asyncio.sleep(0)
        assert await locks.shutdown_async(TIMEOUT)
        assert await events.get() == {"a"}
        assert await asyncio.gather(leading, standby) == [None, None]

    asyncio.run(asyncio.wait_for(main(), TIMEOUT))
    assert not locks.held()


def test_a_cancellation_that_meets_a_loss_ends_the_call() -> None:
    locks = FakeClient()

    async def task(guard: Guard) -> None:
        caller = asyncio.current_task()
        assert caller and guard.token == 1
        locks.lose("a")
        caller.cancel()
        try:
            await asyncio.sleep(TIMEOUT)
        finally:
            raise OSError("the clean-up has failed")

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(locks.lead_async("a", task))


def test_the_answer_must_name_the_resource(server: Scripted, client: Client) -> None:
    holder = {"client_id": "c", "token": 7, "mode": "exclusive"}
    server.script("lock", reply(200, {"resource": "other", "holders": []}))
    server.script("lock", reply(200, {"resource": "a/b&c+", "holders": [holder]}))
    assert client.leader("a/b&c+") == Leader("c", 7, {})
    assert server.seen["lock"][0].target == "/v1/lock?resource=a%2Fb%26c%2B"


@pytest.mark.parametrize(
    "rule", [reply(200, {"resource": "a"}), problem(404, "not_found"), problem(429, "shed")]
)
def test_an_error_is_never_nobody(server: Scripted, client: Client, rule: Rule) -> None:
    server.script("lock", rule)
    with pytest.raises(Unavailable):
        client.leader("a")


def test_a_shared_holder_does_not_lead() -> None:
    locks = FakeClient()
    with locks.lock("a", shared=True):
        assert locks.leader("a") is None
