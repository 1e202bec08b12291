#!/usr/bin/env python3
"""Compares our ShedLock provider with JDBC's under faults, and tries Actuator on both Boots."""

import argparse
import os
import sys
import tempfile
from pathlib import Path

import actuator
import faults
import pollers
import recurring
from application import HERE, build

TOP = HERE.parents[3]
BUILT = [TOP / f"plugins/clients/{name}/target/classes" for name in ("spring", "java")]


def read_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, default=TOP / "target/debug/leasehold")
    parser.add_argument(
        "--starter",
        default=os.pathsep.join(map(str, BUILT)),
        help="the class path of the starter and the client; by default their Maven builds",
    )
    parser.add_argument("--maven-repository", type=Path, default=TOP / "target/tools/maven")
    parser.add_argument("--only", choices=["faults", "recurring", "pollers", "actuator"])
    parser.add_argument(
        "--faults",
        nargs="+",
        choices=faults.FAULTS,
        default=list(faults.FAULTS),
        help="those that the comparison with JDBC injects; by default all",
    )
    parser.add_argument(
        "--stalls",
        nargs="+",
        choices=recurring.STALLS,
        default=list(recurring.STALLS),
        help="those that the recurring jobs meet; by default all",
    )
    parser.add_argument("--keep", type=Path, help="a new directory for the logs and the data")
    return parser.parse_args()


def run(options: argparse.Namespace, home: Path) -> bool:
    def class_path(directory: Path, profiles: list[str]) -> str:
        directory.mkdir()
        return build(directory / "classes", options.maven_repository, options.starter, profiles)

    binary = options.binary.resolve()
    if options.only in (None, "actuator"):
        print("Actuator on Boot 4:")
        boot4 = class_path(home / "boot4", ["actuator"])
        actuator.check(home / "boot4", binary, boot4, has_health=True)
        print("Actuator on Boot 3:")
        boot3 = class_path(home / "boot3", ["actuator", "boot3"])
        actuator.check(home / "boot3", binary, boot3, has_health=False)
    if options.only == "actuator":
        return True
    plain = class_path(home / "faults", [])
    has_passed = True
    if options.only in (None, "faults"):
        has_passed &= faults.compare(home / "faults", binary, plain, options.faults)
    if options.only in (None, "recurring"):
        print("Recurring jobs:")
        has_passed &= recurring.check(home / "recurring", binary, plain, options.stalls)
    if options.only in (None, "pollers"):
        print("Pollers on a scheduler with one thread:")
        has_passed &= pollers.check(home / "pollers", binary, plain)
    return has_passed


def main() -> int:
    options = read_options()
    with tempfile.TemporaryDirectory() as temporary:
        home = (options.keep or Path(temporary)).resolve()
        home.mkdir(exist_ok=True)
        # PostgreSQL may run as another user.
        home.chmod(0o755)
        return 0 if run(options, home) else 1


if __name__ == "__main__":
    sys.exit(main())
