#!/usr/bin/env python3
"""Compares each client's cycles a second with those of a release, on a quiet machine.

A cycle is an acquire and a release. Both versions are built alike, and take turns on one node.
With --released-binary, the release's client has a node of that release instead, so the ratio is
what an application gains by upgrading both.
"""

import argparse
import asyncio
import contextlib
import shutil
import statistics
import sys
import tempfile
import time
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
CLIENTS = "plugins/clients"
sys.path.insert(0, str(TOP / CLIENTS / "conformance"))
from stage import CLEAN, Driver, Node, run  # noqa: E402

WORKER_COUNTS = (1, 16, 64)
# A JIT compiler needs some thousand cycles.
WARM_UP_RUNS = 3
WARM_UP_CYCLES = 400


async def build_go(source: Path) -> list[str]:
    env = CLEAN | {"CGO_ENABLED": "0", "GOTOOLCHAIN": "local", "GOROOT": ""}
    await run("go", "build", "-buildvcs=false", "./internal/driver", cwd=source, env=env)
    return [str(source / "driver")]


async def build_java(source: Path) -> list[str]:
    library = (source / "src/main/java/leasehold").rglob("*.java")
    driver = source / "src/test/java/leasehold/Driver.java"
    classes = source / "classes"
    await run("javac", "-encoding", "UTF-8", "-d", classes, *library, driver)
    return ["java", "-XX:+UseSerialGC", "-cp", str(classes), "leasehold.Driver"]


async def build_node(source: Path) -> list[str]:
    await run("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", cwd=source)
    await run("npm", "run", "build", cwd=source)
    return ["node", str(source / "driver.js")]


async def build_python(source: Path) -> list[str]:
    return [sys.executable, str(source / "driver.py")]


# Each returns the command of the driver.
BUILDS = {"go": build_go, "java": build_java, "node": build_node, "python": build_python}
# The caller builds Rust's driver, so that Cargo can use its cache.
LANGUAGES = [*BUILDS, "rust"]
# The other drivers ignore a wait in the order `cycles`.
WAITING_LANGUAGES = {"go", "node"}


def copy_work_tree(home: Path) -> Path:
    """Returns a copy of the work tree's clients, without anything that was built there."""
    built = shutil.ignore_patterns("node_modules", "dist", "target")
    return shutil.copytree(TOP / CLIENTS, home / "new", ignore=built)


async def copy_sources(release: str, home: Path) -> tuple[Path, Path]:
    """Returns the clients of the release, and those of the work tree."""
    archive = home / "release.tar"
    await run("git", "archive", "--prefix=old/", "-o", archive, f"{release}:{CLIENTS}", cwd=TOP)
    await run("tar", "-xf", archive, "-C", home)
    return home / "old", copy_work_tree(home)


async def start_node(binary: str, home: Path, exits: contextlib.AsyncExitStack) -> Node:
    node = Node(binary, home)
    exits.push_async_callback(node.kill)
    await node.ready()
    return node


async def start_driver(
    command: list[str], node: Node, log: Path, exits: contextlib.AsyncExitStack
) -> Driver:
    driver = Driver(log)
    await driver.start(command, {"LEASEHOLD_SERVER": node.url, "TIMEOUT_MS": "20000"})
    exits.callback(lambda: sys.stderr.write(driver.log()))
    exits.push_async_callback(driver.stop)
    return driver


async def rate(driver: Driver, workers: int, cycles: float, wait_ms: int = 0) -> float:
    each = max(1, round(cycles / workers))
    began = time.monotonic()
    await driver.ask(
        "cycles", resource="versus", ttl_ms=10_000, wait_ms=wait_ms, workers=workers, cycles=each
    )
    return workers * each / (time.monotonic() - began)


async def warm_up(driver: Driver, workers: int, seconds: float, wait_ms: int = 0) -> float:
    """Returns how many cycles take about that long."""
    cycles: float = WARM_UP_CYCLES
    for _ in range(1 + WARM_UP_RUNS):
        cycles = seconds * await rate(driver, workers, cycles, wait_ms)
    return cycles


