"""The commands of docs/capacity.md move a domain between two clusters of three nodes."""

import json
import os
import re
import tempfile
import unittest
from pathlib import Path
from typing import Any

from local_node import LocalNode, free_port
from rig import TOP, full_tier_only, run

BINARY = os.environ["BINARY"]
PAGE = (TOP / "docs/capacity.md").read_text()
FUNCTIONS, PREPARE, CLOSE, DRAIN, FLOOR_FLAG, OPEN = re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL)
NODES = (1, 2, 3)
# It is far ahead of the clock, so only the page's floor can raise the new cluster's tokens so far.
OLD_FLOOR = 2**52
# A binding shortens each TTL to this, which no test outlasts.
TTL_CAP_MS = 1_800_000


class Cluster:
    """Three nodes that require credentials."""

    def __init__(self, home: Path, name: str) -> None:
        self.home = home
        self.name = name
        self.admin = home / f"{name}-admin.secret"
        self.key = home / f"{name}.key"
        run(BINARY, "generate", "credential", self.admin)
        run(BINARY, "generate", "cluster-key", self.key)
        self.ports = {id: free_port() for id in NODES}
        self.peers = ",".join(f"{id}=127.0.0.1:{free_port()}" for id in NODES)
        self.urls = ",".join(f"http://127.0.0.1:{port}" for port in self.ports.values())
        self.nodes: dict[int, LocalNode] = {}

    def start_node(self, id: int, *flags: object) -> None:
        data = self.home / f"{self.name}-{id}"
        flags += ("--node-id", id, "--peers", self.peers, "--cluster-key-file", self.key)
        flags += ("--auth", "required", "--admin-credential-file", self.admin)
        self.nodes[id] = LocalNode(BINARY, data, *flags, port=self.ports[id])

    def restart(self, *flags: str) -> None:
        for id in NODES:
            self.nodes[id].stop()
            self.start_node(id, *flags)
            self.nodes[id].wait_until_ready()

    def kill(self) -> None:
        for node in self.nodes.values():
            node.close()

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
        for id in NODES:
            cluster.start_node(id, *flags)
        for node in cluster.nodes.values():
            node.wait_until_ready()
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
