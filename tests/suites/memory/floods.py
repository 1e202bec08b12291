#!/usr/bin/env python3
"""Floods nodes under a real memory limit with locks, waiters and client ids. It needs root.

Every node must live, no holder may lose its lock, and locks must be granted again afterwards.
The load that the formula of docs/operating.md allows is not refused before the floods.
"""

import argparse
import asyncio
import random
import resource
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from limited import MIB, Json, Node, cluster

Grant = tuple[str, int]

# The number of nodes, and the MiB of each.
SCENES = ["1x128", "3x128", "1x256", "1x1024"]
# The formula's sizes, of a lock with its lease and of a waiter with its connection.
LOCK_BYTES = 1_792
WAITER_BYTES = LOCK_BYTES + (48 << 10)
# For this script's own connections, clients and remembered requests.
OWN_BYTES = MIB
# Locks that stay take the room beyond this, which keeps the floods of a large node short.
FLOODED_BYTES_MAX = 168 * MIB

HOUR_MS = 3_600_000
BATCH = 250
WORKERS = 8
# A flood goes on until so many of its batches have met a refusal.
REFUSED_BATCHES = 40
# More than any node has connections.
WAITERS_MAX = 16_000
# A node refuses some of a flood's connections, so a holder needs time for several attempts.
HOLDER_TTL_MS = 20_000
TIMEOUT_SECONDS = 60


