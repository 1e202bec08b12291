"""The package under systemd. Commands that the manual has are read from it."""

import json
import re
import shutil
import tempfile
import textwrap
import unittest
from pathlib import Path

from machine import SCRATCH, Machine, until

MANUAL = Path(__file__).resolve().parents[3] / "docs"
SETTINGS = "etc/leasehold/leasehold.toml"
# Shorter than the unit's, so that a test outlasts it several times.
WATCHDOG_S = 5


def manual(page: str, heading: str) -> list[str]:
    """The blocks of commands between a heading and the next."""
    below = (MANUAL / page).read_text().split(f"# {heading}\n")[1]
    blocks = re.findall(r"(?s)```sh\n(.*?)```", below.split("\n##")[0])
    return [textwrap.dedent(block) for block in blocks]


def with_ttl(script: str) -> str:
    return script.replace("TTL", "30s")


def without_ssh(script: str) -> str:
    """The machines share the person's directory, so the script can run on its target."""
    return script.replace("ssh locks-1.internal ", "")


def runbook(alert: str) -> list[str]:
    """The commands of a runbook that need root."""
    below = (MANUAL / "runbooks.md").read_text().split(f"## {alert}\n")[1]
    return re.findall(r"`(sudo .*?)`", below.split("\n##")[0])


# A procedure that gains a block of commands fails here, until a test runs that block.
SECURE_ONE, RESTART_ONE = manual("install.md", "Serve other machines")
GENERATE, COPY, START, FOUND, FIRST_LOOK = manual("install.md", "Three machines")
CREATE_JOB_SECRET, CONFIGURE_JOB, ENABLE_BACKUPS = manual("install.md", "Back up every night")
CREATE_CREDENTIALS, _ = manual("security.md", "Two teams and a person on call")
RENEW, INSTALL_CERTIFICATE, CHECK_CERTIFICATE = manual("security.md", "Renew the certificate")
SET_DATA_ASIDE, START_REPLACEMENT, REPLACE = manual("cluster.md", "Replace a node")
RESTORE, START_RESTORED, PROMOTE = manual("backup.md", "Restore")
(RECOVER,) = manual("backup.md", "Recover from one node")

