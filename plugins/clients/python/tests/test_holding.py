"""Code inside a block cannot wait for that lock, and all other code can."""

import asyncio
import contextlib
import contextvars
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from leasehold_client import Client, NotAcquired
from scripted import Scripted, problem


def may_wait(client: Client, shared: bool = False) -> bool:
    try:
        client.lock("a", wait=1, shared=shared).acquire().release()
    except NotAcquired as error:
        assert error.code == "would_deadlock"
        assert "not reentrant" in str(error)
        return False
    return True


def test_enclosing_blocks_and_named_guards_are_sent_once(server: Scripted, client: Client) -> None:
    named = client.lock("a").acquire()
    with client.lock("b"), client.lock("c") as inner, client.lock("d") as released:
        released.release()
        client.lock("e", holding=[named, inner]).acquire().release()
    named.release()
    sent = server.seen["acquire"][-1].body["holding"]
    assert sorted((it["resource"], it["token"]) for it in sent) == [("a", 1), ("b", 2), ("c", 3)]


def test_a_lock_inside_itself_is_refused_unless_both_are_shared(client: Client) -> None:
    with client.lock("a", shared=True):
        assert not may_wait(client)
        assert may_wait(client, shared=True)
    assert may_wait(client)


def test_without_a_wait_it_is_held(server: Scripted, client: Client) -> None:
    with client.lock("a"), pytest.raises(NotAcquired, match="not reentrant") as raised:
        server.script("acquire", problem(409, "held", holders=[{"client_id": "me"}]))
        client.lock("a").acquire()
    assert (raised.value.code, raised.value.holders) == ("held", ["me"])


def test_a_generator_encloses_its_caller_only_as_a_context_manager(client: Client) -> None:
    def locked() -> Iterator[None]:
        with client.lock("a"):
            yield

    assert [may_wait(client) for _ in locked()] == [True]
    with contextlib.contextmanager(locked)():
        assert not may_wait(client)


def test_a_thread_that_has_handed_its_exit_stack_on_is_innocent(client: Client) -> None:
    with contextlib.ExitStack() as stack:
        stack.enter_context(client.lock("a"))
        for_a_worker = stack.pop_all()
    assert may_wait(client)
    for_a_worker.close()


def test_another_thread_or_client_is_innocent(server: Scripted, client: Client) -> None:
    with client.lock("a"), ThreadPoolExecutor() as pool:
        assert pool.submit(contextvars.copy_context().run, may_wait, client).result()
        assert may_wait(Client(server.url))


def test_a_pool_thread_that_has_entered_for_another_is_innocent(client: Client) -> None:
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(1) as pool:
        pool.submit(stack.enter_context, client.lock("a")).result()
        assert pool.submit(may_wait, client).result()


def test_only_the_task_of_the_block_is_refused(client: Client) -> None:
    @contextlib.asynccontextmanager
    async def locked() -> AsyncIterator[None]:
        async with client.lock("a"):
            yield

    async def ask() -> bool:
        await asyncio.sleep(0)
        return may_wait(client)

    async def main() -> None:
        for block in (client.lock("a"), locked()):
            async with block:
                assert not await ask()
                assert await asyncio.create_task(ask())

    asyncio.run(main())
    with client.lock("a"):
        assert asyncio.run(ask())
