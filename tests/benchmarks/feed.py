#!/usr/bin/env python3
"""Times `leasehold feed` on a large history, and measures what a running feed costs the locks.

Runs with and without a feed take turns on one node. That feed starts with the oldest record, and
starts again when it ends. The Go client makes the lock cycles, and one more caller keeps renewing.
"""

import argparse
import asyncio
import contextlib
import json
import math
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "plugins/clients/conformance"))
from clients import build_go, copy_work_tree, rate, start_driver, start_node, warm_up
from stage import CLEAN, Driver, Node, read_message

BATCH = 250
TTL_MS = 3_600_000
WHOLE_READS = 3
RENEW_EVERY_S = 0.005
# Without workers, only the renewals meet the feed, and the node has no reason to slow it.
WORKER_COUNTS = (0, 1, 64)


@dataclass(frozen=True)
class Run:
    cycles_a_second: float
    lines_a_second: float
    renewals_ms: list[float]


async def fill(node: Node, grants: int) -> None:
    """Each grant has a lock of its own, and a little metadata."""
    for start in range(0, grants, BATCH):
        asked = {"op": "acquire", "client_id": "billing-7f9c/4411", "ttl_ms": TTL_MS}
        acquires = [
            asked | {"resource": f"accounts/{n}", "metadata": {"order": str(n)}}
            for n in range(start, min(start + BATCH, grants))
        ]
        results = (await node.call("/v1/batch", operations=acquires))["results"]
        keys = ("resource", "token")
        releases = [{"op": "release"} | {key: it["grant"][key] for key in keys} for it in results]
        await node.call("/v1/batch", operations=releases)


async def read_feed(node: Node, stop: asyncio.Event) -> int:
    """Runs the command to its end or until `stop`, and returns the number of its lines."""
    command = [node.binary, "feed", "--server", node.url]
    with (
        subprocess.Popen(command, env=CLEAN, stdout=subprocess.PIPE) as feed,
        subprocess.Popen(["wc", "-l"], stdin=feed.stdout, stdout=subprocess.PIPE) as counter,
    ):
        try:
            while feed.poll() is None and not stop.is_set():
                await asyncio.sleep(0.01)
            assert not feed.returncode, f"the feed has ended with {feed.returncode}"
        finally:
            feed.kill()
        return int(counter.communicate()[0])


async def keep_reading(node: Node, stop: asyncio.Event) -> int:
    lines = 0
    while not stop.is_set():
        lines += await read_feed(node, stop)
    assert lines, "the feed has printed nothing during a run"
    return lines


async def keep_renewing(node: Node, token: int, stop: asyncio.Event) -> list[float]:
    """Returns the latencies in milliseconds."""
    body = json.dumps({"resource": "renewed", "token": token})
    head = f"POST /v1/renew-lock HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}"
    reader, writer = await asyncio.open_connection("127.0.0.1", node.port)
    latencies: list[float] = []
    with contextlib.closing(writer):
        while not (stop.is_set() and latencies):
            await asyncio.sleep(RENEW_EVERY_S)
            began = time.monotonic()
            writer.write(f"{head}\r\n\r\n{body}".encode())
            answer, problem = await read_message(reader)
            latencies.append(1000 * (time.monotonic() - began))
            assert answer.startswith("HTTP/1.1 200"), problem
    return latencies


def verdict(has_passed: bool, text: str) -> bool:
    print(f"{'ok' if has_passed else 'FAILED':6} {text}", flush=True)
    return has_passed


async def judge_speed(node: Node, options: argparse.Namespace) -> bool:
    rates = []
    for _ in range(WHOLE_READS):
        began = time.monotonic()
        lines = await read_feed(node, asyncio.Event())
        rates.append(lines / (time.monotonic() - began))
        assert lines > options.grants, f"{lines} lines for {options.grants} grants and a mark"
    median = statistics.median(rates)
    return verdict(
        median >= options.records_at_least,
        f"feed: {median:.0f} records a second ({min(rates):.0f} to {max(rates):.0f})",
    )


