"""Adjusts generated cases to the rules that JSON Schema cannot express, and shortens waits.

A valid case is changed to fit byte limits, settings and dependent fields. An invalid case keeps
its defect. Every second valid case gets a real grant, lease, policy or binding, because
invented ids never reach the successful responses.
"""

import itertools
import json
import os
import re
from pathlib import Path
from typing import Any

import requests
import schemathesis
from schemathesis import GenerationMode

# No request waits longer, or the run never ends.
WAIT_MS_MAX = 5
# A shorter timeout may expire, which is correct but checks nothing.
TIMEOUT_MS_MIN = 20_000
# The defaults of the settings.
TTL_MS = (500, 86_400_000)
# The schema starts at 0, which removes the target.
HOLD_TARGET_MS_MIN = 50

NAME_BYTES = {
    "resource": 512,
    "prefix": 512,
    "client_id": 256,
    "request_id": 128,
    "domain": 512,
    "reason": 512,
    "period": 64,
}
METADATA_BYTES = 4096
SETTINGS_KEYS = 32
SETTINGS_BYTES = 4096
OF_A_PERIOD = ("/journal", "/performance", "/refusals", "/stale-holders", "/verdicts")
POLICY = (Path(__file__).parents[3] / "plugins/builtin/built/ttl-limits.wasm").read_bytes()

schemathesis.serializer.alias("application/wasm", "application/octet-stream")


def is_count(value):
    return isinstance(value, int) and not isinstance(value, bool)


def cut(text, bytes_max):
    """As many characters as fit."""
    return text.encode()[:bytes_max].decode(errors="ignore")


def fit_text(value: object) -> object:
    """Names cannot have these control characters, but PHP would misread a pattern that said so."""
    return re.sub(r"[\x80-\x9f]", "x", value) if isinstance(value, str) else value


def fit_metadata(pairs):
    room = METADATA_BYTES
    kept = {}
    for name, value in pairs.items():
        room -= len(name.encode()) + len(value.encode())
        if room < 0:
            break
        kept[name] = value
    return kept


def fit_field(name, value):
    value = fit_text(value)
    if isinstance(value, float) and value.is_integer():
        # The schema's integers include 1e15, which the service does not take for exact.
        value = int(value)
    if isinstance(value, str) and name in NAME_BYTES:
        return cut(value, NAME_BYTES[name])
    if is_count(value) and name in ("ttl_ms", "claim_ms"):
        low = TTL_MS[0] if name == "ttl_ms" else 1
        return min(max(value, low), TTL_MS[1])
    if is_count(value) and name == "hold_target_ms" and value != 0:
        return max(value, HOLD_TARGET_MS_MIN)
    if name == "metadata" and isinstance(value, dict):
        return fit_metadata(value)
    if name == "pattern" and isinstance(value, str):
        # One star is valid wherever it stands.
        before, star, after = cut(value, NAME_BYTES["resource"]).partition("*")
        pattern = before + star + after.replace("*", "")
        # The service refuses control characters, and what looks like a slip: spaces around the
        # pattern, a byte order mark, a last slash.
        return re.sub(r"[\x00-\x1f\x7f]|\A\s|\ufeff|[\s/]\Z", "x", pattern)
    if name == "settings" and isinstance(value, dict):
        fits = len(value) <= SETTINGS_KEYS and len(json.dumps(value)) <= SETTINGS_BYTES
        return fit(value) if fits else {}
    return fit(value)


def fit(value):
    if isinstance(value, dict):
        return {name: fit_field(name, inner) for name, inner in value.items()}
    if isinstance(value, list):
        return [fit(inner) for inner in value]
    return fit_text(value)


def spoil(value: object) -> object:
    """Keeps a defect from being a value that the service reads beyond the schema.

    Those are `null`, `[]`, and a count that only an unsigned integer of 64 bits can hold.
    """
    if value is None or value == []:
        return [None]
    if is_count(value) and value >= 2**63:
        return max(value, 2**64)
    if isinstance(value, dict):
        return {name: spoil(inner) for name, inner in value.items()}
    if isinstance(value, list):
        return [spoil(inner) for inner in value]
    return value


def fit_credential(body, turn):
    """Leaves one proof, and gives it the names and scopes that a person would."""
    names = {"principal": "somebody", "sha256": f"{turn:064x}"}
    names |= {"jwt_subject": f"job-{turn}", "certificate_name": f"host-{turn}"}
    names |= {"replace": "cred-0", "claims": []}
    body.update({key: name for key, name in names.items() if key in body})
    # Only the node's settings say which issuers there are, and this one has none.
    body.pop("issuer", None)
    proofs = [key for key in ("jwt_subject", "certificate_name", "sha256") if key in body]
    for proof in proofs[1:]:
        del body[proof]
    has_scope = body["role"] != "admin" and body.get("scopes")
    for key in {"scopes", "read_scopes"} & body.keys():
        body[key] = [f"team-{number}/" for number in range(len(body[key])) if has_scope]


