"""The fake, and through it the public interface."""

import asyncio
import queue
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path
from typing import Any

import freezegun
import pytest
import time_machine
from leasehold_client import Denied, Guard, LockLost, NotAcquired, Unavailable
from leasehold_client._clock import boot
from leasehold_client.testing import FakeClient
from scripted import HOUR, TIMEOUT


@pytest.fixture
def fake() -> FakeClient:
    return FakeClient()


def test_a_decorated_function_excludes_itself_with_rising_tokens(fake: FakeClient) -> None:
    tokens = []

    @fake.lock("a", wait=timedelta(seconds=TIMEOUT))
    def work(_: int) -> None:
        guard = fake.current_guard()
        tokens.append(guard.token)
        guard.wait_lost(timedelta(milliseconds=1))
        tokens.append(guard.token)

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(work, range(20)))
    assert tokens == sorted([*range(1, 21)] * 2)
    assert not fake.held()


def test_asynchronous_waiters_are_served_in_order(fake: FakeClient) -> None:
    @fake.lock("a", wait=TIMEOUT)
    async def work() -> int:
        return fake.current_guard().token

    async def main() -> list[int]:
        async with fake:
            return await asyncio.gather(*(work() for _ in range(50)))

    assert asyncio.run(main()) == list(range(1, 51))


def test_work_that_would_run_after_the_release_is_refused(fake: FakeClient) -> None:
    def generator() -> Iterator[None]:
        yield

    with pytest.raises(TypeError, match="generator"):
        fake.lock("a")(generator)
    with pytest.raises(TypeError, match="coroutine"):
        fake.lock("a")(lambda: asyncio.sleep(0))().close()
    with pytest.raises(TypeError, match="run_if_free_async"):
        fake.run_if_free("a", lambda _: asyncio.sleep(0), at_least=HOUR)
    assert not fake.held()


@pytest.mark.parametrize("option", [{"ttl": "1s"}, {"wait": timedelta(-1)}, {"holding": ["a"]}])
def test_a_bad_option_is_named(fake: FakeClient, option: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=f"^{next(iter(option))}="):
        fake.lock("a", **option)


def test_readers_share_and_keep_a_writer_out(fake: FakeClient) -> None:
    with fake.lock("a", shared=True), fake.lock("a", shared=True):
        assert not fake.run_if_free("a", Guard.check, at_least=0)


def test_it_refuses_until_it_is_told_to_allow(fake: FakeClient) -> None:
    fake.refuse("a")
    assert not fake.run_if_free("a", Guard.check, at_least=0)
    fake.refuse("a", Denied("no"))
    with pytest.raises(Denied):
        fake.lock("a").acquire()
    fake.allow("a")
    assert fake.run_if_free("a", Guard.check, at_least=0)


def test_a_loss_reaches_the_guard_its_callback_and_its_block(fake: FakeClient) -> None:
    losses: queue.Queue[LockLost] = queue.Queue()
    with pytest.raises(LockLost), fake.lock("a").acquire() as guard:
        guard.on_lost(losses.put)
        fake.lose("a")
        assert guard.state == "lost"
        assert not fake.held()
    assert losses.get(timeout=TIMEOUT).code == "grant_ended"
    with pytest.raises(ValueError, match="'a' is not held"):
        fake.lose("a")


def test_an_error_of_the_block_goes_before_a_loss(fake: FakeClient) -> None:
    with pytest.raises(KeyError), fake.lock("a"):
        fake.lose("a")
        raise KeyError


def test_no_block_runs_under_a_guard_that_is_lost(fake: FakeClient) -> None:
    guard = fake.lock("a", max_hold=0.001).acquire()
    assert guard.wait_lost(TIMEOUT)
    with pytest.raises(LockLost), guard:
        pytest.fail("the block has run")
    fake.close()
    assert not fake.held()


def test_a_loss_cancels_an_asynchronous_task_and_a_release_does_not(fake: FakeClient) -> None:
    async def loses(_: Guard) -> None:
        fake.lose("a")
        await asyncio.sleep(TIMEOUT)
        pytest.fail("it was not cancelled")

    async def main() -> None:
        with pytest.raises(LockLost):
            await fake.run_if_free_async("a", loses, at_least=0)
        assert await fake.run_if_free_async("a", Guard.release_async, at_least=0)

    asyncio.run(main())


