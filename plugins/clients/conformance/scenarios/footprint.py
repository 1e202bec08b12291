"""What a client costs its process."""

import asyncio
import contextlib
import functools
import time
from pathlib import Path

from proxy import (
    CONTINUE_ALONE,
    Call,
    problem,
    swallow,
)
from scene import (
    HOUR_MS,
    ROOMY_TTL_MS,
    Scene,
    alone,
    scenario,
)
from stage import Driver, Json, until

# One renewal wakes several threads of a runtime. A timer of 50 ms would still show.
WAKE_UPS_MAX = 15
# Less than a timer that fires once a second shows in any window.
WAKE_UPS_NOISE = 0.75
# In seconds. Each window has a renewal of the default TTL in it.
WINDOW = 3.5
WINDOWS_MAX = 12
WAITERS = 1000
# A runtime's pools grow in a burst, and with the number of cores.
THREADS_MAX = WAITERS // 5


@scenario
@alone
async def cycles(s: Scene) -> None:
    client, rates = await s.driver(s.node), []
    for workers, count in [(16, 50), (1, 500), (16, 100)]:
        count, began = count * (10 if s.is_full else 1), time.monotonic()
        await client.ask("cycles", **s.ask(workers=workers, cycles=count))
        rates.append(workers * count / (time.monotonic() - began))
    # The first run warms the runtime up.
    s.note = f"{rates[1]:.0f} cycles a second with one worker, {rates[2]:.0f} with 16"


def voluntary_switches(client: Driver) -> dict[str, int]:
    """How often each thread has gone to sleep."""
    counts = {}
    for thread in Path(f"/proc/{client.process.pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            words = (thread / "status").read_text().split()
            counts[thread.name] = int(words[words.index("voluntary_ctxt_switches:") + 1])
    return counts


async def wake_ups_a_second(client: Driver) -> float:
    before = voluntary_switches(client)
    began = time.monotonic()
    await asyncio.sleep(WINDOW)
    after = voluntary_switches(client)
    wake_ups = sum(count - before.get(thread, 0) for thread, count in after.items())
    return wake_ups / (time.monotonic() - began)


async def settled_wake_ups(client: Driver, idler: Driver, excess: float) -> tuple[float, float]:
    """Returns the rates of both, in the first window in which the client's excess is that small.

    A compiler or a collector disturbs some windows, while a client's timer shows in all.
    """
    for _ in range(WINDOWS_MAX):
        rate, idle = await asyncio.gather(wake_ups_a_second(client), wake_ups_a_second(idler))
        if rate <= idle + excess:
            return rate, idle
    raise AssertionError(f"{rate:.1f} wake-ups a second, and an idle driver has {idle:.1f}")


@scenario
async def a_held_lock_needs_few_wake_ups_and_no_lock_needs_none(s: Scene) -> None:
    # The rate of a runtime's own timers depends on the load, so it is measured at the same time.
    idler = await s.driver(s.node)
    client = await s.driver(s.node)
    await client.ask("acquire", **s.ask(ttl_ms=10_000))
    holding, idle = await settled_wake_ups(client, idler, WAKE_UPS_MAX)
    s.note = f"{holding:.1f} wake-ups a second with a lock (idle {idle:.1f})"
    await client.ask("release")
    afterwards, idle = await settled_wake_ups(client, idler, WAKE_UPS_NOISE)
    s.note += f", {afterwards:.1f} after it (idle {idle:.1f})"


@scenario
@alone
async def a_thousand_waiters_need_few_threads_and_starve_no_renewal(s: Scene) -> None:
    proxy, client = await s.begin()
    idle = client.threads()
    await client.ask("acquire", **s.ask(ttl_ms=ROOMY_TTL_MS))
    waiting = set()
    threads = []

    # To a client, a wait is a request with no answer yet. A node would only add its own cost.
    async def keep_waiting(call: Call) -> Json | None:
        if call.is_combined:
            return {"status": CONTINUE_ALONE, "held": True}
        # In a burst, a client may first ask without the wait.
        if not call.body.get("wait_ms"):
            return await problem(409, "held")(call)
        waiting.add(call.body["resource"])
        await swallow(call)
        return None

    def have_arrived(count: int) -> bool:
        threads.append(client.threads())
        return len(waiting) == count

    proxy.next("acquire", keep_waiting, 10 * WAITERS)
    for count in range(1, WAITERS + 1):
        name = f"{s.resource}/{count}"
        client.tell("acquire", name, resource=name, ttl_ms=60_000, wait_ms=HOUR_MS, many=True)
        if count % 100 == 0:
            await until(f"{count} wait", functools.partial(have_arrived, count))
    await client.until_renewed()
    most = max(*threads, client.threads())
    s.note = f"at most {most} threads, {idle} before"
    assert most <= THREADS_MAX