def fit_job(body: dict[str, Any], headers: dict[str, str]) -> None:
    """A run is a plain try that is due after 1970, and an exit code needs an outcome."""
    if "job" in body:
        for name in ("wait_ms", "mode", "permits", "claim_ms", "lease_id"):
            body.pop(name, None)
        body.setdefault("ttl_ms", 60_000)
        if "due_at" in body["job"]:
            body["job"]["due_at"] = max(body["job"]["due_at"][:4], "2020") + "-03-01T00:00:00Z"
    if "exit_code" in body or "Work-Exit-Code" in headers:
        body.setdefault("outcome", "failed")


def fit_batch(body: dict[str, Any]) -> None:
    """Only an independent batch takes waits and timeouts."""
    for operation in body["operations"]:
        fit_job(operation, headers={})
        if operation.keys() & {"wait_ms", "keep_place", "shed_early", "timeout_ms"}:
            body["independent"] = True


def spoil_batch(body: object) -> None:
    """Makes an invalid operation fail the request. An independent batch would answer 200."""
    if isinstance(body, dict) and body.get("independent") is True:
        body["independent"] = False


def shorten_wait(body):
    wait = body.get("wait_ms")
    if is_count(wait) and WAIT_MS_MAX < wait <= 60_000:
        body["wait_ms"] = WAIT_MS_MAX


def lengthen_timeout(headers):
    timeout = str(headers.get("Leasehold-Timeout-Ms", ""))
    if timeout.isascii() and timeout.isdigit() and 0 < int(timeout) < TIMEOUT_MS_MIN:
        headers["Leasehold-Timeout-Ms"] = str(TIMEOUT_MS_MIN)


def fit_headers(headers, body):
    # Opaque: only an id from a stream is valid.
    headers.pop("Last-Event-ID", None)
    if "If-Match" in headers:
        headers["If-Match"] = '"1"'
        headers.pop("If-None-Match", None)
    if "If-None-Match" in headers:
        headers["If-None-Match"] = "*"
    if headers.get("Idempotency-Key") == '""':
        # The quotes are not part of the key, so this one is empty.
        headers["Idempotency-Key"] = '"a"'
    if "Idempotency-Key" in headers and isinstance(body, dict):
        # Both are the same thing, and must agree.
        body.pop("request_id", None)


def fit_period(query):
    """A period replaces the window, begins in the past, and ends after its start."""
    if "from" in query or "to" in query:
        query.pop("window_ms", None)
        query["from"] = "2020-02-29T23:59:59.999Z"
    if "to" in query:
        query["to"] = max(str(query["to"]), "2020-03-02T00:00:00Z")


def fit_query(path, query):
    if path.endswith("/why") and "request_id" not in query:
        # The route needs client_id or request_id.
        query.setdefault("client_id", "somebody")
    if path == "/v1/leases/{id}" and "reason" in query:
        # A revocation must be confirmed.
        query["now"] = "true"
    if path == "/v1/jobs" and "resource" in query:
        query.pop("prefix", None)
    # Opaque: only one from a page is valid.
    query.pop("cursor", None)
    if "token" in query:
        # A token has one client and one lock, so a filter for several is a mistake beside it.
        query.pop("client_id", None)
        query.pop("prefix", None)
    if "at" in query or "token" in query:
        # A period, or an outcome, is another question.
        for name in ("from", "to", "how"):
            query.pop(name, None)
    if path.endswith(("/grants", "/audit")):
        for name in ("at", "from", "to"):
            if not "1971" <= str(query.get(name, "2000"))[:4] <= "2025":
                # Only the past is known.
                query[name] = "2020-02-29T23:59:59.999Z"
        if "from" in query and "to" in query:
            query["to"] = query["from"]
    if path.endswith(OF_A_PERIOD):
        fit_period(query)
    for name, bytes_max in NAME_BYTES.items():
        if isinstance(query.get(name), str):
            query[name] = cut(query[name], bytes_max)


SERVICE = os.environ["LEASEHOLD_URL"]
session = requests.Session()
session.headers["Authorization"] = f"Bearer {os.environ['LEASEHOLD_CREDENTIAL']}"
turns = itertools.count()
orders = itertools.count()