AS_ADMIN = "".join(re.findall(r"export .*\n", FIRST_LOOK))
# The opening of the runbooks ends with the credential for emergencies.
IN_EMERGENCY = "".join(
    f"{line}\n" for line in re.findall(r"export [^`\n]*", (MANUAL / "runbooks.md").read_text())
)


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
        self.token(self.machine)

    def test_the_node_serves_other_machines_only_with_its_secrets(self) -> None:
        self.start('listen = "0.0.0.0:7070"\n', fails=True)
        self.assertEqual(self.machine.unit("ExecMainStatus"), "64")
        self.machine.sh(SECURE_ONE)
        with (self.machine.root / SETTINGS).open("a") as file:
            file.write('secrets_dir = "/etc/leasehold/secrets"\n')
        self.assertIn("admin", self.machine.sh(RESTART_ONE))
        self.machine.sh("leasehold whoami", fails=True)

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
        before = self.token(self.machine)
        pid = self.machine.unit("MainPID")
        last_ping = self.machine.unit("WatchdogTimestampMonotonic")
        until("it pings", lambda: self.machine.unit("WatchdogTimestampMonotonic") != last_ping)
        self.assertEqual(self.machine.unit("MainPID"), pid)
        self.assertEqual(self.machine.unit("SubState"), "running")
        self.machine.sh("sudo systemctl kill -s STOP leasehold")
        until("it is restarted", lambda: self.machine.unit("NRestarts") == "1")
        self.assertIn("Watchdog timeout", self.machine.journal())
        self.assertGreater(self.token(self.machine), before)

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
        self.machine.sh("cd /var/tmp\n" + with_ttl(RESTORE).replace("sudo", "sudo -u leasehold"))
        self.start()
        self.machine.sh("leasehold cluster lift-hold --reason test")
        self.assertGreater(self.token(self.machine), before)

    def test_the_runbook_starts_a_stopped_node(self) -> None:
        look, fix = runbook("LeaseholdNodeDown")
        self.start()
        self.machine.sh("sudo systemctl stop leasehold")
        until("the journal shows the stop", lambda: "Stopped" in self.machine.sh(look))
        self.machine.sh(fix)
        self.machine.until_status("is ready")

    def test_a_failed_backup_is_listed_and_runs_as_soon_as_it_is_corrected(self) -> None:
        look, fix = runbook("LeaseholdBackupOld")
        self.start()
        file = self.machine.root / "etc/leasehold/backup.env"
        correct = file.read_text()
        file.write_text(correct + "LEASEHOLD_SERVER=http://127.0.0.1:7079\n")
        self.machine.sh(fix, fails=True)
        self.assertIn("leasehold-backup", self.machine.sh("systemctl --failed"))
        until("the journal has the cause", lambda: ":7079" in self.machine.sh(look))

        file.write_text(correct)
        self.machine.sh(fix)
        self.assertIn(".backup", self.machine.sh("sudo ls /var/lib/leasehold-backups"))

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
        self.machines[0].sh(GENERATE)
        self.configure()

    def configure(self) -> None:
        for machine in self.machines:
            file = machine.root / SETTINGS
            settings = re.sub(r"(?m)^#(?=\w)", "", file.read_text())
            file.write_text(settings.replace('= "locks-1', f'= "locks-{machine.number}'))
            machine.sh(without_ssh(COPY))

    def start(self) -> None:
        for machine in self.machines:
            machine.sh(START)

    def admin(self, script: str) -> str:
        return self.machines[0].sh(AS_ADMIN + script)

    def on_call(self, script: str) -> str:
        return self.machines[0].sh(IN_EMERGENCY + script)

    def set_up_backups(self) -> None:
        first = self.machines[0]
        self.on_call(CREATE_JOB_SECRET)
        first.sh(CONFIGURE_JOB)
        first.sh("sudo mount -t tmpfs backups /var/lib/leasehold-backups")
        first.sh(ENABLE_BACKUPS)

    def until_all_are_ready(self) -> None:
        for machine in self.machines:
            machine.until_status("is ready")

    def found(self) -> None:
        self.start()
        self.machines[0].sh(FOUND)
        self.until_all_are_ready()
        self.admin(CREATE_CREDENTIALS)

    def test_the_status_right_after_founding_shows_three_fit_voters(self) -> None:
        self.start()
        printed = self.machines[0].sh(FOUND + FIRST_LOOK)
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
        last.sh(SET_DATA_ASIDE)
        last.sh(START_REPLACEMENT)
        last.until_status("waiting for promotion to voter")
        own = last.sh(AS_ADMIN + "leasehold health --server http://127.0.0.1:7070", fails=True)
        self.assertIn("waits for promotion to voter", own)
        self.assertIn("locks-3.internal:7070 is not ready", self.admin("leasehold health"))
        self.assertIn("learners_waiting", self.admin("leasehold attention --output json"))
        self.assertIn("3 of 3 voters", self.on_call(REPLACE))
        self.until_all_are_ready()
        self.assertNotIn("learners_waiting", self.admin("leasehold attention --output json"))

    def test_the_renewal_of_the_manual_works_without_the_old_certificate(self) -> None:
        self.found()
        self.machines[0].sh("rm secrets/node.pem secrets/node.key")
        self.machines[0].sh(RENEW)
        for machine in self.machines:
            machine.sh(without_ssh(INSTALL_CERTIFICATE))
            machine.until_logged("reloaded files=")
            check = CHECK_CERTIFICATE.replace("locks-1", f"locks-{machine.number}")
            self.assertNotRegex(self.on_call(check), "certificate|reload")

    def restore(self, script: str) -> None:
        """Goes through the manual's restore, in which `script` makes the first node's data."""
        self.machines[0].sh(with_ttl(script))
        self.assertEqual(self.machines[0].sh("sudo find /var/lib/leasehold ! -user leasehold"), "")
        for machine in self.machines:
            machine.sh(START_RESTORED)
        for machine in self.machines[1:]:
            machine.until_status("waiting for promotion to voter")
        for node in json.loads(self.on_call("leasehold cluster status --output json"))["nodes"]:
            if not node["voter"]:
                self.on_call(PROMOTE.replace("ID", str(node["id"])))
        self.until_all_are_ready()
        self.on_call("leasehold cluster lift-hold --reason test")

    def test_the_restore_of_the_manual_works_on_new_machines(self) -> None:
        self.found()
        self.set_up_backups()
        self.admin("sudo sh -c 'cp /var/lib/leasehold-backups/*.backup monday.backup'")
        before = self.token(self.machines[0], AS_ADMIN)
        for machine in self.machines:
            machine.destroy()
        self.machines = self.boot(3)
        self.configure()

        self.restore(RESTORE)
        self.assertGreater(self.token(self.machines[2], AS_ADMIN), before)
        self.set_up_backups()
        self.machines[0].sh("systemctl is-active leasehold-backup.timer")

    def test_a_recovery_and_then_a_restore_work_on_the_same_machines(self) -> None:
        self.found()
        self.on_call("leasehold backup monday.backup")
        tokens = [self.token(self.machines[0], AS_ADMIN)]
        for machine in self.machines[1:]:
            machine.sh(SET_DATA_ASIDE)
        self.restore(RECOVER)
        tokens.append(self.token(self.machines[0], AS_ADMIN))

        for machine in self.machines:
            machine.sh(SET_DATA_ASIDE)
        self.restore(RESTORE)
        tokens.append(self.token(self.machines[0], AS_ADMIN))
        self.assertEqual(tokens, sorted(set(tokens)))
