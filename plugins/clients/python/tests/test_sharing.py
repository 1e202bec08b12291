"""Many threads and tasks may share one lock request, and each frees only its own guard."""

import asyncio
import contextlib
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from leasehold_client import Client, Guard, Lock, LockLost, MultiLock, NotAcquired, Reentered
from leasehold_client.testing import FakeClient
from scripted import TIMEOUT

Request = Callable[[Client], Lock | MultiLock]

CALLERS = 6
EXCLUSIVE: list[Request] = [
    lambda locks: locks.lock("a", wait=TIMEOUT),
    lambda locks: locks.lock("a", wait=TIMEOUT, permits=1),
    lambda locks: locks.lock_all(["a", "b"], wait=TIMEOUT),
]


@pytest.fixture
def fake() -> FakeClient:
    return FakeClient()


def in_a_new_thread[T](function: Callable[..., T], *arguments: object) -> T:
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function, *arguments).result()


def count_acquires(lock: Any) -> threading.Semaphore:
    """Returns a semaphore that is released as each caller begins its acquire."""
    begun = threading.Semaphore(0)
    acquire = lock.acquire

    def counted() -> object:
        begun.release()
        return acquire()

    lock.acquire = counted
    return begun


@pytest.mark.parametrize("make", EXCLUSIVE)
def test_threads_take_turns(fake: FakeClient, make: Request) -> None:
    lock = make(fake)
    begun = count_acquires(lock)
    inside = threading.Lock()

    def work() -> None:
        with lock as guard:
            assert inside.acquire(blocking=False)
            guard.check()
            inside.release()

    with ThreadPoolExecutor(CALLERS) as pool, lock, inside:
        turns = [pool.submit(work) for _ in range(CALLERS)]
        for _ in range(1 + CALLERS):
            assert begun.acquire(timeout=TIMEOUT)
    assert [turn.exception() for turn in turns] == [None] * CALLERS
    assert not fake.held()


@pytest.mark.parametrize("make", EXCLUSIVE)
def test_tasks_take_turns(fake: FakeClient, make: Request) -> None:
    lock = make(fake)
    events = []

    async def work() -> None:
        async with lock as guard:
            events.append("begin")
            await asyncio.sleep(0)
            guard.check()
            events.append("end")

    async def main() -> None:
        await asyncio.gather(*[work() for _ in range(CALLERS)])

    asyncio.run(main())
    assert events == ["begin", "end"] * CALLERS
    assert not fake.held()


@pytest.mark.parametrize("wait", [0, 0.01])
def test_a_thread_that_is_refused_frees_nothing(fake: FakeClient, wait: float) -> None:
    lock = fake.lock("a", wait=wait)
    with lock as guard:
        with pytest.raises(NotAcquired) as raised:
            in_a_new_thread(lock.__enter__)
        assert not isinstance(raised.value, Reentered)
        guard.check()


def test_a_task_that_is_refused_or_cancelled_frees_nothing(fake: FakeClient) -> None:
    lock = fake.lock("a", wait=TIMEOUT)

    async def main() -> None:
        async with lock as guard:
            waiter = asyncio.create_task(lock.__aenter__())
            await asyncio.sleep(0)
            waiter.cancel()
            with pytest.raises(asyncio.CancelledError):
                await waiter
            fake.refuse("a")
            with pytest.raises(NotAcquired):
                await asyncio.create_task(lock.__aenter__())
            guard.check()

    asyncio.run(main())


