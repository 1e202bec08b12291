"""The database behind the locks, and an application's pool of connections to it."""

import contextlib
import math
from collections.abc import Iterator
from typing import Self

import psycopg
from program import Program


class Ledger:
    """A table of payments. go/pool.go writes to it, at the speed that is set here."""

    def __init__(self, url: str, write_s: float) -> None:
        self.admin = psycopg.connect(url, autocommit=True)
        self.admin.execute("CREATE TABLE payments (request bigint PRIMARY KEY)")
        self.admin.execute("CREATE TABLE speed (write_s float8, slowdown float8)")
        self.admin.execute("INSERT INTO speed VALUES (%s, 1)", [write_s])

    @contextlib.contextmanager
    def slowed(self, times: float) -> Iterator[None]:
        self.admin.execute("UPDATE speed SET slowdown = %s", [times])
        try:
            yield
        finally:
            self.admin.execute("UPDATE speed SET slowdown = 1")

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        with self.admin.transaction():
            self.admin.execute("LOCK TABLE payments")
            yield

    def written(self) -> set[int]:
        return {id for (id,) in self.admin.execute("SELECT request FROM payments")}


class Pool:
    """A fixed number of connections, which writers get in the order in which they ask.

    A write times out if it gets no connection within `timeout_s`, or if its wait and
    its query together take longer than `limit_s`.
    """

    def __init__(
        self, program: Program, size: int, timeout_s: float = math.inf, limit_s: float = math.inf
    ) -> None:
        self.program = program
        times = {"timeout_s": min(timeout_s, limit_s), "limit_s": limit_s}
        limits = {name: seconds for name, seconds in times.items() if math.isfinite(seconds)}
        self.id = program.call(open_pool={"size": size} | limits)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.program.call(close_pool=self.id)
