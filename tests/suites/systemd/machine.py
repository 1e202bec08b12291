"""Containers that boot systemd and have the package installed. `run` gives them namespaces."""

import functools
import os
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

SCRATCH = Path(os.environ["SCRATCH"])
CGROUPS = [Path(path) for path in os.environ["CGROUPS"].split()]
DISKS = SCRATCH / "disks"
BRIDGE = "machines"
# Twice the longest wait of the product: the watchdog's 30 s, and the 5 s before a restart.
TIMEOUT_S = 70
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
# The names are those in the packaged settings.
HOSTS = "127.0.0.1 localhost\n" + "".join(
    f"10.78.0.{number} locks-{number}.internal locks-{number}\n" for number in [1, 2, 3]
)


def run(*words: str | Path, fails: bool = False) -> str:
    """Returns both outputs."""
    done = subprocess.run(
        words,
        env=ENVIRONMENT,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=TIMEOUT_S,
    )
    assert bool(done.returncode) == fails, f"{words[-1]}: exit {done.returncode}\n{done.stdout}"
    return done.stdout.strip()


def until(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not holds():
        assert time.monotonic() < deadline, f"not within {TIMEOUT_S} s: {what}"
        time.sleep(0.2)


@functools.cache
def prepare_host() -> Path:
    """Makes the network, and returns the root that all machines start from."""
    run("ip", "link", "add", BRIDGE, "up", "type", "bridge")
    # nspawn keeps its state there, and must not find the host's own systemd.
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("mount", "--mkdir", "-t", "tmpfs", "tmpfs", DISKS)
    base = DISKS / "base"
    base.mkdir()
    run("tar", "-x", "--numeric-owner", "-f", os.environ["IMAGE"], "-C", base)
    (base / "etc/machine-id").write_text("")
    (base / "etc/resolv.conf").unlink(missing_ok=True)
    (base / "etc/hosts").write_text(HOSTS)
    (base / "etc/sudoers.d/person").write_text("person ALL=(ALL) NOPASSWD: ALL\n")
    account = ["--uid=1000", "--groups=systemd-journal", "--home-dir=/srv/person"]
    run("chroot", base, "useradd", *account, "person")
    return base


class Machine:
    """`home` is the person's directory. Machines share it, in the place of `scp`."""

    def __init__(self, number: int, home: Path) -> None:
        base = prepare_host()
        self.number = number
        self._disk = Path(tempfile.mkdtemp(dir=DISKS))
        run("mount", "-t", "tmpfs", "tmpfs", self._disk)
        for name in ["upper", "work", "root"]:
            (self._disk / name).mkdir()
        self.root = self._disk / "root"
        layers = f"lowerdir={base},upperdir={self._disk}/upper,workdir={self._disk}/work"
        run("mount", "-t", "overlay", "-o", layers, "overlay", self.root)
        (self.root / "etc/hostname").write_text(f"locks-{number}\n")
        command = [
            "systemd-nspawn",
            "--boot",
            f"--directory={self.root}",
            f"--machine={self._disk.name.replace('_', '0')}",
            f"--network-bridge={BRIDGE}",
            f"--bind={home}:/srv/person",
            f"--bind-ro={SCRATCH}/packages:/packages",
            "--register=no",
            "--keep-unit",
            "--resolv-conf=off",
            "--link-journal=no",
            "--console=read-only",
        ]
        with (self._disk / "console").open("w") as console:
            self._nspawn = subprocess.Popen(
                command,
                env=ENVIRONMENT,
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                preexec_fn=self._enter_cgroups,
            )
        self._init = ""

    def _enter_cgroups(self) -> None:
        for parent in CGROUPS:
            cgroup = parent / self._disk.name
            cgroup.mkdir()
            (cgroup / "cgroup.procs").write_text(str(os.getpid()))

    def install(self) -> None:
        """Waits for the boot, and installs the package."""
        until("the machine boots", self._has_bus)
        self.sh(f"sudo ip address add 10.78.0.{self.number}/24 dev host0")
        self.sh("sudo ip link set host0 up")
        self.sh("sudo dpkg -i /packages/leasehold_*.deb")

    def _has_bus(self) -> bool:
        assert self._nspawn.poll() is None, (self._disk / "console").read_text()
        self._init = subprocess.getoutput(f"pgrep -x -P {self._nspawn.pid} systemd")
        return Path("/proc", self._init, "root", "run/dbus/system_bus_socket").exists()

    def destroy(self) -> None:
        if self._nspawn.poll() is None:
            run("kill", "-KILL", self._init or str(self._nspawn.pid))
            self._nspawn.wait(TIMEOUT_S)
            run("umount", "--recursive", "--lazy", self._disk)

    def sh(self, script: str, fails: bool = False) -> str:
        """Runs a script as an ordinary user who may use sudo."""
        enter = ["nsenter", f"--target={self._init}", "--mount", "--uts", "--ipc", "--net", "--pid"]
        person = ["setpriv", "--reuid=person", "--regid=person", "--init-groups"]
        return run(*enter, *person, "env", "-C", "/srv/person", "sh", "-ec", script, fails=fails)

    def unit(self, name: str) -> str:
        """A property of the service."""
        return self.sh(f"systemctl show leasehold --value --property {name}")

    def journal(self, options: str = "") -> str:
        return self.sh(f"sudo journalctl --sync; journalctl -u leasehold -o cat {options}")

    def until_status(self, text: str) -> None:
        until(f"the status has {text!r}", lambda: text in self.unit("StatusText"))

    def until_logged(self, text: str) -> None:
        until(f"the journal has {text!r}", lambda: text in self.journal())

    def override(self, line: str) -> None:
        """Changes a line of the unit, as `systemctl edit` would."""
        folder = self.root / "etc/systemd/system/leasehold.service.d"
        folder.mkdir()
        (folder / "override.conf").write_text(f"[Service]\n{line}\n")
        self.sh("sudo systemctl daemon-reload")
