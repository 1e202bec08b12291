"""When requests arrive, and what becomes of each."""

import itertools
import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from random import Random

# Rising times, in seconds from the application's start. They do not slow down when it does.
type Arrivals = Iterator[float]


@dataclass
class Request:
    resource: str
    arrived: float
    # For how long the request keeps its lock after the work, without using the database.
    lingers_s: float
    # Its row in the table of payments. This and the fields below are set when it has ended.
    id: int = 0
    # When a thread took it from the queue.
    began: float = 0
    granted: float = math.inf
    # When it was about to release its lock.
    finished: float = 0
    ended: float = 0
    # "served", "refused" because the holders are slow, "held" by another request, "timed out" in
    # the pool or the database, or an error.
    outcome: str = ""


def poisson(draw: Random, rate_at: Callable[[float], float]) -> Arrivals:
    """`rate_at` takes the seconds since the start."""
    elapsed = 0.0
    while True:
        elapsed += draw.expovariate(rate_at(elapsed))
        yield elapsed


def waves(size: int, every_s: float) -> Arrivals:
    """All requests of a wave arrive at the same moment."""
    for wave in itertools.count(1):
        yield from itertools.repeat(wave * every_s, size)
