#!/usr/bin/env python3
"""Times every list on a small node and on a large one, and prints how much its cost has grown.

Each list is read with each combination of scope, filters and sort: as a page of the dashboard, as
its CSV export, and by its command. A busy team has nearly all locks and grants. A quiet team has
the same few on both nodes, and they are neither the oldest nor the newest.

The cost is the node's CPU time. The growth is the large node's cost divided by the small one's, and
also by the growth of the answer. So 1 means that a list costs what it shows.
"""

import argparse
import contextlib
import ctypes
import http.client
import itertools
import json
import math
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urljoin, urlsplit

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "plugins/clients/conformance"))
from local_node import ENVIRONMENT, HANG_S, LocalNode

BATCH = 250
TTL_MS = 86_400_000
QUIET_LOCKS = 20
LOCKS_PER_AUDIT_RECORD = 10
PAGE_ROWS = 100
EXPORT_ROWS_MAX = 10_000
# A cost below this is mostly noise, so its growth is judged as if it were this high.
NOISE_MS = 2.0
SCOPES = {"all": [], "busy": ["busy/"], "quiet": ["quiet/"]}
CLIENTS = ["bulk", "quiet-1"]
PREFIXES = ["busy/", "busy/rare-"]

Query = dict[str, str]


@dataclass(frozen=True)
class List:
    page: str
    command: str | None
    filters: dict[str, list[str]]
    sorts: tuple[str, ...] = ()
    has_export: bool = False
    without_flag: tuple[str, ...] = ()


# `Cluster.spell` replaces the values of `time` with the times of that cluster.
LISTS = [
    List(
        "locks",
        "locks",
        {
            "prefix": PREFIXES,
            "domain": ["quiet"],
            "client_id": CLIENTS,
            "state": ["held", "contended"],
            "kind": ["election"],
            "search": ["rare"],
        },
        sorts=("name", "waiters", "waiting", "oldest", "newest"),
        has_export=True,
        without_flag=("kind", "search"),
    ),
    List(
        "history",
        "grants",
        {
            "resource": ["busy/hot", "quiet/0"],
            "prefix": PREFIXES,
            "client_id": CLIENTS,
            "how": ["released", "expired", "forced"],
            "time": ["instant", "period"],
        },
        has_export=True,
        without_flag=("prefix",),
    ),
    List("leases", "leases list", {"client_id": CLIENTS}),
    List(
        "clients", "clients", {"client_id": CLIENTS, "search": ["quiet"]}, without_flag=("search",)
    ),
    List("audit", "audit", {}, has_export=True),
    List("journal", "journal", {"domain": ["quiet"], "client_id": CLIENTS}),
    List("domains", "domains list", {}),
    List("search", None, {"q": ["rare", "quiet"]}),
    List("", None, {}),
]


@dataclass(frozen=True)
class Case:
    of: List
    way: str
    scope: str
    query: Query

    def __str__(self) -> str:
        query = " ".join(f"{key}={value}" for key, value in self.query.items())
        return f"{self.of.page or 'overview':8} {self.way:7} {self.scope:5} {query}"

    def scans(self) -> str | None:
        """What the list is known to read in full, because no index serves it."""
        page, query = self.of.page, self.query
        if page == "search" or "search" in query:
            return "all names in the scope"
        if page == "audit" and self.scope != "all":
            return "the audit log"
        if page in ("journal", ""):
            return "up to 5,000 audit records of the period"
        return None


def cases(options: argparse.Namespace) -> Iterator[Case]:
    for of in LISTS:
        sizes = range(options.filters + 1)
        for keys in (it for size in sizes for it in itertools.combinations(of.filters, size)):
            for values in itertools.product(*(of.filters[key] for key in keys)):
                for sort in [{}] + [{"sort": it} for it in of.sorts]:
                    query = dict(zip(keys, values, strict=True)) | sort
                    ways = ["page"] + ["export"] * of.has_export
                    if of.command and query.keys().isdisjoint(of.without_flag):
                        ways.append("command")
                    yield from (Case(of, way, scope, query) for scope in SCOPES for way in ways)


def now() -> str:
    return datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


