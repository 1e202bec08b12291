"""The commands of docs/runbooks.md, each with the role that the page names.

The cluster has the packaged settings, and the secrets and credentials of the manual. Its machines
are loopback addresses. tests/suites/systemd runs the procedures that the runbooks link to.
"""

import json
import os
import re
import shutil
import subprocess
import tempfile
import time
import unittest
from pathlib import Path
from typing import Any

from rig import CLEAN, TIMEOUT_S, TOP, full_tier_only, run, start, until
from runbooks import BLOCK, OPENING, Step, blocks, commands, steps

PACKAGES = Path(os.environ["PACKAGES"])
MACHINES = [1, 2, 3]
EXIT_USAGE = 64
# Leaves the CPUs to the nodes.
RETRY_PAUSE_S = 0.2
# What this suite cannot run, and why.
NOT_RUN = {
    "sudo journalctl -u leasehold": "tests/suites/systemd runs it",
    "sudo journalctl -u leasehold-backup": "tests/suites/systemd runs it",
    "sudo systemctl start --no-block leasehold": "tests/suites/systemd runs it",
    "sudo systemctl start leasehold-backup": "tests/suites/systemd runs it",
    "systemctl reload": "tests/suites/systemd runs it",
    "kubectl -n locks exec POD --": "it needs a kubelet",
    "kubectl -n locks logs -l app.kubernetes.io/component=backup": "it needs a kubelet",
    "ping -M do -s 1472 HOST": "it tests the network, not the service",
}
# A fix that links to one of these needs an admin, although it shows no command.
PROCEDURES_OF_ADMINS = [
    "backup.md#daily-backups",
    "backup.md#recover-from-one-node",
    "cluster.md#grow-one-node-into-three",
    "cluster.md#replace-a-node",
    "operating.md#history-retention",
    "security.md#credentials",
]
# A busy machine then keeps its leader.
FEW_ELECTIONS = "--raft-profile=wan"


GENERATE, _, _, BOOTSTRAP, FIRST_LOOK = blocks("install.md", "Three machines")
CREATE_CREDENTIALS, _ = blocks("security.md", "Two teams and a person on call")
(OPENING_LINES,) = BLOCK.findall(OPENING)
AS_FIRST_ADMIN = "".join(re.findall(r"export .*\n", FIRST_LOOK))
AS_OPERATOR = "".join(re.findall(r"export .*\n", OPENING_LINES))
(SWITCH_TO_ADMIN,) = re.findall(r"`(export .*?)`", OPENING)
AS_ROLE = {"admin": f"{AS_OPERATOR}{SWITCH_TO_ADMIN}\n", "operator": AS_OPERATOR}


def on_loopback(text: str) -> str:
    """Not 127.0.0.1, which every generated certificate covers."""
    return re.sub(r"locks-(\d)\.internal", r"127.0.1.\1", text)


class Cluster:
    """Three nodes, and the directory of the person who runs them."""

    def __init__(self) -> None:
        self.home = Path(tempfile.mkdtemp(dir=PACKAGES.parent))
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        (tarball,) = PACKAGES.glob("*.tar.gz")
        run("tar", "-xzf", tarball, "-C", self.home, "--strip-components=1")

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["sh", "-ec", on_loopback(script)],
            cwd=self.home,
            env=CLEAN | {"PATH": f"{self.home}/bin:{CLEAN['PATH']}"},
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
        )

    def sh(self, script: str) -> str:
        """Tries again after a failure that an election may have caused."""
        deadline = time.monotonic() + TIMEOUT_S
        while (done := self.attempt(script)).returncode != 0:
            is_final = done.returncode == EXIT_USAGE or "forbidden" in done.stderr
            is_late = time.monotonic() > deadline
            assert not (is_final or is_late), f"{script}\n{done.stdout}{done.stderr}"
            time.sleep(RETRY_PAUSE_S)
        return done.stdout

    def ask(self, words: str) -> Any:
        return json.loads(self.sh(f"{AS_FIRST_ADMIN}leasehold {words} --output json"))

    def start(self, machine: int) -> None:
        settings = (TOP / "server/packaging/systemd/leasehold.toml").read_text()
        settings = re.sub(r"(?m)^#(?=\w)", "", settings)
        own_address = f'= "locks-{machine}.internal'
        settings = re.sub(r'= "(locks-1\.internal|0\.0\.0\.0)', own_address, settings)
        settings = settings.replace("/etc/leasehold", str(self.home))
        settings = settings.replace("/var/lib/leasehold", f"{self.home}/data-{machine}")
        file = self.home / f"{machine}.toml"
        file.write_text(on_loopback(settings))
        serve = [self.home / "bin/leasehold", "serve", "--config", file, FEW_ELECTIONS]
        self.nodes[machine] = start(self.home / f"{machine}.log", *serve)

    def kill(self, *machines: int) -> None:
        for machine in self.nodes.keys() & machines:
            node = self.nodes.pop(machine)
            node.kill()
            node.wait()

    def member(self, role: str) -> dict[str, Any]:
        def matching() -> list[dict[str, Any]]:
            return [node for node in self.ask("cluster status")["nodes"] if node["role"] == role]

        return until(f"a node is a {role}", matching)[0]

    def lose_a_disk(self) -> tuple[int, int]:
        """Returns the ids of the lost voter and of the learner that has its address."""
        lost = self.member("follower")
        machine = int(lost["peer_addr"].split(":")[0][-1])
        self.kill(machine)
        shutil.rmtree(self.home / f"data-{machine}")
        self.start(machine)
        return lost["id"], self.member("learner")["id"]


