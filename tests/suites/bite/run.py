#!/usr/bin/env python3
"""Shows that the tests bite: each fault of faults.toml must fail the test that it names.

    tests/suites/bite/run.py [NAME...]
    tests/suites/bite/run.py --check

All faults go into one copy of the sources, each behind a switch. The copy and its programs are in
target/bite, where no other test looks. --check builds nothing: it only checks that each fault
still has its place in the sources, and that its test exists.
"""

import argparse
import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
OWN_TARGET = ROOT / "target/bite"
COPY = OWN_TARGET / "source"
SWITCH = "DELIBERATE_FAULT"
# As long as the test runner of CI waits for a test that hangs.
TIMEOUT_S = 600

Fault = dict[str, str]
# The file of a test binary, and the folder that cargo runs it in.
Binary = tuple[str, Path]


@dataclass
class Build:
    # By the names that nextest gives them.
    tests: dict[str, Binary]
    programs: dict[str, str]


def changed_sources(faults: list[Fault]) -> dict[Path, str]:
    texts: dict[Path, str] = {}
    for fault in faults:
        path = Path(fault["file"])
        text = texts.get(path) or (ROOT / path).read_text()
        if (count := text.count(fault["find"])) != 1:
            sys.exit(f"{fault['name']}: {fault['file']} has its `find` {count} times, not once")
        is_on = f'std::env::var("{SWITCH}").is_ok_and(|it| it == "{fault["name"]}")'
        texts[path] = text.replace(fault["find"], fault["replace"].replace("FAULT", is_on))
    return texts


def source_files() -> set[Path]:
    """Includes the files that are not committed yet."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.check_output(command, cwd=ROOT, text=True).split("\0")
    return {Path(name) for name in names if (ROOT / name).is_file()}


def update_copy(changed: dict[Path, str]) -> None:
    """Writes only the files that differ, because cargo goes by their times."""
    wanted = source_files()
    for copy in list(COPY.rglob("*")):
        if copy.is_file() and copy.relative_to(COPY) not in wanted:
            copy.unlink()
    for path in wanted:
        original = ROOT / path
        content = changed[path].encode() if path in changed else original.read_bytes()
        copy = COPY / path
        is_current = copy.is_file() and copy.read_bytes() == content
        if not is_current:
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(content)
        shutil.copymode(original, copy)


def cargo_build() -> str:
    """Builds the copy, and returns cargo's messages. It shares only the dependencies."""
    env = {
        **os.environ,
        "CARGO_BUILD_BUILD_DIR": str(ROOT / "target"),
        "CARGO_TARGET_DIR": str(OWN_TARGET),
        "RUSTC_WORKSPACE_WRAPPER": str(HERE / "rustc-wrapper"),
    }
    words = ["cargo", "build", "--profile", "test", "--locked", "-q", "--bins", "--tests"]
    words += ["--message-format", "json-render-diagnostics"]
    done = subprocess.run(words, cwd=COPY, env=env, stdout=subprocess.PIPE, text=True)
    if done.returncode != 0:
        sys.exit(f"The sources do not compile with the faults. The lines are those of {COPY}.")
    return done.stdout


def module_of(file: Path) -> str:
    """The innermost module of a file's tests, other than `tests`."""
    return file.parent.name if file.stem in ("mod", "tests") else file.stem


def has_test(name: str) -> bool:
    """Also compares the module, because a test that has moved to another file has a new name."""
    *modules, function = name.replace("::tests::", "::").split("::")
    search = ["git", "grep", "--untracked", "-lw", f"fn {function}", "--", "*.rs"]
    files = subprocess.run(search, cwd=ROOT, stdout=subprocess.PIPE, text=True).stdout.splitlines()
    return any(module_of(Path(file)) == modules[-1] for file in files)


def check(faults: list[Fault]) -> None:
    changed_sources(faults)
    for fault in faults:
        if not has_test(fault["test"]):
            sys.exit(f"{fault['name']}: there is no test {fault['test']}")
    print(f"{len(faults)} faults fit the sources")


