"""A cluster, a database and two applications for one run of one scene."""

import contextlib
import json
import multiprocessing
import re
import sys
import tempfile
from argparse import Namespace
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from application import Application, Ledger, Load, Request, run_neighbour
from local_node import free_port
from local_postgres import local_postgres
from rig import get, run, until
from stage import Node

DOMAIN = "payments"


class Trial:
    def __init__(self, options: Namespace, exits: contextlib.ExitStack) -> None:
        self.options = options
        home = Path(exits.enter_context(tempfile.TemporaryDirectory()))
        ports = {id: free_port() for id in (1, 2, 3)}
        peers = ",".join(f"{id}=127.0.0.1:{port}" for id, port in ports.items())
        self.nodes: dict[int, Node] = {}
        for id in ports:
            self.nodes[id] = Node(options.binary, home, "--node-id", id, "--peers", peers)
            exits.callback(self.nodes[id].close)
        database = exits.enter_context(local_postgres(options.binary))
        self.ledger = Ledger(database.url, options.pool, options.write)
        self.servers = [node.wait_until_ready() for node in self.nodes.values()]
        # The requests that have ended. The neighbour's arrive only at the end of `running`.
        self.payments: list[Request] = []
        self.neighbours: list[Request] = []

    def set_hold_target(self) -> None:
        setting = ["--hold-target", f"{self.options.target * 1000:.0f}ms"]
        run(self.options.binary, "domains", "set", DOMAIN, *setting, "--server", self.servers[0])

    @contextlib.contextmanager
    def running(self, **shape: float) -> Iterator[Application]:
        """Runs both applications. `shape` has further fields of the payments' `Load`."""
        options = self.options
        load = Load(DOMAIN, options.rate, options.seed, **shape)
        processes = multiprocessing.get_context("spawn")
        pipe, its_end = processes.Pipe()
        arguments = (self.servers, options.seed, its_end)
        processes.Process(target=run_neighbour, args=arguments, daemon=True).start()
        its_end.close()
        pipe.recv()
        with Application(self.servers, load, options.threads, self.ledger.write) as application:
            self.payments = application.requests
            yield application
        pipe.send("stop")
        self.neighbours = pipe.recv()
        self._check()

    def refused(self) -> list[Request]:
        return [request for request in self.payments if request.outcome == "refused"]

    def errors(self) -> Counter[str]:
        outcomes = (request.outcome for request in self.payments + self.neighbours)
        return Counter(it for it in outcomes if it not in ("served", "refused", "held"))

    def kill_leader(self) -> None:
        leader = until("there is a leader", lambda: self._read("/v1/cluster").get("leader"))
        self.nodes.pop(leader).close()

    def slow_domains(self) -> list[str]:
        """The domains that the concern `holders_slow` names."""
        concerns = self._read("/v1/attention")["items"]
        return [it["about"]["domain"] for it in concerns if it["code"] == "holders_slow"]

    def refusals_within(self, bucket: str) -> float:
        """How many refusals the running nodes have timed in this bucket of their histogram."""
        line = rf'(?m)^leasehold_gate_refusal_seconds_bucket{{le="{re.escape(bucket)}"}} (\S+)'
        metrics = "".join(get(f"{node.url}/metrics")[1] for node in self.nodes.values())
        return sum(map(float, re.findall(line, metrics)))

    def _read(self, path: str) -> dict:
        """Waits for the end of an election, which a busy machine can cause at any time."""

        def body() -> str | None:
            status, text = get(next(iter(self.nodes.values())).url + path)
            return text if status == 200 else None

        return json.loads(until(f"a node answers {path}", body))

    def _check(self) -> None:
        """Asserts what holds in every scene, however slow the machine is."""
        for error, count in self.errors().items():
            print(f"{count} requests ended with {error}", file=sys.stderr)
        for node in self.nodes.values():
            node.assert_running()
        written = self.ledger.written()
        served = {request.id for request in self.payments if request.outcome == "served"}
        assert served, "no payment was served"
        assert served <= written, f"served without a write: {served - written}"
        wrote = [request for request in self.refused() if request.id in written]
        assert not wrote, f"refused requests have written: {wrote}"
        outcomes = Counter(request.outcome for request in self.neighbours)
        assert outcomes["served"] and not outcomes["refused"], f"the neighbour got {outcomes}"
