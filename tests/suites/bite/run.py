#!/usr/bin/env python3
"""Shows that the tests bite: each fault of faults.toml must fail the test that it names.

    tests/suites/bite/run.py [--check] [NAME...]

All faults go into one build, each behind a switch. The sources are changed only while it builds.
--check only looks whether each fault still fits the sources.
"""

import argparse
import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
SWITCH = "DELIBERATE_FAULT"
# As long as the test runner of CI waits for a test that hangs.
PATIENCE_S = 600

Fault = dict[str, str]
# The file of a test binary, and the folder that cargo runs it in.
Binary = tuple[str, Path]


def changed_sources(faults: list[Fault]) -> dict[Path, str]:
    texts: dict[Path, str] = {}
    for fault in faults:
        path = ROOT / fault["file"]
        text = texts.get(path) or path.read_text()
        if (count := text.count(fault["find"])) != 1:
            sys.exit(f"{fault['name']}: {fault['file']} has its `find` {count} times, not once")
        is_on = f'std::env::var("{SWITCH}").is_ok_and(|it| it == "{fault["name"]}")'
        texts[path] = text.replace(fault["find"], fault["replace"].replace("FAULT", is_on))
    return texts


@contextlib.contextmanager
def in_place(texts: dict[Path, str]) -> Iterator[None]:
    originals = {path: path.read_bytes() for path in texts}
    try:
        for path, text in texts.items():
            path.write_text(text)
        yield
    finally:
        for path, original in originals.items():
            path.write_bytes(original)


def build() -> dict[str, Binary]:
    """The test binaries, by the names that nextest gives them."""
    command = "cargo test --workspace --locked --no-run -q --message-format json-render-diagnostics"
    output = subprocess.run(command.split(), cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
    binaries = {}
    for built in map(json.loads, output.splitlines()):
        if built.get("executable") and built["profile"]["test"]:
            manifest, target = Path(built["manifest_path"]), built["target"]
            name = tomllib.loads(manifest.read_text())["package"]["name"]
            name += "" if target["kind"] == ["lib"] else f"::{target['name']}"
            binaries[name] = (built["executable"], manifest.parent)
    return binaries


def passes(binary: Binary, test: str, fault: str) -> bool:
    with tempfile.TemporaryFile() as output:
        process = subprocess.Popen(
            [ROOT / "tests/support/runner/launch", binary[0], "--exact", test, "--include-ignored"],
            cwd=binary[1],
            env={**os.environ, SWITCH: fault},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
        try:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(PATIENCE_S)
        finally:
            # A failed test may leave its nodes behind.
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(process.pid, signal.SIGKILL)
        output.seek(0)
        said = output.read().decode(errors="replace")
    # The reader can tell whether it failed for the right reason.
    for line in re.findall(r"panicked at .*\n(.*)", said)[:1]:
        print(f"{'':17}{line:.140}")
    return process.wait() == 0 and " 1 passed;" in said


def verdict(fault: Fault, binary: Binary) -> str:
    if not passes(binary, fault["test"], "none"):
        return "NO PROOF"
    return "SURVIVED" if passes(binary, fault["test"], fault["name"]) else "caught"


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--check", action="store_true")
    parser.add_argument("names", nargs="*")
    options = parser.parse_args()
    faults = tomllib.loads(Path(__file__).with_name("faults.toml").read_text())["fault"]
    if unknown := set(options.names) - {fault["name"] for fault in faults}:
        sys.exit(f"faults.toml has no {', '.join(sorted(unknown))}")
    texts = changed_sources(faults)
    if options.check:
        for fault in faults:
            search = ["git", "grep", "-qw", fault["test"].split("::")[-1], "--", "*.rs"]
            if subprocess.run(search, cwd=ROOT, check=False).returncode:
                sys.exit(f"{fault['name']}: there is no test {fault['test']}")
        print(f"{len(faults)} faults fit the sources")
        return
    # The sources must be put back whatever ends the build.
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, lambda number, _: sys.exit(128 + number))
    with in_place(texts):
        binaries = build()
    verdicts = []
    for fault in faults:
        if fault["name"] in (options.names or [fault["name"]]):
            began = time.monotonic()
            verdicts.append(verdict(fault, binaries[fault["binary"]]))
            took = time.monotonic() - began
            print(f"{verdicts[-1]:8} {took:4.0f} s  {fault['name']}: {fault['test']}", flush=True)
    print(f"{verdicts.count('caught')} of {len(verdicts)} faults were caught")
    if "NO PROOF" in verdicts:
        print("NO PROOF: the test is not there, or fails without its fault")
    sys.exit(0 if set(verdicts) == {"caught"} else 1)


if __name__ == "__main__":
    main()