def credential_role(step: Step) -> str:
    """The highest role of a credential that the step names."""
    named = [role for role in AS_ROLE if role in step.roles]
    assert named, f"{step.alert} names no credential for: {step.text}"
    return named[0]


class Page(unittest.TestCase):
    def test_each_fix_names_roles_that_the_opening_explains(self) -> None:
        explained = set(re.findall(r"(?m)^- \*\*(\w+):", OPENING))
        self.assertEqual({role for step in steps() for role in step.roles}, explained)

    def test_a_fix_that_leads_to_a_procedure_of_admins_names_that_role(self) -> None:
        for procedure in PROCEDURES_OF_ADMINS:
            linking = [step for step in steps() if f"({procedure})" in step.text]
            self.assertTrue(linking, f"no runbook links to {procedure}")
            for step in linking:
                self.assertIn("admin", step.roles, step)

    def test_each_command_is_run_or_accounted_for(self) -> None:
        others = set(commands(OPENING)) - {*OPENING_LINES.splitlines(), SWITCH_TO_ADMIN}
        for step in steps():
            others |= {line for line in commands(step.text) if not line.startswith("leasehold ")}
        self.assertEqual(others, set(NOT_RUN))


class OnCall(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = Cluster()
        self.addCleanup(self.cluster.kill, *MACHINES)
        self.cluster.sh(GENERATE)
        for machine in MACHINES:
            self.cluster.start(machine)
        self.cluster.sh(BOOTSTRAP)
        self.cluster.sh(AS_FIRST_ADMIN + CREATE_CREDENTIALS)

    def stage(self, command: str) -> str:
        """Causes the trouble that the command mends, and fills in its placeholders."""
        values: dict[str, object] = {
            "BINDING": "rule",
            "DOMAIN": "payments",
            "FILE": "new.backup",
            "LABEL": "worker",
            "NAME": "payments/nightly",
            "POLICY": "cel",
            "RESOURCE": "payments/stuck",
            "TEXT": "drill",
            "URL": "https://locks-2.internal:7070",
        }
        if "TOKEN" in command:
            grant = self.cluster.ask("acquire payments/stuck --ttl 1h --mode shared")
            values["TOKEN"] = grant["token"]
        elif "NAME" in command:
            run = "leasehold exec --resource payments/nightly --until-success -- true"
            self.cluster.sh(AS_FIRST_ADMIN + run)
        elif "policy shadow" in command:
            self.cluster.ask("policy enforce rule")
        elif "cluster replace" in command:
            self.cluster.lose_a_disk()
        elif "cluster promote" in command:
            lost, values["NODE"] = self.cluster.lose_a_disk()
            self.cluster.ask(f"cluster remove {lost}")
        elif "NODE" in command:
            values["NODE"] = self.cluster.member("follower")["id"]
        return re.sub(r"\b[A-Z]{2,}\b", lambda name: str(values[name[0]]), command)

    def test_each_command_works_with_its_role_and_erases_no_setting(self) -> None:
        # An admin's binding, which no operator may change, with a revision to roll back to.
        self.cluster.ask("policy bind rule --pattern 'prod/**' --rule true --mode enforce")
        self.cluster.ask("policy bind rule --rule false")
        self.cluster.ask("domains set payments --strict-latency")

        self.cluster.sh(OPENING_LINES)
        # A command that several runbooks give to the same role runs once.
        alerts = {
            (command, credential_role(step)): step.alert
            for step in steps()
            for command in commands(step.text)
            if command.startswith("leasehold ")
        }
        for (command, role), alert in alerts.items():
            with self.subTest(alert, command=command, role=role):
                self.cluster.sh(AS_ROLE[role] + self.stage(command))

        settings = set(self.cluster.ask("domains get payments"))
        self.assertLessEqual({"strict_latency", "queue_max", "share", "long_waits"}, settings)

    @full_tier_only
    def test_the_opening_lines_work_after_a_minute_without_a_leader(self) -> None:
        def refuses_stored_credentials() -> bool:
            return "credential" in self.cluster.attempt(AS_OPERATOR + "leasehold journal").stderr

        self.cluster.kill(1, 2)
        until("the last node refuses stored credentials", refuses_stored_credentials)
        printed = self.cluster.sh(OPENING_LINES)
        self.assertIn("a quorum needs 2", printed)
        self.assertIn("no_leader", printed)
