"""Moves each fault through all phases of a job, with our provider and with JDBC side by side."""

import contextlib
import math
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from application import Instance, until
from link import Link, State
from stores import Leasehold, Postgres, Store

# The second instance ticks this much later, as with a slow clock.
SKEW_S = 0.5
LONGER_THAN_JDBC_MAX_S = 30


@dataclass
class Tick:
    work_s: float
    at_least_s: float
    # It is negative if the tick comes before the fault.
    after_fault_s: float


def through_all_phases(work_s: float, at_least_s: float) -> list[Tick]:
    """Even steps cover the phases. The others aim at the calls that begin and end the work."""
    first_s = -max(work_s, at_least_s) - SKEW_S
    last_s = 2
    steps_s = [first_s + (last_s - first_s) * step / 11 for step in range(12)]
    at_calls_s = [start - step * 0.015 for start in (0, -work_s) for step in range(4)]
    return [Tick(work_s, at_least_s, offset) for offset in steps_s + at_calls_s]


TICKS = [
    # It ends before the other instance has retried.
    *through_all_phases(work_s=0.1, at_least_s=5),
    # It outlasts its lockAtLeastFor.
    *through_all_phases(work_s=3, at_least_s=2),
    # The rest of its lockAtLeastFor outlasts a shutdown.
    *through_all_phases(work_s=3, at_least_s=12),
]
AT_LEAST_MAX_S = max(tick.at_least_s for tick in TICKS)

SETTINGS = {
    # Some jobs end within this time, and Spring interrupts the others.
    "spring.lifecycle.timeout-per-shutdown-phase": "1s",
}


class Side:
    """Two instances and their store."""

    def __init__(
        self,
        store: Store,
        class_path: str,
        clean_up: contextlib.ExitStack,
        threads: int = len(TICKS),
    ) -> None:
        """By default the scheduler has so many threads that no job waits for another."""
        self.store = store
        clean_up.callback(store.stop)
        store.start()
        self.links = [Link(store.port), Link(store.port)]
        self.instances: list[Instance] = []
        for number, link in enumerate(self.links):
            settings = SETTINGS | store.settings(link.port)
            settings["spring.task.scheduling.pool.size"] = str(threads)
            instance = Instance(store.home / f"instance-{number}.log", class_path, settings)
            clean_up.callback(instance.kill)
            self.instances.append(instance)
        self.last_locked: dict[str, float] = {}

    def warm_up(self) -> None:
        for number, instance in enumerate(self.instances):
            instance.await_ready()
            instance.schedule(f"warm-up-{number}", time.time(), 0, 1)
        until("the first jobs have run", lambda: len(self.runs()) == len(self.instances))

    def schedule(self, ticks: dict[str, Tick], fault_begins: float) -> None:
        for number, instance in enumerate(self.instances):
            for job, tick in ticks.items():
                epoch_s = fault_begins + tick.after_fault_s + number * SKEW_S
                instance.schedule(job, epoch_s, tick.work_s, tick.at_least_s)

    def runs(self) -> Counter[str]:
        return Counter(job for instance in self.instances for job in instance.reported("ran"))

    def have_returned(self, jobs: set[str]) -> bool:
        return all(
            instance.has_exited() or jobs <= set(instance.reported("returned"))
            for instance in self.instances
        )

    def observe(self) -> set[str]:
        """Notes which jobs are locked now, and returns them."""
        locked = self.store.locked()
        assert locked is not None, f"{self.store.name} does not answer"
        self.last_locked |= dict.fromkeys(locked, time.time())
        return locked


Fault = Callable[[Side], None]


def outage(state: State, seconds: float, instances: Sequence[int] = (0, 1)) -> Fault:
    def inject(side: Side) -> None:
        for number in instances:
            side.links[number].change(state)
        time.sleep(seconds)
        for link in side.links:
            link.change(State.UP)

    return inject


def restart(seconds: float) -> Fault:
    def inject(side: Side) -> None:
        side.store.stop()
        time.sleep(seconds)
        side.store.start()

    return inject


