"""The two recipes of docs/feed.md, behind one interface."""

import contextlib
import json
import os
import re
import shlex
import signal
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from local_postgres import Database
from rig import TOP, run

BINARY = os.environ["LEASEHOLD_BIN"]
PAGE = (TOP / "docs/feed.md").read_text()
# Each block begins with a comment that names it.
BLOCKS = dict(re.findall(r"(?s)```\w+\n(?:--|#) (\S+)\n(.*?)```", PAGE))

type Row = dict[str, Any]


class Loader(ABC):
    """A user's home directory, with the files of the page."""

    job: str

    def __init__(self, home: Path) -> None:
        self.home = home
        (home / "bin").mkdir(parents=True)
        for name, text in BLOCKS.items():
            (home / name).write_text(text)
        self.env = {"PATH": f"{home}/bin:{os.environ['PATH']}", "HOME": str(home)}
        self.replace("leasehold", f'exec {shlex.quote(BINARY)} "$@"')
        (entry,) = [line for line in BLOCKS["crontab"].splitlines() if self.job in line]
        self.cron_command = entry.split(maxsplit=5)[5]
        self.command = entry.split(" -- ")[1]

    def replace(self, program: str, script: str) -> None:
        path = self.home / "bin" / program
        path.unlink(missing_ok=True)
        path.write_text(f"#!/bin/bash\n{script}\n")
        path.chmod(0o755)

    @contextlib.contextmanager
    def replaced(self, program: str, script: str) -> Iterator[None]:
        path = self.home / "bin" / program
        original = path.rename(path.with_suffix(".original")) if path.exists() else None
        self.replace(program, script)
        yield
        path.unlink()
        if original:
            original.rename(path)

    @contextlib.contextmanager
    def started(self) -> Iterator[subprocess.Popen[bytes]]:
        words = shlex.split(self.command)
        with subprocess.Popen(words, cwd=self.home, env=self.env, process_group=0) as process:
            try:
                yield process
            finally:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)

    def shell(self, command: str) -> subprocess.CompletedProcess[str]:
        options = {"capture_output": True, "text": True, "timeout": 600}
        return subprocess.run(command, shell=True, cwd=self.home, env=self.env, **options)

    def load(self, command: str | None = None) -> None:
        """Cron sends a mail for any output, so a success must print nothing."""
        done = self.shell(command or self.command)
        assert (done.returncode, done.stdout, done.stderr) == (0, "", "")

    def fail(self) -> str:
        """Expects a run that fails and stores nothing. Returns its errors."""
        before = self.items()
        done = self.shell(self.command)
        assert done.returncode != 0
        assert self.items() == before
        return done.stderr

    def items(self) -> list[Row]:
        rows = self.query("SELECT item FROM feed ORDER BY item->>'cursor'")
        return [row["item"] for row in rows]

    def holders(self, resource: str, time: str) -> list[Row]:
        query = BLOCKS["holders.sql"].replace("2027-01-08 03:12:00Z", time)
        return self.query(query.replace("payments/account/7", resource.replace("'", "''")))

    @abstractmethod
    def query(self, sql: str) -> list[Row]: ...

    @abstractmethod
    def stored(self, text: str) -> str:
        """What the page promises that a text becomes."""

    @abstractmethod
    def has_a_waiting_run(self) -> bool: ...


class Postgres(Loader):
    job = "feed/postgres"

    def __init__(self, home: Path, database: Database) -> None:
        super().__init__(home)
        self.database = database
        self.env |= {"PGHOST": "127.0.0.1", "PGPORT": str(database.port), "PGUSER": "postgres"}
        database.sql(f"DROP TABLE IF EXISTS feed CASCADE; {BLOCKS['table.sql']}")
        database.sql(BLOCKS["views.sql"])

    def query(self, sql: str) -> list[Row]:
        rows = f"SELECT coalesce(json_agg(q), '[]') FROM ({sql.strip().rstrip(';')}) AS q"
        return json.loads(self.database.sql(rows))

    def stored(self, text: str) -> str:
        return text.replace("\0", "\ufffd")

    def has_a_waiting_run(self) -> bool:
        return bool(self.query("SELECT pid FROM pg_locks WHERE NOT granted"))


class Archive(Loader):
    job = "feed/archive"

    def query(self, sql: str) -> list[Row]:
        script = BLOCKS["files.sql"] + BLOCKS["views.sql"] + sql
        printed = run("duckdb", "-bail", "-json", "-c", script, cwd=self.home, env=self.env)
        return json.loads(printed or "[]")

    def stored(self, text: str) -> str:
        return text

    def has_a_waiting_run(self) -> bool:
        inode = (self.home / "feed/lock").stat().st_ino
        return bool(re.search(rf"-> FLOCK .*:{inode} ", Path("/proc/locks").read_text()))
