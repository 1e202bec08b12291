#!/usr/bin/env python3
"""Shows that a hold target protects a PostgreSQL server that becomes slow.

An application takes one lock for each account from three nodes, and writes through a small pool.
Its callers leave after two targets. A neighbour uses another domain of the same cluster.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

HERE = Path(__file__).resolve().parent
TOP = HERE.parents[2]
# This interpreter has psycopg. `tests/run` installs it.
PYTHON = TOP / "target/tools/lint/bin/python"
CLIENT = "plugins/clients/python"
LIBRARIES = ["plugins/clients/conformance", "tests/suites/clients", "tests/suites/packaging"]

SCENES = {
    "control": "70 s of health and then a slowdown of 60 s, without a hold target",
    "slowdown": "a slowdown of 60 s, which counts as settled in its second half",
    "failover": "the same, and the leader is killed when the second half begins",
    "freeze": "the table of payments is locked for 35 s",
    "healthy": "60 s with bursts, 8 % of long holds and 70 long-lived locks",
    "short": "a slowdown that asserts only outcomes; it runs only if you name it",
}
FIGURES = {
    "useful": "payments served in time once settled, as a share of the database's capacity",
    "late": "the share of the payments served once settled whose callers had left",
    "refusals": "payments refused with the reason `holders`",
    "false-refusals": "refusals while the database was healthy",
    "first-refusal": "targets from the start of a slowdown to the first refusal",
    "freeze-first-refusal": "targets from the start of a freeze to the first refusal",
    "last-refusal": "targets from the recovery to the last refusal",
    "freed-ms": "P99 of the time for which a refused request occupies its thread",
    "refusals-in-0.1-ms": "the share of the refusals that took the server under 0.1 ms",
    "neighbour-before-ms": "P99 of the neighbour's acquire and release before the fault",
    "neighbour-during-ms": "the same during the fault",
    "neighbour-p99-times": "the second divided by the first",
    "control-useful": "`useful` without a hold target",
    "control-late": "`late` without a hold target",
    "control-concern-s": "seconds until the concern `holders_slow` names the domain",
    "errors": "requests of either application that failed in another way",
}


def threshold(text: str) -> tuple[str, float]:
    name, _, value = text.partition("=")
    if name not in FIGURES:
        raise argparse.ArgumentTypeError(f"there is no figure {name!r}")
    return name, float(value)


def read_options() -> argparse.Namespace:
    epilog = ""
    for title, table in ("scenes", SCENES), ("figures", FIGURES):
        epilog += f"\n{title}:\n" + "".join(f"  {name:22}{text}\n" for name, text in table.items())
    parser = argparse.ArgumentParser(
        description=__doc__, epilog=epilog, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("scenes", nargs="*", metavar="SCENE", default=list(SCENES)[:-1])
    parser.add_argument("--binary", required=True, type=os.path.abspath)
    parser.add_argument("--client", metavar="COMMIT", help="use the Python client of this commit")
    for name, kind, default, text in [
        ("rate", float, 8, "payments per second"),
        ("threads", int, 40, "the application's threads"),
        ("pool", int, 6, "its connections to the database"),
        ("write", float, 0.02, "the seconds that a healthy write takes"),
        ("slowdown", float, 100, "how many times longer a slow write takes"),
        ("target", float, 2.5, "the hold target in seconds"),
        ("rounds", int, 1, "runs of each scene, whose median is judged"),
        ("seed", int, 1, "the seed of the first round; each further round adds one"),
        ("jobs", int, 1, "runs at the same time, each with its own cluster and database"),
    ]:
        parser.add_argument(f"--{name}", type=kind, default=default, help=f"{text} [{default}]")
    for name in "--at-least", "--at-most":
        text = "a threshold for every scene that has the figure"
        parser.add_argument(
            name, type=threshold, action="append", default=[], metavar="FIGURE=N", help=text
        )
    options = parser.parse_args()
    if unknown := set(options.scenes) - set(SCENES):
        parser.error(f"there is no scene {min(unknown)!r}")
    return options


def find_client(commit: str | None, home: Path) -> Path:
    """Returns the client's entry for PYTHONPATH."""
    if not commit:
        return TOP / CLIENT
    archive = home / "client.zip"
    subprocess.run(["git", "archive", "-o", archive, f"{commit}:{CLIENT}"], cwd=TOP, check=True)
    return archive


def play(scene: str, seed: int, options: argparse.Namespace, client: Path) -> dict[str, float]:
    """Returns the figures of one run, or none if it has failed."""
    path = ":".join(map(str, [client, *(TOP / library for library in LIBRARIES)]))
    env = {"PATH": os.environ["PATH"], "PYTHONPATH": path, "TMPDIR": tempfile.gettempdir()}
    command = [PYTHON, "-B", HERE / "scenes.py", scene, json.dumps(vars(options) | {"seed": seed})]
    done = subprocess.run(command, env=env, capture_output=True, text=True)
    verdict = "FAILED" if done.returncode else "done"
    print(f"{scene} with seed {seed}: {verdict}\n{done.stderr}", end="", flush=True)
    return {} if done.returncode else json.loads(done.stdout)


def report(scene: str, rounds: list[dict[str, float]], options: argparse.Namespace) -> bool:
    """Prints the medians, and returns whether all rounds have ended and all thresholds are met."""
    print(f"\n{scene} at {options.rate:g}/s: the median, and then each round")
    has_passed = all(rounds)
    for name in FIGURES:
        if not (values := [figures[name] for figures in rounds if name in figures]):
            continue
        median = statistics.median(values)
        missed = [f"at least {n:g}" for it, n in options.at_least if it == name and median < n]
        missed += [f"at most {n:g}" for it, n in options.at_most if it == name and median > n]
        each = " ".join(f"{round(value, 3):g}" for value in values)
        verdict = "".join(f"  FAILED: must be {it}" for it in missed)
        print(f"  {name:22}{round(median, 3):9g}   ({each}){verdict}")
        has_passed = has_passed and not missed
    return has_passed


def main() -> int:
    options = read_options()
    seeds = range(options.seed, options.seed + options.rounds)
    with tempfile.TemporaryDirectory() as home, ThreadPoolExecutor(options.jobs) as jobs:
        client = find_client(options.client, Path(home))
        runs = [(scene, seed) for scene in options.scenes for seed in seeds]
        # If it is interrupted, `map` cancels the runs that have not begun.
        figures = dict(
            zip(runs, jobs.map(lambda it: play(*it, options, client), runs), strict=True)
        )
    passed = [report(it, [figures[it, seed] for seed in seeds], options) for it in options.scenes]
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
