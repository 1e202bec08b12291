"""The Python client in real application servers, which load the application and then fork."""

import contextlib
import fcntl
import json
import os
import signal
import socket
import subprocess
import tempfile
import unittest
from pathlib import Path

from local_node import local_node
from rig import CLEAN, TOP, full_tier_only, get, run, until

BINARY = os.environ["BINARY"]
TOOLS = Path(os.environ.get("PYTHON_TOOLS", TOP / "target/tools/lint")) / "bin"
CLIENT = os.environ.get("PYTHON_CLIENT", TOP / "plugins/clients/python")
WORKERS = 4
TURNS = 10


@full_tier_only
class AppServers(unittest.TestCase):
    def setUp(self) -> None:
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.node = self.enterContext(local_node(BINARY, self.home))
        run(BINARY, "health", "--wait", "1m", "--server", self.node)
        self.listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        self.address = f"fd://{self.listener.fileno()}"
        self.gate = self.enterContext((self.home / "gate").open("w"))
        fcntl.flock(self.gate, fcntl.LOCK_EX)

    def serve(self, program: str | Path, options: str) -> None:
        env = {
            "LEASEHOLD_SERVER": self.node,
            "PYTHONPATH": f"{CLIENT}:{Path(__file__).resolve().parent}",
            "PYTHONDONTWRITEBYTECODE": "1",
            "HOME": str(self.home),
            "WORKERS": str(WORKERS),
            "TURNS": str(TURNS),
        }
        with (self.home / "server.log").open("w") as log:
            self.server = subprocess.Popen(
                [program, *options.split()],
                cwd=self.home,
                env=CLEAN | env,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                pass_fds=[self.listener.fileno()],
                start_new_session=True,
            )
        self.addCleanup(self.kill_server)

    def kill_server(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.server.pid, signal.SIGKILL)
        self.server.wait()

    def log(self) -> str:
        return (self.home / "server.log").read_text()

    def lines(self, file: str) -> list[str]:
        path = self.home / file
        return path.read_text().splitlines() if path.exists() else []

    def until_lines(self, file: str, count: int) -> None:
        def has_them() -> bool:
            self.assertIsNone(self.server.poll(), "the server has ended")
            return len(self.lines(file)) >= count

        try:
            until(f"{count} lines in {file!r}", has_them)
        except AssertionError as error:
            error.add_note(self.log())
            raise

    def send_each_worker_a_request(self) -> None:
        for count in range(1, WORKERS + 1):
            connection = self.enterContext(socket.create_connection(self.listener.getsockname()))
            connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
            self.until_lines("arrived", count)

    def assert_the_workers_take_turns(self) -> None:
        self.until_lines("arrived", WORKERS)
        workers = set(self.lines("arrived"))
        self.assertEqual(len(workers), WORKERS)
        self.gate.close()
        self.until_lines("outcomes", WORKERS)

        events = self.lines("turns")
        turns = [event.split()[:2] for event in events if event.endswith("enters")]
        in_turn = [f"{pid} {token} {step}" for pid, token in turns for step in ("enters", "leaves")]
        self.assertEqual(events, in_turn, "two were inside at once")
        tokens = [int(token) for _, token in turns]
        self.assertEqual(tokens, sorted(set(tokens)), "a token came twice, or out of order")
        self.assert_the_service_agrees(turns)
        self.assertCountEqual(self.lines("outcomes"), [f"{it} done" for it in workers], self.log())
        self.assertEqual(len(turns), WORKERS * TURNS)

    def assert_the_service_agrees(self, turns: list[list[str]]) -> None:
        """Each grant was used by the process that had asked for it, and was released."""
        _, history = get(f"{self.node}/v1/grants?resource=account&limit={2 * WORKERS * TURNS}")
        grants = [
            (grant["client_id"].rpartition("/")[2], str(grant["token"]), grant.get("how"))
            for grant in json.loads(history)["items"]
        ]
        self.assertCountEqual(grants, [(pid, token, "released") for pid, token in turns])

    def test_uwsgi_which_runs_no_fork_hooks(self) -> None:
        processes = f"--master --processes {WORKERS} --enable-threads"
        app = "--need-app --module served_app"
        self.serve(TOOLS / "pyuwsgi", f"{app} {processes} --http-socket {self.address}")
        self.send_each_worker_a_request()
        self.assert_the_workers_take_turns()

    def check_gunicorn(self, worker_class: str) -> None:
        workers = f"--preload --workers {WORKERS} --worker-class {worker_class} --timeout 0"
        self.serve(TOOLS / "gunicorn", f"{workers} --bind {self.address} served_app")
        self.send_each_worker_a_request()
        self.assert_the_workers_take_turns()

    def test_gunicorn_with_sync_workers(self) -> None:
        self.check_gunicorn("sync")

    def test_gunicorn_with_gevent_workers(self) -> None:
        self.check_gunicorn("gevent")

    def test_celery_with_a_prefork_pool(self) -> None:
        pool = f"--pool prefork --concurrency {WORKERS}"
        self.serve(TOOLS / "celery", f"--app served_tasks worker {pool}")
        self.assert_the_workers_take_turns()
