"""Runs the workers with kazoo or redis-py."""

import asyncio
import contextlib
import sys
from collections.abc import Callable, Iterator

import redis
import redis.asyncio
from kazoo.client import KazooClient
from kazoo.recipe.lock import Lock
from workers import WAIT_S, serve, serve_async

# Without a TTL, the lock of a process that died would be held for ever.
TTL_S = 10


@contextlib.contextmanager
def holding(lock: Lock) -> Iterator[None]:
    """kazoo's own `with` takes no time limit. At this one, `acquire` raises an exception."""
    lock.acquire(timeout=WAIT_S)
    yield
    lock.release()


def serve_kazoo(address: str) -> None:
    client = KazooClient(address)
    client.start()

    def locks(name: str) -> Callable[[], contextlib.AbstractContextManager[None]]:
        lock = client.Lock(f"/{name}")
        return lambda: holding(lock)

    serve(locks)


def serve_redis(address: str) -> None:
    client = redis.from_url(f"redis://{address}")
    serve(lambda name: lambda: client.lock(name, timeout=TTL_S, blocking_timeout=WAIT_S))


async def serve_redis_async(address: str) -> None:
    async with redis.asyncio.from_url(f"redis://{address}") as client:
        await serve_async(
            lambda name: lambda: client.lock(name, timeout=TTL_S, blocking_timeout=WAIT_S)
        )


match sys.argv[1:]:
    case ["kazoo", address]:
        serve_kazoo(address)
    case ["redis-py", address]:
        serve_redis(address)
    case ["redis-py", address, "--asyncio"]:
        asyncio.run(serve_redis_async(address))
    case arguments:
        sys.exit(f"there is no library for {arguments}")
