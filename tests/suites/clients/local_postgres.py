"""A PostgreSQL server with the kit, on a free port."""

import contextlib
import os
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from rig import TIMEOUT_S, run, start, until

PROGRAMS = max(Path("/usr/lib/postgresql").glob("*/bin"))
# PostgreSQL refuses to run as root.
AS_POSTGRES = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]


class Database:
    def __init__(self, port: int) -> None:
        self.port = port
        self.url = f"postgres://postgres@127.0.0.1:{port}/postgres"

    def sql(self, statements: str) -> str:
        return run(PROGRAMS / "psql", self.url, "-XAtc", statements).strip()

    def is_ready(self) -> bool:
        return subprocess.run([PROGRAMS / "pg_isready", "-qd", self.url]).returncode == 0


@contextlib.contextmanager
def local_postgres(binary: str) -> Iterator[Database]:
    owner = AS_POSTGRES if os.geteuid() == 0 else []
    with tempfile.TemporaryDirectory() as directory:
        home = Path(directory)
        home.chmod(0o777)
        options = ["-N", "-A", "trust", "-E", "UTF8", "-U", "postgres"]
        run(*owner, PROGRAMS / "initdb", *options, home / "data", cwd="/")
        with socket.create_server(("127.0.0.1", 0)) as free:
            database = Database(free.getsockname()[1])
        flags = ["-D", home / "data", "-k", home, "-h", "127.0.0.1", "-p", database.port]
        server = start(home / "log", *owner, PROGRAMS / "postgres", *flags)
        try:
            until("PostgreSQL listens", database.is_ready)
            run(binary, "fence", "install", "--postgres", database.url)
            yield database
        finally:
            # This signal waits for no client and no checkpoint.
            server.send_signal(signal.SIGQUIT)
            server.wait(TIMEOUT_S)