async def measure_pairs(
    node: Node, driver: Driver, token: int, workers: int, options: argparse.Namespace
) -> tuple[list[Run], list[Run]]:
    """Returns the runs without a feed, and those beside one."""
    cycles = await warm_up(driver, workers, options.seconds) if workers else 0
    runs: dict[bool, list[Run]] = {False: [], True: []}
    for pair in range(options.pairs):
        # Alternating the order cancels a drift of the machine or the node.
        for has_feed in (True, False) if pair % 2 else (False, True):
            stop, began = asyncio.Event(), time.monotonic()
            async with asyncio.TaskGroup() as tasks:
                feed = tasks.create_task(keep_reading(node, stop)) if has_feed else None
                renewals = tasks.create_task(keep_renewing(node, token, stop))
                speed = await (
                    rate(driver, workers, cycles) if workers else asyncio.sleep(options.seconds, 0)
                )
                stop.set()
            lines = feed.result() if feed else 0
            runs[has_feed].append(Run(speed, lines / (time.monotonic() - began), renewals.result()))
    return runs[False], runs[True]


def judge_cycles(case: str, alone: list[Run], beside: list[Run], at_least: float) -> bool:
    old, new = ([run.cycles_a_second for run in runs] for runs in (alone, beside))
    ratios = [with_feed / without for without, with_feed in zip(old, new, strict=True)]
    ratio = statistics.median(ratios)
    return verdict(
        ratio >= at_least,
        f"cycles{case}: {ratio:.2f} times ({min(ratios):.2f} to {max(ratios):.2f}), "
        f"{statistics.median(new):.0f} against {statistics.median(old):.0f} a second",
    )


def judge_renewals(case: str, alone: list[Run], beside: list[Run], delay_ms_max: float) -> bool:
    def percentile(runs: list[Run], percent: int) -> float:
        latencies = sorted(ms for run in runs for ms in run.renewals_ms)
        return latencies[len(latencies) * percent // 100]

    (old_50, old_99), (new_50, new_99) = (
        (percentile(runs, 50), percentile(runs, 99)) for runs in (alone, beside)
    )
    lines = statistics.median(run.lines_a_second for run in beside)
    return verdict(
        new_99 - old_99 <= delay_ms_max,
        f"renewals{case}: median {new_50:.2f} against {old_50:.2f} ms, 99th percentile "
        f"{new_99:.2f} against {old_99:.2f} ms, beside {lines:.0f} records a second",
    )


async def main(options: argparse.Namespace, home: Path) -> bool:
    command = await build_go(copy_work_tree(home) / "go")
    async with contextlib.AsyncExitStack() as exits:
        node = await start_node(options.binary, home, exits)
        await fill(node, options.grants)
        passed = [await judge_speed(node, options)]
        driver = await start_driver(command, node, home / "driver.log", exits)
        held = await node.call("/v1/acquire-lock", resource="renewed", client_id="a", ttl_ms=TTL_MS)
        for workers in WORKER_COUNTS:
            runs = await measure_pairs(node, driver, held["token"], workers, options)
            if workers:
                passed.append(judge_cycles(f"@{workers}", *runs, options.cycles_at_least))
            passed.append(judge_renewals(f"@{workers}", *runs, options.delay_ms_at_most))
    return all(passed)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True, help="an optimised server")
    parser.add_argument("--grants", type=int, default=1_000_000, help="the size of the history")
    parser.add_argument("--pairs", type=int, default=7, help="how often each case runs")
    parser.add_argument("--seconds", type=float, default=2, help="the length of one run")
    parser.add_argument("--records-at-least", type=float, default=0, help="the lowest rate")
    parser.add_argument("--cycles-at-least", type=float, default=0, help="the lowest median ratio")
    parser.add_argument(
        "--delay-ms-at-most",
        type=float,
        default=math.inf,
        help="the highest rise of the renewals' 99th percentile",
    )
    arguments = parser.parse_args()
    if arguments.pairs < 1 or not arguments.seconds > 0:
        parser.error(f"--pairs {arguments.pairs} and --seconds {arguments.seconds} must be above 0")
    if not 0 < arguments.grants <= 1_000_000:
        parser.error(f"--grants {arguments.grants} must be from 1 to the history's 1000000")
    with tempfile.TemporaryDirectory() as directory:
        sys.exit(0 if asyncio.run(main(arguments, Path(directory))) else 1)
