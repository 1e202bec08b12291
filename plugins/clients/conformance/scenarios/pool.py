"""Workers in all languages share one semaphore, while their processes and the leader are killed."""

import asyncio
import itertools
import time
from collections import defaultdict
from dataclasses import dataclass
from datetime import datetime

from progress import Progress
from proxy import Call, Proxy
from scene import HOUR_MS, TTL_MS, Scene, scenario, together
from stage import CLOCK_STEP, Driver, Json, Node

PERMITS = 5
WORKERS = 50
PROCESSES = 5
# Holders must stay for a while, or the runner would not see them overlap.
WORK_SECONDS = 0.02


@dataclass
class Hold:
    token: int
    slot: int
    start: float
    end: float


@dataclass
class Wait:
    """The way of one turn from the order to the grant."""

    worker: str
    start: float
    end: float
    acquires: list[Call]

    def has_met_a_fault(self, failover_start: float, failover_end: float) -> bool:
        # A busy machine can cause an election at any time, which shows as a 503. It can also delay
        # a probe, and the client then hangs up on a node that it takes for frozen.
        if any(not it.answer or it.answer.get("status") == 503 for it in self.acquires):
            return True
        return self.start < failover_end and self.end > failover_start


class Crash(Exception):
    """A worker that holds a permit wants its process killed."""


class Process:
    """A driver with its workers. It is started again after each kill."""

    def __init__(self, s: Scene, language: str, workers: range, progress: Progress) -> None:
        self.holds: list[Hold] = []
        self.waits: list[Wait] = []
        self._scene = s
        self._language = language
        self._workers = workers
        self._progress = progress
        self._proxies: list[Proxy] = []
        self._acquires_by_ttl: defaultdict[int, list[Call]] = defaultdict(list)
        self._may_live = asyncio.Event()

    async def start(self, nodes: list[Node]) -> None:
        for node in nodes:
            proxy = await self._scene.proxy(node)
            proxy.otherwise = self._record
            self._proxies.append(proxy)
        await self._start_driver()

    async def run(self) -> None:
        while not self._progress.is_over:
            try:
                async with asyncio.TaskGroup() as workers:
                    for number in self._workers:
                        workers.create_task(self._work(number))
            except* Crash:
                await self._client.stop()
                await self._start_driver()

    async def kill_while_it_holds(self) -> None:
        """Returns when it has been started again."""
        self._may_live.clear()
        await self._may_live.wait()

    async def _start_driver(self) -> None:
        self._client: Driver = await self._scene.driver(*self._proxies, language=self._language)
        self._may_live.set()

    async def _record(self, call: Call) -> Json:
        if call.verb == "acquire":
            self._acquires_by_ttl[call.body["ttl_ms"]].append(call)
        return await call.forward()

    async def _work(self, number: int) -> None:
        id = f"{self._language} {number}"
        # Each worker has a TTL of its own, by which the proxy tells whose acquire it sees.
        ttl_ms = TTL_MS + number
        while not self._progress.is_over:
            grant = await self._acquire(id, ttl_ms)
            await self._hold_and_release(id, grant)
            self._progress.count(self._language)

    async def _acquire(self, id: str, ttl_ms: int) -> Json:
        acquires = self._acquires_by_ttl[ttl_ms] = []
        request = self._scene.ask(ttl_ms=ttl_ms, wait_ms=HOUR_MS, permits=PERMITS)
        start = time.monotonic()
        grant = await self._client.ask("acquire", id, **request)
        self.waits.append(Wait(id, start, grant["at"], acquires))
        return grant

    async def _hold_and_release(self, id: str, grant: Json) -> None:
        asked = time.monotonic()
        state = await self._client.ask("state", id)
        valid_until = asked + state["remaining_ms"] / 1000 - CLOCK_STEP
        # A killed worker counts until its validity ends, since it might only have been cut off.
        hold = Hold(grant["token"], grant["slot"], grant["at"], valid_until)
        self.holds.append(hold)
        await asyncio.sleep(WORK_SECONDS)
        if not self._may_live.is_set():
            raise Crash

        hold.end = min(valid_until, time.monotonic())
        self._client.tell("release", id)
        answer = await self._client.hear(id)
        # A failover can outlast the short TTL.
        assert answer["event"] == "released" or answer.get("kind") == "lost", answer


