"""Stands in for a container runtime: runs the image's program in namespaces."""

import itertools
import subprocess
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from api import DIR, HOST
from rig import contained, run, start, unpack_image

ROOT, PROCESS = unpack_image(DIR / "packages", DIR / "image")
IMAGE_ENV = dict(it.split("=", 1) for it in PROCESS["env"] if it.startswith("LEASEHOLD"))
NUMBERS = itertools.count(1)
USER = 65532
RESOLVER = DIR / "resolv.conf"
RESOLVER.write_text(f"nameserver {HOST}\nsearch cluster.local\noptions ndots:5\n")


@dataclass
class Container:
    name: str
    env: dict[str, str]
    mounts: dict[str, Path]
    address: str = field(default_factory=lambda: f"10.77.1.{next(NUMBERS)}")

    def program(self) -> list[str]:
        mounts = self.mounts | {"/etc/resolv.conf": RESOLVER}
        return [*contained(ROOT, f"{USER}:{USER}", mounts), PROCESS["args"][0]]

    def start(self, arguments: list[str]) -> subprocess.Popen[bytes]:
        link = f"veth{self.address.split('.')[-1]}"
        script = f"""ip link add eth0 up type veth peer name {link} netns 1
            nsenter -t 1 -n ip link set {link} up master pods
            ip link set eth0 up; ip link set lo up; ip address add {self.address}/16 dev eth0
            exec "$@" """
        command = ["unshare", "--net", "sh", "-ec", script, "sh", *self.program()]
        return start(DIR / f"{self.name}.log", *command, *arguments, env=IMAGE_ENV | self.env)

    def exec(self, line: str, env: dict[str, str] | None = None, **options: Any) -> str:
        return run(*self.program(), *line.split(), env=self.env | (env or {}), **options)
