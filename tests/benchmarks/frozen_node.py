#!/usr/bin/env python3
"""Measures the seconds from the freeze of a node to an application's next lock, in each language.

The application's client is using the node that freezes. The cluster has three nodes on loopback.
"""

import argparse
import asyncio
import contextlib
import functools
import math
import os
import random
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

from clients import BUILDS, LANGUAGES, copy_work_tree

# isort: split
from local_node import free_port
from proxy import Call, Proxy
from relay import relay_to
from stage import Driver, Json, Node, until

HOUR_MS = 3_600_000
ORDER = {"resource": "next", "ttl_ms": 60_000}


class Trial:
    """One freeze. Leaving `exits` thaws the node and ends the client."""

    def __init__(self, nodes: list[Node], command: list[str]) -> None:
        """The leader is the first of the nodes."""
        self.leader, *self.followers = nodes
        self.command = command
        self.exits = contextlib.AsyncExitStack()
        self.frozen_at = math.nan

    async def client(self, *urls: str) -> Driver:
        """Returns a client that has warmed up."""
        driver = Driver(self.leader.dir.parent / "driver.log")
        await driver.start(
            self.command, {"LEASEHOLD_SERVER": ",".join(urls), "TIMEOUT_MS": "20000"}
        )
        self.exits.push_async_callback(driver.stop)
        await driver.ask("cycles", resource="warm-up", ttl_ms=10_000, workers=1, cycles=5)
        return driver

    async def client_of_all(self) -> Driver:
        return await self.client(self.leader.url, *(node.url for node in self.followers))

    def freeze(self, node: Node) -> None:
        self.frozen_at = time.monotonic()
        node.process.send_signal(signal.SIGSTOP)
        self.exits.callback(node.process.send_signal, signal.SIGCONT)
        # Until every thread has stopped, the node may still serve a request.
        os.waitid(os.P_PID, node.process.pid, os.WSTOPPED)

    async def freeze_leader(self) -> None:
        # The result depends on the phase of the pings, the heartbeats and the client's probes.
        await asyncio.sleep(random.uniform(0.5, 1))
        self.freeze(self.leader)

    async def ask_follower(self, path: str, field: str, **body: object) -> Json:
        """Repeats a request until its answer has the field."""

        async def answer() -> Json | None:
            answer = await self.followers[0].call(path, **body)
            return answer if field in answer else None

        found: Json = await until(f"{path} is served", answer)
        return found


async def take_next_lock(client: Driver) -> float:
    client.tell("acquire", **ORDER)
    return await time_of_grant(client)


async def time_of_grant(client: Driver) -> float:
    granted = await client.hear(event="acquired")
    await client.ask("release")
    return float(granted["at"])


# Each case returns the time of the next lock.


async def cluster(trial: Trial) -> float:
    """A plain request to a follower, which has forwarded one before."""
    ask = functools.partial(trial.ask_follower, "/v1/acquire-lock", "token", client_id="plain")
    await ask(resource=f"before/{random.random()}", ttl_ms=10_000)
    await trial.freeze_leader()
    name = f"after/{random.random()}"
    await ask(resource=name, request_id=name, ttl_ms=10_000)
    return time.monotonic()


async def call(trial: Trial) -> float:
    client = await trial.client_of_all()
    await trial.freeze_leader()
    return await take_next_lock(client)


async def wait(trial: Trial) -> float:
    """The client is waiting for a lock, which its holder releases as soon as it can."""
    client = await trial.client_of_all()
    held = await trial.leader.call("/v1/acquire-lock", client_id="holder", **ORDER)
    client.tell("acquire", wait_ms=HOUR_MS, **ORDER)
    await trial.freeze_leader()
    await trial.ask_follower("/v1/release-lock", "released", resource="next", token=held["token"])
    return await time_of_grant(client)


async def follower(trial: Trial) -> float:
    """The client knows only the followers. The one that its call goes to freezes."""
    proxies = [await Proxy(node).start(None, None) for node in trial.followers]
    client = await trial.client(*(proxy.url for proxy in proxies))

    async def freeze_first(node: Node, call: Call) -> Json:
        if math.isnan(trial.frozen_at):
            trial.freeze(node)
        return await call.forward()

    for proxy in proxies:
        trial.exits.callback(proxy.server.close)
        proxy.next("acquire", functools.partial(freeze_first, proxy.node))
    return await take_next_lock(client)


