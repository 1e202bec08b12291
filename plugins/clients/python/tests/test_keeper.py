"""Which locks the keeper touches, and how their renewals travel. The test moves the clock."""

import math
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from leasehold_client import NotAcquired, Unavailable, _keeper
from leasehold_client._call import Call
from leasehold_client._clock import Instant
from leasehold_client._keeper import Hold, Keeper
from leasehold_client._renewal import TIMER_MARGIN, Renewal, State
from leasehold_client._requests import Batch, Grant, GrantId, Request, Validity, make_problem
from leasehold_client._steps import Flag, Steps, Wait
from leasehold_client._transport import NoSuchRoute

TTL = 9


class Rig:
    """A keeper without threads. It is its own service, and grants every renewal that it passes."""

    def __init__(self) -> None:
        self.time = 0.0
        #: The path and the number of operations of each request.
        self.sent: list[tuple[str, int]] = []
        self.gateway: Callable[[int], Exception | None] = lambda count: None
        self.is_silent = False
        self._steps: dict[Steps[None], Wait] = {}
        worker = SimpleNamespace(spawn=lambda steps: self._steps.update({steps: Wait(0)}))
        random = SimpleNamespace(uniform=max)
        process: Any = SimpleNamespace(renewals=worker, clean_ups=worker, random=random)
        self.keeper = Keeper(self, process, self)  # type: ignore[arg-type]

    def now(self) -> Instant:
        return Instant(self.time, self.time)

    def for_background(self, *_: object) -> Steps[dict[str, str]]:
        yield from ()
        return {}

    def attempt(self, request: Request[Any], call: Call, *_: object) -> Steps[Any]:
        count = len(request.grants) if isinstance(request, Batch) else 1
        self.sent.append((request.path, count))
        if self.is_silent:
            yield Wait(math.inf, (Flag(),))
        if error := self.gateway(count):
            raise error
        renewed = {"valid_for_ms": round((TTL + TIMER_MARGIN) * 1000)}
        result = {"status": 200, "renewed": renewed}
        return request.read({"results": [result] * count, **renewed}, self.now())

    def take(self, count: int, ttl: float = TTL, max_hold: float = math.inf) -> list[Hold]:
        grant = Grant(GrantId("a", 1), True, ttl, Validity(self.now(), ttl + TIMER_MARGIN))
        holds = [Hold(grant, Renewal(grant, self.now(), max_hold)) for _ in range(count)]
        for hold in holds:
            self.keeper.keep(hold)
        return holds

    def release(self, hold: Hold) -> None:
        self.keeper.end_work(hold, "released")
        hold.renewal.end()
        self.keeper._report([hold])

    def run_until(self, end: float) -> None:
        while True:
            ready = [steps for steps, wait in self._steps.items() if wait.is_over(self.time)]
            for steps in ready:
                del self._steps[steps]
                if wait := next(steps, None):
                    self._steps[steps] = wait
            if not ready and self.time == end:
                return
            if not ready:
                # A real clock never stops just short of a moment because of rounding.
                self.time = min([end, *(wait.deadline + 1e-6 for wait in self._steps.values())])


@pytest.fixture
def rig(monkeypatch: pytest.MonkeyPatch) -> Rig:
    rig = Rig()
    monkeypatch.setattr(_keeper, "boot", lambda: rig.time)
    return rig


def states(holds: list[Hold]) -> set[State]:
    return {hold.renewal.state for hold in holds}


def test_only_due_locks_are_touched(rig: Rig) -> None:
    idle = rig.take(10, ttl=3600)
    rig.run_until(1.5)
    for hold in idle:
        hold.renewal.advance = None  # type: ignore[assignment, method-assign]
    rig.take(1)
    rig.run_until(12)
    assert rig.sent == [("/v1/renew-lock", 1)] * 3


@pytest.mark.parametrize("held_for", [0, 1.5])
def test_released_locks_leave_nothing_behind(rig: Rig, held_for: float) -> None:
    rig.take(1, ttl=3600)
    for _ in range(100):
        (hold,) = rig.take(1, ttl=7200)
        rig.run_until(rig.time + held_for)
        rig.release(hold)
    assert len(rig.keeper._timers) + len(rig.keeper._unplanned) < 20
    assert len(rig.keeper._holds_of("a")) == 1


def test_a_lock_that_is_nearly_due_joins_and_keeps_its_other_moments(rig: Rig) -> None:
    rig.is_silent = True
    rig.take(1)
    rig.run_until(0.5)
    (joiner,) = rig.take(1, max_hold=2.6)
    rig.run_until(1.5)
    rig.take(1)
    rig.run_until(3.2)
    assert rig.sent == [("/v1/batch", 2)]
    assert joiner.over.is_set


def test_due_locks_wait_for_a_request_and_their_loss_is_reported(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_keeper, "RENEWALS_OPEN_MAX", 512)
    rig.is_silent = True
    holds = rig.take(600)
    rig.run_until(TTL + 0.01)
    assert rig.sent == [("/v1/batch", 256)] * 2
    assert all(hold.over.is_set for hold in holds)


def test_refused_batches_shrink_until_they_pass_and_grow_again_later(
    rig: Rig, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_keeper, "PAUSE_MAX", 5)
    rig.gateway = lambda count: NoSuchRoute("too large") if count > 3 else None
    holds = rig.take(32)
    rig.run_until(7)
    assert [count for _, count in rig.sent] == [32, *[8] * 4, *[2] * 32]
    assert (states(holds), caplog.messages) == ({State.CONFIRMED}, [])
    rig.sent.clear()
    rig.run_until(10)
    assert rig.sent[0] == ("/v1/batch", 32)


def test_hung_work_is_released_after_the_grace_or_left_to_expire_with_a_warning(
    rig: Rig, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("leasehold_client._leftovers.LEFTOVERS_MAX", 1)
    rig.keeper.process.calls = Mock()
    holds = rig.take(2, max_hold=1)
    rig.run_until(1.9)
    assert states(holds) == {State.CONFIRMED}
    rig.run_until(2.1)
    assert states(holds) == {State.ENDED, State.CONFIRMED}
    assert "may stay held until its TTL" in caplog.text
    rig.run_until(TTL)
    assert not rig.sent


def test_late_renewals_go_alone_within_a_bound_if_batches_fail(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_keeper, "CONNECTIONS_MAX", 3)
    rig.gateway = lambda count: Unavailable("HTTP 503") if count > 1 else None
    holds = rig.take(5)
    rig.run_until(4.4)
    assert set(rig.sent) == {("/v1/batch", 5)}
    rig.run_until(5.5)
    later = [count for _, count in rig.sent if count < 5]
    assert later == [1, 1, 1, 2, 1, 1]
    assert states(holds) == {State.CONFIRMED}


@pytest.mark.parametrize(
    ("problem", "state"),
    [
        (make_problem(410, "grant_ended", "forced"), State.ENDED),
        (make_problem(409, "conflict", "forced", reason="draining"), State.DRAINING),
        (make_problem(404, "not_found", "no such route"), State.BACKOFF),
    ],
)
def test_a_single_renewal_takes_only_an_answer_about_its_grant(
    rig: Rig, problem: dict[str, Any], state: State
) -> None:
    rig.gateway = lambda _: NotAcquired(problem["detail"], problem)
    holds = rig.take(1)
    rig.run_until(3.1)
    assert states(holds) == {state}
