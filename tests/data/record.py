#!/usr/bin/env python3
"""Adds the data directories of a release to tests/data, as its own binary writes them."""

import argparse
import base64
import contextlib
import http.client
import http.server
import json
import os
import re
import shlex
import shutil
import signal
import socket
import ssl
import subprocess
import tempfile
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

GOLDEN = Path(__file__).resolve().parent
DATA_FILES = ["format", "log.wal", "watermark", "state.redb", "history.redb", "journal-2.redb"]
ISSUER_KEYS = "jwt-keys-*.json"
HOUR_MS = 3_600_000
TIMEOUT_S = 120
# The retention outlasts the project, and the log has no reserve, which would make it large.
SERVE = """serve --history-ms 10000000000000 --remember-ms 10000000000000 --reserve-bytes 0
    --snapshot-log-bytes 1048576 --propose-delay-max-ms 1h --claim-window-ms 1h"""
ACCESS = "--auth required --admin-credential-file admin.secret"
# A node finds its copy of the keys by this URL. It names no real host and no port of one machine:
# nodes reach it through a proxy on loopback.
ISSUER_HOST = "issuer.invalid"
ISSUER = f"https://{ISSUER_HOST}"
JWT = f"--jwt-issuer {ISSUER} --jwt-keys {ISSUER}/keys --jwt-ca-file issuer/ca.pem"
# In the year 2286.
JWT_EXPIRY_S = 10_000_000_000
JWT_CLAIMS = {
    "jwt-of-subject": {"sub": "job-runner"},
    "jwt-of-rule": {"sub": "pod-7", "groups": ["staff", "payments"]},
    "jwt-of-no-rule": {"sub": "pod-8", "groups": ["staff"]},
    "jwt-of-another-issuer": {"sub": "job-runner", "iss": "https://another.invalid"},
}
ED25519_KEY_BYTES = 32
CREDENTIALS = {
    "prometheus": "--role viewer",
    "payment-worker": "--role client --scope payments/ --read-scope reports/",
    "payments-lead": "--role operator --scope payments/",
    "site-operator": "--role operator",
    "deputy": "--role admin",
    "revoked": "--role client",
}
BINDINGS = [
    "short --pattern payments/** --policy ttl-limits --set max_ttl_ms=20m",
    "short --except payments/test/** --set max_ttl_ms=30m --on-renew --mode enforce",
    "quota --pattern jobs/** --policy client-quota --set max_held=1 --count-by pattern",
    "quota --role admission --order 5 --on-failure shed --mode enforce",
    "trial --pattern reports/** --policy ttl-limits --set max_ttl_ms=10m",
    # These two read facts, which only version 0.2.0 of the policy interface has.
    """pools --pattern pools/** --rule 'permits <= 3' --message 'At most three workers'
        --max-ttl "duration('20m')" --mode enforce""",
    "brief --pattern brief/** --policy ttl-limits --set max_hold_ms=1 --on-renew --mode enforce",
    # Optional values, named values and computed messages came with 0.5.0.
    """ticket --pattern changes/** --mode enforce
        --rule "cel.bind(ticket, metadata.?ticket.orValue(''), ticket.matches('^[[:digit:]]+$'))"
        --message 'Name a ticket' --message-expression "'No ticket for ' + resource" """,
    # It reads `previous`, so it has a share of the history's reserve.
    """once --pattern once/** --rule "previous.how == ''" --message 'It has run' --mode enforce""",
    # It reads the time, so a waiter is called and evaluated again at its turn.
    """turns --pattern turns/** --rule "now > timestamp('2000-01-01T00:00:00Z')" --mode enforce""",
]
# An operator without a scope saves it, inside the scope of a team.
OPERATORS_BINDING = """approval --pattern payments/large/** --rule 'has(metadata.approver)'
    --message 'Needs a second person' --mode enforce"""