def check_holders(holds: list[Hold], witness: str) -> int:
    """Returns the most that held at once."""
    most = 0
    current: list[Hold] = []
    lasting = [hold for hold in holds if hold.start < hold.end]
    for hold in sorted(lasting, key=lambda it: it.start):
        current = [it for it in current if it.end > hold.start] + [hold]
        slots = {it.slot for it in current}
        assert len(current) <= PERMITS, f"too many holders by {witness}: {current}"
        assert len(slots) == len(current), f"a slot is held twice by {witness}: {current}"
        assert 0 <= hold.slot < PERMITS, f"no such slot by {witness}: {hold}"
        most = max(most, len(current))
    return most


def recorded_hold(grant: Json) -> Hold:
    start = datetime.fromisoformat(grant["granted_at"]).timestamp()
    end = datetime.fromisoformat(grant["ended_at"]).timestamp()
    return Hold(grant["token"], grant["slot"], start, end)


def check_holds(holds: list[Hold], history: list[Json]) -> str:
    recorded = [recorded_hold(grant) for grant in history]
    most_seen = check_holders(holds, "the clients")
    most_recorded = check_holders(recorded, "the history")
    assert most_recorded == PERMITS, "the pool was never full"
    unknown = {(it.token, it.slot) for it in holds} - {(it.token, it.slot) for it in recorded}
    assert not unknown, f"the history lacks these tokens and slots: {unknown}"
    return f"at most {most_seen} holders by the clients and {most_recorded} by the history"


def check_acquires(waits: list[Wait], failover_start: float, failover_end: float) -> str:
    calm = [it for it in waits if not it.has_met_a_fault(failover_start, failover_end)]
    assert calm, "every wait has met a fault"
    for wait in calm:
        answers = [call.answer.get("code") for call in wait.acquires]
        assert len(answers) == 1, f"{wait.worker} sent {len(answers)} acquires a turn: {answers}"
    others = sum(len(wait.acquires) for wait in waits) - len(calm)
    return (
        f"one acquire for each of {len(calm)} grants, "
        f"and {others} for the {len(waits) - len(calm)} at a node's failure"
    )


@scenario
@together
async def fifty_workers_share_five_permits_through_kills_and_a_failover(s: Scene) -> None:
    async def work_through_kills() -> None:
        for victim in itertools.islice(victims, kills // 2):
            await victim.kill_while_it_holds()
            await progress.until_more(turns_after_a_kill)

    kills = 10 if s.is_full else 2
    turns_after_a_kill = 500 if s.is_full else 100
    nodes = await s.cluster(is_distant=False)
    progress = Progress(s.commands)
    languages = itertools.cycle(s.commands)
    count = max(PROCESSES, len(s.commands))
    shares = [range(first, WORKERS, count) for first in range(count)]
    processes = [Process(s, next(languages), workers, progress) for workers in shares]
    victims = itertools.cycle(processes)
    await asyncio.gather(*(process.start(nodes) for process in processes))

    async with asyncio.TaskGroup() as running:
        for process in processes:
            running.create_task(process.run())
        await progress.until_more(WORKERS)
        await work_through_kills()
        failover_start = time.monotonic()
        await s.kill_leader(nodes)
        # The old leader cannot have granted all of these.
        await progress.until_more(2 * PERMITS + 1)
        failover_end = time.monotonic()
        await work_through_kills()
        progress.is_over = True
    s.note = f"{progress.describe('turns')}, {kills} kills"

    await s.until_in_line(0, holders=0)
    history = await s.history()
    holds = [hold for process in processes for hold in process.holds]
    waits = [wait for process in processes for wait in process.waits]
    s.note += f"; {check_holds(holds, history)}"
    s.note += f"; {check_acquires(waits, failover_start, failover_end)}"
    assert sum(grant["how"] == "expired" for grant in history) >= kills
