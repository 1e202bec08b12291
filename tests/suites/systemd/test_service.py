"""The package under systemd. Commands that the manual has are read from it."""

import json
import re
import shutil
import tempfile
import unittest
from pathlib import Path

from machine import SCRATCH, Machine, until

MANUAL = Path(__file__).resolve().parents[3] / "docs/install.md"
SETTINGS = "etc/leasehold/leasehold.toml"
# Shorter than the unit's, so that a test outlasts it several times.
WATCHDOG_S = 5


def manual(heading: str, text: str) -> str:
    """The first block of commands below a heading that contains the text."""
    section = MANUAL.read_text().split(f"# {heading}\n")[1]
    blocks: list[str] = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
    return next(block for block in blocks if text in block)


FOUND = manual("Three machines", "cluster init")
AS_ADMIN = "".join(re.findall(r"export .*\n", FOUND))
RESTORE = manual("Restore", "leasehold restore")


class Case(unittest.TestCase):
    def setUp(self) -> None:
        self.home = Path(tempfile.mkdtemp(dir=SCRATCH))
        self.home.chmod(0o755)
        shutil.chown(self.home, 1000)

    def boot(self, count: int) -> list[Machine]:
        machines = [Machine(number + 1, self.home) for number in range(count)]
        for machine in machines:
            self.addCleanup(machine.destroy)
        for machine in machines:
            machine.install()
        return machines

    def token(self, machine: Machine, variables: str = "") -> int:
        script = "leasehold exec --resource job -- printenv FENCING_TOKEN"
        return int(machine.sh(variables + script).splitlines()[-1])

    def assert_same_process_after_sighup(self, machine: Machine) -> None:
        pid = machine.unit("MainPID")
        machine.sh("sudo systemctl kill -s HUP leasehold")
        until(
            "it reacts", lambda: "reloading" in machine.journal() or machine.unit("MainPID") != pid
        )
        self.assertEqual(machine.unit("MainPID"), pid)


class OneMachine(Case):
    def setUp(self) -> None:
        super().setUp()
        (self.machine,) = self.boot(1)

    def start(self, settings: str = "", fails: bool = False) -> None:
        with (self.machine.root / SETTINGS).open("a") as file:
            file.write(settings)
        self.machine.sh("sudo systemctl enable --now leasehold", fails=fails)

    def test_sighup_leaves_the_node_running(self) -> None:
        self.start()
        self.assert_same_process_after_sighup(self.machine)
        self.assertEqual(self.token(self.machine), 1)

    def test_reload_takes_a_new_certificate_and_fails_for_a_broken_one(self) -> None:
        machine = self.machine
        install = "sudo install -m 640 -g leasehold -t /etc/leasehold"
        health = "leasehold health --server https://localhost:7070 --server-ca new/ca.pem"
        machine.sh("leasehold generate certificates old; leasehold generate certificates new")
        machine.sh(f"{install} old/node.*")
        self.start('tls_cert = "/etc/leasehold/node.pem"\ntls_key = "/etc/leasehold/node.key"\n')
        pid = machine.unit("MainPID")

        machine.sh(f"{install} new/node.*; sudo systemctl reload leasehold")
        self.assertEqual(machine.unit("MainPID"), pid)
        machine.until_logged("SIGHUP: reloading")
        machine.until_logged("reloaded files=")
        machine.sh(health)

        machine.sh(f"{install} old/node.key")
        machine.sh("sudo systemctl reload leasehold", fails=True)
        machine.sh(health)
        self.assertEqual(machine.unit("MainPID"), pid)

    def test_the_journal_tells_warnings_from_other_lines(self) -> None:
        self.machine.override("Environment=LEASEHOLD_MISSPELT=1")
        self.start()
        self.machine.until_logged("cache_bytes")
        warnings = self.machine.journal("-p warning..warning")
        self.assertIn("LEASEHOLD_MISSPELT", warnings)
        self.assertNotIn("cache_bytes", warnings)
        self.assertNotIn("<4>", warnings)

    def test_a_wrong_setting_is_an_error_in_the_journal_and_causes_no_restart(self) -> None:
        self.start("drain_ms\N{NO-BREAK SPACE}= 30000\n", fails=True)
        self.assertEqual(self.machine.unit("ActiveState"), "failed")
        # The journal may not learn the unit of a process that ends at once.
        errors = self.machine.sh("sudo journalctl --sync; journalctl -t leasehold -p err")
        self.assertIn("no-break space", errors)

    def test_the_watchdog_restarts_a_frozen_node(self) -> None:
        self.start()
        self.assertEqual(self.token(self.machine), 1)
        pid = self.machine.unit("MainPID")
        last_ping = self.machine.unit("WatchdogTimestampMonotonic")
        until("it pings", lambda: self.machine.unit("WatchdogTimestampMonotonic") != last_ping)
        self.assertEqual(self.machine.unit("MainPID"), pid)
        self.assertEqual(self.machine.unit("SubState"), "running")
        self.machine.sh("sudo systemctl kill -s STOP leasehold")
        until("it is restarted", lambda: self.machine.unit("NRestarts") == "1")
        self.assertIn("Watchdog timeout", self.machine.journal())
        self.assertGreater(self.token(self.machine), 1)

    def test_a_stopped_node_is_not_called_ready(self) -> None:
        self.start()
        self.machine.sh("sudo systemctl stop leasehold")
        self.assertEqual(self.machine.unit("Result"), "success")
        self.assertEqual(self.machine.unit("StatusText"), "")

    def test_restore_works_on_a_new_machine_as_the_user_of_the_service(self) -> None:
        self.start()
        before = self.token(self.machine)
        self.machine.sh("leasehold backup monday.backup")
        self.machine.destroy()
        (self.machine,) = self.boot(1)
        self.machine.sh("sudo install -o leasehold monday.backup /var/tmp")
        self.machine.sh("cd /var/tmp\n" + RESTORE.replace("sudo", "sudo -u leasehold"))
        self.start()
        self.machine.sh("leasehold cluster lift-hold --reason test")
        self.assertGreater(self.token(self.machine), before)

    def test_recover_works_under_sudo(self) -> None:
        self.start()
        before = self.token(self.machine)
        self.machine.sh("sudo systemctl stop leasehold")
        options = "--data-dir /var/lib/leasehold --token-floor auto --no-wait"
        self.machine.sh(f"sudo leasehold recover --unsafe-from-one {options}")
        self.start()
        self.assertGreater(self.token(self.machine), before)