BINDING_CASES = [
    {
        "name": "a change needs a ticket",
        "request": {"resource": "changes/1"},
        "expect": {"verdict": "deny", "binding": "ticket", "reason": "No ticket for changes/1"},
    },
    {
        "name": "a change with a ticket passes",
        "request": {"resource": "changes/1", "metadata": {"ticket": "12"}},
        "expect": {"verdict": "allow", "binding": None, "notes": []},
    },
    {
        "name": "a pool has at most three workers",
        "request": {"resource": "pools/1", "mode": "shared"},
        "facts": {"permits": 4},
        "expect": {"verdict": "deny", "binding": "pools"},
    },
    {
        "name": "one job runs at a time",
        "request": {"resource": "jobs/2", "client_id": "a"},
        "load": {"client_held": 1},
        "expect": {"verdict": "deny", "binding": "quota"},
    },
    {
        "name": "a binding in shadow mode is tested as if it were enforced",
        "request": {"resource": "reports/1", "ttl_ms": HOUR_MS},
        "expect": {"verdict": "adjust", "ttl_ms": 600_000},
    },
]
TTL_LIMITS_CASES = [
    {
        "name": "the TTL and the wait are capped",
        "settings": {"max_ttl_ms": "5s", "max_wait_ms": 3000},
        "request": {"resource": "a", "ttl_ms": 9000, "wait_ms": 9000},
        "expect": {"verdict": "adjust", "ttl_ms": 5000, "wait_ms": 3000, "priority": None},
    },
    {
        "name": "a renewal after the longest hold is denied",
        "settings": {"max_hold_ms": 5000},
        "request": {"resource": "a", "operation": "renew"},
        "facts": {"held_ms": 5000},
        "expect": {"verdict": "deny", "code": "held_too_long", "retry_after_ms": None},
    },
]
PERMIT = {"mode": "shared", "permits": 2}
# In the order in which their waiters arrive.
SEMAPHORES = ["pool", "stuck"]
COMMAND_VERSION = 8
HISTORY_MAX = 2_000_000
# The reserve has a quarter of this: one grant for the domain `payments`, and one for `once`.
SMALL_HISTORY_MAX = 8
# The backup of every release has this many grants.
BACKUP_GRANTS = 25
# It is above the single node's tokens, which follow the clock, until the year 2041.
MEMBER_TOKEN_FLOOR = 500_000_000_000_000
# Before command version 8, a node remembered only the last 64 ended requests of a client.
BURST_REQUESTS = 70
# How long a node is down or frozen. The journal leaves out outages of a few seconds.
OUTAGE_S = 10
LOCK_ROUTES = [
    *(f"/v1/lock?resource={name}" for name in ["held", "line", "read", "forced", "pool"]),
    "/v1/lock?resource=turns/1",
    *["/v1/locks", "/v1/leases", "/v1/clients", "/v1/grants?limit=100", "/v1/audit"],
]
CATALOG_ROUTES = [
    *["/v1/credentials", "/v1/policies", "/v1/bindings", "/v1/bindings/short"],
    *["/v1/bindings/pools", "/v1/domains?domain=payments", "/v1/domains?domain=orders"],
]
COUNTED_BINDINGS = ["/v1/bindings/ticket", "/v1/bindings/trial"]
# These fields describe the moment or the process, and not the stored data.
FLEETING = {
    *["earliest_end_in_ms", "expires_in_ms", "latest_end_in_ms", "valid_for_ms", "waiting_ms"],
    *["predicted_wait_ms", "typical_hold_ms", "activity", "coverage", "matches", "nodes"],
}
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def leasehold(command):
    return subprocess.check_output(["./leasehold", *shlex.split(command)], env={}, text=True)


def openssl(command):
    return subprocess.check_output(["openssl", *command.split()])