def room_by_formula(limit: int) -> int:
    caches = min(limit // 16, 44 * MIB)
    base = 52 * MIB if limit <= 256 * MIB else 84 * MIB
    return limit * 15 // 16 - base - 2 * caches - OWN_BYTES


def new_acquire(client: str | None) -> Json:
    """Without a `client`, it has a new client id."""
    unique = secrets.token_hex(16)
    return {
        "resource": f"load/{unique}",
        "client_id": client or unique,
        "request_id": unique,
        "ttl_ms": HOUR_MS,
    }


async def until(what: str, holds: Callable[[], Awaitable[bool]], seconds: float) -> None:
    deadline = time.monotonic() + seconds
    while not await holds():
        assert time.monotonic() < deadline, f"{seconds} s have passed before {what}"
        await asyncio.sleep(0.2)


async def in_parallel(work: Callable[[], Awaitable[None]]) -> None:
    await asyncio.gather(*(work() for _ in range(WORKERS)))


class Scene:
    def __init__(self, nodes: list[Node], limit: int, remember_seconds: int) -> None:
        self.nodes = nodes
        self.entry = nodes[0]
        self.limit = limit
        self.remember_seconds = remember_seconds
        self.room = min(room_by_formula(limit), FLOODED_BYTES_MAX)
        self.refusals = 0
        self.peak_mib = 0
        self.is_connecting = False
        self.contended: list[Grant] = []

    async def play(self) -> None:
        # The next node is a follower, if there is one.
        self.entry = self.nodes[await self.stat("leader") % len(self.nodes)]
        async with asyncio.TaskGroup() as tasks:
            beside = [tasks.create_task(self.hold()), tasks.create_task(self.watch())]
            self.contended = await self.acquire(100)
            staying = await self.take((room_by_formula(self.limit) - self.room) // LOCK_BYTES)
            assert self.refusals == 0, "the formula's load was refused"
            await self.load_of_formula(locks_share=0, waiters_share=1)
            await self.load_of_formula(locks_share=1, waiters_share=0)
            await self.flood_of_waiters()
            await self.flood_of_locks()
            # The allocator reuses only part of what the floods have freed.
            await self.load_of_formula(locks_share=0.5, waiters_share=0)
            await self.flood_of_client_ids()
            assert await self.stat("grants") == len(staying) + len(self.contended) + 1
            for task in beside:
                task.cancel()

    async def flood_of_waiters(self) -> None:
        self.refusals = 0
        async with self.waiters(min(self.limit // (32 << 10), WAITERS_MAX)):
            assert self.refusals > 0, "the flood was too small"
            await self.report("a flood of waiters")

    async def flood_of_locks(self) -> None:
        await until("it granted again", self.grants, TIMEOUT_SECONDS)
        self.refusals = 0
        grants = await self.take(self.limit)
        await self.report("a flood of locks")
        await self.flood_of_waiters()
        await self.release_all(grants)
        await until("it granted again", self.grants, TIMEOUT_SECONDS)

    async def load_of_formula(self, locks_share: float, waiters_share: float) -> None:
        self.refusals = 0
        grants = await self.take(int(self.room * locks_share) // LOCK_BYTES)
        async with self.waiters(int(self.room * waiters_share) // WAITER_BYTES):
            await self.report("a load within the formula")
        assert self.refusals == 0, "the formula's load was refused"
        await self.release_all(grants)

    async def flood_of_client_ids(self) -> None:
        self.refusals = 0
        deadline = time.monotonic() + 2 * self.remember_seconds

        async def work() -> None:
            while self.refusals < REFUSED_BATCHES:
                assert time.monotonic() < deadline, "too slow a flood: raise --remember-seconds"
                await self.release(await self.acquire(BATCH, client=None))

        async def are_forgotten() -> bool:
            return await self.used("remembered_max") == 0

        await in_parallel(work)
        await self.report("a flood of client ids")
        await until("the ids were forgotten", are_forgotten, self.remember_seconds + 30)
        await until("it granted again", self.grants, TIMEOUT_SECONDS)

    async def hold(self) -> None:
        """Renews one lock and repeats its acquire, until it is cancelled."""
        acquire = new_acquire("holder") | {"ttl_ms": HOLDER_TTL_MS}
        grant = await self.insist("/v1/acquire-lock", acquire)
        renewal = {"resource": grant["resource"], "token": grant["token"]}
        while True:
            await self.insist("/v1/renew-lock", renewal)
            await self.repeat(acquire | {"wait_ms": 1_000}, grant["token"])
            await asyncio.sleep(0.5)

    async def repeat(self, acquire: Json, token: int) -> None:
        """Only a burst beyond `connections_max` may keep a repeat out."""
        try:
            _, answer = await self.entry.call("/v1/acquire-lock", acquire)
        except ConnectionError:
            assert self.is_connecting, "a repeat has lost its connection"
            return
        is_kept_out = self.is_connecting and "reached connections_max" in answer.get("detail", "")
        assert is_kept_out or answer.get("token") == token, answer

    async def watch(self) -> None:
        while True:
            self.peak_mib = max(self.peak_mib, *(node.anonymous_mib() for node in self.nodes))
            await asyncio.sleep(0.05)

    @asynccontextmanager
    async def waiters(self, count: int) -> AsyncIterator[None]:
        """Enters when each is queued or refused. A refused one leaves its connection open."""
        ended = 0

        async def wait(nth: int) -> None:
            nonlocal ended
            name, _ = self.contended[nth % len(self.contended)]
            acquire = new_acquire(f"waiter-{nth % 2}") | {"resource": name, "wait_ms": 60_000}
            async with self.entry.connect() as connection:
                with suppress(ConnectionError):
                    await connection.call("/v1/acquire-lock", acquire)
                ended += 1
                self.refusals += 1
                await asyncio.Event().wait()

        async def have_arrived() -> bool:
            return ended + await self.stat("waiters") >= count

        async def have_left() -> bool:
            return await self.stat("waiters") == 0

        async with asyncio.TaskGroup() as tasks:
            self.is_connecting = True
            waits = []
            for nth in range(count):
                waits.append(tasks.create_task(wait(nth)))
                if nth % BATCH == 0:
                    # This keeps the flood within the kernel's backlog of connections.
                    await self.insist("/v1/stats")
            await until("the waiters arrived", have_arrived, TIMEOUT_SECONDS)
            # The node gives a refused client a second to read its answer.
            await asyncio.sleep(2)
            self.is_connecting = False
            assert (await self.entry.call("/readyz"))[0] == 200
            yield
            for task in waits:
                task.cancel()
        await until("the waiters left", have_left, TIMEOUT_SECONDS)

    async def take(self, count: int) -> list[Grant]:
        """Takes so many locks, or fewer if it is refused again and again."""
        grants: list[Grant] = []
        batches = iter(range(count // BATCH))

        async def work() -> None:
            for nth in batches:
                grants.extend(await self.acquire(BATCH, f"worker-{nth % 4}"))
                if self.refusals >= REFUSED_BATCHES:
                    return

        await in_parallel(work)
        return grants

    async def release_all(self, grants: list[Grant]) -> None:
        """In random order, so that a snapshot has the most to copy."""
        random.shuffle(grants)
        batches = (grants[at : at + BATCH] for at in range(0, len(grants), BATCH))

        async def work() -> None:
            for batch in batches:
                await self.release(batch)

        await in_parallel(work)

    async def grants(self) -> bool:
        grants = await self.acquire(BATCH)
        await self.release(grants)
        return len(grants) == BATCH

    async def acquire(self, count: int, client: str | None = "worker") -> list[Grant]:
        operations = [new_acquire(client) | {"op": "acquire"} for _ in range(count)]
        results = await self.batch(operations)
        problems = [it["problem"] for it in results if "problem" in it]
        assert all(it.get("reason") == "capacity" for it in problems), problems[0]
        self.refusals += bool(problems)
        return [(it["grant"]["resource"], it["grant"]["token"]) for it in results if "grant" in it]

    async def release(self, grants: list[Grant]) -> None:
        operations = [{"op": "release", "resource": name, "token": token} for name, token in grants]
        for result in await self.batch(operations):
            assert result["status"] == 200, result

    async def batch(self, operations: list[Json]) -> list[Json]:
        if not operations:
            return []
        return list((await self.insist("/v1/batch", {"operations": operations}))["results"])

    async def insist(self, path: str, body: Json | None = None) -> Json:
        """Tries again after a 503 or a closed connection, as the clients do."""
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while True:
                with suppress(ConnectionError):
                    status, answer = await self.entry.call(path, body)
                    if status != 503:
                        assert status == 200, answer
                        return answer
                await asyncio.sleep(0.1)

    async def stat(self, name: str) -> int:
        return int((await self.insist("/v1/stats"))[name])

    async def used(self, bound: str) -> int:
        usage = (await self.insist("/v1/stats"))["usage"]
        return sum(it["used"] for it in usage if it["name"] == bound)

    async def report(self, what: str) -> None:
        print(
            f"  {what}: {await self.stat('grants')} locks, {await self.stat('waiters')} waiters, "
            f"{await self.used('remembered_max')} remembered; "
            f"needs {await self.used('memory_max_bytes') // MIB} MiB, peak {self.peak_mib} MiB",
            flush=True,
        )
        self.peak_mib = 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, required=True)
    parser.add_argument("--remember-seconds", type=int, default=120)
    parser.add_argument("scenes", nargs="*", default=SCENES, metavar="NODESxMIB")
    args = parser.parse_args()
    _, descriptors_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors_max, descriptors_max))
    flags = [f"--remember-ms={args.remember_seconds}s"]
    for scene in args.scenes:
        count, mib = map(int, scene.split("x"))
        print(f"{count} x {mib} MiB", flush=True)
        with cluster(args.binary, count, mib * MIB, flags) as nodes:
            asyncio.run(Scene(nodes, mib * MIB, args.remember_seconds).play())
    print("memory: passed")


if __name__ == "__main__":
    main()
