#!/usr/bin/env python3
"""Drives clients through the scenarios. README.md says how to write a driver.

run.py [--binary PATH] [--short | --full] [--only PART]... [--skip PART]... [--no-namespaces]
       NAME=COMMAND...
"""

import argparse
import asyncio
import resource
import sys
import tempfile
import traceback
from pathlib import Path

import scenarios
from scene import (
    ALONE,
    HEAVY,
    NEED_JOBS,
    NEED_NAMESPACES,
    SCENARIOS,
    TOGETHER,
    WITH_A_CLUSTER,
    Scene,
)
from stage import Node

# Most scenarios wait. With more at once, two cores miss the renewals of a short TTL.
AT_ONCE = 12
LOG_LINES_SHOWN = 15
# Without these a lock is not safe, so the short form plays them with every client.
ESSENTIAL = (
    "a_lock_is_renewed_and_released_once",
    "the_time_left_counts_from_the_sending",
    "a_grant_that_a_long_wait_has_shortened_is_asked_for_again",
    "silence_loses_it_before_a_rival_gets_it_and_for_good",
    "dropped_answers_make_one_grant_and_no_error",
    "concurrent_calls_keep_their_jobs_and_outcomes",
)


async def play(node: Node, name: str, commands: dict[str, str], is_full: bool) -> bool:
    scene = Scene(node, commands, is_full)
    client = "all" if name in TOGETHER else scene.language
    try:
        async with scene.exits:
            await SCENARIOS[name](scene)
    except Exception as error:
        frames = [it for it in traceback.extract_tb(error.__traceback__) if it.name == name]
        print(f"FAILED {client:7} {name}, line {frames[-1].lineno}: {frames[-1].line}")
        print(f"  {error!r} {scene.note}")
        for driver in scene.drivers:
            for line in driver.log().splitlines()[-LOG_LINES_SHOWN:]:
                print(f"  | {line}")
        return False
    print(f"ok     {client:7} {name}{scene.note and ': '}{scene.note}")
    return True


def is_chosen(name: str, options: argparse.Namespace) -> bool:
    if options.no_namespaces and name in NEED_NAMESPACES:
        return False
    if options.short and name in ALONE:
        return False
    subject = SCENARIOS[name].__module__.removeprefix("scenarios.")
    path = f"{subject}/{name}"
    if any(part in path for part in options.skip):
        return False
    return not options.only or any(part in path for part in options.only)


def groups_for(name: str, clients: dict[str, str], is_short: bool) -> list[dict[str, str]]:
    """The scenario runs once with each of these groups of clients."""
    if name in TOGETHER:
        return [clients]
    each_alone = [{language: command} for language, command in clients.items()]
    if is_short and name not in ESSENTIAL:
        turn = list(SCENARIOS).index(name)
        return [each_alone[turn % len(each_alone)]]
    return each_alone


def allow_many_sockets() -> None:
    """A thousand waiters do not fit into the usual soft limit of 1,024 files."""
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))


async def main(options: argparse.Namespace, home: Path) -> list[bool]:
    node = Node(options.binary, home)
    seats = asyncio.Semaphore(AT_ONCE)
    heavy_seat = asyncio.Semaphore(1)
    clients = dict(it.split("=", 1) for it in options.clients)

    async def seated(name: str, commands: dict[str, str]) -> bool:
        async with heavy_seat if name in HEAVY else seats:
            return await play(node, name, commands, options.full)

    try:
        await node.ready()
        names = [name for name in SCENARIOS if is_chosen(name, options)]
        if (await node.call("/v1/jobs")).get("code") == "not_found":
            print("conformance: the node has no jobs, so their scenarios are left out")
            names = [name for name in names if name not in NEED_JOBS]
        plays = [(name, it) for name in names for it in groups_for(name, clients, options.short)]
        side_by_side = [it for it in plays if it[0] not in ALONE]
        on_the_node = [it for it in side_by_side if it[0] not in WITH_A_CLUSTER]
        on_clusters = [it for it in side_by_side if it[0] in WITH_A_CLUSTER]
        # Compiles the policies while the machine is idle.
        await node.command(
            "policy", "bind", "first", "--pattern", "first", "--policy", "ttl-limits"
        )
        await node.command("policy", "bind", "second", "--pattern", "second", "--rule", "true")
        results = await asyncio.gather(*(seated(*it) for it in on_the_node))
        results += await asyncio.gather(*(seated(*it) for it in on_clusters))
        return results + [await seated(*it) for it in plays if it[0] in ALONE]
    finally:
        await node.kill()


if __name__ == "__main__":
    scenarios.load()
    assert set(ESSENTIAL) <= set(SCENARIOS), "an essential scenario has been renamed"
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--binary", default="leasehold", help="the server")
    form = parser.add_mutually_exclusive_group()
    form.add_argument("--short", action="store_true", help="the clients take turns; no heavy load")
    form.add_argument("--full", action="store_true", help="run the long form of each scenario")
    parser.add_argument("--only", action="append", help="a part of SUBJECT/SCENARIO")
    parser.add_argument("--no-namespaces", action="store_true", help="skip what needs `unshare`")
    parser.add_argument("--skip", action="append", default=[], help="such a part, to leave out")
    parser.add_argument("clients", nargs="+", help="a name, and the command that starts its driver")
    arguments = parser.parse_args()
    if wrong := [it for it in arguments.clients if "=" not in it]:
        parser.error(f"{wrong[0]!r} is not NAME=COMMAND")
    languages = [it.partition("=")[0] for it in arguments.clients]
    if repeated := [it for it in languages if languages.count(it) > 1]:
        parser.error(f"two clients are named {repeated[0]!r}")
    allow_many_sockets()
    with tempfile.TemporaryDirectory() as directory:
        passed = asyncio.run(main(arguments, Path(directory)))
    print(f"conformance: {passed.count(True)} passed, {passed.count(False)} failed")
    sys.exit(0 if passed and all(passed) else 1)