def base64url(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def until(what, holds):
    deadline = time.monotonic() + TIMEOUT_S
    while not holds():
        assert time.monotonic() < deadline, f"not within {TIMEOUT_S} s: {what}"
        time.sleep(0.05)


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


def without_fleeting(fields):
    return {name: value for name, value in fields.items() if name not in FLEETING}


def write_json(path, value):
    stored = json.loads(json.dumps(value), object_hook=without_fleeting)
    path.write_text(json.dumps(stored, indent=2, sort_keys=True) + "\n")


class IssuerBehindProxy(http.server.BaseHTTPRequestHandler):
    """Accepts a tunnel as a proxy does, and answers inside it as the issuer."""

    def do_CONNECT(self):
        self.send_response(200)
        self.end_headers()
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain("issuer/node.pem", "issuer/node.key")
        with tls.wrap_socket(self.connection, server_side=True) as tunnel:
            IssuerBehindProxy(tunnel, self.client_address, self.server)

    def do_GET(self):
        # The key is the end of its DER form.
        public = openssl("pkey -in issuer/signing.key -pubout -outform DER")[-ED25519_KEY_BYTES:]
        key = {"kty": "OKP", "crv": "Ed25519", "kid": "first", "x": base64url(public)}
        body = json.dumps({"keys": [key]}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@contextlib.contextmanager
def running_issuer():
    """Gives the URL of the proxy. The private keys are not recorded."""
    leasehold(f"generate certificates issuer --host {ISSUER_HOST}")
    openssl("genpkey -algorithm ed25519 -out issuer/signing.key")
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), IssuerBehindProxy) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def sign_jwt(claims):
    header = {"alg": "EdDSA", "kid": "first"}
    payload = {"iss": ISSUER, "aud": "leasehold", "exp": JWT_EXPIRY_S} | claims
    signed = ".".join(base64url(json.dumps(part).encode()) for part in [header, payload])
    Path("issuer/signed").write_text(signed)
    signature = openssl("pkeyutl -sign -rawin -inkey issuer/signing.key -in issuer/signed")
    return f"{signed}.{base64url(signature)}"


class Node:
    """A node that runs for one `with` block, and then stops in order.

    Its calls carry `secret`, unless they name another. With a proxy, it accepts the issuer's JWTs.
    """

    def __init__(self, data_dir, secret=None, proxy=None, flags=""):
        self.data_dir = Path(data_dir)
        self.secret = secret
        self.address = free_address()
        words = (
            f"./leasehold {SERVE} {ACCESS} --data-dir {data_dir} --listen {self.address} {flags}"
        )
        env = {}
        if proxy:
            words += f" {JWT}"
            env["HTTPS_PROXY"] = proxy
        self.process = subprocess.Popen(words.split(), env=env)

    def __enter__(self):
        with contextlib.ExitStack() as on_failure:
            on_failure.callback(self.process.kill)
            self.command("health --wait 2m")
            on_failure.pop_all()
        return self

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait(TIMEOUT_S)

    def command(self, words, secret_file="admin.secret"):
        return leasehold(f"{words} --server http://{self.address} --credential-file {secret_file}")

    def headers(self, secret=None):
        bearer = f"Bearer {secret or self.secret}"
        return {"Content-Type": "application/json", "Authorization": bearer}

    def open(self, path, body=None, method=None, secret=None):
        data = json.dumps(body).encode() if body else None
        url = f"http://{self.address}{path}"
        request = urllib.request.Request(url, data, self.headers(secret), method=method)
        return HTTP.open(request, timeout=TIMEOUT_S)

    def call(self, path, body=None, **options):
        with self.open(path, body, **options) as answer:
            return json.load(answer)

    def acquire(self, resource, client, secret=None, **more):
        request = {"resource": resource, "client_id": client, "ttl_ms": HOUR_MS, **more}
        return self.call("/v1/acquire-lock", request, secret=secret)["token"]

    def release(self, resource: str, token: int) -> None:
        self.call("/v1/release-lock", {"resource": resource, "token": token})

    def grants(self):
        return self.call("/v1/grants?limit=100")["items"]

    def status(self, node_id=1):
        return next(node for node in self.call("/v1/cluster")["nodes"] if node["id"] == node_id)

    def has_newest_commands(self) -> bool:
        return self.call("/v1/cluster")["command_version"] == COMMAND_VERSION

    def has_issuer_keys(self):
        return any(self.data_dir.glob(ISSUER_KEYS))


def run_job(node: Node, resource: str) -> None:
    token = node.acquire(resource, "a")
    node.release(resource, token)


def make_history(node, count):
    for turn in range(count):
        run_job(node, f"past/{turn % 4}")


def make_reserve(node: Node) -> None:
    """Trims the history, so that only the reserve keeps the grants that have a share of it.

    The limit is raised again, so that the tests' own grants do not cause another trim.
    """
    run_job(node, "payments/quiet")
    run_job(node, "unclaimed")
    make_history(node, SMALL_HISTORY_MAX)
    node.command(f"retention set --max {SMALL_HISTORY_MAX} --delete-history")

    def on_record() -> set[str]:
        return {grant["resource"] for grant in node.grants()}

    until("the history is trimmed", lambda: "unclaimed" not in on_record())
    assert {"once/job", "payments/quiet"} <= on_record()
    node.command(f"retention set --max {HISTORY_MAX}")


