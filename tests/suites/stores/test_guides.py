"""Steps of the guides in plugins/fences that would destroy data if they were wrong."""

import contextlib
import functools
import os
import re
import subprocess
import threading
from collections.abc import Iterator
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from recipes import TOP
from servers import HOST, TIMEOUT_S, Server

PROXY_GUIDE = (TOP / "plugins/fences/proxy/README.md").read_text()
REDIS_GUIDE = (TOP / "plugins/fences/redis/README.md").read_text()


class FakeProxy(HTTPServer):
    """Answers each read with one status, and accepts each write."""

    def __init__(self, read_status: HTTPStatus) -> None:
        super().__init__((HOST, 0), Handler)
        self.read_status = read_status
        self.written: list[bytes] = []


class Handler(BaseHTTPRequestHandler):
    server: FakeProxy

    def do_GET(self) -> None:
        self.send_response(self.server.read_status)
        self.end_headers()
        self.wfile.write(b"the body\n")

    def do_PUT(self) -> None:
        self.server.written.append(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(HTTPStatus.NO_CONTENT)
        self.end_headers()


@pytest.mark.parametrize(
    ("read_status", "written"),
    [
        (HTTPStatus.OK, [b"the body\none more line\n"]),
        (HTTPStatus.NOT_FOUND, [b"one more line\n"]),
        (HTTPStatus.SERVICE_UNAVAILABLE, []),
    ],
)
def test_the_worker_of_the_proxy_writes_only_after_a_read(
    read_status: HTTPStatus, written: list[bytes], tmp_path: Path
) -> None:
    ((flags, script),) = re.findall(r"(?s)leasehold exec .*? -- sh (-\w+) '(.*?)'", PROXY_GUIDE)
    env = {"PATH": os.environ["PATH"], "FENCING_RESOURCE": "invoice/42", "FENCING_TOKEN": "34"}
    with FakeProxy(read_status) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        script = script.replace("127.0.0.1:7080", f"{HOST}:{proxy.server_port}")
        done = subprocess.run(["sh", flags, script], cwd=tmp_path, env=env, timeout=TIMEOUT_S)
        proxy.shutdown()
    assert proxy.written == written
    assert (done.returncode == 0) == bool(written)


def redis_cli(home: Path, command: str) -> str:
    words = ["redis-cli", "-e", "-s", "socket", *command.split()]
    return subprocess.check_output(words, cwd=home, text=True, timeout=TIMEOUT_S).strip()


@contextlib.contextmanager
def redis(home: Path, *settings: str) -> Iterator[None]:
    flags = ["--port", "0", "--dir", str(home), "--unixsocket", "socket", *settings]
    with Server(home, "redis-server", *flags) as server:
        server.wait_for(functools.partial(redis_cli, home, "DBSIZE"))
        yield
        server.wait_for(functools.partial(assert_no_rewrite_runs, home))
        server.shut_down()


def assert_no_rewrite_runs(home: Path) -> None:
    state = redis_cli(home, "INFO persistence")
    assert "aof_rewrite_in_progress:0" in state
    assert "aof_rewrite_scheduled:0" in state


def keys_after_a_restart_with_a_log(home: Path, commands: list[str]) -> int:
    with redis(home):
        redis_cli(home, "HSET fence:{invoice/42} token 34")
        for command in commands:
            redis_cli(home, command)
    with redis(home, "--appendonly", "yes"):
        return int(redis_cli(home, "DBSIZE"))


def test_redis_keeps_its_fences_if_its_log_is_turned_on_as_the_guide_says(tmp_path: Path) -> None:
    commands = re.findall(r"`(CONFIG SET [^`]+)`", REDIS_GUIDE)
    assert keys_after_a_restart_with_a_log(tmp_path, commands) == 1


def test_redis_starts_empty_if_only_a_restart_turns_its_log_on(tmp_path: Path) -> None:
    assert keys_after_a_restart_with_a_log(tmp_path, []) == 0
