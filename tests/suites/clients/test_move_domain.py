"""The commands of docs/capacity.md move a domain between two clusters of three nodes."""

import contextlib
import json
import os
import re
import socket
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any

from rig import TOP, full_tier_only, run, start, stop

BINARY = os.environ["BINARY"]
PAGE = (TOP / "docs/capacity.md").read_text()
FUNCTIONS, PREPARE, CLOSE, DRAIN, FLOOR_FLAG, OPEN = re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL)
NODES = (1, 2, 3)
# It is above the page's margin, so that the margin alone cannot make tokens rise.
OLD_FLOOR = 5_000_000
# A binding shortens each TTL to this, which no test outlasts.
TTL_CAP_MS = 1_800_000


def free_addresses(count: int) -> list[str]:
    with contextlib.ExitStack() as stack:
        bound = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{listener.getsockname()[1]}" for listener in bound]


class Cluster:
    """Three nodes that require credentials."""

    def __init__(self, home: Path, name: str) -> None:
        self.home = home
        self.name = name
        self.admin = home / f"{name}-admin.secret"
        self.key = home / f"{name}.key"
        run(BINARY, "generate", "credential", self.admin)
        run(BINARY, "generate", "cluster-key", self.key)
        addresses = free_addresses(2 * len(NODES))
        self.listen = {node: addresses.pop() for node in NODES}
        self.peers = ",".join(f"{node}={addresses.pop()}" for node in NODES)
        self.urls = ",".join(f"http://{address}" for address in self.listen.values())
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def start_node(self, node: int, *flags: object) -> None:
        data = self.home / f"{self.name}-{node}"
        flags += ("--node-id", node, "--peers", self.peers, "--listen", self.listen[node])
        flags += ("--data-dir", data, "--cluster-key-file", self.key)
        flags += ("--auth", "required", "--admin-credential-file", self.admin)
        # The gate must not take a busy machine for a slow disk.
        flags += ("--propose-delay-max-ms", "1h")
        self.processes[node] = start(data.with_suffix(".log"), BINARY, "serve", *flags)

    def await_ready(self, node: int) -> None:
        run(BINARY, "health", "--wait", "2m", "--server", f"http://{self.listen[node]}")

    def restart(self, *flags: str) -> None:
        for node in NODES:
            stop(self.processes[node])
            self.start_node(node, *flags)
            self.await_ready(node)

    def kill(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()

    def call(self, command: str, secret: Path | None = None, code: int = 0) -> str:
        words = [*command.split(), "--credential-file", secret or self.admin]
        return run(BINARY, *words, code=code, env={"LEASEHOLD_SERVER": self.urls})

    def read(self, command: str, secret: Path | None = None) -> Any:
        return json.loads(self.call(f"{command} --output json", secret))

    def acquire(self, resource: str, secret: Path | None = None) -> Any:
        # The wait covers a policy that is still compiling.
        return self.read(f"acquire {resource} --client-id w --ttl 1h --wait 2m", secret)


@full_tier_only
class MoveDomain(unittest.TestCase):
    def setUp(self) -> None:
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (self.home / "leasehold").symlink_to(Path(BINARY).resolve())
        self.old = self.start_cluster("old", "--token-floor", OLD_FLOOR)
        self.new = self.start_cluster("new")
        self.worker = self.home / "payments.secret"
        rights = "--role client --scope payments/ --principal payment-worker"
        self.worker.write_text(self.old.call(f"credential create {rights}"))
        cap = f"--policy ttl-limits --set max_ttl_ms={TTL_CAP_MS} --mode enforce"
        for domain in ("payments", "reports"):
            self.old.call(f"policy bind {domain} --pattern {domain}/** {cap}")

    def start_cluster(self, name: str, *flags: object) -> Cluster:
        cluster = Cluster(self.home, name)
        self.addCleanup(cluster.kill)
        for node in NODES:
            cluster.start_node(node, *flags)
        for node in NODES:
            cluster.await_ready(node)
        return cluster

    def shell(self, commands: str, code: int = 0) -> str:
        path = f"{self.home}:{os.environ['PATH']}"
        env = {"OLD": self.old.urls, "NEW": self.new.urls, "PATH": path}
        return run("sh", "-ec", FUNCTIONS + commands, code=code, env=env, cwd=self.home)

    def assert_closed(self, cluster: Cluster) -> None:
        refusal = cluster.call("acquire payments/2 --wait 2m", self.worker, code=1)
        self.assertIn("policy_denied", refusal)

    def test_tokens_go_on_rising_and_only_one_cluster_grants(self) -> None:
        resident = self.new.acquire("jobs/1")["token"]
        self.shell(PREPARE)
        self.assert_closed(self.new)
        last = self.old.acquire("payments/1", self.worker)["token"]

        self.shell(CLOSE)
        self.assert_closed(self.old)
        self.old.acquire("reports/1")
        self.shell("drained", code=1)
        for verb in ("renew", "release"):
            self.old.call(f"{verb} payments/1 {last}", self.worker)
        self.shell(DRAIN)

        # The last step refuses an operator who has skipped the restart.
        self.shell(OPEN, code=1)
        self.assert_closed(self.new)
        self.new.restart(*self.shell(f"echo {FLOOR_FLAG}").split())
        self.assertEqual(self.new.read("lock jobs/1")["holders"][0]["token"], resident)
        self.shell(OPEN)

        grant = self.new.acquire("payments/1", self.worker)
        self.assertGreater(grant["token"], last)
        self.assertEqual(grant["ttl_ms"], TTL_CAP_MS)
        self.assertNotIn("reports", self.new.call("policy export"))
        self.assert_closed(self.old)
