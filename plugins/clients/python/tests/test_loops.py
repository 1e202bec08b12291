"""A call under asyncio needs its caller's loop only to return, and works with any kind of loop."""

import asyncio
import math
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NoReturn

import pytest
import uvloop
from leasehold_client import Client, Denied, Guard, LockLost, _combiner, _turns
from leasehold_client._steps import Flag, Steps, Wait
from scripted import HOUR, TIMEOUT, Gate, Scripted, due_soon, problem

type Loop = asyncio.AbstractEventLoop
type Call = Coroutine[Any, Any, object]
type Stall = Callable[[Loop, Call, Callable[[], None]], None]


class LoopWithoutReaders(asyncio.SelectorEventLoop):
    """Like the default loop of Windows, it watches no socket for the application."""

    def add_reader(self, *_: object) -> NoReturn:
        raise NotImplementedError

    add_writer = remove_reader = remove_writer = add_reader


@pytest.fixture(params=[asyncio.SelectorEventLoop, uvloop.Loop, LoopWithoutReaders])
def loop(request: pytest.FixtureRequest) -> Iterator[Loop]:
    loop = request.param()
    yield loop
    loop.close()


def blocked(loop: Loop, call: Call, meanwhile: Callable[[], None]) -> None:
    """Begins the call, and blocks the loop with `meanwhile`. The call must succeed afterwards."""

    async def main() -> None:
        task = asyncio.create_task(call, eager_start=True)
        meanwhile()
        await asyncio.wait_for(task, TIMEOUT)

    loop.run_until_complete(main())


def closed(loop: Loop, call: Call, afterwards: Callable[[], None]) -> None:
    """Begins the call, closes the loop, and runs `afterwards`. Then it drops the call."""

    async def begin() -> None:
        # A task that never ends would write to the log of a later test.
        call.send(None)

    loop.run_until_complete(begin())
    loop.close()
    afterwards()
    call.close()


each_stall = pytest.mark.parametrize("stall", [blocked, closed])


def test_a_block_gets_its_grant_its_loss_and_its_refusal(
    server: Scripted, client: Client, loop: Loop
) -> None:
    async def work() -> None:
        async with asyncio.timeout(TIMEOUT), client.lock("a", ttl=HOUR) as guard:
            await client.release_async("a", guard.token)
            await asyncio.Event().wait()

    with pytest.raises(LockLost):
        loop.run_until_complete(work())
    server.script("acquire", problem(403, "denied"))
    with pytest.raises(Denied):
        loop.run_until_complete(work())


@each_stall
def test_a_waiter_keeps_its_place(
    server: Scripted, client: Client, loop: Loop, stall: Stall
) -> None:
    def end_the_first_part() -> None:
        gate.open()
        server.wait_for("acquire", 2)
        assert not server.seen["withdraw"]

    gate = Gate(problem(409, "wait_timeout"))
    server.script("acquire", gate)
    stall(loop, client.lock("a", ttl=HOUR, wait=HOUR).acquire_async(), end_the_first_part)
    first, second = (seen.body for seen in server.seen["acquire"])
    assert first["keep_place"]
    assert second["request_id"] == first["request_id"]


@each_stall
def test_a_grant_that_arrives_is_renewed(
    server: Scripted, client: Client, loop: Loop, stall: Stall
) -> None:
    def grant() -> None:
        gate.open()
        server.wait_for("renew")

    gate = Gate(due_soon)
    server.script("acquire", gate)
    stall(loop, client.lock("a", ttl=HOUR).acquire_async(), grant)
    client.close()
    # Nobody can use the grant of a call that was dropped.
    assert len(server.seen["release"]) == (stall is closed)


@each_stall
def test_a_release_that_has_begun_is_sent_until_it_is_answered(
    server: Scripted, client: Client, loop: Loop, stall: Stall
) -> None:
    def fail_the_first_attempt() -> None:
        gate.open()
        server.wait_for("release", 2)

    gate = Gate(problem(503, "no_leader"))
    server.script("release", gate)
    stall(loop, client.lock("a", ttl=HOUR).acquire().release_async(), fail_the_first_attempt)


@each_stall
def test_no_call_of_another_loop_or_thread_is_delayed(
    server: Scripted, client: Client, loop: Loop, stall: Stall, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The stalled call has the only turn, and is the only request that the queue lets out."""

    def call_from_others() -> None:
        server.wait_for("acquire")
        with ThreadPoolExecutor() as pool:
            calls = [
                pool.submit(client.lock("thread", ttl=HOUR).acquire),
                pool.submit(asyncio.run, client.lock("loop", ttl=HOUR).acquire_async()),
            ]
            gate.open()
        assert [type(call.result()) for call in calls] == [Guard, Guard]

    monkeypatch.setattr(_turns, "TURNS_MAX", 1)
    for name, value in {"COMPANY_MIN": 1, "YOUNG_MAX": 1, "LINGER": HOUR}.items():
        monkeypatch.setattr(_combiner, name, value)
    gate = Gate()
    server.script("acquire", gate)
    stall(loop, client.lock("stalled", ttl=HOUR).acquire_async(), call_from_others)


@each_stall
def test_a_stalled_or_cancelled_caller_holds_up_no_result_of_the_same_round(
    client: Client, loop: Loop, stall: Stall
) -> None:
    def steps() -> Steps[str]:
        yield Wait(math.inf, (go,))
        return "result"

    def go_in_one_round() -> Steps[None]:
        go.set()
        yield from ()

    async def stalled() -> None:
        await worker.run_async(steps())

    async def other() -> list[str]:
        worker.run_async(steps()).cancel()
        future = worker.run_async(steps())
        worker.spawn(go_in_one_round())
        async with asyncio.timeout(TIMEOUT):
            # The second result shows that the worker has survived the round.
            return [await future, await worker.run_async(steps())]

    def call_from_another_loop() -> None:
        with ThreadPoolExecutor() as pool:
            assert pool.submit(asyncio.run, other()).result() == ["result"] * 2

    go = Flag()
    worker = client._runtime().process.calls
    stall(loop, stalled(), call_from_another_loop)