def sigterm(side: Side) -> None:
    side.instances[0].process.terminate()
    until("the instance has exited", side.instances[0].has_exited)


# 10 s outlast a short lockAtLeastFor and a release, and 20 s also an acquire. The last fault
# ends an instance for good.
FAULTS: dict[str, Fault] = {
    "outage-10s": outage(State.DOWN, 10),
    "outage-of-one-10s": outage(State.DOWN, 10, instances=[1]),
    "lost-answers-20s": outage(State.LOSING_ANSWERS, 20),
    "restart-10s": restart(10),
    "restart-20s": restart(20),
    "sigterm": sigterm,
}


@dataclass
class Round:
    fault: str
    jobs: set[str]
    ended: float


def play(fault: str, ours: Side, jdbc: Side) -> Round:
    sides = [ours, jdbc]
    begins = time.time() + 1 - min(tick.after_fault_s for tick in TICKS)
    ticks = {f"{fault}.{number}": tick for number, tick in enumerate(TICKS)}
    jobs = set(ticks)
    for side in sides:
        side.schedule(ticks, begins)
    time.sleep(max(0, begins - time.time()))
    with ThreadPoolExecutor() as pool:
        list(pool.map(FAULTS[fault], sides))
    ended = time.time()

    # The next fault must not free or hit what this one has left.
    quiet_since = ended
    while time.time() < quiet_since + AT_LEAST_MAX_S + LONGER_THAN_JDBC_MAX_S:
        is_quiet = all(side.have_returned(jobs) for side in sides)
        jdbc.observe()
        is_free = jobs.isdisjoint(ours.observe())
        if not is_quiet:
            quiet_since = time.time()
        elif is_free:
            break
        time.sleep(0.5)
    return Round(fault, jobs, ended)


def judge(rounds: list[Round], ours: Side, jdbc: Side) -> bool:
    """Prints a row for each fault, and returns whether our provider has passed."""
    # Only a missed release outlasts this.
    time.sleep(AT_LEAST_MAX_S)
    stuck = {side: side.observe() for side in (ours, jdbc)}
    runs = {side: side.runs() for side in (ours, jdbc)}
    print("Each pair is Leasehold/JDBC. A stuck job stays locked for lockAtMostFor.")
    print(f"{'fault':20}{'ticks':>6}{'twice':>8}{'not run':>9}{'stuck':>8}{'longer by':>11}")
    has_passed = True
    for played in rounds:
        twice = [sum(runs[side][job] > 1 for job in played.jobs) for side in runs]
        not_run = [sum(runs[side][job] == 0 for job in played.jobs) for side in runs]
        left = [len(stuck[side] & played.jobs) for side in stuck]
        longer_s = math.inf if left[0] else longest_excess_s(played, ours, jdbc)
        pairs = ["/".join(map(str, counts)) for counts in (twice, not_run, left)]
        row = f"{played.fault:20}{len(played.jobs):6}{pairs[0]:>8}{pairs[1]:>9}{pairs[2]:>8}"
        print(f"{row}{longer_s:9.1f} s")
        has_run = not_run[0] < len(played.jobs)
        has_passed &= has_run and twice[0] == 0 and longer_s <= LONGER_THAN_JDBC_MAX_S
    return has_passed


def longest_excess_s(played: Round, ours: Side, jdbc: Side) -> float:
    """No job could run before the fault had ended, so the times count from then at the earliest."""
    return max(
        ours.last_locked.get(job, played.ended) - jdbc.last_locked.get(job, played.ended)
        for job in played.jobs
    )


def compare(home: Path, binary: Path, class_path: str, faults: list[str]) -> bool:
    with contextlib.ExitStack() as clean_up:
        ours = Side(Leasehold(home, binary), class_path, clean_up)
        jdbc = Side(Postgres(home), class_path, clean_up)
        ours.warm_up()
        jdbc.warm_up()
        rounds = [play(fault, ours, jdbc) for fault in FAULTS if fault in faults]
        return judge(rounds, ours, jdbc)
