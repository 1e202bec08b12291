#!/usr/bin/env python3
"""Runs bulk jobs against nodes under a real memory limit. It needs root.

One job uses the Node.js client of a release, and another sends independent batches all at once.
Every node must live, and a holder with a short TTL must keep its lock.
"""

import argparse
import asyncio
import json
import os
import subprocess
import tempfile
from collections import Counter
from pathlib import Path

from floods import Scene, new_acquire
from limited import MIB, Json, cluster

HERE = Path(__file__).resolve().parent
# The number of nodes, the MiB of each, and the rows of the job.
SCENES = ["1x128x30000", "1x128x50000", "3x128x30000", "1x256x100000"]
OPERATIONS_MAX = 256


def build_client(release: str, home: Path) -> Path:
    script = """git -C "$0" -c 'safe.directory=*' archive "$1:plugins/clients/node" | tar -x
        npm ci --ignore-scripts --no-audit --no-fund --silent; npm run --silent build"""
    subprocess.run(["sh", "-ec", script, HERE.parents[2], release], cwd=home, check=True)
    return home


async def start(scene: Scene, *arguments: object) -> asyncio.subprocess.Process:
    env = {"PATH": os.environ["PATH"], "LEASEHOLD_SERVER": f"http://127.0.0.1:{scene.entry.port}"}
    pipe = asyncio.subprocess.PIPE
    return await asyncio.create_subprocess_exec(
        "node", HERE / "bulk.mjs", *map(str, arguments), env=env, stdin=pipe, stdout=pipe
    )


async def through_client(scene: Scene, client: Path, rows: int) -> Counter[str]:
    output, _ = await (await start(scene, client, rows)).communicate()
    return Counter(json.loads(output))


async def through_batches(scene: Scene, _client: Path, rows: int) -> Counter[str]:
    """Takes all locks at once, and then releases all at once."""

    async def send(operations: list[Json]) -> list[Json]:
        starts = range(0, len(operations), OPERATIONS_MAX)
        parts = (operations[at : at + OPERATIONS_MAX] for at in starts)
        bodies = ({"independent": True, "operations": part} for part in parts)
        answers = await asyncio.gather(*(scene.insist("/v1/batch", body) for body in bodies))
        return [result for answer in answers for result in answer["results"]]

    results = await send([new_acquire("job") | {"op": "acquire"} for _ in range(rows)])
    grants = (it["grant"] for it in results if "grant" in it)
    releases = [
        {"op": "release", "resource": it["resource"], "token": it["token"]} for it in grants
    ]
    for result in await send(releases):
        assert result["status"] == 200, result
    return Counter(it["problem"].get("reason") if "problem" in it else "done" for it in results)


async def play(scene: Scene, client: Path, rows: int, is_raw: bool) -> None:
    # The next node is a follower, if there is one.
    scene.entry = scene.nodes[await scene.stat("leader") % len(scene.nodes)]
    holder = await start(scene, client, 0, "hold")
    try:
        assert holder.stdout and await holder.stdout.readline() == b"held\n"
        watching = asyncio.create_task(scene.watch())
        outcomes = await (through_batches if is_raw else through_client)(scene, client, rows)
        await scene.report(f"{'batches' if is_raw else 'the client'}, {dict(outcomes)}")
        watching.cancel()
    finally:
        await holder.communicate(b"")
    assert holder.returncode == 0, "the holder has lost its lock"
    # More locks at a time than the formula allows may be refused.
    assert outcomes["done"] > 0 and outcomes["done"] + outcomes["capacity"] == rows, outcomes


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, required=True)
    parser.add_argument("--release", required=True, help="the commit of the client")
    parser.add_argument("scenes", nargs="*", default=SCENES, metavar="NODESxMIBxROWS")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as home:
        client = build_client(args.release, Path(home))
        for scene in args.scenes:
            count, mib, rows = map(int, scene.split("x"))
            print(f"{rows} rows on {count} x {mib} MiB", flush=True)
            for is_raw in (False, True):
                with cluster(args.binary, count, mib * MIB, []) as nodes:
                    asyncio.run(play(Scene(nodes, mib * MIB, 0), client, rows, is_raw))
    print("bulk jobs: passed")


if __name__ == "__main__":
    main()
