#!/usr/bin/env python3
"""Adds the data directories of a release to tests/data, as its own binary writes them."""

import argparse
import contextlib
import http.client
import json
import os
import re
import shutil
import socket
import subprocess
import tempfile
import time
import urllib.request
from pathlib import Path

GOLDEN = Path(__file__).resolve().parent
DATA_FILES = ["format", "log.wal", "watermark", "state.redb", "history.redb"]
HOUR_MS = 3_600_000
PATIENCE_S = 120
# The retention outlasts the project, and the log has no reserve, which would make it large.
SERVE = """serve --history-ms 10000000000000 --remember-ms 10000000000000 --reserve-bytes 0
    --snapshot-log-bytes 1048576 --propose-delay-max-ms 1h --claim-window-ms 1h"""
ACCESS = "--auth transitional --admin-credential-file admin.secret"
CREDENTIALS = {
    "prometheus": "--role viewer",
    "payment-worker": "--role client --scope payments/ --read-scope reports/",
    "payments-lead": "--role operator --scope payments/",
    "deputy": "--role admin",
    "revoked": "--role client",
}
BINDINGS = [
    "short --pattern payments/** --policy ttl-limits --set max_ttl_ms=20m",
    "short --except payments/test/** --set max_ttl_ms=30m --on-renew --mode enforce",
    "quota --pattern jobs/** --policy client-quota --set max_held=1 --count-by pattern",
    "quota --role admission --order 5 --on-failure shed --mode enforce",
    "trial --pattern reports/** --policy ttl-limits --set max_ttl_ms=10m",
]
LOCK_ROUTES = [
    *(f"/v1/lock?resource={name}" for name in ["held", "line", "read", "forced"]),
    *["/v1/locks", "/v1/leases", "/v1/clients", "/v1/grants?limit=100", "/v1/audit"],
]
CATALOG_ROUTES = [
    *["/v1/credentials", "/v1/policies", "/v1/bindings", "/v1/bindings/short"],
    "/v1/domains?domain=payments",
]
# These fields describe the moment or the process, and not the stored data.
FLEETING = {
    *["earliest_end_in_ms", "expires_in_ms", "latest_end_in_ms", "valid_for_ms", "waiting_ms"],
    *["predicted_wait_ms", "typical_hold_ms", "activity", "matches", "nodes"],
}
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def leasehold(command):
    return subprocess.check_output(["./leasehold", *command.split()], env={}, text=True)


def until(what, holds):
    deadline = time.monotonic() + PATIENCE_S
    while not holds():
        assert time.monotonic() < deadline, f"not within {PATIENCE_S} s: {what}"
        time.sleep(0.05)


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


def without_fleeting(fields):
    return {name: value for name, value in fields.items() if name not in FLEETING}


def write_json(path, value):
    stored = json.loads(json.dumps(value), object_hook=without_fleeting)
    path.write_text(json.dumps(stored, indent=2, sort_keys=True) + "\n")


class Node:
    """A node that runs for one `with` block, and then stops in order."""

    def __init__(self, data_dir, flags=""):
        self.address = free_address()
        words = f"./leasehold {SERVE} --data-dir {data_dir} --listen {self.address} {flags}"
        self.process = subprocess.Popen(words.split(), env={})

    def __enter__(self):
        with contextlib.ExitStack() as on_failure:
            on_failure.callback(self.process.kill)
            self.command("health --wait 2m")
            on_failure.pop_all()
        return self

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait(PATIENCE_S)

    def command(self, words):
        return leasehold(f"{words} --server http://{self.address} --credential-file admin.secret")

    def open(self, path, body=None, method=None, secret=None):
        data = json.dumps(body).encode() if body else None
        request = urllib.request.Request(f"http://{self.address}{path}", data, method=method)
        request.add_header("Content-Type", "application/json")
        if secret:
            request.add_header("Authorization", f"Bearer {secret}")
        return HTTP.open(request, timeout=PATIENCE_S)

    def call(self, path, body=None, **options):
        with self.open(path, body, **options) as answer:
            return json.load(answer)

    def acquire(self, resource, client, secret=None, **more):
        request = {"resource": resource, "client_id": client, "ttl_ms": HOUR_MS, **more}
        return self.call("/v1/acquire-lock", request, secret=secret)["token"]

    def status(self, node_id=1):
        return next(node for node in self.call("/v1/cluster")["nodes"] if node["id"] == node_id)


