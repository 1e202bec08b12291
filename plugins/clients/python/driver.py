"""Lets the conformance runner drive this client."""

import asyncio
import dataclasses
import json
import logging
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from typing import Any

from leasehold_client import (
    Client,
    Denied,
    Guard,
    Lock,
    LockLost,
    MultiGuard,
    MultiLock,
    NotAcquired,
    Unavailable,
    _clock,
    _combiner,
)

Order = dict[str, Any]

KINDS: dict[type[BaseException], str] = {
    NotAcquired: "not_acquired",
    Denied: "denied",
    Unavailable: "unavailable",
    LockLost: "lost",
    ValueError: "invalid",
    asyncio.CancelledError: "cancelled",
    TimeoutError: "cancelled",
}

# Each order runs in a task of its own, and so has its own value.
trace: ContextVar[str | None] = ContextVar("trace", default=None)


class TaskFailed(Exception):
    """The failure that the field `fails` asks for."""


def add_trace(headers: dict[str, str]) -> None:
    if traceparent := trace.get():
        headers["traceparent"] = traceparent


def say(order: Order, event: str, **more: object) -> None:
    print(json.dumps({"id": order["id"], "event": event, **more}), flush=True)


def describe(guard: Guard | MultiGuard) -> dict[str, object]:
    if isinstance(guard, MultiGuard):
        return {"tokens": {name: each.token for name, each in guard.items()}}
    slot = {} if guard.slot is None else {"slot": guard.slot}
    return {"token": guard.token, "headers": guard.headers, **slot}


class Driver:
    """Each order is carried out by the method of its name."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._guards: dict[str, Guard | MultiGuard] = {}
        self._blocks: dict[str, asyncio.Task[LockLost | None]] = {}
        self._release_orders: dict[str, asyncio.Event] = {}

    async def obey(self, order: Order) -> None:
        trace.set(order.get("trace"))
        try:
            await getattr(self, order["op"])(order)
        except tuple(KINDS) as error:
            kind = next(name for kind, name in KINDS.items() if isinstance(error, kind))
            code = getattr(error, "code", None)
            holders = getattr(error, "holders", [])
            say(order, "failed", kind=kind, code=code, holders=holders, detail=str(error))

    async def acquire(self, order: Order) -> None:
        self._release_orders[order["id"]] = asyncio.Event()
        self._blocks[order["id"]] = asyncio.create_task(self._run_block(order))
        await self._blocks[order["id"]]

    async def _run_block(self, order: Order) -> LockLost | None:
        lock = self._lock(order)
        limit = order["deadline_ms"] / 1000 if "deadline_ms" in order else None
        guard = None
        try:
            async with asyncio.timeout(limit) as deadline, lock as guard:
                deadline.reschedule(None)
                self._guards[order["id"]] = guard
                say(order, "acquired", **describe(guard))
                await self._work(order, guard)
        except LockLost as loss:
            # One of several locks can be lost while a later one is awaited.
            if guard is None:
                raise
            return loss
        return None

    async def _work(self, order: Order, guard: Guard | MultiGuard) -> None:
        """It ends with the order to release, or with a loss unless it hangs."""
        release_order = self._release_orders[order["id"]]
        try:
            await release_order.wait()
        except asyncio.CancelledError:
            try:
                guard.check()
            except LockLost as loss:
                say(order, "lost", detail=str(loss))
            if order.get("hangs"):
                await release_order.wait()
            raise

    def _lock(self, order: Order) -> Lock | MultiLock:
        if "resources" in order:
            return self._client.lock_all(order["resources"], **self._options(order))
        return self._client.lock(order["resource"], **self._options(order))

    def _options(self, order: Order) -> dict[str, Any]:
        as_given = ("shared", "shed_early", "permits", "metadata", "period", "until_success")
        options = {name: order[name] for name in as_given if name in order}
        for name in ("ttl", "wait", "max_hold", "hold_target", "at_least", "alert_after"):
            if f"{name}_ms" in order:
                options[name] = order[f"{name}_ms"] / 1000
        for earlier in order.get("holding", []):
            guard = self._guards[earlier]
            members = guard.values() if isinstance(guard, MultiGuard) else [guard]
            options.setdefault("holding", []).extend(members)
        return options

    async def release(self, order: Order) -> None:
        if order.get("fails"):
            self._guards[order["id"]].fail()
        self._release_orders[order["id"]].set()
        block = self._blocks.pop(order["id"], None)
        if block is None:
            await self._guards[order["id"]].release_async()
        elif loss := await block:
            raise loss
        say(order, "released")

    async def cancel(self, order: Order) -> None:
        self._blocks[order["id"]].cancel()

    async def state(self, order: Order) -> None:
        end = time.monotonic() + order.get("spin_ms", 0) / 1000
        while time.monotonic() < end:
            pass
        guard = self._guards[order["id"]]
        say(order, "state", state=guard.state, remaining_ms=guard.remaining * 1000)

    async def once(self, order: Order) -> None:
        async def task(_: Guard) -> None:
            await asyncio.sleep(order.get("work_ms", 0) / 1000)
            if order.get("fails"):
                raise TaskFailed

        try:
            ran = await self._client.run_if_free_async(
                order["resource"], task, **self._options(order)
            )
        except TaskFailed:
            ran = True
        say(order, "ran", ran=ran)

    async def lead(self, order: Order) -> None:
        async def task(guard: Guard) -> None:
            say(order, "leading", token=guard.token)
            try:
                await asyncio.Event().wait()
            finally:
                say(order, "stopped")

        await self._client.lead_async(order["resource"], task, **self._options(order))
        say(order, "ended")

    async def leader(self, order: Order) -> None:
        leader = await self._client.leader_async(order["resource"])
        say(order, "leader", leader=dataclasses.asdict(leader) if leader else None)

    async def close(self, order: Order) -> None:
        say(order, "closed", freed=await self._client.shutdown_async(order["timeout_ms"] / 1000))

    async def clock(self, order: Order) -> None:
        say(order, "clock", boot_ms=_clock.boot() * 1000)

    async def fork(self, order: Order) -> None:
        child = os.fork()
        if child == 0:
            inherited = self._guards[order["id"]]
            with self._client.lock(order["resource"]):
                seen = inherited.state
            inherited.release()
            os._exit(0 if seen == "lost" else 1)
        _, status = os.waitpid(child, 0)
        say(order, "forked", is_lost=status == 0)

    async def cycles(self, order: Order) -> None:
        def work(worker: int) -> None:
            for _ in range(order["cycles"]):
                with self._client.lock(f"{order['resource']}/{worker}"):
                    pass

        with ThreadPoolExecutor(order["workers"]) as pool:
            list(pool.map(work, range(order["workers"])))
        say(order, "cycled")


async def main() -> None:
    logging.basicConfig(level=logging.DEBUG if os.environ.get("LOG") == "1" else logging.ERROR)
    # Few scenarios keep enough locks busy, so the driver combines whenever two calls meet.
    _combiner.COMPANY_MIN = 2
    timeout = int(os.environ["TIMEOUT_MS"]) / 1000
    driver = Driver(Client(timeout=timeout, proxy=os.environ.get("PROXY"), headers=add_trace))
    lines = asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(lines)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    async with asyncio.TaskGroup() as orders:
        async for line in lines:
            orders.create_task(driver.obey(json.loads(line)))
        os._exit(0)


asyncio.run(main())