OF_A_GRANT = ("renew-lock", "release-lock", "force-release", "fence/check")


def create(path, body):
    """Posts and returns the body, or None after a refusal."""
    answer = session.post(f"{SERVICE}{path}", json=body, timeout=30)
    return answer.json() if answer.ok else None


def make_lease(client):
    lease = create("/v1/leases", {"client_id": client, "ttl_ms": 60_000})
    return lease and lease["lease_id"]


def make_binding():
    """Uploads the policy `real` and makes a new revision of the binding `real`."""
    uploaded = session.post(f"{SERVICE}/v1/policies/real/versions", data=POLICY, timeout=60)
    uploaded.raise_for_status()
    # The bindings of earlier cases would add up to a limit.
    for other in session.get(f"{SERVICE}/v1/bindings", timeout=30).json()["items"]:
        if other["name"] != "real":
            url = f"{SERVICE}/v1/bindings/{other['name']}"
            session.delete(url, headers={"If-Match": "*"}, timeout=30).raise_for_status()
    url = f"{SERVICE}/v1/bindings/real"
    condition = "If-Match" if session.get(url, timeout=30).ok else "If-None-Match"
    body = {"pattern": "real/**", "except": [], "policy": "real", "order": next(orders)}
    bound = session.put(url, json=body, headers={condition: "*"}, timeout=30)
    assert bound.ok, bound.text
    return bound.json()


def use_binding(case, body):
    """Aims a case at a policy and a binding that exist."""
    real = {"name": "real", "binding": "real", "policy": "real", "settings": {}}
    real["version"] = make_binding()["version"]
    for part in (case.path_parameters, body):
        part.update({key: value for key, value in real.items() if key in part})
    if case.path.startswith("/v1/bindings") and case.method != "GET":
        case.headers["If-Match"] = "*"
        case.headers.pop("If-None-Match", None)


def make_real(case, turn):
    """Replaces invented ids with a live grant, a live lease or a free lock."""
    body = case.body if isinstance(case.body, dict) else {}
    client = body.get("client_id") or case.query.get("client_id") or "somebody"
    if case.path.endswith(("acquire-lock", *OF_A_GRANT)):
        body["resource"] = f"{cut(body['resource'], 400)}/{turn}"
    if case.path.endswith("acquire-lock"):
        body.pop("request_id", None)
        case.headers.pop("Idempotency-Key", None)
        if "lease_id" in body:
            body["lease_id"] = make_lease(client) or body["lease_id"]
    if case.path.endswith(OF_A_GRANT):
        asked = {"resource": body["resource"], "client_id": client, "ttl_ms": 60_000}
        grant = create("/v1/acquire-lock", asked)
        body["token"] = grant["token"] if grant else body["token"]
    if "name" in case.path_parameters:
        use_binding(case, body)
    if "id" in case.path_parameters:
        case.path_parameters["id"] = make_lease(client) or case.path_parameters["id"]


@schemathesis.hook
def before_call(context, case, kwargs):
    if case.meta is not None and case.meta.generation.mode == GenerationMode.POSITIVE:
        if isinstance(case.body, (dict, list)):
            case.body = fit(case.body)
        for part in (case.headers, case.query):
            part.update({name: fit_text(value) for name, value in part.items()})
        fit_headers(case.headers, case.body)
        fit_query(case.path, case.query)
        turn = next(turns)
        if isinstance(case.body, dict) and case.body.get("except"):
            # An exception lies within the pattern.
            case.body["pattern"] = "some/**"
            case.body["except"] = [f"some/{number}" for number, _ in enumerate(case.body["except"])]
        if case.path.endswith("/credentials") and case.method == "POST":
            fit_credential(case.body, turn)
        if case.path.endswith(("acquire-lock", "release-lock")):
            fit_job(case.body, case.headers)
        if case.path.endswith("/batch"):
            fit_batch(case.body)
        if case.path.endswith("/retention") and case.method == "POST":
            # A limit below the current one needs this confirmation.
            case.body["delete_history"] = True
        if turn % 2:
            make_real(case, turn)
            if case.path.endswith("/versions"):
                # As the body of the case, bytes would be checked against the schema of a string.
                kwargs["data"] = POLICY
    else:
        case.body = spoil(case.body)
        if case.path.endswith("/batch"):
            spoil_batch(case.body)
    lengthen_timeout(case.headers)
    if case.path.endswith("/watch"):
        # An accepted watch never ends, so force a refusal with two filters.
        case.query.setdefault("resource", "a")
        case.query.setdefault("prefix", "a")
    if isinstance(case.body, dict):
        shorten_wait(case.body)
