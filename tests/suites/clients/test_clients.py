"""The packages, the example workers and the runner itself. `run` builds them first."""

import contextlib
import http.server
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from local_postgres import local_postgres
from rig import TIMEOUT_S, TOP, full_tier_only, get, run, start, until

BINARY, BUILT = os.environ["BINARY"], Path(os.environ["BUILT"])
CLIENTS = TOP / "plugins/clients"
(JAR,) = BUILT.glob("*.jar")
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-cp"]
PYTHON = {"PYTHONPATH": str(CLIENTS / "python"), "PYTHONDONTWRITEBYTECODE": "1"}
FENCE = 7080
STORAGE = 8080


class Storage(http.server.BaseHTTPRequestHandler):
    balance = b"0"

    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", str(len(self.balance)))
        self.end_headers()
        self.wfile.write(self.balance)

    def do_PUT(self):
        Storage.balance = self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()

    def log_message(self, *_):
        pass


class Relay:
    """A slow network: it holds a write back until `go` is set, and notes the answers."""

    def __init__(self, port, write):
        self.listener, self.answers = socket.create_server(("127.0.0.1", 0)), b""
        self.port, self.holds, self.go = (
            self.listener.getsockname()[1],
            threading.Event(),
            threading.Event(),
        )
        threading.Thread(target=self.accept, args=(port, write), daemon=True).start()

    def accept(self, port, write):
        with contextlib.suppress(OSError):
            while near := self.listener.accept()[0]:
                far = socket.create_connection(("127.0.0.1", port))
                for ends in [(near, far, write), (far, near, None)]:
                    threading.Thread(target=self.pump, args=ends, daemon=True).start()

    def pump(self, source, target, write):
        with contextlib.suppress(OSError), source:
            while data := source.recv(65536):
                if write and write in data:
                    self.holds.set()
                    self.go.wait()
                self.answers += b"" if write else data
                target.sendall(data)


def setUpModule():
    global HOME
    HOME = Path(
        unittest.enterModuleContext(tempfile.TemporaryDirectory(ignore_cleanup_errors=True))
    )
    storage = http.server.ThreadingHTTPServer(("127.0.0.1", STORAGE), Storage)
    threading.Thread(target=storage.serve_forever, daemon=True).start()
    serve(BINARY, "serve", "--data-dir", HOME / "data", "--propose-delay-max-ms", "1h")
    run(BINARY, "health", "--wait", "1m")


def serve(*words):
    process = start(HOME / "log", *words)
    unittest.addModuleCleanup(lambda: (process.kill(), process.wait()))


@full_tier_only
class Workers(unittest.TestCase):
    def stop_past_the_ttl(self, command, url, port, write, refusal):
        """Returns what the second worker prints. Then both payments are repeated."""
        relay = Relay(port, write)
        self.addCleanup(relay.listener.close)
        first = subprocess.Popen(
            [*command, url.format(relay.port), "100"],
            env=os.environ | PYTHON | {"PAYMENT_ID": "first"},
            stderr=subprocess.DEVNULL,
        )
        self.assertTrue(relay.holds.wait(TIMEOUT_S))
        first.send_signal(signal.SIGSTOP)
        second = [*command, url.format(port), "10"]
        env = PYTHON | {"PAYMENT_ID": "second"}
        said = run(*second, env=env)
        relay.go.set()
        until("the fence refuses the late write", lambda: refusal in relay.answers)
        first.send_signal(signal.SIGCONT)
        self.assertNotEqual(first.wait(TIMEOUT_S), 0)
        run(*command, url.format(port), "100", env=PYTHON | {"PAYMENT_ID": "first"})
        run(*second, env=env)
        return said

    def test_python_notices_a_fork_that_runs_no_hooks(self):
        said = run(sys.executable, TOP / "tests/suites/clients/forked_worker.py", env=PYTHON)
        self.assertEqual(said, "inherited: lost\nown outlives its TTL: True\n")

    def test_the_fence_proxy_refuses_the_late_write_of_each(self):
        upstream = f"http://127.0.0.1:{STORAGE}"
        serve(BINARY, "fence-proxy", "--upstream", upstream, "--data-dir", HOME / "fence")
        until("the proxy serves", lambda: get(f"http://127.0.0.1:{FENCE}/")[0] == 200)
        for command in [
            [*JAVA, f"{JAR}:{BUILT}", "Pay"],
            [sys.executable, CLIENTS / "python/examples/pay.py"],
            [BUILT / "pay"],
            ["node", CLIENTS / "node/examples/pay.js"],
        ]:
            with self.subTest(command):
                Storage.balance = b"0"
                said = self.stop_past_the_ttl(
                    command, "http://127.0.0.1:{}", FENCE, b"PUT ", b"stale_token"
                )
                self.assertEqual(said.split(": ")[1], "balance 10\n")
                self.assertEqual(Storage.balance.split(), [b"110", b"second", b"first"])

    def test_postgresql_refuses_the_late_write_over_jdbc(self):
        db = self.enterContext(local_postgres(BINARY))
        db.sql("CREATE TABLE account AS SELECT 42 AS id, 0::bigint AS balance")
        db.sql("CREATE TABLE payment (id text PRIMARY KEY)")
        command = [*JAVA, f"{JAR}:{BUILT}:/usr/share/java/postgresql.jar", "Pay"]
        jdbc = "jdbc:postgresql://127.0.0.1:{}/postgres?user=postgres&sslmode=disable"
        self.stop_past_the_ttl(command, jdbc, db.port, b"UPDATE", b"LH001")
        self.assertEqual(db.sql("SELECT balance FROM account"), "110")


