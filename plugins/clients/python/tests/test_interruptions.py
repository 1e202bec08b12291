"""A caller that gives up returns at once, and leaves nothing behind."""

import asyncio
import logging
import signal
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future

import freezegun
import pytest
import time_machine
from leasehold_client import Client, LockLost, Unavailable
from scripted import (
    HOUR,
    TIMEOUT,
    Rule,
    Scripted,
    Seen,
    altered,
    due_soon,
    http,
    problem,
    silence,
    wait_until,
)


@pytest.fixture
def alarm() -> Iterator[Rule]:
    """A rule that gives no answer, and has a signal handler raise TimeoutError in the test."""
    thread = threading.get_ident()

    def ring(*_: object) -> None:
        raise TimeoutError("the application's own")

    earlier = signal.signal(signal.SIGALRM, ring)
    yield lambda _: signal.pthread_kill(thread, signal.SIGALRM)
    signal.signal(signal.SIGALRM, earlier)


async def hold(client: Client) -> None:
    async with client.lock("a", ttl=HOUR, wait=HOUR):
        pass


def test_a_signal_handler_ends_a_wait(server: Scripted, client: Client, alarm: Rule) -> None:
    server.script("acquire", alarm)
    with pytest.raises(TimeoutError, match="own"):
        client.lock("a", wait=1).acquire()
    client.close()
    assert server.seen["withdraw"]


def test_an_interrupted_release_is_finished(server: Scripted, client: Client, alarm: Rule) -> None:
    server.script("release", alarm)
    with pytest.raises(TimeoutError, match="own"):
        client.lock("a").acquire().release()
    client.close()
    assert len(server.seen["release"]) == 2


def test_a_cancellation_returns_before_its_clean_up(server: Scripted, client: Client) -> None:
    has_returned = threading.Event()

    def after_the_return(_: Seen) -> bytes:
        has_returned.wait(TIMEOUT)
        return http(200, {"cancelled": False})

    async def main() -> None:
        task = asyncio.create_task(hold(client))
        await asyncio.to_thread(server.wait_for, "acquire")
        task.cancel()
        await asyncio.wait([task])

    server.script("acquire", silence)
    server.script("withdraw", problem(404, "not_found"))
    server.script("cancel-wait", after_the_return)
    asyncio.run(main())
    has_returned.set()
    client.close()
    assert server.seen["release"]


def test_a_blocked_loop_keeps_a_grant_and_a_cancellation_frees_it(
    server: Scripted, client: Client
) -> None:
    async def main() -> None:
        task = asyncio.create_task(hold(client))
        await asyncio.sleep(0)
        server.wait_for("renew")
        task.cancel()

    server.script("acquire", due_soon)
    asyncio.run(main())
    server.wait_for("release")


def test_nothing_is_cleaned_up_if_nothing_was_sent(
    dead_port: int, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    client = Client(f"http://127.0.0.1:{dead_port}", timeout=0.1)
    with pytest.raises(Unavailable) as raised:
        client.lock("a").acquire()
    client.close()
    assert isinstance(raised.value.__cause__, ConnectionRefusedError)
    assert "withdraw" not in caplog.text


def test_a_frozen_clock_stops_no_deadline(server: Scripted) -> None:
    server.script("acquire", silence, altered())
    client = Client(server.url, timeout=0.1)
    with freezegun.freeze_time("2020-01-01"), pytest.raises(Unavailable):
        client.lock("a").acquire()
    client.close()


def test_a_jump_of_the_wall_clock_is_reported_unasked_and_named(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("leasehold_client._keeper.SLEEP_MAX", 0.01)
    loss: Future[LockLost] = Future()
    guard = client.lock("a", ttl=HOUR).acquire()
    guard.on_lost(loss.set_result)
    keeper = client._runtime().keeper
    wait_until(lambda: bool(keeper._timers))
    with time_machine.travel(time.time() + 2 * HOUR):
        assert "the wall clock has jumped" in str(loss.result(TIMEOUT))


def test_max_hold_frees_the_lock_of_work_that_hangs(server: Scripted, client: Client) -> None:
    with pytest.raises(LockLost, match="max_hold"), client.lock("a", ttl=HOUR, max_hold=0.01):
        server.wait_for("release")


def test_a_shutdown_ends_the_wait_of_a_thread(server: Scripted, client: Client) -> None:
    stopper = threading.Thread(target=client.shutdown)
    server.script("acquire", lambda _: stopper.start())
    with pytest.raises(Unavailable, match="shut down"):
        client.lock("a", wait=HOUR).acquire()
    stopper.join()
    assert server.seen["withdraw"]
