#!/usr/bin/env python3
"""Shows that a hold target protects a slow PostgreSQL server, and spares a healthy one's callers.

An application takes one lock for each account from three nodes, and writes through a small pool.
Its handlers wait 2 s for a lock and state their target. Its callers leave after two targets.
"""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from catalog import FAULT_SCENES, FIGURES, HEALTHY_SCENES, SCENES, WORST

HERE = Path(__file__).resolve().parent
TOP = HERE.parents[2]
# This interpreter has psycopg. `tests/run` installs it.
PYTHON = TOP / "target/tools/lint/bin/python"
CLIENT = "plugins/clients/go"
LIBRARIES = ["plugins/clients/conformance", "tests/suites/clients", "tests/suites/packaging"]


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
    every_scene = [*HEALTHY_SCENES, *FAULT_SCENES]
    parser.add_argument("scenes", nargs="*", metavar="SCENE", default=every_scene)
    parser.add_argument("--binary", required=True, type=os.path.abspath)
    parser.add_argument("--client", metavar="COMMIT", help="use the Go client of this commit")
    parser.add_argument(
        "--domain-target",
        action="store_true",
        help="set the domain's target instead of the callers', as the client of 0.8.0 needs",
    )
    for name, kind, default, text in [
        ("rate", float, 8, "payments per second"),
        ("threads", int, 40, "the application's threads in a plain slowdown or freeze"),
        ("pool", int, 6, "its connections, and the writers that the database can bear"),
        ("write", float, 0.02, "the seconds that a healthy write takes"),
        ("slowdown", float, 100, "how many times longer a slow write takes"),
        ("target", float, 2.5, "the hold target in seconds"),
        ("rounds", int, 1, "runs of each scene"),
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


def build_program(commit: str | None, home: Path) -> Path:
    """Builds the program in go/ with the client of the commit, or else of the working tree."""
    # `tests/run` installs Go there if the machine lacks it.
    path = f"{TOP / 'target/tools/bin'}:{os.environ['PATH']}"
    env = os.environ | {"PATH": path, "GOTOOLCHAIN": "local", "CGO_ENABLED": "0"}
    # It could name another Go than ours.
    env.pop("GOROOT", None)

    def go(*arguments: str | Path) -> None:
        subprocess.run(["go", *arguments], cwd=HERE / "go", env=env, check=True)

    for name in "go.mod", "go.sum":
        shutil.copy(HERE / "go" / name, home)
    modfile = f"-modfile={home / 'go.mod'}"
    if commit:
        archive, client = home / "client.zip", home / "client"
        subprocess.run(["git", "archive", "-o", archive, f"{commit}:{CLIENT}"], cwd=TOP, check=True)
        shutil.unpack_archive(archive, client)
        go("mod", "edit", modfile, f"-replace=leasehold.invalid/leasehold.git/{CLIENT}={client}")
    program = home / "program"
    go("build", modfile, "-buildvcs=false", "-o", program)
    return program


def play(scene: str, seed: int, options: argparse.Namespace, program: Path) -> dict[str, float]:
    """Returns the figures of one run, or none if it has failed."""
    path = ":".join(str(TOP / library) for library in LIBRARIES)
    env = {"PATH": os.environ["PATH"], "PYTHONPATH": path, "TMPDIR": tempfile.gettempdir()}
    settings = vars(options) | {"seed": seed, "program": str(program)}
    command = [PYTHON, "-B", HERE / "scenes.py", scene, json.dumps(settings)]
    started = time.monotonic()
    done = subprocess.run(command, env=env, capture_output=True, text=True)
    verdict = "FAILED" if done.returncode else "done"
    took_s = time.monotonic() - started
    print(
        f"{scene} with seed {seed}: {verdict} in {took_s:.0f} s\n{done.stderr}", end="", flush=True
    )
    return {} if done.returncode else json.loads(done.stdout)


def report(scene: str, rounds: list[dict[str, float]], options: argparse.Namespace) -> bool:
    """Prints the figures, and returns whether all rounds have ended and all thresholds are met."""
    print(f"\n{scene} at {options.rate:g}/s: what is judged, and then each round")
    has_passed = all(rounds)
    for name in FIGURES:
        if not (values := [figures[name] for figures in rounds if name in figures]):
            continue
        judged = WORST.get(name, statistics.median)(values)
        missed = [f"at least {n:g}" for it, n in options.at_least if it == name and judged < n]
        missed += [f"at most {n:g}" for it, n in options.at_most if it == name and judged > n]
        each = " ".join(f"{round(value, 3):g}" for value in values)
        verdict = "".join(f"  FAILED: must be {it}" for it in missed)
        how = "worst" if name in WORST else "median"
        print(f"  {name:22}{how:7}{round(judged, 3):9g}   ({each}){verdict}")
        has_passed = has_passed and not missed
    return has_passed


def main() -> int:
    options = read_options()
    seeds = range(options.seed, options.seed + options.rounds)
    with tempfile.TemporaryDirectory() as home, ThreadPoolExecutor(options.jobs) as jobs:
        program = build_program(options.client, Path(home))
        runs = [(scene, seed) for scene in options.scenes for seed in seeds]
        # If it is interrupted, `map` cancels the runs that have not begun.
        figures = dict(
            zip(runs, jobs.map(lambda it: play(*it, options, program), runs), strict=True)
        )
    passed = [report(it, [figures[it, seed] for seed in seeds], options) for it in options.scenes]
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
