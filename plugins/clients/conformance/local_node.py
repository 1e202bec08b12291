"""Starts real nodes on loopback.

The Python suites in tests/suites use this too, and have this folder on their PYTHONPATH. It lives
here so that the conformance runner needs nothing outside its own folder.
"""

import contextlib
import os
import re
import socket
import subprocess
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path

# Only a node that hangs reaches this limit, even if it is unoptimised and the machine is busy.
HANG_S = 300
ENVIRONMENT = {"PATH": os.environ["PATH"]}
_reserved_ports: list[socket.socket] = []


def free_port() -> int:
    """A bound socket keeps other processes off the port. A node can still listen on it."""
    reservation = socket.socket()
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    _reserved_ports.append(reservation)
    return int(reservation.getsockname()[1])


class LocalNode:
    """A process of `leasehold serve`. Its log lies beside its data directory."""

    def __init__(
        self, binary: str, data: Path, *flags: object, port: int = 0, through: Sequence[str] = ()
    ) -> None:
        """Starts the node without waiting for it. `through` is a command that executes it."""
        self.binary = binary
        self.log = Path(f"{data}.log")
        flags += ("--data-dir", data, "--listen", f"127.0.0.1:{port}")
        # The gate must not take a busy machine for a slow disk.
        flags += ("--propose-delay-max-ms", "1h")
        command = [*through, binary, "serve", *map(str, flags)]
        with self.log.open("a") as log:
            self.process = subprocess.Popen(
                command, env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=log, text=True
            )

    def wait_until_listening(self) -> str:
        """Returns the URL. Call either this or `wait_until_ready`, and only once."""
        return self._read_until(r"leasehold \S+ listening on (\S+)")[1]

    def wait_until_ready(self) -> str:
        """Returns the URL. The node must not use TLS."""
        url = self.wait_until_listening()
        self._read_until(r"node \d+ is ready")
        # A member of a cluster can print that line before it knows a leader.
        health = [self.binary, "health", "--wait", f"{HANG_S}s", "--server", url]
        done = subprocess.run(health, env=ENVIRONMENT, capture_output=True, text=True)
        assert done.returncode == 0, self._failure(f"is not ready: {done.stdout}{done.stderr}")
        return url

    def assert_running(self) -> None:
        code = self.process.poll()
        assert code is None, self._failure(f"has ended with {code}")

    def stop(self) -> None:
        """Shuts the node down, and expects a clean exit."""
        self.process.terminate()
        self.process.communicate(timeout=HANG_S)
        code = self.process.returncode
        assert code == 0, self._failure(f"has stopped with {code}")

    def close(self) -> None:
        """Kills the node if it still runs."""
        # Leaving the block closes the pipe and waits for the process.
        with self.process:
            self.process.kill()

    def _read_until(self, pattern: str) -> re.Match[str]:
        """Returns the match of the next line of standard output that is `pattern` as a whole."""
        # Killing a node that hangs ends its output, and so this loop.
        watchdog = threading.Timer(HANG_S, self.process.kill)
        watchdog.start()
        try:
            for line in self.process.stdout or ():
                if found := re.fullmatch(pattern, line.rstrip("\n")):
                    return found
        finally:
            watchdog.cancel()
        code = self.process.wait()
        raise AssertionError(self._failure(f"has ended with {code} before it printed {pattern!r}"))

    def _failure(self, what: str) -> str:
        return f"the node {what}\n{self.log.read_text(errors='replace')}"


@contextlib.contextmanager
def local_node(binary: str, home: Path, *flags: object) -> Iterator[str]:
    """Gives a single node's URL as soon as it listens. Its data directory is `home/data`."""
    with contextlib.closing(LocalNode(binary, home / "data", *flags)) as node:
        yield node.wait_until_listening()
        node.stop()
