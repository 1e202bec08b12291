"""Plays one scene and prints its figures as JSON. run.py starts this, and describes the figures."""

import contextlib
import json
import math
import sys
import time
from argparse import Namespace
from concurrent.futures import ThreadPoolExecutor

from application import Application, outcome_of
from leasehold_client import LeaseholdError
from rig import until
from trial import DOMAIN, Trial

Figures = dict[str, float]

WARM_UP_S = 15
# The concern needs a minute of usual holds to compare with.
HISTORY_S = 70
HEALTHY_S = 60
FREEZE_S = 35
# A slowdown gets this long to settle, and is then measured for as long again.
SETTLE_S = 30
RECOVERY_TARGETS = 5
DEADLINE_TARGETS = 2
LONG_LIVED_LOCKS = 70


def healthy(trial: Trial) -> Figures:
    trial.set_hold_target()
    shape = {"burst_times": 3, "long_share": 0.08, "long_s": 3 * trial.options.target}
    with trial.running(**shape) as application, ThreadPoolExecutor(LONG_LIVED_LOCKS) as jobs:
        holds = [jobs.submit(hold_long, application, job) for job in range(LONG_LIVED_LOCKS)]
        outcomes = [hold.result() for hold in holds]
    assert set(outcomes) <= {"served", "refused"}, f"the long-lived locks got {set(outcomes)}"
    return {"false-refusals": len(trial.refused()) + outcomes.count("refused")}


def hold_long(application: Application, job: int) -> str:
    try:
        with application.locks.lock(f"{DOMAIN}/job-{job}"):
            application.stopping.wait(HEALTHY_S)
    except LeaseholdError as error:
        return outcome_of(error)
    return "served"


def slowdown(trial: Trial, kills_leader: bool = False) -> Figures:
    trial.set_hold_target()
    with trial.running():
        began = after(WARM_UP_S)
        with trial.ledger.slowed(trial.options.slowdown):
            settled = after(SETTLE_S)
            if kills_leader:
                trial.kill_leader()
            ended = after(SETTLE_S)
        after(RECOVERY_TARGETS * trial.options.target)
    figures = work(trial, settled, ended) | refusals(trial, began, ended)
    # A database that still keeps up gives no reason to refuse anything.
    if capacity(trial) < trial.options.rate:
        figures["first-refusal"] = first_refusal(trial, began)
    # An election delays every domain, whatever the holders do.
    return figures if kills_leader else figures | cost(trial, began, ended)


def failover(trial: Trial) -> Figures:
    return slowdown(trial, kills_leader=True)


def freeze(trial: Trial) -> Figures:
    trial.set_hold_target()
    with trial.running():
        began = after(WARM_UP_S)
        with trial.ledger.frozen():
            ended = after(FREEZE_S)
        after(RECOVERY_TARGETS * trial.options.target)
    figures = {"freeze-first-refusal": first_refusal(trial, began)}
    return figures | refusals(trial, began, ended) | cost(trial, began, ended)


def control(trial: Trial) -> Figures:
    noticed = math.inf
    with trial.running():
        began = after(HISTORY_S)
        assert not trial.slow_domains(), "the concern came before the fault"
        with trial.ledger.slowed(trial.options.slowdown):
            while (ended := after(1)) < began + 2 * SETTLE_S:
                domains = trial.slow_domains()
                assert domains in ([], [DOMAIN]), f"the concern names {domains}"
                if domains:
                    noticed = min(noticed, ended)
    assert not trial.refused(), "a domain without a hold target was refused"
    figures = work(trial, began + SETTLE_S, ended) | {"concern-s": noticed - began}
    return {f"control-{name}": value for name, value in figures.items()}


def short(trial: Trial) -> Figures:
    """Each step waits for an event, so a slow machine only makes the scene longer."""

    def last_were_served(count: int) -> bool:
        outcomes = [request.outcome for request in trial.payments[-count:]]
        return len(outcomes) == count and "served" in outcomes and "refused" not in outcomes

    trial.set_hold_target()
    with trial.running():
        until("payments are served", lambda: last_were_served(30))
        with trial.ledger.slowed(trial.options.slowdown):
            earlier = len(trial.refused())
            until("payments are refused", lambda: len(trial.refused()) >= earlier + 20)
            until("the concern names the domain", lambda: DOMAIN in trial.slow_domains())
        until("the limit lifts", lambda: DOMAIN not in trial.slow_domains())
        until("the refusals end", lambda: last_were_served(30))
    return {"refusals": len(trial.refused())}


def after(seconds: float) -> float:
    """Sleeps, and returns the time."""
    time.sleep(seconds)
    return time.monotonic()


def capacity(trial: Trial) -> float:
    """The writes per second of the slow database."""
    return trial.options.pool / (trial.options.write * trial.options.slowdown)


def work(trial: Trial, start: float, end: float) -> Figures:
    deadline_s = DEADLINE_TARGETS * trial.options.target
    served = [it for it in trial.payments if it.outcome == "served" and start <= it.ended < end]
    useful = sum(it.ended - it.arrived <= deadline_s for it in served)
    possible = capacity(trial) * (end - start)
    if capacity(trial) >= trial.options.rate:
        possible = min(possible, sum(start <= it.arrived < end for it in trial.payments))
    return {"useful": useful / possible, "late": 1 - useful / max(len(served), 1)}


def first_refusal(trial: Trial, began: float) -> float:
    first = min((it.ended for it in trial.refused() if it.ended >= began), default=math.inf)
    return (first - began) / trial.options.target


def refusals(trial: Trial, began: float, ended: float) -> Figures:
    times = [it.ended for it in trial.refused()]
    return {
        "refusals": len(times),
        "false-refusals": sum(at < began for at in times),
        "last-refusal": (max([ended, *times]) - ended) / trial.options.target,
    }


def cost(trial: Trial, began: float, ended: float) -> Figures:
    """What the refusals cost their callers, the server and the neighbour."""

    def neighbour_p99_ms(start: float, end: float) -> float:
        return p99_ms(
            [it.ended - it.arrived for it in trial.neighbours if start <= it.arrived < end]
        )

    # The first requests also open connections.
    before = neighbour_p99_ms(began - WARM_UP_S + 2, began)
    during = neighbour_p99_ms(began, ended)
    figures = {
        "neighbour-before-ms": before,
        "neighbour-during-ms": during,
        "neighbour-p99-times": during / before,
    }
    if refused := trial.refused():
        timed = trial.refusals_within("+Inf")
        assert timed, "the nodes have timed no refusal"
        figures["refusals-in-0.1-ms"] = trial.refusals_within("0.0001") / timed
        figures["freed-ms"] = p99_ms([it.ended - it.began for it in refused])
    return figures


def p99_ms(seconds: list[float]) -> float:
    return 1000 * sorted(seconds)[math.ceil(0.99 * len(seconds)) - 1]


if __name__ == "__main__":
    scenes = {it.__name__: it for it in (healthy, slowdown, freeze, failover, control, short)}
    with contextlib.ExitStack() as exits:
        trial = Trial(Namespace(**json.loads(sys.argv[2])), exits)
        print(json.dumps(scenes[sys.argv[1]](trial) | {"errors": trial.errors().total()}))
