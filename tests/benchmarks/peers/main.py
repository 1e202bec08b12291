"""Lets the contenders take turns, and prints the results as Markdown."""

import argparse
import contextlib
import functools
import itertools
import signal
import statistics
import subprocess
import sys
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

from builds import BUILDS, build_program, remove_unused_builds
from options import LANGUAGES, ROUND_MIN_S, loads_of, others_of, parse_options
from rounds import Figures, Load, Program, Round, RoundFailed, figures_of, run_round
from servers import Server, Servers

# These reach their speed only once they have compiled their code.
WARM_UP_ROUNDS = {"java": 10, "zookeeper": 10, "node": 3}
COLUMNS = ["client", "load", "contender", "cycles/s", "ours ÷ this"]
COLUMNS += ["CPU µs, client + server", "P99 ms", "longest wait ms"]


@dataclass
class Contender:
    name: str
    command: list[str]
    server: Server
    warm_up_rounds: int
    programs: list[Program] = field(default_factory=list)

    def start(self, processes: int, exits: contextlib.ExitStack) -> None:
        self.programs = [
            exits.enter_context(contextlib.closing(Program(self.command))) for _ in range(processes)
        ]
        for program in self.programs:
            program.read("ready")

    def play(self, load: Load, seconds: float) -> Round:
        try:
            return run_round(self.programs, self.server.pids, load, seconds)
        except RoundFailed as failure:
            raise RoundFailed(f"{self.name} at the load {load.name}: {failure}") from None


class Lineup:
    """Makes the contenders. Each server starts once, and serves all languages."""

    def __init__(self, options: argparse.Namespace, servers: Servers) -> None:
        self.options = options
        self.server = functools.cache(functools.partial(self._start, servers))

    def contenders(self, language: str) -> list[Contender]:
        """Ours is the first."""
        names = ["ours", *others_of(language, self.options)]
        return [self._contender(language, name) for name in names]

    def _contender(self, language: str, name: str) -> Contender:
        options, folder = self.options, LANGUAGES[language].folder
        service = LANGUAGES[language].servers_by_rival.get(name, name)
        server = self.server(service)
        if name in ("ours", "before"):
            commit, prefix = options.client, options.client_prefix
            if name == "before":
                commit, prefix = options.before_client or commit, options.before_client_prefix
            command = ["env", f"LEASEHOLD_SERVER={server.address}", *(prefix or [])]
            command += build_program(folder, "ours", commit)
        else:
            command = [*build_program(folder, "rivals"), name, server.address]
        if language == "asyncio":
            command.append("--asyncio")
        usual = max(WARM_UP_ROUNDS.get(it, 0) for it in (language, service))
        warm_up_rounds = usual if options.warm_up is None else options.warm_up
        return Contender(name, command, server, warm_up_rounds)

    def _start(self, servers: Servers, service: str) -> Server:
        options = self.options
        match service:
            case "redis":
                return servers.redis()
            case "etcd":
                return servers.etcd()
            case "zookeeper":
                return servers.zookeeper()
            case "before":
                binary = options.before_binary or options.binary
                prefix, arguments = options.before_node_prefix, options.before_node_args
            case _ if options.server:
                return Server(options.server, pids=[])
            case _:
                binary, prefix, arguments = options.binary, options.node_prefix, options.node_args
        return servers.leasehold(service, binary, options.nodes, prefix or [], arguments or [])


def measure(
    contenders: list[Contender], load: Load, options: argparse.Namespace
) -> dict[str, list[Figures]]:
    # The first round of a load opens connections and runs new code, so it does not count.
    for contender in contenders:
        contender.play(load, ROUND_MIN_S)
    results: dict[str, list[Figures]] = {contender.name: [] for contender in contenders}
    for number in range(options.rounds):
        # Changing the order cancels a drift of the machine.
        first = number % len(contenders)
        for contender in contenders[first:] + contenders[:first]:
            results[contender.name].append(figures_of(contender.play(load, options.seconds)))
    return results


def print_row(cells: list[str]) -> None:
    print("|", " | ".join(cells), "|", flush=True)


def cells_of(rounds: list[Figures], ratios: list[float]) -> list[str]:
    median = Figures(*map(statistics.median, zip(*rounds, strict=True)))
    server_cpu = f"{median.server_cpu_us:,.0f}" if median.server_cpu_us else "?"
    ratio = (
        f"{statistics.median(ratios):.2f} ({min(ratios):.2f}–{max(ratios):.2f})" if ratios else ""
    )
    return [
        f"{median.cycles_per_second:,.0f}",
        ratio,
        f"{median.client_cpu_us:,.0f} + {server_cpu}",
        f"{median.p99_ms:,.1f}",
        f"{max(it.longest_wait_ms for it in rounds):,.0f}",
    ]


def report(
    language: str, load: Load, results: dict[str, list[Figures]], options: argparse.Namespace
) -> list[str]:
    """Prints a row for each contender, and returns the thresholds that were missed."""
    title, ours, misses = LANGUAGES[language].title, results.pop("ours"), []
    print_row([title, load.name, "**ours**", *cells_of(ours, ratios=[])])
    for name, theirs in results.items():
        pairs = zip(ours, theirs, strict=True)
        ratios = [our.cycles_per_second / their.cycles_per_second for our, their in pairs]
        print_row([title, load.name, name, *cells_of(theirs, ratios)])
        ratio = statistics.median(ratios)
        for limit in options.at_least:
            if limit.applies_to(name, load) and ratio < limit.ratio:
                misses.append(f"{language}: {name}@{load.name} is {ratio:.3f}, below {limit.ratio}")
    return misses


def compare(language: str, contenders: list[Contender], options: argparse.Namespace) -> list[str]:
    """Loads with the same number of processes share them, so a process warms up only once."""
    misses = []
    for processes, group in itertools.groupby(loads_of(language, options), lambda it: it.processes):
        loads = list(group)
        with contextlib.ExitStack() as exits:
            for contender in contenders:
                contender.start(processes, exits)
                for load in itertools.islice(itertools.cycle(loads), contender.warm_up_rounds):
                    contender.play(load, ROUND_MIN_S)
            if options.server:
                pids = [program.process.pid for program in contenders[0].programs]
                print("Our processes:", *pids, file=sys.stderr)
            for load in loads:
                misses += report(language, load, measure(contenders, load, options), options)
    return misses


def main() -> int:
    options = parse_options()
    # The default action would leave the servers running.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    BUILDS.mkdir(parents=True, exist_ok=True)
    remove_unused_builds()
    misses = []
    with contextlib.ExitStack() as exits:
        # /tmp may be in memory, where a sync costs nothing.
        home = Path(exits.enter_context(tempfile.TemporaryDirectory(dir=BUILDS)))
        lineup = Lineup(options, Servers(home, exits))
        # All builds come first, so that no compiler disturbs a round.
        contenders = {language: lineup.contenders(language) for language in options.only}
        print(f"- rounds: {options.rounds} of {options.seconds:g} s\n")
        print_row(COLUMNS)
        print_row(["---"] * len(COLUMNS))
        for language in options.only:
            misses += compare(language, contenders[language], options)
    for miss in misses:
        print("FAILED", miss, file=sys.stderr)
    return 1 if misses else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (RoundFailed, subprocess.CalledProcessError) as failure:
        sys.exit(f"FAILED {failure}")
