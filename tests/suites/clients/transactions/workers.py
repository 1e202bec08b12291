"""Runs a worker, and stops it at a chosen message to or from PostgreSQL.

A worker reads orders such as `real 7 8`, one a line. It loads each of these payments with its
account, and then calls the snippet. The first word chooses the locks: `real` for the service, or a
new fake with `clock` or `counting` tokens. It answers with `outcome: paid`, or with `stale`, `lost`
or `failed` and the error.
"""

import contextlib
import os
import re
import signal
import socket
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path

from rig import CLEAN, TIMEOUT_S, until
from tools import CLIENTS, Command

# Chooses a message.
Place = Callable[[bytes], bool]


class Worker:
    def __init__(self, command: Command, home: Path, node: str, database_port: int) -> None:
        self._log = home / "log"
        self._orders = 0
        self._place: Place | None = None
        self._stopped = threading.Event()
        self._resumed = threading.Event()
        self._listener = socket.create_server(("127.0.0.1", 0))
        env = {
            "LEASEHOLD_SERVER": node,
            "PGHOST": "127.0.0.1",
            "PGPORT": str(self._listener.getsockname()[1]),
            "PGUSER": "postgres",
            "PYTHONPATH": str(CLIENTS / "python"),
        }
        with self._log.open("w") as log:
            self._process = subprocess.Popen(
                command, env=CLEAN | env, stdin=subprocess.PIPE, stdout=log, stderr=log, text=True
            )
        threading.Thread(target=self._relay, args=[database_port], daemon=True).start()

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()
        self._resumed.set()
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def order(self, *payments: int, tokens: str = "real") -> None:
        self._orders += 1
        print(tokens, *payments, file=self._process.stdin, flush=True)

    def outcome_so_far(self) -> str:
        """That of the last order, or nothing while it runs."""
        if self._process.poll() is not None:
            return f"crashed {self._log.read_text()}"
        outcomes: list[str] = re.findall(r"outcome: (.*)\n", self._log.read_text())
        return outcomes[-1] if len(outcomes) == self._orders else ""

    def outcome(self) -> str:
        return until("the worker answers", self.outcome_so_far)

    def pay(self, *payments: int, tokens: str = "real") -> str:
        self.order(*payments, tokens=tokens)
        return self.outcome()

    def stop_at(self, place: Place) -> None:
        """That message is held back until `resume`."""
        self._stopped.clear()
        self._resumed.clear()
        self._place = place

    def wait_until_stopped(self) -> None:
        assert self._stopped.wait(TIMEOUT_S), f"it did not get there: {self._log.read_text()}"

    def resume(self) -> None:
        self._resumed.set()
        self._process.send_signal(signal.SIGCONT)

    def _relay(self, database_port: int) -> None:
        with contextlib.suppress(OSError):
            while near := self._listener.accept()[0]:
                far = socket.create_connection(("127.0.0.1", database_port))
                for ends in [(near, far), (far, near)]:
                    threading.Thread(target=self._pump, args=ends, daemon=True).start()

    def _pump(self, source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError), source:
            while message := source.recv(65536):
                place = self._place
                if place and place(message):
                    self._stop()
                target.sendall(message)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def _stop(self) -> None:
        self._place = None
        os.kill(self._process.pid, signal.SIGSTOP)
        self._stopped.set()
        self._resumed.wait()