def make_history(node, count):
    for turn in range(count):
        resource = f"past/{turn % 4}"
        token = node.acquire(resource, "a")
        node.call("/v1/release-lock", {"resource": resource, "token": token})


def make_locks(node):
    node.acquire("held", "a", request_id="the holder", metadata={"host": "n1"})
    lease = node.call("/v1/leases", {"client_id": "b", "ttl_ms": HOUR_MS})["lease_id"]
    node.call("/v1/acquire-lock", {"resource": "line", "client_id": "b", "lease_id": lease})
    node.acquire("read", "c", mode="shared")
    node.acquire("read", "d", mode="shared")
    token = node.acquire("forced", "e")
    order = {"resource": "forced", "token": token, "reason": "stuck", "when": "now"}
    node.call("/v1/lock/force-release", order)


def create_credential(node, principal):
    words = f"credential create --principal {principal} {CREDENTIALS[principal]}"
    return node.command(words).strip()


def revoke(node, secret):
    credential = node.call("/v1/whoami", secret=secret)["credential"]
    node.command(f"credential revoke {credential}")


def make_catalog(node):
    """Returns the secrets by principal."""
    node.command("domains set payments --queue-max 9 --share 3")
    for binding in BINDINGS:
        node.command(f"policy bind {binding}")
    node.command("credential create --role client --scope jobs/ --jwt-subject job-runner")
    node.command("credential create --role viewer --certificate-name monitor.example")
    secrets = {principal: create_credential(node, principal) for principal in CREDENTIALS}
    revoke(node, secrets["revoked"])
    return secrets


def crash_with_a_waiter(node):
    """The waiter's ticket stays in the queue only if the node does not see it leave."""
    request = {"resource": "line", "client_id": "f", "request_id": "the waiter"}
    body = json.dumps(request | {"ttl_ms": HOUR_MS, "wait_ms": 60_000})
    with contextlib.closing(http.client.HTTPConnection(node.address)) as waiter:
        waiter.request("POST", "/v1/acquire-lock", body, {"Content-Type": "application/json"})
        until("it waits", lambda: node.call("/v1/lock?resource=line")["queue_length"] == 1)
        node.process.kill()
        node.process.wait()


def read_events(node):
    last = node.status()["revision"]
    events = []
    with node.open("/v1/watch?from=0") as stream:
        while not events or events[-1]["revision"] != last:
            line = next(stream)
            if line.startswith(b"data: "):
                events.append(json.loads(line.removeprefix(b"data: ")))
    return events


def record_catalog(node, secrets, into):
    answers = {path: node.call(path, secret=secrets["deputy"]) for path in CATALOG_ROUTES}
    write_json(into / "catalog.json", answers)
    write_json(into / "secrets.json", secrets)


def copy_data(data_dir, into):
    for name in DATA_FILES:
        shutil.copyfile(Path(data_dir, name), into / name)


def record_single(into):
    """Returns the secrets by principal."""
    with Node("single", ACCESS) as node:
        secrets = make_catalog(node)
        make_history(node, 19)
        node.acquire("payments/held", "worker", secret=secrets["payment-worker"])
        make_locks(node)
        record_catalog(node, secrets, into)
        (into / "bindings.toml").write_text(node.command("policy export"))
        node.command("backup backup")
        crash_with_a_waiter(node)
    with Node("single") as node:
        answers = {path: node.call(path) for path in LOCK_ROUTES}
        write_json(into / "expected.json", answers | {"watch": read_events(node)})
    shutil.copyfile("backup", into / "backup")
    copy_data("single", into)
    return secrets