def make_locks(node):
    node.acquire("held", "a", request_id="the holder", metadata={"host": "n1"})
    lease = node.call("/v1/leases", {"client_id": "b", "ttl_ms": HOUR_MS})["lease_id"]
    node.call("/v1/acquire-lock", {"resource": "line", "client_id": "b", "lease_id": lease})
    node.acquire("read", "c", mode="shared")
    node.acquire("read", "d", mode="shared")
    token = node.acquire("forced", "e")
    order = {"resource": "forced", "token": token, "reason": "stuck", "when": "now"}
    node.call("/v1/lock/force-release", order)


def presence(node: Node, resource: str) -> list[bool]:
    """Tells for each waiter whether it has a connection."""
    return [waiter["attached"] for waiter in node.call(f"/v1/lock?resource={resource}")["queue"]]


def expect_refusal(node: Node, code: str, resource: str, client: str, **more: object) -> None:
    try:
        node.acquire(resource, client, **more)
    except urllib.error.HTTPError as refusal:
        problem = json.load(refusal)
        assert problem["code"] == code, problem
    else:
        raise AssertionError(f"{client} has got {resource}")


def queue_and_go_away(node: Node, resource: str, client: str, **more: object) -> None:
    """The ticket outlasts the wait, for the claim window."""
    expect_refusal(node, "wait_timeout", resource, client, wait_ms=1, keep_place=True, **more)
    until("the waiter is away", lambda: presence(node, resource) == [False])


def queue_for_a_permit(node):
    queue_and_go_away(node, "pool", "j", request_id="the pool's waiter", **PERMIT)


@contextlib.contextmanager
def present_waiter(node: Node, resource: str, client: str, **more: object):
    """Queues a waiter, and gives the connection on which its answer will arrive."""
    request = {"resource": resource, "client_id": client, "ttl_ms": HOUR_MS, "wait_ms": 60_000}
    ahead = presence(node, resource)
    with contextlib.closing(http.client.HTTPConnection(node.address)) as connection:
        connection.request("POST", "/v1/acquire-lock", json.dumps(request | more), node.headers())
        until("it waits", lambda: presence(node, resource) == [*ahead, True])
        yield connection


def pass_an_absent_waiter(node: Node) -> None:
    """From command version 7 on, a free permit goes to the next waiter that is present."""
    first = node.acquire("stuck", "k", **PERMIT)
    node.acquire("stuck", "l", **PERMIT)
    queue_and_go_away(node, "stuck", "m", request_id="the absent waiter", **PERMIT)
    with present_waiter(node, "stuck", "n", **PERMIT) as waiter:
        node.release("stuck", first)
        assert waiter.getresponse().status == 200
    assert presence(node, "stuck") == [False]


@contextlib.contextmanager
def waiter_that_is_called(node: Node):
    """It waits during the block. Then its turn comes: it is called, and its policy approves it."""
    token = node.acquire("turns/1", "first")
    with present_waiter(node, "turns/1", "second") as waiter:
        yield
        node.release("turns/1", token)
        assert waiter.getresponse().status == 200


def withdraw_requests(node: Node, request_id: str, into: Path) -> None:
    """Withdraws a request that waits, one that holds and one that has not arrived."""
    resource = "withdrawn"
    node.acquire(resource, "holding", request_id=request_id)
    queue_and_go_away(node, resource, "waiting", request_id=request_id)
    acquires = []
    # Each client is named after the state of its request.
    for client in ["waiting", "holding", "unknown"]:
        names = {"resource": resource, "client_id": client, "request_id": request_id}
        assert node.call("/v1/withdraw", names)["was"] == client
        expect_refusal(node, "grant_ended", resource, client, request_id=request_id)
        acquires.append(names | {"ttl_ms": HOUR_MS})
    write_json(into / "withdrawn.json", acquires)