class Cluster:
    """One node, with an operator's credential for each scope."""

    def __init__(self, binary: str, data: Path, exits: contextlib.ExitStack) -> None:
        self.binary = binary
        self.exits = exits
        self.node = LocalNode(binary, data, "--auth", "required", "--client-grants-max", 10**6)
        exits.callback(self.node.close)
        self.url = self.node.wait_until_ready()
        self.secrets = {"admin": (data / "admin-credential").read_text().strip()}
        self.connection = self.connect()
        for name, scopes in SCOPES.items():
            made = self.post("/v1/credentials", role="operator", scopes=scopes, principal=name)
            self.secrets[name] = made["secret"]
        self.middle = self.after_middle = now()

    def connect(self) -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection(urlsplit(self.url).netloc, timeout=HANG_S)
        return self.exits.enter_context(contextlib.closing(connection))

    def headers(self, who: str) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.secrets[who]}", "Content-Type": "application/json"}

    def post(self, path: str, who: str = "admin", **body: object) -> Any:
        self.connection.request("POST", path, json.dumps(body), self.headers(who))
        response = self.connection.getresponse()
        text = response.read().decode()
        assert response.status < 300, f"{path}: {response.status} {text}"
        return json.loads(text)

    def get(self, path: str, who: str) -> tuple[int, str]:
        self.connection.request("GET", path, headers=self.headers(who))
        response = self.connection.getresponse()
        text = response.read().decode()
        location = response.getheader("Location")
        return self.get(urljoin(path, location), who) if location else (response.status, text)

    def batch(self, who: str, operations: list[dict[str, object]]) -> list[Any]:
        results = self.post("/v1/batch", who, operations=operations)["results"]
        assert all(it["status"] == 200 for it in results), results
        return list(results)

    def acquire(self, who: str, locks: list[tuple[str, str]], **more: object) -> list[Any]:
        """Takes the names of locks and clients, and returns the grants."""
        asked = {"op": "acquire", "ttl_ms": TTL_MS} | more
        operations = [asked | {"resource": name, "client_id": client} for name, client in locks]
        return [it["grant"] for it in self.batch(who, operations)]

    def cycle(self, who: str, locks: list[tuple[str, str]]) -> None:
        grants = self.acquire(who, locks)
        keys = ("resource", "token")
        self.batch(who, [{"op": "release"} | {key: it[key] for key in keys} for it in grants])

    def force(self, who: str, names: list[str]) -> None:
        for grant in self.acquire(who, [(name, "stuck") for name in names]):
            target = {"resource": grant["resource"], "token": grant["token"]}
            self.post("/v1/lock/force-release", who, reason="stuck", when="now", **target)

    def fill_busy(self, half: str, locks: int, grants: int) -> None:
        """The client `bulk` has every second lock and grant."""

        def named(kind: str, start: int, end: int) -> list[tuple[str, str]]:
            names = [f"{kind}-{half}-{n}" for n in range(start, min(start + BATCH, end))]
            return [(f"busy/{it}", it if n % 2 else "bulk") for n, it in enumerate(names)]

        for start in range(0, grants, BATCH):
            self.cycle("busy", [("busy/hot", "bulk"), *named("job", start, grants)[1:]])
        for start in range(0, locks, BATCH):
            self.acquire("busy", named("held", start, locks))
        forced = locks // LOCKS_PER_AUDIT_RECORD
        for start in range(0, forced, BATCH):
            self.force("busy", [name for name, _ in named("stuck", start, forced)])

    def fill_rare(self) -> None:
        for who, prefix in [("quiet", "quiet/"), ("busy", "busy/rare-")]:
            locks = [(f"{prefix}{n}", f"quiet-{n}") for n in range(QUIET_LOCKS)]
            self.cycle(who, locks)
            self.force(who, [f"{prefix}stuck"])
            self.acquire(who, locks)
            self.acquire(who, [(f"{prefix}leader", "a")], metadata={"leasehold.election": "true"})
            self.post("/v1/leases", who, client_id="idle", ttl_ms=TTL_MS)
            # The second acquire is granted when the first grant has expired.
            dying = {"resource": f"{prefix}dying", "client_id": "dying", "ttl_ms": 1000}
            self.post("/v1/acquire-lock", who, **dying)
            heir = dying | {"client_id": "heir", "ttl_ms": TTL_MS, "wait_ms": 20_000}
            self.post("/v1/acquire-lock", who, **heir)
            waiter = heir | {"client_id": "waiter", "wait_ms": TTL_MS}
            self.connect().request(
                "POST", "/v1/acquire-lock", json.dumps(waiter), self.headers(who)
            )

    def fill(self, locks: int, grants: int) -> None:
        self.fill_busy("old", locks // 2, grants // 2)
        self.middle = now()
        self.fill_rare()
        self.after_middle = now()
        self.fill_busy("new", locks // 2, grants // 2)
        applied = self.metric("leasehold_applied_index")
        self.cycle("busy", [("busy/hot", "bulk")])
        while self.metric("leasehold_history_durable_index") <= applied:
            time.sleep(0.2)

    def metric(self, name: str) -> float:
        lines = self.get("/metrics", "admin")[1].splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))

    def spell(self, case: Case) -> Query:
        query = dict(case.query)
        start, end = ("from", "to") if case.way == "command" else ("at", "until")
        match query.pop("time", None):
            case "instant":
                query["at"] = self.after_middle
            case "period":
                query |= {start: self.middle, end: self.after_middle}
        return query

    def read(self, case: Case) -> int | None:
        """Returns the number of rows, or None if the scope forbids the query."""
        query = self.spell(case)
        if case.way == "command":
            return self.run_command(case, query)
        suffix = ".csv" if case.way == "export" else ""
        status, text = self.get(f"/ui/{case.of.page}{suffix}?{urlencode(query)}", case.scope)
        if status == 403:
            return None
        if "more rows than the limit" in text:
            return EXPORT_ROWS_MAX
        assert status == 200, f"status {status}"
        return text.count("\n" if suffix else "<tr")

    def run_command(self, case: Case, query: Query) -> int | None:
        flags = [f"--{key.replace('_', '-')}={value}" for key, value in query.items()]
        words = [self.binary, *str(case.of.command).split(), *flags, f"--limit={PAGE_ROWS}"]
        env = {"LEASEHOLD_SERVER": self.url, "LEASEHOLD_CREDENTIAL": self.secrets[case.scope]}
        done = subprocess.run(words, env=ENVIRONMENT | env, capture_output=True, text=True)
        if done.returncode and "scope" in done.stderr:
            return None
        assert done.returncode == 0, done.stderr
        return done.stdout.count("\n")

    def cpu_ms(self) -> float:
        clock = ctypes.c_int()
        error = ctypes.CDLL(None).clock_getcpuclockid(self.node.process.pid, ctypes.byref(clock))
        assert not error, "the node has ended"
        return 1000 * time.clock_gettime(clock.value)

    def measure(self, case: Case, rounds: int) -> tuple[float, int | None]:
        """Returns the lowest cost in milliseconds, and the number of rows."""
        costs = []
        for _ in range(rounds):
            before = self.cpu_ms()
            rows = self.read(case)
            costs.append(self.cpu_ms() - before)
        return min(costs), rows