def test_a_grant_that_is_lost_before_its_block_frees_no_other(
    fake: FakeClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    lock = fake.lock("a")
    lost = lock.acquire()
    fake.lose("a")
    with lock as guard:
        monkeypatch.setattr(lock, "acquire", lambda: lost)
        with pytest.raises(LockLost):
            in_a_new_thread(lock.__enter__)
        guard.check()


def test_a_holder_that_has_lost_the_lock_does_not_free_its_successor(fake: FakeClient) -> None:
    lock = fake.lock("a")
    with pytest.raises(LockLost), lock:
        fake.lose("a")
        successor = in_a_new_thread(lock.__enter__)
    successor.check()


class PassingOn:
    """An application's own context manager around a lock."""

    def __init__(self, lock: Lock) -> None:
        self._lock = lock

    def __enter__(self) -> Guard:
        return self._lock.__enter__()

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        self._lock.__exit__(kind, error, trace)


@pytest.mark.parametrize("wrap", [lambda lock: lock, PassingOn])
def test_a_generator_frees_its_own_permit_on_any_thread_of_a_pool(
    fake: FakeClient, wrap: Callable[[Lock], Lock]
) -> None:
    semaphore = wrap(fake.lock("a", permits=3))

    @contextlib.contextmanager
    def dependency() -> Iterator[Guard]:
        with semaphore as permit:
            yield permit

    requests = [dependency() for _ in range(3)]
    with ThreadPoolExecutor(1) as pool:
        permits = [pool.submit(request.__enter__).result() for request in requests]
        pool.submit(requests[0].__exit__, None, None, None).result()
    assert [permit.state for permit in permits] == ["lost", "held", "held"]
    requests[1].__exit__(None, None, None)
    assert [permit.state for permit in permits] == ["lost", "lost", "held"]


def test_a_generator_frees_its_own_permit_in_any_task(fake: FakeClient) -> None:
    semaphore = fake.lock("a", permits=2)

    @contextlib.asynccontextmanager
    async def fixture() -> AsyncIterator[Guard]:
        async with semaphore as permit:
            yield permit

    async def main() -> None:
        theirs = fixture()
        their_permit = await asyncio.create_task(theirs.__aenter__())
        async with semaphore as own_permit:
            await theirs.__aexit__(None, None, None)
            assert (their_permit.state, own_permit.state) == ("lost", "held")

    asyncio.run(main())


def test_an_exit_stack_frees_the_permits_of_its_own_thread(fake: FakeClient) -> None:
    semaphore = fake.lock("a", permits=3)
    with contextlib.ExitStack() as stack:
        own = [stack.enter_context(semaphore) for _ in range(2)]
        other = in_a_new_thread(semaphore.__enter__)
    assert [permit.state for permit in (*own, other)] == ["lost", "lost", "held"]


def exit_in_vain(lock: Lock | MultiLock) -> None:
    with pytest.raises(RuntimeError, match="released nothing"):
        lock.__exit__(None, None, None)


async def exit_in_vain_async(lock: Lock | MultiLock) -> None:
    with pytest.raises(RuntimeError, match="released nothing"):
        await lock.__aexit__(None, None, None)


def failing_hooks(lock: Lock | MultiLock) -> None:
    """Like a framework that calls its second hook although the first has failed."""
    with pytest.raises(NotAcquired):
        lock.__enter__()
    exit_in_vain(lock)


async def failing_hooks_async(lock: Lock | MultiLock) -> None:
    with pytest.raises(NotAcquired):
        await lock.__aenter__()
    await exit_in_vain_async(lock)


@pytest.mark.parametrize("make", EXCLUSIVE)
@pytest.mark.parametrize("stray", [failing_hooks, exit_in_vain])
def test_a_stray_exit_does_not_end_a_with_statement(
    fake: FakeClient, make: Request, stray: Callable[[Lock | MultiLock], None]
) -> None:
    lock = make(fake)
    with lock as guard:
        fake.refuse("a")
        in_a_new_thread(stray, lock)
        stray(lock)
        guard.check()
    assert not fake.held()


@pytest.mark.parametrize("stray", [failing_hooks_async, exit_in_vain_async])
def test_a_stray_exit_does_not_end_an_async_with_statement(
    fake: FakeClient, stray: Callable[[Lock], Any]
) -> None:
    lock = fake.lock("a")

    async def main() -> None:
        async with lock as guard:
            await asyncio.create_task(stray(lock))
            await stray(lock)
            guard.check()

    asyncio.run(main())
    assert not fake.held()


def test_the_hooks_of_a_refused_thread_do_not_free_another_threads_lock(fake: FakeClient) -> None:
    lock = fake.lock("a")
    with contextlib.ExitStack() as stack:
        guard = stack.enter_context(lock)
        in_a_new_thread(failing_hooks, lock)
        in_a_new_thread(exit_in_vain, lock)
        guard.check()
    assert not fake.held()


def test_the_hooks_of_a_refused_task_do_not_free_another_tasks_lock(fake: FakeClient) -> None:
    lock = fake.lock("a")

    async def main() -> None:
        async with contextlib.AsyncExitStack() as stack:
            guard = await stack.enter_async_context(lock)
            await asyncio.create_task(failing_hooks_async(lock))
            guard.check()

    asyncio.run(main())
    assert not fake.held()


def test_another_thread_may_exit_a_request_that_is_not_shared(fake: FakeClient) -> None:
    lock = fake.lock("a")
    for _ in range(2):
        lock.__enter__()
        in_a_new_thread(lock.__exit__, None, None, None)
        assert not fake.held()


def test_a_wrapper_may_exit_in_a_method_of_its_own(fake: FakeClient) -> None:
    class Closing(PassingOn):
        def __exit__(self, *_: object) -> None:
            self.close()

        def close(self) -> None:
            self._lock.__exit__(None, None, None)

    with Closing(fake.lock("a")):
        assert fake.held()
    assert not fake.held()


def test_another_task_may_exit_a_request_until_it_is_shared(fake: FakeClient) -> None:
    lock = fake.lock("a")

    async def main() -> None:
        await asyncio.create_task(lock.__aenter__())
        await asyncio.create_task(lock.__aexit__(None, None, None))
        assert not fake.held()
        guard = await asyncio.create_task(lock.__aenter__())
        await exit_in_vain_async(lock)
        guard.check()

    asyncio.run(main())


@pytest.mark.parametrize("make", [*EXCLUSIVE, lambda locks: locks.lock("a", shared=True)])
def test_a_request_inside_its_own_block_is_refused_and_stays_held(
    fake: FakeClient, make: Request
) -> None:
    lock = make(fake)

    async def main() -> None:
        async with lock as guard:
            with pytest.raises(Reentered):
                await lock.__aenter__()
            guard.check()

    asyncio.run(main())
    with lock as guard:
        with pytest.raises(Reentered), lock:
            pass
        guard.check()


def test_one_request_serves_as_a_decorator_and_as_a_block(fake: FakeClient) -> None:
    semaphore = fake.lock("a", permits=2)
    decorated = semaphore(fake.current_guard)
    with semaphore as permit:
        assert in_a_new_thread(decorated).slot == 1
        permit.check()
