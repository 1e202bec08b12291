"""Acquires that go alone share a bounded number of connections."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest
from leasehold_client import Client, Denied, Guard, Unavailable, _turns
from leasehold_client._call import Call
from leasehold_client._steps import Flag
from leasehold_client._turns import Turns
from scripted import HOUR, Gate, Scripted, http, problem, silence, wait_until


@pytest.fixture(autouse=True)
def one_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its acquire is sent without its wait, unless the test allows that."""
    monkeypatch.setattr(_turns, "TURNS_MAX", 1)
    monkeypatch.setattr(_turns, "WAITING_TURNS_MAX", 0)
    monkeypatch.setattr("leasehold_client._transport.HELD_FOR", HOUR)


def start(client: Client, name: str, **options: Any) -> asyncio.Task[Guard]:
    return asyncio.create_task(client.lock(name, ttl=HOUR, **options).acquire_async())


async def until(is_so: Callable[[], bool]) -> None:
    await asyncio.to_thread(wait_until, is_so)


def in_line(client: Client) -> int:
    transport: Any = client._runtime()._service
    return len(transport._turns._queue)


def acquires(server: Scripted) -> list[tuple[str, bool]]:
    """The lock of each, and whether it had a wait."""
    return [(seen.body["resource"], "wait_ms" in seen.body) for seen in server.seen["acquire"]]


def test_acquires_go_in_order_and_hold_up_no_release(server: Scripted, client: Client) -> None:
    async def main() -> None:
        held = await start(client, "held")
        server.script("acquire", gate)
        tasks = [start(client, name) for name in "abcd"]
        await until(lambda: in_line(client) == 4 and len(acquires(server)) == 2)
        tasks.pop(2).cancel()
        await held.release_async()
        await until(lambda: in_line(client) == 3)
        assert len(acquires(server)) == 2
        gate.open()
        await asyncio.gather(*tasks)

    gate = Gate()
    asyncio.run(main())
    client.close()
    assert [name for name, _ in acquires(server)] == ["held", "a", "b", "d"]
    assert not server.seen["withdraw"]


def test_waiters_for_one_lock_cause_one_refusal_and_keep_no_turn(server: Scripted) -> None:
    async def main() -> None:
        async with client:
            tasks = [start(client, "a", wait=HOUR) for _ in range(3)]
            await until(lambda: in_line(client) == 3)
            gate.open()
            await until(lambda: len(acquires(server)) == 4)
            await (await start(client, "free")).release_async()
            for task in tasks:
                task.cancel()

    client = Client(server.url, combine=False)
    gate = Gate(problem(409, "held"))
    server.script("acquire", gate, silence, silence, silence)
    asyncio.run(main())
    assert acquires(server) == [("a", False), *[("a", True)] * 3, ("free", False)]


def test_a_caller_gets_the_refusal_of_its_own_request(server: Scripted, client: Client) -> None:
    server.script("acquire", problem(400, "invalid"), problem(403, "denied"))
    with pytest.raises(Denied):
        client.lock("a", wait=HOUR).acquire()
    assert acquires(server) == [("a", False), ("a", True)]
    assert len({seen.body["request_id"] for seen in server.seen["acquire"]}) == 1


@pytest.mark.parametrize("was_sent_with_its_wait", [False, True])
def test_a_retry_has_its_wait_if_it_may_have_a_place_in_the_queue(
    server: Scripted, client: Client, monkeypatch: pytest.MonkeyPatch, was_sent_with_its_wait: bool
) -> None:
    def fail_and_get_busy(_: object) -> bytes:
        monkeypatch.setattr(_turns, "WAITING_TURNS_MAX", 0)
        return http(502, "")

    monkeypatch.setattr(_turns, "WAITING_TURNS_MAX", int(was_sent_with_its_wait))
    server.script("acquire", fail_and_get_busy)
    client.lock("a", wait=HOUR).acquire().release()
    assert acquires(server) == [("a", was_sent_with_its_wait)] * 2


def test_the_time_without_a_turn_counts_against_the_deadline(server: Scripted) -> None:
    client = Client(server.url, timeout=0.01)
    transport: Any = client._runtime()._service
    list(transport._turns.take(Flag(), Call()))
    with pytest.raises(Unavailable, match="behind other acquires"):
        client.lock("a").acquire()
    client.close()
    assert (server.seen, in_line(client)) == ({}, 1)


def test_an_abort_frees_a_turn_that_a_signal_has_kept_from_being_given_back() -> None:
    turns, interrupted, turn = Turns(), Call(), Flag()
    list(turns.take(Flag(), interrupted))
    next(turns.take(turn, Call()))
    assert not turn.is_set
    interrupted.abort()
    assert turn.is_set