def test_at_least_frees_the_lock_but_refuses_tries_until_it_is_over(
    fake: FakeClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert fake.run_if_free("a", Guard.check, at_least=HOUR)
    assert not fake.held()
    assert not fake.run_if_free("a", Guard.check, at_least=1)
    assert not fake.run_if_free("a", Guard.check)
    assert fake.run_if_free("a", Guard.check, wait=TIMEOUT)
    monkeypatch.setattr("leasehold_client.testing.boot", lambda: boot() + HOUR)
    assert fake.run_if_free("a", Guard.release, at_least=HOUR)
    assert fake.run_if_free("a", Guard.check), "an explicit release gives the time up"


def test_a_period_runs_once_or_until_it_has_succeeded(fake: FakeClient) -> None:
    assert fake.run_if_free("a", Guard.fail, period="monday")
    assert fake.run_if_free("a", Guard.check, period="tuesday")
    assert not fake.run_if_free("a", Guard.check, period="monday")
    assert fake.run_if_free("a", Guard.check, period="monday", until_success=True)
    assert not fake.run_if_free("a", Guard.check, period="monday", until_success=True)


def test_a_shutdown_frees_nothing_under_running_work(fake: FakeClient) -> None:
    with pytest.raises(LockLost, match="shut down"), fake.lock("a"):
        assert not fake.shutdown(timeout=0)
        assert fake.held() == {"a"}
    assert fake.shutdown()
    with pytest.raises(Unavailable, match="shut down"):
        fake.lock("b").acquire()


@pytest.mark.parametrize("travel", [freezegun.freeze_time, time_machine.travel])
def test_the_clock_of_a_test_changes_nothing(fake: FakeClient, travel: Any) -> None:
    guard = fake.lock("a", max_hold=HOUR).acquire()
    with travel("2100-01-01", tick=False):
        with pytest.raises(NotAcquired):
            fake.lock("a", wait=0.01).acquire()
        assert guard.state == "held"


def clock_token() -> int:
    with FakeClient(clock_tokens=True).lock("a") as guard:
        return guard.token


@pytest.mark.parametrize("travel", [freezegun.freeze_time, time_machine.travel])
def test_clock_tokens_are_microseconds_of_the_real_clock(travel: Any) -> None:
    with travel("2100-01-01", tick=False):
        token = clock_token()
    assert token / 1_000_000 == pytest.approx(time.time(), abs=TIMEOUT)


def test_clock_tokens_rise_across_fakes_within_one_tick(monkeypatch: pytest.MonkeyPatch) -> None:
    tick = boot()
    first = clock_token()
    monkeypatch.setattr("leasehold_client.testing.boot", lambda: tick)
    assert [clock_token(), clock_token()] == [first + 1, first + 2]


def test_it_opens_no_socket_and_reads_no_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("SERVER", "SERVER_CA", "CREDENTIAL_FILE"):
        monkeypatch.setenv(f"LEASEHOLD_{name}", "nonsense")
    lines = [
        "import socket, leasehold_client.testing",
        "del socket.socket",
        "guard = leasehold_client.testing.FakeClient().lock('a', max_hold=0.01).acquire()",
        "guard.wait_lost()",
    ]
    command = [sys.executable, "-B", "-c", "\n".join(lines)]
    subprocess.run(command, cwd=Path(__file__).parents[1], check=True, timeout=TIMEOUT)


@pytest.mark.parametrize("wait", [0, 0.01])
def test_a_refusal_says_that_this_client_is_the_holder(fake: FakeClient, wait: float) -> None:
    guard = fake.lock("a").acquire()
    with pytest.raises(NotAcquired, match="this client already holds"):
        fake.lock("a", wait=wait).acquire()
    guard.release()


def test_it_refuses_with_an_error_class(fake: FakeClient) -> None:
    fake.refuse("a", Denied)
    with pytest.raises(Denied):
        fake.lock("a").acquire()
    fake.refuse("a", NotAcquired)
    assert not fake.run_if_free("a", print, at_least=0)


def test_on_lost_needs_a_function(fake: FakeClient) -> None:
    with fake.lock("a") as guard, pytest.raises(TypeError, match="not None"):
        guard.on_lost(None)  # type: ignore[arg-type]