def force_snapshot(node):
    """Fills the log with leases that leave little behind. Returns the status at the snapshot."""
    first = node.status()
    status = first
    by_index = {}
    request = {"client_id": "filler", "ttl_ms": HOUR_MS, "metadata": {"padding": "x" * 4000}}
    lease = None
    while status["snapshot_index"] == first["snapshot_index"]:
        if lease:
            node.call(f"/v1/leases/{lease}", method="DELETE")
            lease = None
        else:
            lease = node.call("/v1/leases", request)["lease_id"]
        status = node.status()
        by_index[status["applied_index"]] = status
    return by_index[status["snapshot_index"]]


def describe_table(status, held, ended):
    return [
        f"at {status['applied_index']}",
        f"revision {status['revision']}, token {max(held.values())}",
        *(f"held {resource} {token}" for resource, token in held.items()),
        f"ended {ended}",
    ]


def record_member(secrets, into):
    """Records node 2 of three, with credentials and bindings in its snapshot and in its log.

    A node that takes a snapshot itself has a log above 1 MiB. So this one joins a restored node,
    which must send it a snapshot.
    """
    leasehold("restore backup --data-dir node1 --token-floor 100 --no-wait")
    leasehold("generate cluster-key cluster.key")
    flags = f"{ACCESS} --cluster-key-file cluster.key"
    peer = free_address()
    with contextlib.ExitStack() as running:
        leader = running.enter_context(Node("node1", f"{flags} --peer-listen {peer}"))
        held_before = {"held/before": leader.acquire("held/before", "a")}
        snapshot = force_snapshot(leader)
        # Node 2 joins last and so stops first, before an election can add to its log.
        for node_id in [3, 2]:
            joining = f"{flags} --node-id {node_id} --peer-listen {free_address()} --join {peer}"
            running.enter_context(Node(f"node{node_id}", joining))
            leader.command(f"cluster promote {node_id} --wait 2m")

        revoke(leader, secrets["payment-worker"])
        rotated = {
            "revoked": secrets["payment-worker"],
            "payment-worker": create_credential(leader, "payment-worker"),
        }
        leader.command("policy bind trial --set max_ttl_ms=5m")
        make_history(leader, 10)
        held = held_before | {"held/after": leader.acquire("held/after", "a")}
        end = leader.status()
        last = end["applied_index"]
        until("node 2 has caught up", lambda: leader.status(2)["applied_index"] == last)
        record_catalog(leader, secrets | rotated, into)
        tokens = {grant["token"] for grant in leader.call("/v1/grants?limit=100")["items"]}

    ended = sorted(tokens - set(held.values()))
    lines = [
        "voters [1]",
        *describe_table(snapshot, held_before, ended),
        f"log {snapshot['applied_index'] + 1} to {last}",
        *describe_table(end, held, ended),
    ]
    (into / "expected.txt").write_text("\n".join(lines) + "\n")
    copy_data("node2", into)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the binary of the release")
    parser.add_argument("commit", help="the first seven digits of its commit")
    arguments = parser.parse_args()
    binary = arguments.binary.resolve()
    commit = arguments.commit
    if not re.fullmatch("[0-9a-f]{7}", commit):
        parser.error(f"{commit} is not seven hexadecimal digits")
    if any(GOLDEN.glob(f"*-{commit}")):
        parser.error(f"{commit} is recorded already, and a release is never rewritten")

    # All paths are relative, so that none of this machine gets into the data.
    with tempfile.TemporaryDirectory() as home, contextlib.chdir(home):
        os.symlink(binary, "leasehold")
        if commit not in leasehold("--version"):
            parser.error(f"{binary} was not built from {commit}")
        leasehold("generate credential admin.secret")
        single = Path("recorded/single")
        member = Path("recorded/member")
        single.mkdir(parents=True)
        member.mkdir()
        secrets = record_single(single)
        record_member(secrets, member)
        data_format = (single / "format").read_text().split()[-1]
        for recorded in [single, member]:
            shutil.copytree(recorded, GOLDEN / f"{data_format}-{recorded.name}-{commit}")


if __name__ == "__main__":
    main()
