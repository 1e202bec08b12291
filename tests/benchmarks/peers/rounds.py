"""Runs one round of a load on a contender's processes, and works out its figures.

Each language has two small programs. `ours` reads LEASEHOLD_SERVER, and `rivals` takes a library's
name and a server's address. A program reads one order from each line, and ends when its input does:

    BEGIN SECONDS LOCK...

It at once starts a worker for each LOCK, which repeats its cycle until the round ends. The round
begins at BEGIN, in milliseconds since 1970. The program then prints one line for each worker: the
word `cycles`, and the four times of each `Cycle`. After any error it exits instead.

Until the round begins, a worker sleeps for a millisecond in each hold. Otherwise the holds would be
too short to overlap, even if the lock excluded nobody.
"""

import contextlib
import itertools
import math
import os
import shlex
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from clusters import ENVIRONMENT

# The workers start and connect in this time, which does not count.
LEAD_S = 0.25
# A program has hung if it takes this much longer than it should.
HANG_S = 120


@dataclass(frozen=True)
class Load:
    name: str
    processes: int
    workers_each: int
    shares_one_lock: bool = False

    def locks_of(self, process: int) -> list[str]:
        """Returns the lock of each worker. Another run on the same server has other names."""
        prefix = f"peers-{os.getpid()}"
        if self.shares_one_lock:
            return [prefix] * self.workers_each
        return [f"{prefix}-{process}-{worker}" for worker in range(self.workers_each)]


LOADS = [
    Load("1", processes=1, workers_each=1),
    Load("64", processes=1, workers_each=64),
    Load("hot", processes=1, workers_each=16, shares_one_lock=True),
    Load("fleet", processes=16, workers_each=4),
]


class Cycle(NamedTuple):
    """Times in microseconds since the round began."""

    asked: int
    granted: int
    releasing: int
    released: int


class Figures(NamedTuple):
    """The CPU times are those of one cycle."""

    cycles_per_second: float
    client_cpu_us: float
    server_cpu_us: float
    p99_ms: float
    longest_wait_ms: float


class Round(NamedTuple):
    cycles: list[Cycle]
    seconds: float
    client_cpu_s: float
    server_cpu_s: float


class RoundFailed(Exception):
    pass


def cpu_seconds(pids: Sequence[int]) -> float:
    ticks = 0
    for pid in pids:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        ticks += int(fields[11]) + int(fields[12])
    return ticks / os.sysconf("SC_CLK_TCK")


def sleep_until(moment: float) -> None:
    time.sleep(max(0, moment - time.time()))


def check_exclusion(lock: str, cycles: list[Cycle]) -> None:
    holds = sorted((cycle.granted, cycle.releasing) for cycle in cycles)
    for (_, first_ended), (second_began, _) in itertools.pairwise(holds):
        if second_began < first_ended:
            raise RoundFailed(f"the lock {lock} had two holders")


def figures_of(played: Round) -> Figures:
    cycles, seconds, client_s, server_s = played
    inside = [cycle for cycle in cycles if 0 <= cycle.released < seconds * 1e6]
    if not inside:
        raise RoundFailed("a round was too short for a single cycle")
    durations = sorted(cycle.released - cycle.asked for cycle in inside)
    # A starved waiter gets its lock only after the round, so those waits count too.
    waits = [cycle.granted - cycle.asked for cycle in cycles if cycle.released >= 0]
    return Figures(
        cycles_per_second=len(inside) / seconds,
        client_cpu_us=client_s * 1e6 / len(inside),
        server_cpu_us=server_s * 1e6 / len(inside),
        p99_ms=durations[math.ceil(0.99 * len(durations)) - 1] / 1000,
        longest_wait_ms=max(waits) / 1000,
    )


class Program:
    """A running program. It prints `ready` once it has made its client."""

    def __init__(self, command: list[str]) -> None:
        self.command = shlex.join(command)
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(command, env=ENVIRONMENT, stdin=pipe, stdout=pipe)

    def order(self, begin_ms: int, seconds: float, locks: list[str]) -> None:
        assert self.process.stdin
        # If the program has ended, `read` says so.
        with contextlib.suppress(BrokenPipeError):
            line = f"{begin_ms} {seconds} {' '.join(locks)}\n"
            os.write(self.process.stdin.fileno(), line.encode())

    def read(self, word: str) -> list[int]:
        """Returns the numbers of the next line that begins with the word."""
        assert self.process.stdout
        with self._killed_if_it_hangs():
            for line in map(bytes.decode, self.process.stdout):
                if line.startswith(word):
                    return [int(number) for number in line.split()[1:]]
                # A profiler or an agent has printed this.
                sys.stderr.write(line)
            raise RoundFailed(f"{self.command} has ended with {self.process.wait()}")

    def read_cycles(self) -> list[Cycle]:
        times = itertools.batched(self.read("cycles"), len(Cycle._fields), strict=True)
        return [Cycle(*it) for it in times]

    def close(self) -> None:
        """Lets the program end by itself, so that a profiler can write its file."""
        with self._killed_if_it_hangs():
            self.process.communicate()

    @contextlib.contextmanager
    def _killed_if_it_hangs(self) -> Iterator[None]:
        watchdog = threading.Timer(HANG_S, self.process.kill)
        watchdog.start()
        try:
            yield
        finally:
            watchdog.cancel()


def run_round(
    programs: list[Program], server_pids: Sequence[int], load: Load, seconds: float
) -> Round:
    client_pids = [program.process.pid for program in programs]
    begin_ms = round(1000 * (time.time() + LEAD_S))
    for index, program in enumerate(programs):
        program.order(begin_ms, seconds, load.locks_of(index))

    sleep_until(begin_ms / 1000)
    client_s, server_s = cpu_seconds(client_pids), cpu_seconds(server_pids)
    sleep_until(begin_ms / 1000 + seconds)
    client_s, server_s = cpu_seconds(client_pids) - client_s, cpu_seconds(server_pids) - server_s

    cycles_by_lock: dict[str, list[Cycle]] = {}
    for index, program in enumerate(programs):
        for lock in load.locks_of(index):
            cycles_by_lock.setdefault(lock, []).extend(program.read_cycles())
    for lock, cycles in cycles_by_lock.items():
        check_exclusion(lock, cycles)
    return Round(list(itertools.chain(*cycles_by_lock.values())), seconds, client_s, server_s)