def judge(case: Case, small: Cluster, large: Cluster, options: argparse.Namespace) -> bool:
    try:
        small_ms, small_rows = small.measure(case, options.rounds)
        large_ms, large_rows = large.measure(case, options.rounds)
    except AssertionError as error:
        print(f"FAILED {case}: {error}", flush=True)
        return False
    if small_rows is None or large_rows is None:
        return True
    growth = large_ms / max(small_ms, NOISE_MS) / max(1, large_rows / max(small_rows, 1))
    grows = growth > options.at_most
    verdict = "ok" if not grows else "known" if case.scans() else "FAILED"
    print(
        f"{verdict:6} {growth:5.1f} times {small_ms:7.1f} {large_ms:7.1f} ms",
        f"{small_rows:5} {large_rows:5} rows  {case}",
        f"(reads {case.scans()})" if verdict == "known" else "",
        flush=True,
    )
    return verdict != "FAILED"


def main(options: argparse.Namespace, home: Path) -> bool:
    with contextlib.ExitStack() as exits:
        small, large = (Cluster(options.binary, home / it, exits) for it in ("small", "large"))
        for cluster, locks, grants in zip(
            (small, large), options.locks, options.grants, strict=True
        ):
            cluster.fill(locks, grants)
            seconds = cluster.cpu_ms() / 1000
            print(f"{locks} locks and {grants} grants took {seconds:.1f} s of CPU time", flush=True)
        # The node may have closed the connection that was idle meanwhile.
        small.connection.close()
        chosen = [it for it in cases(options) if re.search(options.only, str(it))]
        return all([judge(case, small, large, options) for case in chosen])


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True, help="an optimised server")
    sizes: dict[str, Any] = {"type": int, "nargs": 2, "metavar": ("SMALL", "LARGE")}
    parser.add_argument("--locks", default=(10_000, 100_000), help="held locks", **sizes)
    parser.add_argument("--grants", default=(100_000, 1_000_000), help="ended grants", **sizes)
    parser.add_argument("--filters", type=int, default=2, help="the most filters in one query")
    parser.add_argument(
        "--only", default="", metavar="REGEX", help="the cases, as they are printed"
    )
    parser.add_argument("--rounds", type=int, default=3, help="the reads of each case on each node")
    parser.add_argument("--at-most", type=float, default=math.inf, help="the highest growth")
    arguments = parser.parse_args()
    if arguments.rounds < 1:
        parser.error(f"--rounds {arguments.rounds} must be at least 1")
    with tempfile.TemporaryDirectory() as directory:
        sys.exit(0 if main(arguments, Path(directory)) else 1)
