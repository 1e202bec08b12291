"""An application that takes a lock for each request, and the database behind its locks."""

import contextlib
import random
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from multiprocessing.connection import Connection
from queue import SimpleQueue

import psycopg
from leasehold_client import Client, LeaseholdError, NotAcquired

WAIT_S = 2
# There are so many accounts that two requests rarely want the same lock.
ACCOUNTS_PER_RATE = 250
NEIGHBOUR_RATE = 20


@dataclass
class Request:
    id: int
    resource: str
    arrived: float
    # For how long the request keeps its lock after the work, without using the database.
    lingers_s: float = 0
    # When a thread took it from the queue.
    began: float = 0
    ended: float = 0
    # "served", "refused" because the holders are slow, "held" by another request, or an error.
    outcome: str = ""


class Ledger:
    """A table of payments behind a fixed pool of connections."""

    def __init__(self, url: str, pool: int, write_s: float) -> None:
        self.admin = psycopg.connect(url, autocommit=True)
        self.admin.execute("CREATE TABLE payments (request bigint PRIMARY KEY)")
        self.admin.execute("CREATE TABLE speed (write_s float8, slowdown float8)")
        self.admin.execute("INSERT INTO speed VALUES (%s, 1)", [write_s])
        self.connections: SimpleQueue[psycopg.Connection] = SimpleQueue()
        for _ in range(pool):
            # The table `speed` sets the duration of a write. The machine's disk must not add to it.
            options = "-c synchronous_commit=off"
            self.connections.put(psycopg.connect(url, autocommit=True, options=options))
        # The executor serves its callers in order, which a queue of connections alone would not.
        self.pool = ThreadPoolExecutor(pool)

    def write(self, request: Request) -> None:
        self.pool.submit(self._insert, request.id).result()

    def set_slowdown(self, times: float) -> None:
        self.admin.execute("UPDATE speed SET slowdown = %s", [times])

    @contextlib.contextmanager
    def slowed(self, times: float) -> Iterator[None]:
        self.set_slowdown(times)
        try:
            yield
        finally:
            self.set_slowdown(1)

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        with self.admin.transaction():
            self.admin.execute("LOCK TABLE payments")
            yield

    def written(self) -> set[int]:
        return {id for (id,) in self.admin.execute("SELECT request FROM payments")}

    def _insert(self, id: int) -> None:
        insert = "INSERT INTO payments SELECT %s FROM speed, pg_sleep(write_s * slowdown)"
        connection = self.connections.get()
        try:
            connection.execute(insert, [id])
        finally:
            self.connections.put(connection)


@dataclass
class Load:
    """Poisson arrivals, which do not slow down when the application does."""

    domain: str
    rate: float
    seed: int
    # The rate is so many times higher in two seconds out of ten.
    burst_times: float = 1
    # This share of the requests keeps its lock for between a third of `long_s` and all of it.
    long_share: float = 0
    long_s: float = 0

    def requests(self) -> Iterator[Request]:
        """Yields each request ahead of its arrival."""
        draw = random.Random(f"{self.domain} {self.seed}")
        start, elapsed, id = time.monotonic(), 0.0, 0
        while True:
            id += 1
            elapsed += draw.expovariate(self.rate * (self.burst_times if elapsed % 10 > 8 else 1))
            account = draw.randrange(round(ACCOUNTS_PER_RATE * self.rate))
            is_long = draw.random() < self.long_share
            lingers_s = draw.uniform(self.long_s / 3, self.long_s) if is_long else 0
            yield Request(id, f"{self.domain}/{account}", start + elapsed, lingers_s)


class Application:
    """Has a fixed number of threads and an unbounded queue, and never drops a request.

    So it also works for callers that have left long ago, as most threaded servers do.
    """

    def __init__(
        self, servers: list[str], load: Load, threads: int, work: Callable[[Request], None]
    ) -> None:
        self.locks = Client(servers)
        self.load = load
        self.work = work
        # The requests that have ended, in that order.
        self.requests: list[Request] = []
        self.threads = ThreadPoolExecutor(threads)
        self.handlers: list[Future[None]] = []
        self.stopping = threading.Event()
        self.arrivals = threading.Thread(target=self._arrive)

    def __enter__(self) -> Application:
        self.arrivals.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stopping.set()
        self.arrivals.join()
        self.threads.shutdown(cancel_futures=True)
        self.locks.shutdown()
        for handler in self.handlers:
            if not handler.cancelled():
                handler.result()

    def _arrive(self) -> None:
        for request in self.load.requests():
            if self.stopping.wait(request.arrived - time.monotonic()):
                return
            self.handlers.append(self.threads.submit(self._handle, request))

    def _handle(self, request: Request) -> None:
        request.began = time.monotonic()
        try:
            with self.locks.lock(request.resource, wait=WAIT_S):
                self.work(request)
                self.stopping.wait(request.lingers_s)
            request.outcome = "served"
        except LeaseholdError as error:
            request.outcome = outcome_of(error)
        request.ended = time.monotonic()
        self.requests.append(request)


def outcome_of(error: LeaseholdError) -> str:
    if isinstance(error, NotAcquired):
        if (error.code, error.problem.get("reason")) == ("shed", "holders"):
            return "refused"
        if error.code in ("held", "wait_timeout"):
            return "held"
    return f"{type(error).__name__}: {error}"


def run_neighbour(servers: list[str], seed: int, parent: Connection) -> None:
    """Uses the locks of another domain until the parent asks for its requests.

    It runs in a process of its own. Otherwise its latency would include the time that it waits for
    the interpreter while the slow application's threads run.
    """
    load = Load("reports", NEIGHBOUR_RATE, seed)
    with Application(servers, load, threads=8, work=lambda _: None) as neighbour:
        parent.send("started")
        parent.recv()
    parent.send(neighbour.requests)
