"""The commands of docs/tutorial.md, run in one shell, print what the page shows.

They use fixed ports, so this needs the network namespace of `tests/suites/clients/run packages`.
"""

import contextlib
import os
import re
import signal
import subprocess
import tempfile
import unittest
from dataclasses import dataclass
from pathlib import Path

from rig import CLEAN, TIMEOUT_S, TOP

END_OF_STEP = "end of step, exit code "


@dataclass
class Step:
    commands: str
    shown: str | None = None


def read_steps() -> list[Step]:
    """Each `sh` block is a step. A `text` block after it is its output."""
    page = (TOP / "docs/tutorial.md").read_text()
    steps = []
    for language, block in re.findall(r"```(sh|text)\n(.*?)```", page, re.DOTALL):
        if language == "sh":
            steps.append(Step(block))
        else:
            steps[-1].shown = block
    return steps


def as_pattern(shown: str) -> str:
    """`...` stands for any text. On a slow machine, notices of waiting may come first."""
    literals = [re.escape(part) for part in shown.split("...")]
    return r"(?ms)^" + ".*".join(literals) + r"\Z"


def run_in_bash(script: str, home: Path) -> str:
    """Returns both outputs as a terminal shows them, or as much as there is at the timeout."""
    (home / "leasehold").symlink_to(os.environ["BINARY"])
    env = {
        "PATH": f"{home}:{CLEAN['PATH']}",
        "HOME": str(home),
        "TMPDIR": str(home),
    }
    transcript = home / "transcript"
    with transcript.open("w") as output:
        shell = subprocess.Popen(
            ["bash", "-c", script],
            cwd=home,
            env=env,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    with contextlib.suppress(subprocess.TimeoutExpired):
        shell.wait(TIMEOUT_S)
    # A failed step may have left nodes behind.
    with contextlib.suppress(ProcessLookupError):
        os.killpg(shell.pid, signal.SIGKILL)
    shell.wait()
    return transcript.read_text()


class Tutorial(unittest.TestCase):
    def test_each_step_succeeds_and_prints_what_the_page_shows(self) -> None:
        steps = read_steps()
        self.assertTrue(any(step.shown for step in steps))
        script = "".join(f'{step.commands}echo "{END_OF_STEP}$?"\n' for step in steps)
        with tempfile.TemporaryDirectory() as home:
            transcript = run_in_bash(script, Path(home))

        results = re.findall(rf"(.*?){END_OF_STEP}(\d+)\n", transcript, re.DOTALL)
        self.assertEqual(len(results), len(steps), transcript)
        for step, (printed, exit_code) in zip(steps, results, strict=True):
            self.assertEqual(exit_code, "0", step.commands + printed)
            if step.shown is not None:
                self.assertRegex(printed, as_pattern(step.shown), step.commands)
