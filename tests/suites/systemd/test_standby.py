"""The manual's unit for a standby under `exec`. Two copies on one machine compete for the lock."""

import re

from machine import Machine, until
from test_service import MANUAL, Case

(UNIT,) = re.findall(r"```ini\n(.*?)```", (MANUAL / "exec.md").read_text(), re.DOTALL)
# It logs its token and its signals, and runs for as long as its log exists.
SCHEDULER = """#!/bin/sh
trap 'echo reload >>$LOG' HUP
trap 'echo stop >>$LOG' TERM
echo $FENCING_TOKEN >$LOG
while [ -e $LOG ]; do sleep 0.05; done
"""
# By default, systemd gives up after so many starts in 10 s.
START_LIMIT = 5


class Instance:
    def __init__(self, machine: Machine, name: str) -> None:
        self._machine = machine
        self._name = name
        self._log = machine.root / "opt" / name
        unit = UNIT.replace("locks.example", "127.0.0.1")
        unit += f"[Service]\nEnvironment=LOG=/opt/{name}\n"
        (machine.root / f"etc/systemd/system/{name}.service").write_text(unit)
        self.systemctl("enable --now")

    def systemctl(self, words: str) -> str:
        return self._machine.sh(f"sudo systemctl {words} {self._name}")

    def unit(self, name: str) -> str:
        return self.systemctl(f"show --value --property {name}")

    def journal(self) -> str:
        return self._machine.sh(f"sudo journalctl --sync; journalctl -u {self._name} -o cat")

    def log(self) -> list[str]:
        return self._log.read_text().split() if self._log.exists() else []

    def until_active(self, after_token: int = 0) -> int:
        """Returns its token."""

        def token() -> int:
            return int(next(iter(self.log()), 0))

        until(f"{self._name} runs the job", lambda: token() > after_token)
        return token()

    def end_job(self) -> None:
        self._log.unlink()


class Standby(Case):
    def setUp(self) -> None:
        super().setUp()
        (self.machine,) = self.boot(1)
        self.machine.sh("sudo systemctl start leasehold")
        self.scheduler = self.machine.root / "opt/scheduler"
        self.scheduler.write_text(SCHEDULER)
        self.scheduler.chmod(0o755)

    def start_two(self) -> tuple[Instance, Instance]:
        """Returns the active instance and the standby."""
        first = Instance(self.machine, "first")
        first.until_active()
        second = Instance(self.machine, "second")
        until("the second waits", lambda: "waiting" in second.journal())
        return first, second

    def test_an_instance_stands_again_after_a_lost_lock_and_after_its_job_ends(self) -> None:
        first, second = self.start_two()
        token = first.until_active()
        self.machine.sh(f"leasehold force-release scheduler {token} --reason test")
        token = second.until_active(after_token=token)
        until("the first waits again", lambda: "waiting" in first.journal())
        self.assertIn("status=76", first.journal())

        second.end_job()
        token = first.until_active(after_token=token)
        first.end_job()
        second.until_active(after_token=token)

    def test_a_reload_and_a_stop_reach_the_job_once_and_the_standby_takes_over(self) -> None:
        first, second = self.start_two()
        second.systemctl("reload")
        first.systemctl("reload")
        until("the job reloads", lambda: "reload" in first.log())
        first.systemctl("stop --no-block")
        until("the job drains", lambda: "stop" in first.log())
        self.assertEqual(first.unit("ActiveState"), "deactivating")
        self.assertEqual(first.log()[1:], ["reload", "stop"])
        self.assertEqual(second.log(), [])

        first.end_job()
        second.until_active()
        self.assertEqual(second.unit("NRestarts"), "0")

    def test_a_stop_is_no_failure(self) -> None:
        self.scheduler.write_text("#!/bin/sh\necho $FENCING_TOKEN >$LOG\nexec sleep infinity\n")
        for instance in reversed(self.start_two()):
            instance.systemctl("stop")
            self.assertEqual(instance.unit("ActiveState"), "inactive")

    def test_systemd_does_not_give_up_on_an_instance_that_exits_at_once(self) -> None:
        self.scheduler.write_text("#!/bin/sh\nexit 75\n")
        instance = Instance(self.machine, "first")
        until("it passes the start limit", lambda: int(instance.unit("NRestarts")) > START_LIMIT)