def withdraw_a_burst(node: Node, client: str) -> dict[str, object]:
    """Withdraws many acquires of one client before they arrive, and returns the oldest of them."""
    names = {"resource": "burst", "client_id": client}
    for number in range(BURST_REQUESTS):
        node.call("/v1/withdraw", names | {"request_id": str(number)})
    expect_refusal(node, "grant_ended", "burst", client, request_id="0")
    return names | {"request_id": "0", "ttl_ms": HOUR_MS}


def make_semaphore(node):
    """The newer holder has the lower slot, so the slots do not follow from the tokens."""
    first = node.acquire("pool", "g", **PERMIT)
    node.acquire("pool", "h", **PERMIT)
    node.release("pool", first)
    node.acquire("pool", "i", **PERMIT)
    queue_for_a_permit(node)


def create_credential(node, principal, flags=""):
    words = f"credential create --principal {principal} {CREDENTIALS[principal]} {flags}"
    return node.command(words).strip()


def credential_of(node, secret):
    return node.call("/v1/whoami", secret=secret)["credential"]


def revoke(node, secret):
    node.command(f"credential revoke {credential_of(node, secret)}")


def make_catalog(node):
    """Returns the secrets by principal."""
    node.command("domains set payments --queue-max 9 --share 3 --hold-target 1h")
    node.command(f"retention set --max {HISTORY_MAX}")
    for binding in BINDINGS:
        node.command(f"policy bind {binding}")
    node.command("credential create --role client --scope jobs/ --jwt-subject job-runner")
    node.command("credential create --role viewer --certificate-name monitor.example")
    secrets = {principal: create_credential(node, principal) for principal in CREDENTIALS}
    revoke(node, secrets["revoked"])
    Path("operator.secret").write_text(secrets["site-operator"])
    node.command(f"policy bind {OPERATORS_BINDING}", secret_file="operator.secret")
    return secrets


def make_hold_target(node: Node) -> None:
    """It follows `make_reserve`, because a configured domain takes a share of the reserve."""
    node.command("domains set orders --hold-target 800ms")


def make_jwt_rule(node):
    node.command("credential create --role client --scope payments/ --claim groups=payments")
    node.command("credential sign-out jwt:pod-7")
    until("it has the issuer's keys", node.has_issuer_keys)
    until("it is closed", lambda: node.call("/v1/cluster")["access"]["closed"])
    log = node.data_dir / "log.wal"
    until("it records its first issuer", lambda: b"access/first-issuer" in log.read_bytes())


def crash_with_a_waiter(node):
    """The waiter's ticket stays in the queue only if the node does not see it leave."""
    with present_waiter(node, "line", "f", request_id="the waiter"):
        node.process.kill()
        node.process.wait()


def stand_still(node: Node) -> None:
    node.process.send_signal(signal.SIGSTOP)
    time.sleep(OUTAGE_S)
    node.process.send_signal(signal.SIGCONT)

    def is_listed() -> bool:
        outages = node.call(f"/v1/journal?window_ms={HOUR_MS}&kind=outage")["entries"]
        return any(outage.get("reason") == "standstill" for outage in outages)

    until("the journal has the standstill", is_listed)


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
    answers = {path: node.call(path) for path in CATALOG_ROUTES}
    write_json(into / "catalog.json", answers)
    write_json(into / "secrets.json", secrets)


def record_cases(into: Path) -> None:
    """The release itself must pass them."""
    write_json(into / "bindings-cases.json", BINDING_CASES)
    write_json(into / "ttl-limits-cases.json", TTL_LIMITS_CASES)
    leasehold(f"policy test {into}/bindings.toml --cases {into}/bindings-cases.json --enforce")
    leasehold(f"policy test ttl-limits --cases {into}/ttl-limits-cases.json")


def make_refusals(node: Node) -> None:
    expect_refusal(node, "held", "held", "refused")
    expect_refusal(node, "wait_timeout", "held", "impatient", wait_ms=1)
    expect_refusal(node, "policy_denied", "changes/1", "careless")


def make_failed_accesses(node: Node, secrets: dict[str, str]) -> None:
    expect_refusal(node, "unauthenticated", "held", "stranger", secret=secrets["revoked"])
    expect_refusal(node, "forbidden", "held", "viewer", secret=secrets["prometheus"])
    expect_refusal(node, "forbidden", "held", "worker", secret=secrets["payment-worker"])


