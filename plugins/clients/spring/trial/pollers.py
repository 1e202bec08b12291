"""Freezes the service for a moment under pollers that keep the scheduler's only thread busy."""

import contextlib
import itertools
import time
from pathlib import Path

from application import Instance, until
from faults import SKEW_S, Side, outage
from link import State
from stores import Leasehold

FIXED_DELAY_S = 0.1
AT_LEAST_S = 2
# Both instances also schedule this job on the thread of their poller.
PERIOD_S = 5
TICKS = [f"report@{number}" for number in range(7)]
# The freeze falls between two ticks, so no tick waits for the thread behind it.
FREEZE_AT_S = PERIOD_S + 2
FREEZE_S = 1
# A poller may pause for its lockAtLeastFor and the freeze. The rest is for a busy machine.
PAUSE_MAX_S = AT_LEAST_S + FREEZE_S + 3


def longest_pause_s(instance: Instance, began: float, ended: float) -> float:
    runs = [at for name, at in instance.times("ran").items() if name.startswith("poller")]
    moments = sorted([began, *runs, ended])
    return max(later - earlier for earlier, later in itertools.pairwise(moments))


def check(home: Path, binary: Path, class_path: str) -> bool:
    """Returns whether both pollers have kept running, and each tick has run once."""
    home.mkdir()
    with contextlib.ExitStack() as clean_up:
        side = Side(Leasehold(home, binary), class_path, clean_up, threads=1)
        side.warm_up()
        began = time.time()
        for rank, instance in enumerate(side.instances):
            instance.start_poller(f"poller-{rank}", AT_LEAST_S, FIXED_DELAY_S)
            for number, tick in enumerate(TICKS, start=1):
                instance.schedule(tick, began + number * PERIOD_S + rank * SKEW_S, 0, AT_LEAST_S)
        time.sleep(FREEZE_AT_S)
        outage(State.FROZEN, FREEZE_S)(side)
        until("all ticks have returned", lambda: side.have_returned(set(TICKS)))
        ended = time.time()
        pause_s = max(longest_pause_s(instance, began, ended) for instance in side.instances)
        runs = side.runs()
    ran_once = sum(runs[tick] == 1 for tick in TICKS)
    print(f"The longest pause was {pause_s:.1f} s. {ran_once} of {len(TICKS)} ticks ran once.")
    return pause_s <= PAUSE_MAX_S and ran_once == len(TICKS)