def build() -> Build:
    output = cargo_build()
    made = Build(tests={}, programs={})
    for message in map(json.loads, output.splitlines()):
        if not message.get("executable"):
            continue
        target = message["target"]
        if not message["profile"]["test"]:
            made.programs[target["name"]] = message["executable"]
            continue
        manifest = Path(message["manifest_path"])
        name = tomllib.loads(manifest.read_text())["package"]["name"]
        if target["kind"] != ["lib"]:
            name += f"::{target['name']}"
        made.tests[name] = (message["executable"], manifest.parent)
    return made


def share_example_policies() -> None:
    link = COPY / "target/policies"
    link.parent.mkdir(exist_ok=True)
    link.unlink(missing_ok=True)
    link.symlink_to(ROOT / "target/policies")


def environment_of_tests(made: Build) -> dict[str, str]:
    """That of the CI tier. Without the programs' paths, the harness would call cargo."""
    defaults = tomllib.loads((ROOT / ".cargo/config.toml").read_text())["env"]
    env = {
        **defaults,
        **os.environ,
        "LEASEHOLD_BIN": made.programs["leasehold"],
        "LEASEHOLD_NEXT_BIN": made.programs["leasehold-next"],
    }
    env.pop("LEASEHOLD_FULL", None)
    return env


def failure(binary: Binary, test: str, env: dict[str, str]) -> str | None:
    """Runs a test. Returns None if it passes, and else its output from the first panic on."""
    with tempfile.TemporaryFile() as output:
        process = subprocess.Popen(
            [ROOT / "tests/support/runner/launch", binary[0], "--exact", test, "--include-ignored"],
            cwd=binary[1],
            env=env,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
        try:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(TIMEOUT_S)
        finally:
            # A failed test may leave its nodes behind.
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(process.pid, signal.SIGKILL)
        output.seek(0)
        said = output.read().decode(errors="replace")
    # The reader can tell whether it failed for the right reason.
    for line in re.findall(r"panicked at .*\n(.*)", said)[:1]:
        print(f"{'':17}{line:.140}")
    has_passed = process.wait() == 0 and " 1 passed;" in said
    return None if has_passed else said.partition("panicked at")[2]


def verdict(fault: Fault, made: Build, sound_tests: set[str]) -> str:
    """`sound_tests` collects the tests that have passed without a fault."""
    binary = made.tests[fault["binary"]]
    env = environment_of_tests(made)
    test = fault["test"]
    if test not in sound_tests and failure(binary, test, env | {SWITCH: "none"}) is not None:
        return "NO PROOF"
    sound_tests.add(test)
    said = failure(binary, test, env | {SWITCH: fault["name"]})
    if said is None:
        return "SURVIVED"
    return "caught" if fault.get("says", "") in said else "MISSED"


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--check", action="store_true")
    parser.add_argument("names", nargs="*")
    options = parser.parse_args()
    faults = tomllib.loads((HERE / "faults.toml").read_text())["fault"]
    if unknown := set(options.names) - {fault["name"] for fault in faults}:
        sys.exit(f"faults.toml has no {', '.join(sorted(unknown))}")
    if options.check:
        check(faults)
        return
    update_copy(changed_sources(faults))
    # The default action would leave the nodes of a test running.
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, lambda number, _: sys.exit(128 + number))
    share_example_policies()
    made = build()
    verdicts = []
    sound_tests: set[str] = set()
    for fault in faults:
        if fault["name"] in (options.names or [fault["name"]]):
            began = time.monotonic()
            verdicts.append(verdict(fault, made, sound_tests))
            took = time.monotonic() - began
            print(f"{verdicts[-1]:8} {took:4.0f} s  {fault['name']}: {fault['test']}", flush=True)
    print(f"{verdicts.count('caught')} of {len(verdicts)} faults were caught")
    if "NO PROOF" in verdicts:
        print("NO PROOF: the test is not there, or fails without its fault")
    if "MISSED" in verdicts:
        print("MISSED: the test has failed, but without the words of `says`")
    sys.exit(0 if set(verdicts) == {"caught"} else 1)


if __name__ == "__main__":
    main()
