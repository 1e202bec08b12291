"""An application that takes a lock for each request. go/application.go handles the requests."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, replace
from random import Random

from database import Pool
from load import Arrivals, Request
from program import Program, Result

HANDLER_WAIT_S = 2
JOB_WAIT_S = 60
# There are so many accounts that two requests hardly ever want the same lock.
ACCOUNTS = 10**9
# A batch's worker rests for this long after a request that has failed.
REST_S = 0.1

# Takes a source of chance and the seconds since the start. Returns `Request.lingers_s`.
type Lingering = Callable[[Random, float], float]


@dataclass(frozen=True)
class Caller:
    """How an application asks for its locks, and what it does while it holds one."""

    domain: str
    wait_s: float = HANDLER_WAIT_S
    target_s: float | None = None
    # Without a pool, it does not write.
    pool: Pool | None = None
    lingering: Lingering | None = None


class Application:
    """Runs once, as a server or as a batch. It appends each request that ends to `requests`."""

    def __init__(
        self, program: Program, caller: Caller, draw: Random, requests: list[Request]
    ) -> None:
        self.program = program
        self.caller = caller
        self.draw = draw
        self.requests = requests
        self.stopping = threading.Event()

    @contextlib.contextmanager
    def serving(self, arrivals: Arrivals, threads: int) -> Iterator[None]:
        """Has a fixed number of threads and an unbounded queue, and never drops a request.

        So it also works for callers that have left long ago, as most threaded servers do.
        """
        with self._running(threads), ThreadPoolExecutor(1) as thread:
            arriving = thread.submit(self._arrive, arrivals)
            try:
                yield
            finally:
                self.stopping.set()
            arriving.result()

    @contextlib.contextmanager
    def working(self, workers: int) -> Iterator[None]:
        """The workers start together. Each begins a request as soon as its last one has ended."""
        with self._running(workers, REST_S):
            # Each worker's next request is already in the queue, so no worker waits for Python.
            for _ in range(2 * workers):
                self._work()
            yield

    @contextlib.contextmanager
    def _running(self, threads: int, rest_s: float = 0) -> Iterator[None]:
        caller = self.caller
        settings = {
            "threads": threads,
            "wait_s": caller.wait_s,
            "target_s": caller.target_s,
            "rest_s": rest_s,
            "pool": caller.pool.id if caller.pool else None,
        }
        self.id = self.program.call(start=settings)
        self.started = time.monotonic()
        try:
            yield
        finally:
            self.stopping.set()
            self.program.call(stop=self.id)

    def _arrive(self, arrivals: Arrivals) -> None:
        for request in map(self._request, arrivals):
            if self.stopping.wait(request.arrived - time.monotonic()):
                return
            self._submit(request)

    def _work(self) -> None:
        if not (self.stopping.is_set() or self.program.has_ended):
            request = self._request(time.monotonic() - self.started)
            self._submit(request).add_done_callback(lambda _: self._work())

    def _request(self, elapsed_s: float) -> Request:
        caller = self.caller
        resource = f"{caller.domain}/{self.draw.randrange(ACCOUNTS)}"
        lingers_s = caller.lingering(self.draw, elapsed_s) if caller.lingering else 0
        return Request(resource, self.started + elapsed_s, lingers_s)

    def _submit(self, request: Request) -> Future[Result]:
        work = {"resource": request.resource, "lingers_s": request.lingers_s}
        id, result = self.program.send(request=work | {"application": self.id})

        def record(ended: Future[Result]) -> None:
            if not ended.exception():
                self.requests.append(replace(request, id=id, **ended.result()))

        result.add_done_callback(record)
        return result
