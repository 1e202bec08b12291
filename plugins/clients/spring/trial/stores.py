"""The two places where the locks are kept, each on a port that it keeps through a restart."""

import json
import os
import signal
import socket
import subprocess
import urllib.request
from abc import ABC, abstractmethod
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from application import TIMEOUT_S, until


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])


def get_json(url: str) -> Any:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(url, timeout=TIMEOUT_S) as answer:
        return json.load(answer)


def blocks_now(run: dict[str, Any]) -> bool:
    """Whether the run holds its lock, or its at-least time is not over."""
    age = datetime.now(UTC) - datetime.fromisoformat(run["granted_at"])
    return "ended_at" not in run or age < timedelta(milliseconds=run["at_least_ms"])


class Store(ABC):
    name: str
    stop_signal: signal.Signals

    def __init__(self, home: Path) -> None:
        self.home = home / self.name
        self.home.mkdir()
        self.port = free_port()
        self.process: subprocess.Popen[bytes] | None = None

    @abstractmethod
    def command(self) -> list[str]: ...

    @abstractmethod
    def settings(self, port: int) -> dict[str, str]:
        """Those of an application that reaches the store at this port."""

    @abstractmethod
    def locked(self) -> set[str] | None:
        """The jobs that would be skipped now, or None if the store does not answer."""

    def start(self) -> None:
        with (self.home / "log").open("a") as log:
            self.process = subprocess.Popen(self.command(), cwd="/", stdout=log, stderr=log)
        until(f"{self.name} answers", lambda: self.locked() is not None)

    def stop(self) -> None:
        if self.process is not None:
            self.process.send_signal(self.stop_signal)
            self.process.wait(TIMEOUT_S)


class Leasehold(Store):
    name = "leasehold"
    stop_signal = signal.SIGTERM

    def __init__(self, home: Path, binary: Path) -> None:
        super().__init__(home)
        self.binary = binary

    def command(self) -> list[str]:
        flags = [f"--data-dir={self.home}/data", f"--listen=127.0.0.1:{self.port}"]
        # The gate must not take a busy machine for a slow disk.
        return [str(self.binary), "serve", *flags, "--propose-delay-max-ms=1h"]

    def settings(self, port: int) -> dict[str, str]:
        return {
            "spring.profiles.active": self.name,
            "leasehold.servers": f"http://127.0.0.1:{port}",
            # Boot makes a data source for any application that has a driver. It stays unused.
            "spring.datasource.url": f"jdbc:postgresql://127.0.0.1:{port}/unused",
            "management.health.db.enabled": "false",
        }

    def locked(self) -> set[str] | None:
        try:
            page = get_json(f"http://127.0.0.1:{self.port}/v1/jobs?prefix=jobs/&limit=1000")
        except OSError:
            return None
        blocked = [job for job in page["items"] if any(map(blocks_now, job["runs"]))]
        return {job["resource"].removeprefix("jobs/") for job in blocked}


class Postgres(Store):
    name = "jdbc"
    # The fast shutdown, which Debian's service uses too.
    stop_signal = signal.SIGINT

    TABLE = """create table if not exists shedlock (name varchar(64) primary key,
        lock_until timestamp not null, locked_at timestamp not null, locked_by text not null)"""
    LOCKED = "select name from shedlock where lock_until > timezone('utc', now())"

    def __init__(self, home: Path) -> None:
        super().__init__(home)
        self.programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
        # PostgreSQL refuses to run as root.
        as_postgres = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
        self.as_owner = as_postgres if os.geteuid() == 0 else []
        home.chmod(0o755)
        self.home.chmod(0o777)
        initdb = [f"{self.programs}/initdb", "-NA", "trust", "-U", "postgres", f"{self.home}/data"]
        subprocess.run([*self.as_owner, *initdb], cwd="/", stdout=subprocess.DEVNULL, check=True)

    def command(self) -> list[str]:
        flags = ["-D", f"{self.home}/data", "-k", "", "-h", "127.0.0.1", "-p", str(self.port)]
        return [*self.as_owner, f"{self.programs}/postgres", *flags]

    def settings(self, port: int) -> dict[str, str]:
        return {
            "spring.profiles.active": self.name,
            "spring.datasource.url": f"jdbc:postgresql://127.0.0.1:{port}/postgres",
            "spring.datasource.username": "postgres",
        }

    def locked(self) -> set[str] | None:
        url = f"postgres://postgres@127.0.0.1:{self.port}/postgres"
        psql = [f"{self.programs}/psql", url, "-XAtq", "-c", self.TABLE, "-c", self.LOCKED]
        done = subprocess.run(psql, capture_output=True, text=True, timeout=TIMEOUT_S)
        return set(done.stdout.split()) if done.returncode == 0 else None
