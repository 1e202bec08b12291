"""The scenes in which the database becomes slow or freezes."""

import contextlib
import math

import figures
from application import JOB_WAIT_S, Caller
from database import Pool
from figures import RECOVERY_TARGETS, Figures, false_alarms
from load import waves
from rig import until
from trial import DEADLINE_TARGETS, DOMAIN, JOB_TARGETS, WARM_UP_TARGETS, Trial, after

# The neighbour needs this long for a P99 to compare with.
BASELINE_S = 15
FREEZE_S = 35
# A slowdown gets this long to settle, and is then measured for as long again.
HALF_S = 30
# The same with oversized pools, whose slowdown is milder and leaves no backlog.
POOLS_HALF_TARGETS = 8
INSTANCES = 4
OVERSIZED_POOL = 20
POOL_TIMEOUT_TARGETS = 0.4
# The rival counts as at least this useful. Otherwise any result would beat a rival that has none.
RIVAL_USEFUL_MIN = 0.1


def slowdown(trial: Trial, kills_leader: bool = False) -> Figures:
    times = trial.options.slowdown
    trial.use_hold_target()
    with trial.neighbour(), trial.handlers(threads=trial.options.threads):
        began = trial.after_targets(WARM_UP_TARGETS) if kills_leader else after(BASELINE_S)
        with trial.ledger.slowed(times):
            settled = after(HALF_S)
            if kills_leader:
                trial.cluster.kill_leader()
            ended = after(HALF_S)
        trial.after_targets(RECOVERY_TARGETS + 2)
    found = false_alarms(trial, began) | figures.work(trial, times, settled, ended)
    found |= figures.recovery(trial, ended)
    # A database that still keeps up gives no reason to refuse anything.
    if figures.capacity(trial, times) < trial.options.rate:
        found["first-refusal"] = figures.first_refusal(trial, began)
        found |= figures.concern(trial, began)
    # An election delays every domain, whatever the holders do.
    return found if kills_leader else found | figures.cost(trial, began, ended)


def failover(trial: Trial) -> Figures:
    return slowdown(trial, kills_leader=True)


def freeze(trial: Trial) -> Figures:
    trial.use_hold_target()
    with trial.neighbour(), trial.handlers(threads=trial.options.threads):
        began = after(BASELINE_S)
        with trial.ledger.frozen():
            ended = after(FREEZE_S)
        trial.after_targets(RECOVERY_TARGETS + 2)
    found = false_alarms(trial, began) | figures.recovery(trial, ended)
    found["freeze-first-refusal"] = figures.first_refusal(trial, began)
    return found | figures.cost(trial, began, ended)


def control(trial: Trial) -> Figures:
    with trial.handlers(threads=trial.options.threads):
        began = trial.after_targets(WARM_UP_TARGETS)
        with trial.ledger.slowed(trial.options.slowdown):
            ended = after(2 * HALF_S)
    assert not trial.refused(), "a domain without a hold target was refused"
    work = figures.work(trial, trial.options.slowdown, began + HALF_S, ended)
    found = {f"control-{name}": value for name, value in work.items()}
    return found | false_alarms(trial, began) | figures.concern(trial, began)


def jobs(trial: Trial) -> Figures:
    trial.use_hold_target()
    target_s = JOB_TARGETS * trial.target_s if trial.stated_s else None
    job = Caller(DOMAIN, JOB_WAIT_S, target_s, pool=trial.pool)
    # The jobs alone could keep every connection busy.
    workers = 4 * trial.options.pool // 3 + 1
    with trial.handlers():
        began = trial.after_targets(WARM_UP_TARGETS)
        with trial.batch(workers, job), trial.ledger.slowed(trial.options.slowdown):
            ended = after(2 * HALF_S)
    return false_alarms(trial, began) | figures.jobs_part(trial, began + HALF_S, ended)


def poller(trial: Trial) -> Figures:
    """Each wave is larger than the limit, which the releases of the last target set."""
    every_targets = 1.6
    polls = waves(trial.burst_size(), every_targets * trial.target_s)
    trial.use_hold_target()
    with trial.handlers(), trial.handlers(polls, lingering=lambda *_: 0.1 * trial.target_s):
        began = trial.after_targets(WARM_UP_TARGETS)
        with trial.ledger.frozen():
            ended = trial.after_targets(3)
        trial.after_targets(RECOVERY_TARGETS + 3 * every_targets)
    assert trial.refused(), "the freeze has set no limit that could last"
    return false_alarms(trial, began) | figures.lasting_refusals(trial, ended)


def query_timeout(trial: Trial) -> Figures:
    """The target is half of the query's time limit, as the manual advises."""
    trial.use_hold_target()
    pool = Pool(trial.program, trial.options.pool, limit_s=DEADLINE_TARGETS * trial.target_s)
    with pool, trial.handlers(pool=pool):
        began = trial.after_targets(WARM_UP_TARGETS)
        with trial.ledger.slowed(trial.options.slowdown):
            ended = after(2 * HALF_S)
    work = figures.work(trial, trial.options.slowdown, began + HALF_S, ended)
    return false_alarms(trial, began) | work


def pools(trial: Trial) -> Figures:
    rival = useful_with_oversized_pools(trial, POOL_TIMEOUT_TARGETS * trial.target_s)
    assert not trial.refused(), "the rival has had the help of a hold target"
    trial.use_hold_target()
    useful = useful_with_oversized_pools(trial, timeout_s=math.inf)
    times = useful / max(rival, RIVAL_USEFUL_MIN)
    return {"pools-useful": useful, "rival-useful": rival, "times-rival": times}


def useful_with_oversized_pools(trial: Trial, timeout_s: float) -> float:
    options = trial.options
    # A write on its own takes a fifth of the target, or longer if the database would then keep up.
    times = max(trial.target_s / 5, 1.5 * options.pool / options.rate) / options.write
    deadline_s = DEADLINE_TARGETS * trial.target_s
    with contextlib.ExitStack() as instances:
        for _ in range(INSTANCES):
            pool = instances.enter_context(
                Pool(trial.program, OVERSIZED_POOL, timeout_s, deadline_s)
            )
            instances.enter_context(trial.handlers(trial.steady(1 / INSTANCES), pool=pool))
        trial.after_targets(WARM_UP_TARGETS)
        with trial.ledger.slowed(times):
            settled = trial.after_targets(POOLS_HALF_TARGETS)
            ended = trial.after_targets(POOLS_HALF_TARGETS)
    return figures.work(trial, times, settled, ended)["useful"]


def short(trial: Trial) -> Figures:
    """Each step waits for an event, so a slow machine only makes the scene longer."""

    def last_were_served(count: int) -> bool:
        outcomes = [request.outcome for request in trial.payments[-count:]]
        return len(outcomes) == count and "served" in outcomes and "refused" not in outcomes

    trial.use_hold_target()
    with trial.neighbour(), trial.handlers(threads=trial.options.threads):
        until("payments are served", lambda: last_were_served(30))
        with trial.ledger.slowed(trial.options.slowdown):
            earlier = len(trial.refused())
            until("payments are refused", lambda: len(trial.refused()) >= earlier + 20)
            until("the concern names the domain", lambda: DOMAIN in trial.cluster.slow_domains())
        until("the limit lifts", lambda: DOMAIN not in trial.cluster.slow_domains())
        until("the refusals end", lambda: last_were_served(30))
    return {}
