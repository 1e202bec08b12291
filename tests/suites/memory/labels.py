#!/usr/bin/env python3
"""Fills a node under a real memory limit with locks that have many labels. It needs root.

The node must refuse while it still has room for a snapshot, and then live through backups.
"""

import argparse
import asyncio
from pathlib import Path

from floods import Scene, new_acquire
from limited import MIB, cluster
from steady import RULE, back_up, command

LIMITS_MIB = [128, 256]
LABELS = {f"key-{nth}": f"v{nth}" for nth in range(16)}
LOCKS_A_BATCH = 50
BACKUPS = 3


async def play(scene: Scene) -> None:
    await command(scene.entry, "policy", "bind", "pause", "--pattern=**", f"--rule={RULE}")
    watching = asyncio.create_task(scene.watch())
    extra = {"op": "acquire", "metadata": LABELS}
    problems = []
    while not problems:
        results = await scene.batch([new_acquire("job") | extra for _ in range(LOCKS_A_BATCH)])
        problems = [it["problem"] for it in results if "problem" in it]
    assert problems[0].get("reason") == "capacity", problems[0]
    refused_at_mib = scene.entry.anonymous_mib()
    await scene.report(f"refused at {refused_at_mib} MiB")
    for _ in range(BACKUPS):
        await back_up(scene.entry)
    await scene.report("backups")
    watching.cancel()
    assert refused_at_mib * MIB < scene.limit * 7 // 8, "the node has refused too late"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, required=True)
    parser.add_argument("limits", nargs="*", type=int, default=LIMITS_MIB, metavar="MIB")
    args = parser.parse_args()
    for mib in args.limits:
        print(f"locks with labels in {mib} MiB", flush=True)
        with cluster(args.binary, 1, mib * MIB, []) as nodes:
            asyncio.run(play(Scene(nodes, mib * MIB, remember_seconds=0)))
    print("labels: passed")


if __name__ == "__main__":
    main()
