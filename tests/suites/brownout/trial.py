"""A cluster, a database and the applications for one run of one scene."""

import contextlib
import itertools
import sys
import time
from argparse import Namespace
from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractContextManager
from random import Random

from application import Application, Caller, Lingering
from cluster import Cluster
from database import Ledger, Pool
from load import Arrivals, Request, poisson
from local_postgres import local_postgres
from program import Program

DOMAIN = "payments"
# The leader's counts reach back for two targets.
WARM_UP_TARGETS = 3
DEADLINE_TARGETS = 2
JOB_TARGETS = 10
# Unless a scene says otherwise, an application has a thread for each request of so many targets.
THREAD_TARGETS = 4
NEIGHBOUR_RATE = 20


class Trial:
    def __init__(self, options: Namespace, exits: contextlib.ExitStack) -> None:
        self.options = options
        self.target_s: float = options.target
        self.cluster = Cluster(options.binary, exits)
        database = exits.enter_context(local_postgres(options.binary))
        self.ledger = Ledger(database.url, options.write)
        self.program = exits.enter_context(
            Program(options.program, self.cluster.servers, database.url, options.pool)
        )
        self.pool = exits.enter_context(Pool(self.program, options.pool))
        self.cluster.wait_until_ready()
        # The target that the handlers state.
        self.stated_s: float | None = None
        # The requests that have ended.
        self.payments: list[Request] = []
        self.jobs: list[Request] = []
        self.neighbours: list[Request] = []
        self.draws = itertools.count()

    def use_hold_target(self) -> None:
        """Gives the target to the handlers that are made from now on, or to their domain."""
        if self.options.domain_target:
            self.cluster.set_hold_target(DOMAIN, self.target_s)
        else:
            self.stated_s = self.target_s

    def draw(self) -> Random:
        """A new source of chance. Each user has its own, so that a seed repeats its numbers."""
        return Random(f"{self.options.seed} {next(self.draws)}")

    def steady(self, share: float = 1) -> Arrivals:
        return poisson(self.draw(), lambda _: share * self.options.rate)

    def burst_size(self) -> int:
        """Ten seconds' requests, but no more than the healthy database writes in half a target."""
        options = self.options
        return round(min(10 * options.rate, self.target_s / 2 * options.pool / options.write))

    def handlers(
        self,
        arrivals: Arrivals | None = None,
        *,
        threads: int | None = None,
        pool: Pool | None = None,
        lingering: Lingering | None = None,
    ) -> AbstractContextManager[None]:
        """Runs an instance of the application that takes payments."""
        caller = Caller(DOMAIN, target_s=self.stated_s, pool=pool or self.pool, lingering=lingering)
        application = Application(self.program, caller, self.draw(), self.payments)
        plenty = round(THREAD_TARGETS * self.target_s * self.options.rate)
        return application.serving(arrivals or self.steady(), threads or plenty)

    def batch(self, workers: int, caller: Caller) -> AbstractContextManager[None]:
        return Application(self.program, caller, self.draw(), self.jobs).working(workers)

    @contextlib.contextmanager
    def neighbour(self) -> Iterator[None]:
        """Runs an application that uses the locks of another domain."""
        draw = Random(f"neighbour {self.options.seed}")
        application = Application(self.program, Caller("reports"), draw, self.neighbours)
        with application.serving(poisson(draw, lambda _: NEIGHBOUR_RATE), threads=8):
            yield
        outcomes = Counter(request.outcome for request in self.neighbours)
        assert outcomes["served"] and not outcomes["refused"], f"the neighbour got {outcomes}"

    def after_targets(self, targets: float) -> float:
        return after(targets * self.target_s)

    def refused(self) -> list[Request]:
        return [request for request in self.payments if request.outcome == "refused"]

    def errors(self) -> Counter[str]:
        outcomes = (request.outcome for request in self.payments + self.jobs + self.neighbours)
        return Counter(
            it for it in outcomes if it not in ("served", "refused", "held", "timed out")
        )

    def check(self) -> None:
        """Asserts what holds in every scene, however slow the machine is."""
        for error, count in self.errors().most_common(5):
            print(f"{count} requests ended with {error}", file=sys.stderr)
        self.cluster.assert_running()
        written = self.ledger.written()
        served = {request.id for request in self.payments if request.outcome == "served"}
        assert served, "no payment was served"
        assert served <= written, f"served without a write: {served - written}"
        wrote = [request for request in self.refused() if request.id in written]
        assert not wrote, f"refused requests have written: {wrote}"
        named = {domain for _, domain in self.cluster.concerns}
        assert named <= {DOMAIN}, f"the concern has named {named}"


def after(seconds: float) -> float:
    """Sleeps, and returns the time."""
    time.sleep(seconds)
    return time.monotonic()
