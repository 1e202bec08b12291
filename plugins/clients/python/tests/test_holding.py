"""Code inside a block cannot wait for that lock, and all other code can."""

import asyncio
import contextlib
import contextvars
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor

import leasehold_client
import pytest
from leasehold_client import Client, Guard, NotAcquired
from scripted import HOUR, TIMEOUT, Scripted, problem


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


def test_a_job_inside_its_own_lock_is_not_free(client: Client) -> None:
    async def main() -> None:
        async with client.lock("a", ttl=HOUR):
            assert not client.run_if_free("a", Guard.check, at_least=0, wait=HOUR)
            assert not await client.run_if_free_async(
                "a", Guard.release_async, at_least=0, wait=HOUR
            )

    asyncio.run(main())


def test_a_request_inside_itself_raises_an_error_that_can_be_imported(client: Client) -> None:
    request = client.lock("a", ttl=HOUR)
    with request, pytest.raises(leasehold_client.Reentered), request:
        pass


def test_what_a_block_starts_has_its_guard(client: Client) -> None:
    async def ask(resource: str | None = None) -> Guard:
        return client.current_guard(resource)

    async def main() -> None:
        async with client.lock("a", ttl=HOUR) as outer, client.lock("b", ttl=HOUR) as inner:
            assert await asyncio.wait_for(ask(), TIMEOUT) is inner
            assert await asyncio.gather(ask("a"), ask("b")) == [outer, inner]
            assert await asyncio.to_thread(client.current_guard) is inner

    asyncio.run(main())
    with client.lock("c", ttl=HOUR) as guard:
        assert asyncio.run(ask()) is guard


def test_a_task_that_outlives_its_block_gets_no_other_guard(client: Client) -> None:
    async def ask() -> None:
        assert client.current_guard("a").resource == "a"
        with pytest.raises(RuntimeError, match="not inside a lock"):
            client.current_guard()

    async def main() -> None:
        with client.lock("a", ttl=HOUR):
            with client.lock("b", ttl=HOUR):
                late = asyncio.create_task(ask())
            await late

    asyncio.run(main())


def test_the_block_of_a_suspended_generator_is_not_current(client: Client) -> None:
    def locked() -> Iterator[None]:
        with client.lock("b", ttl=HOUR):
            yield

    with client.lock("a", ttl=HOUR) as guard:
        assert [client.current_guard() for _ in locked()] == [guard]
