"""Runs jobs that keep their lock from tick to tick through short stalls."""

import contextlib
import math
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from application import until
from faults import SKEW_S, Fault, Side, outage, restart
from link import State
from stores import Leasehold

# In 7 s the other instance runs a tick, and its lockAtLeastFor ends.
STALLS: dict[str, Fault] = {
    "freeze-3s": outage(State.FROZEN, 3),
    "restart-3s": restart(3),
    "lost-answers-3s": outage(State.LOSING_ANSWERS, 3),
    "outage-of-first-7s": outage(State.DOWN, 7, instances=[0]),
    "outage-of-second-7s": outage(State.DOWN, 7, instances=[1]),
}
# A multiple of each period, so that every stall meets the same phases.
ROUND_S = 30
# Where in its round a stall begins. The rest of the round shows what it has left.
STALL_AT_S = 5
WORK_S = 0.1
# The calls before and after a job's work take at most this long without a stall.
CALLS_S = 0.5
# A client repeats a failed release within a second, and several take their turns.
RELEASE_REPEAT_S = 1.5


@dataclass(frozen=True)
class Job:
    period_s: int
    at_least_s: int
    # One of its ticks comes this long after the beginning of each stall.
    phase_s: float
    # Those that schedule it, in the order of their clocks.
    instances: tuple[int, ...]


# More jobs would be a stall of their own on two busy cores.
JOBS = [
    # The stall delays the request.
    Job(5, 1, 0.5, (0,)),
    Job(5, 1, 1.5, (1, 0)),
    Job(10, 2, 0.1, (0, 1)),
    Job(10, 5, 0.2, (1, 0)),
    Job(30, 5, 0.1, (0,)),
    Job(30, 5, 0.2, (0, 1)),
    Job(30, 2, 0.3, (1, 0)),
    # It begins during the run, or between the ticks of the two instances.
    Job(5, 3, -0.15, (0,)),
    Job(10, 2, -0.02, (0,)),
    Job(10, 1, -0.4, (0, 1)),
    Job(10, 1, -0.4, (1, 0)),
    # It begins within the last run's lockAtLeastFor, and delays the request.
    Job(5, 3, 2.2, (0,)),
]


@dataclass(frozen=True)
class Tick:
    job: Job
    number: int
    due: float

    def name(self, earlier_by: int = 0) -> str:
        return f"recurring-{JOBS.index(self.job)}@{self.number - earlier_by}"

    def due_by_instance(self) -> dict[int, float]:
        return {number: self.due + rank * SKEW_S for rank, number in enumerate(self.job.instances)}


@dataclass(frozen=True)
class Stall:
    name: str
    began: float
    ended: float


class Outcome:
    """What the instances of one side have reported."""

    def __init__(self, side: Side) -> None:
        self.runs: Counter[str] = side.runs()
        self.started = side.instances[0].times("ran") | side.instances[1].times("ran")
        self.returned = [instance.times("returned") for instance in side.instances]

    def is_owed(self, tick: Tick, stall: Stall) -> bool:
        """Whether the page promises this tick, given the delays that really occurred."""
        job = tick.job
        dues = tick.due_by_instance()
        delay_s = max(self.returned[number][tick.name()] - due for number, due in dues.items())
        is_in_time = delay_s + job.at_least_s < job.period_s
        last_began = self.started.get(tick.name(earlier_by=1), -math.inf)
        is_free = last_began + job.at_least_s < tick.due
        is_release_delayed = last_began + WORK_S + CALLS_S > stall.began
        may_overtake_release = is_release_delayed and tick.due < stall.ended + RELEASE_REPEAT_S
        return is_in_time and is_free and not may_overtake_release


def plan(begins: float, rounds: int) -> list[Tick]:
    ticks = []
    for job in JOBS:
        first = begins + (STALL_AT_S + job.phase_s) % job.period_s
        count = rounds * ROUND_S // job.period_s
        ticks += [Tick(job, number, first + number * job.period_s) for number in range(count)]
    return ticks


def play(side: Side, ticks: list[Tick], stalls: dict[str, float]) -> list[Stall]:
    for tick in ticks:
        for number, due in tick.due_by_instance().items():
            side.instances[number].schedule(tick.name(), due, WORK_S, tick.job.at_least_s)
    played = []
    for name, begins in stalls.items():
        time.sleep(max(0, begins - time.time()))
        STALLS[name](side)
        played.append(Stall(name, begins, time.time()))
    until("all ticks have returned", lambda: have_returned(side, ticks))
    return played


def have_returned(side: Side, ticks: list[Tick]) -> bool:
    returned = [instance.times("returned") for instance in side.instances]
    return all(tick.name() in returned[number] for tick in ticks for number in tick.job.instances)


def judge(stalls: list[Stall], all_ticks: list[Tick], outcome: Outcome) -> bool:
    """Prints a row for each stall, and returns whether each owed tick has run."""
    print(f"{'stall':20}{'ticks':>6}{'twice':>7}{'not run':>9}{'owed':>6}{'of them not run':>17}")
    has_passed = True
    for stall in stalls:
        ticks = [tick for tick in all_ticks if 0 <= tick.due - stall.began + STALL_AT_S < ROUND_S]
        twice = sum(outcome.runs[tick.name()] > 1 for tick in ticks)
        not_run = [tick for tick in ticks if outcome.runs[tick.name()] == 0]
        owed = [tick for tick in ticks if outcome.is_owed(tick, stall)]
        missed = [tick for tick in not_run if tick in owed]
        print(
            f"{stall.name:20}{len(ticks):6}{twice:7}{len(not_run):9}{len(owed):6}{len(missed):17}"
        )
        for tick in missed:
            print(f"  {tick.name()}, due at {tick.due - stall.began:.2f} s: {tick.job}")
        has_hit_an_owed_tick = any(stall.began < tick.due < stall.ended for tick in owed)
        has_passed &= has_hit_an_owed_tick and not missed
    return has_passed


def check(home: Path, binary: Path, class_path: str, stalls: list[str]) -> bool:
    """Returns whether each owed tick has run, and no tick has run twice."""
    home.mkdir()
    with contextlib.ExitStack() as clean_up:
        side = Side(Leasehold(home, binary), class_path, clean_up)
        side.warm_up()
        begins = time.time() + 1
        # The first round has no stall, so that each job has a last run.
        ticks = plan(begins, rounds=1 + len(stalls))
        times = {
            name: begins + number * ROUND_S + STALL_AT_S
            for number, name in enumerate(stalls, start=1)
        }
        played = play(side, ticks, times)
        outcome = Outcome(side)
    has_run_all_owed = judge(played, ticks, outcome)
    repeated = [name for name, count in outcome.runs.items() if count > 1]
    if repeated:
        print("These ticks ran twice:", *repeated)
    return has_run_all_owed and not repeated