async def measure(
    old: Driver, new: Driver, workers: int, options: argparse.Namespace
) -> tuple[list[float], list[float]]:
    seconds, wait_ms = options.seconds, options.wait_ms
    cycles = min([await warm_up(it, workers, seconds, wait_ms) for it in (old, new)])
    rates: dict[Driver, list[float]] = {old: [], new: []}
    for pair in range(options.pairs):
        # Alternating the order cancels a drift of the machine or the node.
        for driver in (new, old) if pair % 2 else (old, new):
            rates[driver].append(await rate(driver, workers, cycles, wait_ms))
    return rates[old], rates[new]


def report(case: str, old_rates: list[float], new_rates: list[float], at_least: float) -> bool:
    ratios = [new / old for old, new in zip(old_rates, new_rates, strict=True)]
    ratio = statistics.median(ratios)
    has_passed = ratio >= at_least
    print(
        f"{'ok' if has_passed else 'FAILED':6} {case:9}",
        f"{ratio:.2f} times the release ({min(ratios):.2f} to {max(ratios):.2f}):",
        f"{statistics.median(new_rates):.0f} against {statistics.median(old_rates):.0f} a second",
        flush=True,
    )
    return has_passed


async def compare(
    language: str, sources: tuple[Path, Path], home: Path, options: argparse.Namespace
) -> bool:
    if language == "node" and options.wait_ms:
        # The release's driver may ignore the wait.
        shutil.copy(sources[1] / "node/driver.js", sources[0] / "node")
    if language == "rust":
        old_command, new_command = ([driver] for driver in options.rust)
    else:
        old_command, new_command = [await BUILDS[language](it / language) for it in sources]
    async with contextlib.AsyncExitStack() as exits:
        old_node = node = await start_node(options.binary, home, exits)
        if options.released_binary:
            old_node = await start_node(options.released_binary, home, exits)
        old = await start_driver(old_command, old_node, home / "old.log", exits)
        new = await start_driver(new_command, node, home / "new.log", exits)
        passed = []
        for workers in options.workers or WORKER_COUNTS:
            old_rates, new_rates = await measure(old, new, workers, options)
            passed.append(report(f"{language}@{workers}", old_rates, new_rates, options.at_least))
    return all(passed)


async def main(options: argparse.Namespace, home: Path) -> bool:
    sources = await copy_sources(options.release, home)
    languages = options.only or (LANGUAGES if options.rust else BUILDS)
    return all([await compare(it, sources, home, options) for it in languages])


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True, help="an optimised server")
    parser.add_argument("--release", required=True, help="the commit to compare with")
    parser.add_argument("--released-binary", help="an optimised server for the release's client")
    parser.add_argument("--rust", nargs=2, metavar=("OLD", "NEW"), help="Rust's optimised drivers")
    parser.add_argument("--only", action="append", choices=LANGUAGES, help="one language")
    parser.add_argument("--workers", action="append", type=int, help="one number of workers")
    parser.add_argument("--wait-ms", type=int, default=0, help="the wait of each acquire")
    parser.add_argument("--pairs", type=int, default=5, help="how often each version runs")
    parser.add_argument("--seconds", type=float, default=1.5, help="the length of one run")
    parser.add_argument("--at-least", type=float, default=0, help="the lowest median ratio")
    arguments = parser.parse_args()
    if arguments.pairs < 1 or not arguments.seconds > 0:
        parser.error(f"--pairs {arguments.pairs} and --seconds {arguments.seconds} must be above 0")
    if any(workers < 1 for workers in arguments.workers or ()):
        parser.error(f"--workers must be at least 1, and is {min(arguments.workers)}")
    if arguments.wait_ms and not set(arguments.only or BUILDS) <= WAITING_LANGUAGES:
        parser.error("--wait-ms needs --only go or --only node")
    if "rust" in (arguments.only or ()) and not arguments.rust:
        parser.error("--only rust needs --rust OLD NEW")
    with tempfile.TemporaryDirectory() as directory:
        sys.exit(0 if asyncio.run(main(arguments, Path(directory))) else 1)
