"""Lets the conformance runner drive this client."""

import asyncio
import json
import os
import sys
import threading
import time

from leasehold_client import Client, Denied, LockLost, NotAcquired, Unavailable, _clock

KINDS = {
    NotAcquired: "not_acquired",
    Denied: "denied",
    Unavailable: "unavailable",
    LockLost: "lost",
    ValueError: "invalid",
    asyncio.CancelledError: "cancelled",
}
client = Client(timeout=int(os.environ["TIMEOUT_MS"]) / 1000)
guards, tasks, ends = {}, {}, {}


def say(order, event, **more):
    os.write(1, json.dumps({"id": order["id"], "event": event, **more}).encode() + b"\n")


def options(order):
    times = {key[:-3]: order[key] / 1000 for key in order if key.endswith("_ms")}
    return times | {key: order[key] for key in ("shared", "shed_early") if key in order}


async def acquire(order):
    """The block ends with the order to release, or with a loss."""
    tasks[order["id"]], ends[order["id"]] = asyncio.current_task(), asyncio.Event()
    try:
        async with client.lock(order["resource"], **options(order)) as guard:
            guards[order["id"]] = guard
            say(order, "acquired", token=guard.token, headers=guard.headers)
            try:
                await ends[order["id"]].wait()
            except asyncio.CancelledError:
                say(order, "lost", detail=str(guard._loss))
                raise
    except LockLost as loss:
        return loss


async def release(order):
    ends[order["id"]].set()
    task = tasks.pop(order["id"], None)
    if loss := task and await task:
        raise loss
    await asyncio.to_thread(guards[order["id"]].release)
    say(order, "released")


async def cancel(order):
    tasks[order["id"]].cancel()


async def state(order):
    end = time.monotonic() + order.get("spin_ms", 0) / 1000
    while time.monotonic() < end:
        pass
    guard = guards[order["id"]]
    say(order, "state", state=guard.state, remaining_ms=guard.remaining * 1000)


async def once(order):
    ran = await asyncio.to_thread(client.run_if_free, order["resource"], id, **options(order))
    say(order, "ran", ran=ran)


async def clock(order):
    say(order, "clock", boot_ms=_clock.now().boot * 1000)


async def fork(order):
    if not (child := os.fork()):
        guard = guards[order["id"]]
        with client.lock(order["resource"]):
            seen = guard.state
        guard.release()
        os._exit(seen != "lost")
    say(order, "forked", is_lost=os.waitpid(child, 0)[1] == 0)


async def cycles(order):
    def work(worker):
        for _ in range(order["cycles"]):
            with client.lock(f"{order['resource']}/{worker}"):
                pass

    threads = [threading.Thread(target=work, args=(n,)) for n in range(order["workers"])]
    for step in (threading.Thread.start, threading.Thread.join):
        for thread in threads:
            step(thread)
    say(order, "cycled")


async def obey(order):
    try:
        return await globals()[order["op"]](order)
    except tuple(KINDS) as error:
        kind = next(name for kind, name in KINDS.items() if isinstance(error, kind))
        code, holders = getattr(error, "code", None), getattr(error, "holders", [])
        say(order, "failed", kind=kind, code=code, holders=holders, detail=str(error))


async def main():
    lines, running = asyncio.StreamReader(), []
    protocol = asyncio.StreamReaderProtocol(lines)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    async for line in lines:
        running.append(asyncio.create_task(obey(json.loads(line))))
    os._exit(0)


asyncio.run(main())
