"""Checks the served OpenAPI document against the running service.

    tests/suites/openapi/run [--binary PATH] [--cases N] [--seed 1] [--only PART]

The part `client` drives the service with a generated Python client. Then `schemathesis` sends valid
and invalid requests to every operation and checks each response: --cases random ones, and if
LEASEHOLD_FULL is set also all boundary cases. Generating cases is CPU-bound Python, so the
operations are split between one process per core, each with its own server.

With LEASEHOLD_FULL, the part `languages` also generates and runs clients in Java, Go, Ruby and PHP.
"""

import argparse
import concurrent.futures
import contextlib
import json
import os
import secrets
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

import generated
from local_node import LocalNode

HERE = Path(__file__).parent
TOOLS = Path(sys.executable).parent
IS_FULL = "LEASEHOLD_FULL" in os.environ
# The short form reaches every operation. The boundary cases alone are some thousands.
CASES = 1000 if IS_FULL else 5
PHASES = "coverage,fuzzing" if IS_FULL else "fuzzing"


@contextlib.contextmanager
def running(binary, admin=None):
    """Runs a server for the block and yields its URL. With an admin's secret, it asks for one."""
    with tempfile.TemporaryDirectory(prefix="leasehold-openapi-") as home:
        flags = []
        if admin:
            Path(home, "admin").write_text(admin)
            flags = ["--auth", "required", "--admin-credential-file", f"{home}/admin"]
        with contextlib.closing(LocalNode(binary, Path(home, "data"), *flags)) as node:
            yield node.wait_until_ready()
            node.assert_running()
            panics = [line for line in node.log.read_text().splitlines() if "panicked" in line]
            assert not panics, f"a handler panicked: {panics[0]}"


def tool(name, *arguments, **options):
    """Runs a tool of this environment; the generator looks for a formatter on the path."""
    path = f"{TOOLS}{os.pathsep}{os.environ['PATH']}"
    environment = {**os.environ, "PATH": path, **options.pop("env", {})}
    return subprocess.run([TOOLS / name, *arguments], env=environment, **options)


def document(url):
    with urllib.request.urlopen(f"{url}/v1/openapi.json", timeout=30) as answer:
        return json.load(answer)


def client(options):
    """Generates a client and runs the tests that use it."""
    with running(options.binary) as url, tempfile.TemporaryDirectory() as home:
        source = Path(home, "openapi.json")
        source.write_text(json.dumps(document(url)))
        made = tool(
            "openapi-python-client",
            "generate",
            "--path",
            source,
            "--output-path",
            f"{home}/out",
            "--meta",
            "none",
            "--config",
            HERE / "generator.yml",
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        # The generator skips what it cannot parse, and still exits with 0.
        if made.returncode != 0 or "Unable" in made.stdout or "WARNING parsing" in made.stdout:
            print(made.stdout)
            return False
        Path(home, "out").rename(Path(home, "leasehold_client"))
        done = tool(
            "pytest",
            "-q",
            "-p",
            "no:cacheprovider",
            HERE / "client_test.py",
            env={"PYTHONPATH": home, "LEASEHOLD_URL": url, "PYTHONDONTWRITEBYTECODE": "1"},
        )
        return done.returncode == 0


def weight(operation):
    """Estimates the cost of generating a case."""
    return 2 * len(operation.get("parameters", [])) + (12 if "requestBody" in operation else 1)


def deal(described, hands):
    """Splits the operations evenly. Those with the same first path segment share a server."""
    families = {}
    for path, methods in described["paths"].items():
        family = path.removeprefix("/v1").split("/")[1]
        for operation in methods.values():
            ids, load = families.get(family, ([], 0))
            families[family] = (ids + [operation["operationId"]], load + weight(operation))
    dealt = [([], 0) for _ in range(hands)]
    for ids, load in sorted(families.values(), key=lambda one: -one[1]):
        least = min(range(hands), key=lambda hand: dealt[hand][1])
        dealt[least] = (dealt[least][0] + ids, dealt[least][1] + load)
    return [ids for ids, _ in dealt if ids]


def fuzz(options, ids):
    """Runs the cases of some operations; true if nothing was found."""
    start, admin = time.monotonic(), secrets.token_hex()
    with running(options.binary, admin) as url:
        for_hooks = {"PYTHONPATH": str(HERE), "LEASEHOLD_URL": url, "LEASEHOLD_CREDENTIAL": admin}
        chosen = [part for one in ids for part in ("--include-operation-id", one)]
        done = tool(
            "schemathesis",
            "--config-file",
            HERE / "schemathesis.toml",
            "run",
            f"{url}/v1/openapi.json",
            "--seed",
            str(options.seed),
            "--max-examples",
            str(options.cases),
            "--phases",
            PHASES,
            "--workers",
            "1",
            "--no-color",
            "--header",
            f"Authorization: Bearer {admin}",
            *chosen,
            env={"SCHEMATHESIS_HOOKS": "hooks", **for_hooks},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            cwd=options.scratch,
        )
    seconds = time.monotonic() - start
    lines = done.stdout.splitlines()
    cases = [line.strip() for line in lines if " generated, " in line]
    print(f"{len(ids)} operations, {seconds:.0f} s: {'; '.join(cases)}", flush=True)
    if done.returncode != 0:
        print(done.stdout, flush=True)
    return done.returncode == 0


def schemathesis(options):
    print(f"seed {options.seed}, {options.cases} cases an operation", flush=True)
    with running(options.binary) as url:
        hands = deal(document(url), os.cpu_count() or 1)
    with (
        tempfile.TemporaryDirectory() as options.scratch,
        concurrent.futures.ThreadPoolExecutor(len(hands)) as pool,
    ):
        return all(list(pool.map(lambda ids: fuzz(options, ids), hands)))


def languages(options: argparse.Namespace) -> bool:
    return generated.check(options.binary)


def main():
    parts = {"client": client, "schemathesis": schemathesis, "languages": languages}
    of_tier = list(parts) if IS_FULL else ["client", "schemathesis"]
    parser = argparse.ArgumentParser()
    parser.add_argument("--binary", required=True)
    parser.add_argument("--cases", type=int, default=CASES)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--only", choices=parts)
    options = parser.parse_args()
    chosen = [options.only] if options.only else of_tier
    outcomes = [parts[name](options) for name in chosen]
    sys.exit(0 if all(outcomes) else 1)


if __name__ == "__main__":
    main()
