#!/usr/bin/env python3
"""Runs a node under a real memory limit with the locks that the manual allows. It needs root.

Beside those locks, a client takes and releases others, a rule reads their history, and backups are
taken. The node must refuse nothing.
"""

import argparse
import asyncio
import tempfile
from pathlib import Path

from floods import BATCH, LOCK_BYTES, Scene, room_by_formula
from limited import MIB, Node, cluster

LIMITS_MIB = [128, 256]
RULE = 'previous.how != "expired" || now - previous.ended >= duration("5m")'
CYCLES_BETWEEN_BACKUPS = 25_000
# Small batches make many log entries, and the log's cache holds those.
CYCLES_A_BATCH = 10


async def command(node: Node, *arguments: str) -> None:
    server = f"--server=http://127.0.0.1:{node.port}"
    run = await asyncio.create_subprocess_exec(
        node.binary, *arguments, server, stdout=asyncio.subprocess.DEVNULL
    )
    assert await run.wait() == 0, f"{arguments} has failed"


async def back_up(node: Node) -> None:
    with tempfile.TemporaryDirectory() as folder:
        await command(node, "backup", f"{folder}/backup")


async def play(scene: Scene, locks: int, cycles: int) -> None:
    async def churn() -> None:
        for _ in range(CYCLES_BETWEEN_BACKUPS // CYCLES_A_BATCH):
            await scene.release(await scene.acquire(CYCLES_A_BATCH))

    await command(scene.entry, "policy", "bind", "pause", "--pattern=**", f"--rule={RULE}")
    watching = asyncio.create_task(scene.watch())
    held = await scene.take(locks)
    assert len(held) > locks - BATCH, "the formula's locks were refused"
    for done in range(CYCLES_BETWEEN_BACKUPS, cycles + 1, CYCLES_BETWEEN_BACKUPS):
        await asyncio.gather(churn(), back_up(scene.entry))
        await scene.report(f"{done} cycles")
        assert scene.refusals == 0, "the formula's load was refused"
    watching.cancel()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, required=True)
    parser.add_argument("--cycles", type=int, default=500_000)
    parser.add_argument("limits", nargs="*", type=int, default=LIMITS_MIB, metavar="MIB")
    args = parser.parse_args()
    for mib in args.limits:
        print(f"a steady load in {mib} MiB", flush=True)
        locks = room_by_formula(mib * MIB) // LOCK_BYTES
        with cluster(args.binary, 1, mib * MIB, []) as nodes:
            asyncio.run(play(Scene(nodes, mib * MIB, remember_seconds=0), locks, args.cycles))
    print("steady load: passed")


if __name__ == "__main__":
    main()