class Packages(unittest.TestCase):
    """Each goes into an empty project, in which the example of its README runs."""

    def project(self, client, language, name):
        (HOME / client).mkdir()
        example = re.search(
            rf"(?s)```{language}\n(.*?)```", (CLIENTS / client / "README.md").read_text()
        )
        (HOME / client / name).write_text(example[1])
        return lambda *words, **env: run(*words, cwd=HOME / client, env=env)

    def assert_it_writes(self, said):
        self.assertRegex(said, r"^writing with token \d+\n")

    def test_java(self):
        self.assert_it_writes(self.project("java", "java", "Main.java")(*JAVA, JAR, "Main.java"))

    def test_python(self):
        there = self.project("python", "python", "main.py")
        there(sys.executable, "-m", "venv", "--without-pip", "venv")
        pip = [TOP / "target/tools/lint/bin/pip", "--python", "venv", "install", "--no-index"]
        there(*pip, *BUILT.glob("*.whl"))
        self.assert_it_writes(there("venv/bin/python", "main.py"))

    def test_node(self):
        there = self.project("node", "js", "main.mjs")
        (HOME / "node/package.json").write_text('{"type": "module"}')
        there("npm", "install", "--offline", "--no-audit", *BUILT.glob("*.tgz"))
        self.assert_it_writes(there("node", "main.mjs"))

    def test_go(self):
        there = self.project("go", "go", "main.go")
        env = {
            "GIT_CONFIG_GLOBAL": str(HOME / "gitconfig"),
            "GOMODCACHE": str(HOME / "modules"),
            "GOFLAGS": "-modcacherw",
            "CGO_ENABLED": "0",
            "GIT_ALLOW_PROTOCOL": "https:file",
            "URL": f"file://{TOP}",
        }
        there("go", "mod", "init", "project", **env)
        script = re.search(r"(?s)```sh\n(.*?)```", (CLIENTS / "go/README.md").read_text())[1]
        there("sh", "-ec", script.replace("@main", "@HEAD"), **env)
        self.assert_it_writes(there("go", "run", ".", **env))
        self.assertFalse((HOME / "gitconfig").exists(), "it has changed the global git settings")


@full_tier_only
class Runner(unittest.TestCase):
    def test_each_wrong_driver_fails_the_scenario_for_its_mistake(self):
        def play(mistake, scenario):
            driver = (
                f"wrong={sys.executable} -B {Path(__file__).with_name('wrong_driver.py')} {mistake}"
            )
            runner = [sys.executable, "-B", CLIENTS / "conformance/run.py", "--binary", BINARY]
            return run(*runner, "--only", scenario, driver, code=1)

        cases = {
            "new_id": ("dropped_answers", "'code': 'held'"),
            "from_the_answer": ("counts_from_the_sending", "remaining_ms"),
            "timer": ("busy_loop", "spin_ms"),
            "monotonic": ("a_suspend", "boot_ms"),
            "no_clean_up": ("against_the_grant", "0 wait behind 0"),
            "no_probe": ("a_frozen_node", "the node that is gone"),
        }
        with ThreadPoolExecutor(len(cases)) as pool:
            outputs = pool.map(play, cases, [scenario for scenario, _ in cases.values()])
        for (_, reason), output in zip(cases.values(), outputs, strict=True):
            self.assertIn(reason, output)