class ThreeMachines(Case):
    def setUp(self) -> None:
        super().setUp()
        self.machines = self.boot(3)
        self.machines[0].sh(manual("Three machines", "generate"))
        self.configure()

    def configure(self) -> None:
        install_secrets = manual("Three machines", "sudo install").splitlines()[0]
        for machine in self.machines:
            file = machine.root / SETTINGS
            settings = re.sub(r"(?m)^#(?!token_floor)(?=\w)", "", file.read_text())
            file.write_text(settings.replace('= "locks-1', f'= "locks-{machine.number}'))
            machine.sh(install_secrets)

    def start(self) -> None:
        for machine in self.machines:
            machine.sh(manual("Restore", "systemctl enable"))

    def admin(self, script: str) -> str:
        return self.machines[0].sh(AS_ADMIN + script)

    def until_all_are_ready(self) -> None:
        for machine in self.machines:
            machine.until_status("is ready")

    def found(self) -> None:
        self.start()
        self.admin("leasehold cluster init")
        self.until_all_are_ready()

    def test_the_status_right_after_founding_shows_three_fit_voters(self) -> None:
        self.start()
        printed = self.machines[0].sh(FOUND)
        self.assertIn("is the leader in term", printed)
        self.assertIn("3 of 3 voters are reachable, 1 more may fail", printed)
        self.assertNotIn("waits for", printed)
        self.assertEqual(self.admin("leasehold health"), "ready")

    def test_a_starting_node_survives_the_watchdog_and_sighup(self) -> None:
        first = self.machines[0]
        first.override(f"WatchdogSec={WATCHDOG_S}")
        self.start()
        first.until_status("cluster init")
        first.sh(f"leasehold health --wait {2 * WATCHDOG_S}s", fails=True)
        self.assertEqual(first.unit("ActiveState"), "activating")
        self.assert_same_process_after_sighup(first)
        self.found()
        self.assertEqual(first.unit("NRestarts"), "0")

    def test_a_node_without_a_quorum_says_so_and_survives_the_watchdog(self) -> None:
        first = self.machines[0]
        first.override(f"WatchdogSec={WATCHDOG_S}")
        self.found()
        first.sh("sudo ip link set host0 down")
        first.until_status("has no leader")
        first.until_status("it waits for a leader")
        first.sh(f"leasehold health --wait {2 * WATCHDOG_S}s", fails=True)
        first.sh("sudo ip link set host0 up")
        self.until_all_are_ready()
        self.assertEqual(first.unit("NRestarts"), "0")

    def test_a_replacement_is_reported_until_it_has_its_vote(self) -> None:
        self.found()
        last = self.machines[2]
        last.sh(manual("Restore", "systemctl stop"))
        self.start()
        last.until_status("waiting for promotion to voter")
        own = last.sh(AS_ADMIN + "leasehold health --server http://127.0.0.1:7070", fails=True)
        self.assertIn("waits for promotion to voter", own)
        self.assertIn("locks-3.internal:7070 is not ready", self.admin("leasehold health"))
        self.assertIn("learners_waiting", self.admin("leasehold attention --output json"))
        self.admin("leasehold cluster replace")
        self.until_all_are_ready()
        self.assertNotIn("learners_waiting", self.admin("leasehold attention --output json"))

    def test_the_restore_of_the_manual_works_on_new_machines(self) -> None:
        self.found()
        before = self.token(self.machines[0], AS_ADMIN)
        self.admin("leasehold backup monday.backup")
        for machine in self.machines:
            machine.destroy()
        self.machines = self.boot(3)
        self.configure()

        self.machines[0].sh(RESTORE)
        self.assertEqual(self.machines[0].sh("sudo find /var/lib/leasehold ! -user leasehold"), "")
        self.start()
        for machine in self.machines[1:]:
            machine.until_status("waiting for promotion to voter")
        for node in json.loads(self.admin("leasehold cluster status --output json"))["nodes"]:
            if not node["voter"]:
                self.admin(manual("Restore", "promote").replace("ID", str(node["id"])))
        self.until_all_are_ready()
        self.admin("leasehold cluster lift-hold --reason test")
        self.assertGreater(self.token(self.machines[2], AS_ADMIN), before)
