"""Neither a burst of new steps nor a broken asyncio loop holds up the other steps."""

import asyncio
from queue import SimpleQueue
from typing import NoReturn

import pytest
from leasehold_client._steps import Steps, Wait, as_steps
from leasehold_client._worker import Worker
from scripted import TIMEOUT


def test_a_burst_starts_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    def steps(name: str) -> Steps[None]:
        events.append(name)
        yield Wait(0)
        events.append(name.upper())

    monkeypatch.setattr("leasehold_client._worker.STARTS_MAX", 2)
    events: list[str] = []
    worker = Worker("test")
    for name in "abcde":
        worker.spawn(steps(name))
    worker.spawn_urgent(steps("u"))
    worker._waker.wait(0)
    worker._advance_all(set())
    assert worker._waker.is_woken()
    worker._advance_all(set())
    assert "".join(events) == "abuABUcd"


def test_only_the_workers_own_thread_counts_steps_as_about_to_start() -> None:
    def count() -> None:
        counts.put(worker.about_to_start)

    counts: SimpleQueue[int] = SimpleQueue()
    worker = Worker("test")
    for _ in range(3):
        worker.spawn(as_steps(count))
    assert worker.about_to_start == 0
    worker.start()
    assert [counts.get(timeout=TIMEOUT) for _ in range(3)] == [2, 1, 0]


def test_a_loop_that_cannot_be_woken_harms_no_other_loop(caplog: pytest.LogCaptureFixture) -> None:
    class BrokenLoop(asyncio.SelectorEventLoop):
        def call_soon_threadsafe(self, *_: object, **__: object) -> NoReturn:
            raise OSError("the loop is broken")

    async def begin() -> asyncio.Future[None]:
        return worker.run_async(as_steps(lambda: None))

    worker = Worker("test")
    with asyncio.Runner() as healthy, asyncio.Runner(loop_factory=BrokenLoop) as broken:
        future = healthy.run(begin())
        broken.run(begin())
        worker._advance_all(set())
        healthy.run(asyncio.wait_for(future, TIMEOUT))
    assert "the loop is broken" in caplog.text
