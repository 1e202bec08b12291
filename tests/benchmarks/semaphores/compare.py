"""Compares our semaphore on three nodes with Curator's on three ZooKeeper servers.

It needs a JDK, Maven and Debian's package zookeeper, and takes about three minutes.
"""

import argparse
import contextlib
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from clusters import ENVIRONMENT, Clusters

HERE = Path(__file__).resolve().parent
TOP = HERE.parents[2]


def positive(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number above 0")
    return int(text)


def existing(text: str) -> Path:
    if not Path(text).exists():
        raise argparse.ArgumentTypeError(f"{text!r} does not exist")
    return Path(text).absolute()


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/benchmarks/semaphores/run", description=__doc__)
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("--binary", type=existing, help="an optimised leasehold")
    mode.add_argument("--check", action="store_true", help="only compile; needs no ZooKeeper")
    parser.add_argument("--seconds", type=positive, default=10, help="of each run (%(default)s)")
    parser.add_argument("--pairs", type=positive, default=5, help="of runs (%(default)s)")
    parser.add_argument(
        "--zookeeper",
        type=Path,
        default="/usr/share/java/zookeeper.jar",
        help="the server's jar (%(default)s)",
    )
    # /tmp may be in memory, where a sync costs nothing.
    parser.add_argument(
        "--dir",
        type=Path,
        default=TOP / "target",
        help="for the servers' data and Maven's downloads (%(default)s)",
    )
    options = parser.parse_args()
    if not options.check and not options.zookeeper.exists():
        parser.error(f"argument --zookeeper: '{options.zookeeper}' does not exist")
    return options


def build(home: Path, maven_repository: Path) -> str:
    """Compiles the workers with this checkout's client, and returns their class path."""
    listing = home / "libraries"
    maven = ["mvn", "-B", "-q", f"-Dmaven.repo.local={maven_repository}", "-f", str(HERE)]
    goal = ["dependency:build-classpath", f"-Dmdep.outputFile={listing}"]
    subprocess.run([*maven, *goal], stdout=sys.stderr, check=True)
    libraries = listing.read_text()
    classes = home / "classes"
    sources = [*HERE.glob("*.java"), *TOP.glob("plugins/clients/java/src/main/**/*.java")]
    # ZooKeeper's classes name annotations that it does not ship.
    lints = ["-Xlint:all,-classfile", "-Werror"]
    subprocess.run(["javac", *lints, "-cp", libraries, "-d", classes, *sources], check=True)
    return f"{classes}{os.pathsep}{libraries}"


def main() -> int:
    options = parse_options()
    # The default action would leave the servers running.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    directory = options.dir.absolute()
    directory.mkdir(parents=True, exist_ok=True)
    with contextlib.ExitStack() as exits:
        scratch = tempfile.TemporaryDirectory(prefix="semaphores-", dir=directory)
        home = Path(exits.enter_context(scratch))
        class_path = build(home, directory / "tools/maven")
        if options.check:
            return 0
        clusters = Clusters(home, exits)
        zookeeper = clusters.start_zookeeper(options.zookeeper.absolute())
        leasehold = clusters.start_leasehold(options.binary)
        arguments = [leasehold, zookeeper, str(options.seconds), str(options.pairs)]
        command = ["java", "-cp", class_path, "Comparison", *arguments]
        return subprocess.run(command, env=ENVIRONMENT).returncode


if __name__ == "__main__":
    sys.exit(main())
