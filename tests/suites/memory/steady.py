#!/usr/bin/env python3
"""Runs a node under a real memory limit with the locks that the manual allows. It needs root.

Beside those locks, a client takes and releases others, as many rules as may match a lock read their
history, and backups are taken. The node must refuse nothing, and the same limit must
be enough to restore its backup.
"""

import argparse
import asyncio
import os
import subprocess
import tempfile
from pathlib import Path

from floods import BATCH, LOCK_BYTES, OWN_BYTES, Scene, room_by_formula
from limited import MIB, Node, cluster, control_group, inside

LIMITS_MIB = [128, 256]
RULE = 'previous.how != "expired" || now - previous.ended >= duration("5m")'
MATCHING_RULES_MAX = 16
# So many of the cluster's newest request ids are remembered, even if one client has sent them all.
NEWEST_IDS = 12_288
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


def restore(binary: Path, backup: Path, limit: int) -> None:
    flags = [f"--data-dir={backup.parent}/data", "--token-floor=auto", "--no-wait"]
    with control_group(f"leasehold-{os.getpid()}-restore", limit) as group:
        line = [*inside(group), str(binary.resolve()), "restore", str(backup), *flags]
        run = subprocess.run(line, capture_output=True, text=True, check=False)
    assert run.returncode == 0, f"the restore has ended with {run.returncode}: {run.stderr}"


async def play(scene: Scene, locks: int, cycles: int) -> None:
    async def churn() -> None:
        for _ in range(CYCLES_BETWEEN_BACKUPS // CYCLES_A_BATCH):
            await scene.release(await scene.acquire(CYCLES_A_BATCH))

    for nth in range(MATCHING_RULES_MAX):
        name = f"pause-{nth}"
        await command(scene.entry, "policy", "bind", name, "--pattern=**", f"--rule={RULE}")
    watching = asyncio.create_task(scene.watch())
    held = await scene.take(locks)
    assert len(held) > locks - BATCH, "the formula's locks were refused"
    for done in range(CYCLES_BETWEEN_BACKUPS, cycles + 1, CYCLES_BETWEEN_BACKUPS):
        await asyncio.gather(churn(), back_up(scene.entry))
        await scene.report(f"{done} cycles")
        assert scene.refusals == 0, "the formula's load was refused"
        assert await scene.used("remembered_max") >= NEWEST_IDS
    watching.cancel()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, required=True)
    parser.add_argument("--cycles", type=int, default=500_000)
    parser.add_argument("limits", nargs="*", type=int, default=LIMITS_MIB, metavar="MIB")
    args = parser.parse_args()
    for mib in args.limits:
        print(f"a steady load in {mib} MiB", flush=True)
        # Unlike a flood, this load has hardly any connections and clients.
        locks = (room_by_formula(mib * MIB) + OWN_BYTES) // LOCK_BYTES
        # /tmp may be in memory, where the restored data would count against the limit.
        with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
            backup = Path(folder, "backup")
            with cluster(args.binary, 1, mib * MIB, []) as nodes:
                asyncio.run(play(Scene(nodes, mib * MIB, remember_seconds=0), locks, args.cycles))
                asyncio.run(command(nodes[0], "backup", str(backup)))
            restore(args.binary, backup, mib * MIB)
    print("steady load: passed")


if __name__ == "__main__":
    main()
