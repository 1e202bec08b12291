"""Builds the programs, and keeps each build for as long as its sources stay the same.

A build is a copy of a language's folder here. For our side it also has a client, in `client`.
"""

import fcntl
import hashlib
import io
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).resolve().parent
TOP = HERE.parents[2]
BUILDS = TOP / "target/peers"
UNUSED_BUILD_KEPT_S = 24 * 3600
GO_CLIENT = "leasehold.invalid/leasehold.git/plugins/clients/go"
NOT_SOURCES = shutil.ignore_patterns("node_modules", "dist", "target", "__pycache__", ".*")
NPM_CI = ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"]
# The rivals' classes name annotations that they do not ship.
JAVAC = ["javac", "-Xlint:all,-classfile,-path", "-proc:none", "-d", "classes"]


def run(directory: Path, *command: str | Path) -> None:
    go = {"CGO_ENABLED": "0", "GOTOOLCHAIN": "local", "GOROOT": ""}
    subprocess.run(command, cwd=directory, env=os.environ | go, stdout=sys.stderr, check=True)


def go_ours(build: Path) -> None:
    run(build, "go", "mod", "edit", f"-replace={GO_CLIENT}=./client")
    run(build, "go", "build", "-buildvcs=false", "-o", "program", "./ours")


def go_rivals(build: Path) -> None:
    run(HERE / "go", "go", "build", "-buildvcs=false", "-o", build / "program", "./rivals")


def java_ours(build: Path) -> None:
    run(build, *JAVAC, "Workers.java", "Ours.java", *build.glob("client/src/main/**/*.java"))


def java_rivals(build: Path) -> None:
    maven = ["mvn", "-B", "-q", f"-Dmaven.repo.local={TOP}/target/tools/maven"]
    run(build, *maven, "dependency:copy-dependencies", "-DoutputDirectory=libraries")
    run(build, *JAVAC, "-Werror", "-cp", "libraries/*", "Workers.java", "Rivals.java")


def node_ours(build: Path) -> None:
    run(build / "client", *NPM_CI)
    run(build / "client", "npm", "run", "-s", "build")
    shutil.rmtree(build / "client/node_modules")
    (build / "node_modules").mkdir()
    (build / "node_modules/leasehold-client").symlink_to("../client")


def node_rivals(build: Path) -> None:
    run(build, *NPM_CI)


def python_ours(build: Path) -> None:
    (build / "leasehold_client").symlink_to("client/leasehold_client")


def python_rivals(build: Path) -> None:
    pip = [sys.executable, "-m", "pip", "install", "-q", "--disable-pip-version-check"]
    run(build, *pip, "--root-user-action=ignore", "--target", ".", "-r", "requirements.txt")


STEPS: dict[tuple[str, str], Callable[[Path], None]] = {
    ("go", "ours"): go_ours,
    ("go", "rivals"): go_rivals,
    ("java", "ours"): java_ours,
    ("java", "rivals"): java_rivals,
    ("node", "ours"): node_ours,
    ("node", "rivals"): node_rivals,
    ("python", "ours"): python_ours,
    ("python", "rivals"): python_rivals,
}


def command_of(folder: str, program: str, build: Path) -> list[str]:
    return {
        "go": [f"{build}/program"],
        "java": ["java", "-cp", f"{build}/classes:{build}/libraries/*", program.title()],
        "node": ["node", f"{build}/{program}.js"],
        "python": [sys.executable, f"{build}/{program}.py"],
    }[folder]


def copy_client(folder: str, commit: str | None, copy: Path) -> None:
    path = f"plugins/clients/{folder}"
    if commit is None:
        shutil.copytree(TOP / path, copy, ignore=NOT_SOURCES)
        return
    archive = subprocess.check_output(["git", "archive", f"{commit}:{path}"], cwd=TOP)
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        files.extractall(copy)


def digest_of(sources: Path) -> str:
    """Also covers this file, which says how to build."""
    digest = hashlib.sha256(Path(__file__).read_bytes())
    for file in sorted(path for path in sources.rglob("*") if path.is_file()):
        digest.update(bytes(file.relative_to(sources)) + b"\0" + file.read_bytes())
    return digest.hexdigest()[:16]


def remove_unused_builds() -> None:
    for mark in list(BUILDS.glob("*/built")):
        if time.time() - mark.stat().st_mtime > UNUSED_BUILD_KEPT_S:
            shutil.rmtree(mark.parent)


def build_program(folder: str, program: str, commit: str | None = None) -> list[str]:
    """Returns the command of `ours` or `rivals`. Without a commit, ours is the work tree's."""
    BUILDS.mkdir(parents=True, exist_ok=True)
    with (
        tempfile.TemporaryDirectory(dir=BUILDS) as scratch,
        (BUILDS / f"{folder}-{program}.lock").open("w") as lock,
    ):
        # Another run may need the same build.
        fcntl.flock(lock, fcntl.LOCK_EX)
        sources = shutil.copytree(HERE / folder, Path(scratch, "sources"), ignore=NOT_SOURCES)
        if program == "ours":
            copy_client(folder, commit, sources / "client")
        build = BUILDS / f"{folder}-{program}-{digest_of(sources)}"
        if not build.exists():
            print(f"Building {build.relative_to(TOP)}", file=sys.stderr)
            STEPS[folder, program](sources)
            sources.rename(build)
        (build / "built").touch()
    return command_of(folder, program, build)