def last_hour(node: Node) -> str:
    hour = node.call(f"/v1/journal?window_ms={HOUR_MS}")
    return f"from={hour['from']}&to={hour['to']}"


def record_joining(leader: Node, node_id: int, into: Path) -> None:
    """A member's journal begins at its start, so it may lack the changes of earlier members."""
    route = f"/v1/journal?{last_hour(leader)}&kind=member"
    actions = [action for action in leader.call(route)["actions"] if action["node"] == node_id]
    assert actions
    write_json(into / "actions.json", {route: {"actions": actions}})


def record_journal(node: Node, into: Path) -> None:
    """The node's stop is yet to come, so the route leaves out that kind."""
    period = last_hour(node)
    route = f"/v1/journal?{period}&kind=start,binding,refusal,timeout,denial"
    journal = node.call(route)
    answers = {route: {"entries": journal["entries"], "counts": journal["counts"]}}
    route = f"/v1/journal?{period}&kind=action,access"
    answers[route] = {"actions": node.call(route)["actions"]}
    route = f"/v1/performance?{period}"
    timings = node.call(route)
    answers[route] = {name: {"total": timings[name]["total"]} for name in ["acquire", "hold"]}
    route = f"/v1/refusals?{period}"
    answers[route] = {"domains": node.call(route)["domains"]}
    route = f"/v1/verdicts?{period}"
    answers[route] = {"bindings": node.call(route)["bindings"]}
    write_json(into / "journal.json", answers)
    counts = {path: node.call(path)["activity"]["verdicts"] for path in COUNTED_BINDINGS}
    write_json(into / "verdicts.json", counts)
    route = f"/v1/journal?{period}&kind=outage,crash"
    journal = node.call(route)
    write_json(into / "outages.json", {route: {"entries": journal["entries"], "to": journal["to"]}})


def make_verdicts(node: Node) -> None:
    """Gives the journal verdicts of an enforced binding, and of a binding in shadow mode."""
    token = node.acquire("changes/2", "careful", metadata={"ticket": "12"})
    node.release("changes/2", token)
    run_job(node, "reports/1")


def copy_data(data_dir, into):
    for name in DATA_FILES:
        shutil.copyfile(Path(data_dir, name), into / name)
    (keys,) = Path(data_dir).glob(ISSUER_KEYS)
    shutil.copyfile(keys, into / keys.name)
    (into / "recorded-at").write_text(f"{int(time.time())}\n")


def record_single(proxy, into):
    """Returns the secrets by principal, and the JWTs."""
    # It has no issuer yet, so the next start records which one the subject's credential gets.
    with Node("single") as node:
        secrets = make_catalog(node)
    secrets |= {name: sign_jwt(claims) for name, claims in JWT_CLAIMS.items()}
    with Node("single", secrets["deputy"], proxy) as node:
        until("it uses the newest commands", node.has_newest_commands)
        make_jwt_rule(node)
        run_job(node, "once/job")
        make_reserve(node)
        make_hold_target(node)
        node.acquire("payments/held", "worker", secret=secrets["payment-worker"])
        make_locks(node)
        make_semaphore(node)
        queue_and_go_away(node, "read", "writer", request_id="the absent writer")
        with waiter_that_is_called(node):
            withdraw_requests(node, "withdrawn from the single node", into)
        write_json(into / "remembered.json", [withdraw_a_burst(node, "busy")])
        make_history(node, BACKUP_GRANTS - len(node.grants()))
        record_catalog(node, secrets, into)
        (into / "bindings.toml").write_text(node.command("policy export"))
        record_cases(into)
        node.command("backup backup")
        crash_with_a_waiter(node)
    time.sleep(OUTAGE_S)
    with Node("single", secrets["deputy"], proxy) as node:
        stand_still(node)
        # A crash loses the journal's last seconds, so these come after it.
        make_history(node, 1)
        make_refusals(node)
        make_verdicts(node)
        make_failed_accesses(node, secrets)
        record_journal(node, into)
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