async def balancer(trial: Trial) -> float:
    """The client's only address leads to the leader. After the freeze, it leads to a follower."""

    async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        node = trial.leader if math.isnan(trial.frozen_at) else trial.followers[0]
        await relay_to(node.port, reader, writer)

    server = await asyncio.start_server(connect, "127.0.0.1", 0)
    trial.exits.callback(server.close)
    client = await trial.client(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}")
    await trial.freeze_leader()
    return await take_next_lock(client)


Case = Callable[[Trial], Awaitable[float]]
CLIENT_CASES: list[Case] = [call, wait, follower, balancer]


async def start_cluster(binary: str, home: Path, exits: contextlib.AsyncExitStack) -> list[Node]:
    """The ids of the nodes are 1, 2 and 3, in this order."""
    peers = ",".join(f"{id}=127.0.0.1:{free_port()}" for id in (1, 2, 3))
    nodes = [Node(binary, home, "--node-id", id, "--peers", peers) for id in (1, 2, 3)]
    for node in nodes:
        exits.push_async_callback(node.kill)
    for node in nodes:
        await node.ready()
    return nodes


async def leader_first(nodes: list[Node]) -> list[Node]:
    """Waits until all nodes are fit, and agree on the leader."""

    async def agreed_leader() -> int | None:
        leaders = {await node.leader() for node in nodes}
        are_fit = "3 of 3 voters are reachable" in await nodes[0].command("cluster", "status")
        return leaders.pop() if are_fit and len(leaders) == 1 else None

    leader = nodes[await until("the cluster is whole", agreed_leader) - 1]
    return sorted(nodes, key=lambda node: node is not leader)


async def measure(
    case: Case, language: str, command: list[str], nodes: list[Node], options: argparse.Namespace
) -> bool:
    seconds = []
    for _ in range(options.rounds):
        trial = Trial(await leader_first(nodes), command)
        async with trial.exits:
            seconds.append(await case(trial) - trial.frozen_at)
    median = statistics.median(seconds)
    has_passed = median <= float(dict(options.at_most).get(case.__name__, math.inf))
    print(
        f"{'ok' if has_passed else 'FAILED':6} {case.__name__:8} {language:6}",
        f"{median:.2f} s ({min(seconds):.2f} to {max(seconds):.2f})",
        flush=True,
    )
    return has_passed


async def main(options: argparse.Namespace, home: Path) -> bool:
    sources = copy_work_tree(home)
    commands = {
        language: [options.rust]
        if language == "rust"
        else await BUILDS[language](sources / language)
        for language in options.only or (LANGUAGES if options.rust else BUILDS)
    }
    async with contextlib.AsyncExitStack() as exits:
        nodes = await start_cluster(options.binary, home, exits)
        passed = [await measure(cluster, "", [], nodes, options)]
        for case in CLIENT_CASES:
            passed += [await measure(case, *it, nodes, options) for it in commands.items()]
    return all(passed)


def limit(text: str) -> tuple[str, float]:
    name, _, seconds = text.partition("=")
    names = [case.__name__ for case in (cluster, *CLIENT_CASES)]
    if name not in names:
        raise argparse.ArgumentTypeError(f"{name!r} is none of {', '.join(names)}")
    return name, float(seconds)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True, help="an optimised server")
    parser.add_argument("--rust", metavar="DRIVER", help="Rust's optimised driver")
    parser.add_argument("--only", action="append", choices=LANGUAGES, help="one language")
    parser.add_argument("--rounds", type=int, default=7, help="the freezes of each case")
    parser.add_argument(
        "--at-most",
        action="append",
        default=[],
        type=limit,
        metavar="CASE=SECONDS",
        help="the highest median",
    )
    arguments = parser.parse_args()
    if arguments.rounds < 1:
        parser.error(f"--rounds {arguments.rounds} must be above 0")
    if "rust" in (arguments.only or ()) and not arguments.rust:
        parser.error("--only rust needs --rust DRIVER")
    with tempfile.TemporaryDirectory() as directory:
        sys.exit(0 if asyncio.run(main(arguments, Path(directory))) else 1)
