"""Several locks are taken in one order, and are held all or not at all."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest
from leasehold_client import Client, LockLost, MultiGuard, MultiLock, NotAcquired, Unavailable
from leasehold_client.testing import FakeClient
from scripted import HOUR, TIMEOUT, Scripted, altered, problem, silence

Take = Callable[[MultiLock], MultiGuard]
both_styles = pytest.mark.parametrize(
    "take", [MultiLock.acquire, lambda lock: asyncio.run(lock.acquire_async())]
)


def released(server: Scripted) -> list[str]:
    return sorted(seen.body["resource"] for seen in server.seen["release"])


@both_styles
def test_they_are_sorted_and_name_the_earlier_grants(
    server: Scripted, client: Client, take: Take
) -> None:
    names = ["\U0001f512", "\uff5e", "a", "a"]
    with client.lock("own") as own, take(client.lock_all(names, holding=[own])) as held:
        assert [held[name].token for name in names] == [4, 3, 2, 2]
        with pytest.raises(KeyError, match="'b' is not one of the acquired locks"):
            held["b"]
    bodies = [seen.body for seen in server.seen["acquire"]]
    assert {grant["token"] for grant in bodies[-1]["holding"]} == {1, 2, 3}
    assert len({body["request_id"] for body in bodies}) == len(released(server)) == 4


def test_one_wait_is_for_all(
    server: Scripted, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("leasehold_client._multi_lock.boot", iter([0, 0, 15, 21]).__next__)
    client.lock_all(["a", "b", "c"], wait=20).acquire().release()
    first, second, third = (seen.body.get("wait_ms", 0) for seen in server.seen["acquire"])
    assert first > 5000 >= second > third == 0


@pytest.mark.parametrize("names", ["ab", b"ab", None, [], ["a", 1], [""], [*"abcdefghijklmnopq"]])
def test_a_bad_list_is_refused(names: Any) -> None:
    with pytest.raises(ValueError, match="resources"):
        FakeClient().lock_all(names)


@both_styles
def test_a_refusal_frees_the_earlier_locks_and_is_no_run(take: Take) -> None:
    locks = FakeClient()
    locks.refuse("c")
    with pytest.raises(NotAcquired):
        take(locks.lock_all(["a", "b", "c"], at_least=HOUR))
    assert not locks.held()
    take(locks.lock_all(["a", "b"], at_least=HOUR)).release()


@both_styles
def test_the_loss_of_an_earlier_lock_ends_the_wait(take: Take) -> None:
    locks = FakeClient()
    other = locks.lock("b").acquire()
    with pytest.raises(LockLost, match="a is lost"):
        take(locks.lock_all(["a", "b"], wait=TIMEOUT, max_hold=0.05))
    other.release()
    assert not locks.held()


@pytest.mark.parametrize("error", [asyncio.CancelledError, Unavailable])
def test_a_cancellation_or_shutdown_frees_the_earlier_locks(
    server: Scripted, client: Client, error: type[BaseException]
) -> None:
    async def main() -> None:
        call = asyncio.create_task(client.lock_all(["a", "b"], wait=HOUR).acquire_async())
        await asyncio.to_thread(server.wait_for, "acquire", 2)
        if error is Unavailable:
            assert await client.shutdown_async(TIMEOUT)
        else:
            call.cancel()
        await call

    server.script("acquire", altered(), silence)
    with pytest.raises(error):
        asyncio.run(main())
    client.close()
    assert released(server) == ["a"]
    assert server.seen["withdraw"]


def test_a_failed_release_does_not_stop_the_others(server: Scripted, client: Client) -> None:
    server.script("release", problem(400, "invalid_request"), problem(410, "grant_ended"))
    with pytest.raises(LockLost):
        client.lock_all(["a", "b", "c"]).acquire().release()
    assert released(server) == ["a", "b", "c"]


def test_losses_cancel_the_block_once() -> None:
    locks = FakeClient()

    async def main() -> None:
        async with locks.lock_all(["a", "b", "c"]) as held:
            locks.lose("b")
            locks.lose("c")
            assert (held.state, held["a"].state) == ("lost", "held")
            await asyncio.sleep(TIMEOUT)
            pytest.fail("the block was not cancelled")

    with pytest.raises(LockLost, match="b is lost"):
        asyncio.run(main())
    assert not locks.held()


def test_the_block_encloses_its_code_for_each_lock() -> None:
    locks = FakeClient()
    with locks.lock_all(["a", "b"]) as held:
        for name, guard in held.items():
            assert locks.current_guard(name) is guard
    with pytest.raises(RuntimeError, match="'a'"):
        locks.current_guard("a")