def describe_locks(node):
    """Returns a line for each grant by its token, and one for each waiter of a semaphore."""
    held = {}
    for grant in node.grants():
        if grant["state"] != "live":
            continue
        line = f"held {grant['resource']} {grant['token']}"
        if "slot" in grant:
            line += f", slot {grant['slot']} of {grant['permits']}"
        held[grant["token"]] = line
    waiting = [
        f"waits for {resource}, permits {waiter['permits']}"
        for resource in SEMAPHORES
        for waiter in node.call(f"/v1/lock?resource={resource}")["queue"]
    ]
    return held, waiting


def describe_table(status, locks, ended):
    held, waiting = locks
    return [
        f"at {status['applied_index']}",
        f"revision {status['revision']}, token {max(held)}",
        *(held[token] for token in sorted(held)),
        *waiting,
        "closed",
        f"ended {ended}",
    ]


def record_member(secrets, proxy, into):
    """Records node 2 of three, with credentials, bindings and permits in its snapshot and its log.

    A node that takes a snapshot itself has a log above 1 MiB. So this one joins a restored node,
    which must send it a snapshot.
    """
    leasehold(f"restore backup --data-dir node1 --token-floor {MEMBER_TOKEN_FLOOR} --no-wait")
    leasehold("generate cluster-key cluster.key")
    peer = free_address()
    with contextlib.ExitStack() as running:

        def start(node_id, flags):
            flags += f" --node-id {node_id} --cluster-key-file cluster.key"
            return running.enter_context(Node(f"node{node_id}", secrets["deputy"], proxy, flags))

        leader = start(1, f"--peer-listen {peer}")
        until("it uses the newest commands", leader.has_newest_commands)
        # The domain returns in the log. The snapshot has the hold target of `payments`.
        leader.command("domains reset orders")
        in_snapshot = withdraw_a_burst(leader, "busy in the snapshot")
        leader.acquire("held/before", "a")
        leader.acquire("pool", "g", **PERMIT)
        withdraw_requests(leader, "withdrawn from the cluster", into)
        # So the snapshot has the waiter, and the log has its call.
        with waiter_that_is_called(leader):
            locks_before = describe_locks(leader)
            snapshot = force_snapshot(leader)
        # Node 2 joins last and so stops first, before an election can add to its log.
        for node_id in [3, 2]:
            member = start(node_id, f"--peer-listen {free_address()} --join {peer}")
            leader.command(f"cluster promote {node_id} --wait 2m")
            until("it has the issuer's keys", member.has_issuer_keys)

        # A replacement keeps the secret.
        viewer = credential_of(leader, secrets["prometheus"])
        create_credential(leader, "prometheus", f"--replace {viewer}")
        revoke(leader, secrets["payment-worker"])
        rotated = {
            "revoked": secrets["payment-worker"],
            "payment-worker": create_credential(leader, "payment-worker"),
        }
        leader.command("policy bind trial --set max_ttl_ms=5m")
        # The cluster's id says that tokens jump, and the catalog overrules it.
        leader.command("cluster token-jump off --reason 'a column is too narrow'")
        leader.acquire("pool", "h", **PERMIT)
        queue_for_a_permit(leader)
        pass_an_absent_waiter(leader)
        # No grant may end after this, or node 2 could trim otherwise than the leader.
        make_reserve(leader)
        make_hold_target(leader)
        in_log = withdraw_a_burst(leader, "busy in the log")
        write_json(into / "remembered.json", [in_snapshot, in_log])
        leader.acquire("held/after", "a")
        locks = describe_locks(leader)
        end = leader.status()
        last = end["applied_index"]
        until("node 2 has caught up", lambda: leader.status(2)["applied_index"] == last)
        record_catalog(leader, secrets | rotated, into)
        record_joining(leader, 2, into)
        grants = leader.grants()

    ended = sorted(grant["token"] for grant in grants if grant["state"] == "ended")
    lines = [
        "voters [1]",
        *describe_table(snapshot, locks_before, ended),
        f"log {snapshot['applied_index'] + 1} to {last}",
        *describe_table(end, locks, ended),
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
        with running_issuer() as proxy:
            secrets = record_single(proxy, single)
            record_member(secrets, proxy, member)
        data_format = (single / "format").read_text().split()[-1]
        for recorded in [single, member]:
            shutil.copytree(recorded, GOLDEN / f"{data_format}-{recorded.name}-{commit}")


if __name__ == "__main__":
    main()
