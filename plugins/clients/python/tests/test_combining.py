"""Concurrent calls share a request, and each fares as it would have alone."""

import asyncio
import math
import signal
import socket
import threading
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Future
from contextvars import ContextVar
from pathlib import Path
from typing import Any

import pytest
from leasehold_client import (
    Client,
    Denied,
    Guard,
    LockLost,
    NotAcquired,
    Unavailable,
    _combiner,
    _transport,
)
from leasehold_client._clock import boot
from leasehold_client._steps import Flag, Steps, Wait, as_steps
from scripted import HOUR, TIMEOUT, Gate, Json, Rule, Scripted, Seen, altered, http, problem, reply

ALONE = {"status": 307}
HELD = {"status": 307, "held": True}


def refused(status: int, code: str) -> Json:
    return {"status": status, "problem": {"type": f"urn:leasehold:problem:{code}", "code": code}}


def results(*replacements: Json | None) -> Rule:
    """None keeps what a node would answer."""

    def rule(seen: Seen) -> bytes:
        pairs = zip(replacements, seen.answer["results"], strict=True)
        return http(200, {"results": [new or old for new, old in pairs]})

    return rule


class Rig:
    """A client whose queue is flushed only when the test says so."""

    def __init__(self, *servers: Scripted, is_proven: bool = True, **options: Any) -> None:
        self.server = servers[0]
        self.client = Client([each.url for each in servers], **{"timeout": TIMEOUT, **options})
        self.transport: Any = self.client._runtime()._service
        self.transport._has_batch_succeeded = is_proven
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def plug(self) -> None:
        """Acts as if two requests were young."""
        self._answered = Flag()
        self.settle()
        for _ in range(2):
            self.transport._count_as_young(until=self._answered)

    def flush(self) -> None:
        self._answered.set()
        self.settle()

    def settle(self) -> None:
        """Returns when the loop and the thread of the calls have done what they can."""

        def nothing() -> Steps[None]:
            yield Wait(0)

        async def round_trips() -> None:
            for _ in range(2):
                await self.client._runtime().process.calls.run_async(nothing())

        asyncio.run_coroutine_threadsafe(round_trips(), self._loop).result(TIMEOUT)

    def start[T](self, coroutine: Coroutine[Any, Any, T]) -> Future[T]:
        future = asyncio.run_coroutine_threadsafe(coroutine, self._loop)
        self.settle()
        return future

    def acquire(self, name: str, **options: Any) -> Future[Guard]:
        return self.start(self.client.lock(name, ttl=HOUR, **options).acquire_async())

    def hold(self, name: str) -> Guard:
        return self.client.lock(name, ttl=HOUR).acquire()

    def batch(self, *names: str, **options: Any) -> list[Future[Guard]]:
        self.plug()
        futures = [self.acquire(name, **options) for name in names]
        self.flush()
        return futures

    def is_queued(self, name: str, **options: Any) -> bool:
        self.plug()
        future = self.acquire(name, **options)
        is_queued = bool(self.transport._queue)
        self.flush()
        future.result(TIMEOUT)
        return is_queued

    def sent(self, verb: str) -> list[str]:
        return sorted(seen.body["resource"] for seen in self.server.seen[verb])

    def batches(self) -> list[list[str]]:
        bodies = [seen.body for seen in self.server.seen["combined"]]
        return [[operation["resource"] for operation in body["operations"]] for body in bodies]


def outcomes(futures: list[Future[Any]]) -> list[type]:
    return [type(each.exception(TIMEOUT) or each.result()) for each in futures]


@pytest.fixture(autouse=True)
def company_min(monkeypatch: pytest.MonkeyPatch, long_limits: None) -> None:
    """Replaces the fixture that prevents batches, and keeps the timers out of the tests."""
    monkeypatch.setattr(_combiner, "COMPANY_MIN", 1)
    for name in ("LINGER", "BLOCKED_MAX", "COMPANY_FOR"):
        monkeypatch.setattr(_combiner, name, HOUR)
    monkeypatch.setattr(_transport, "HELD_FOR", HOUR)


@pytest.fixture
def make_rig() -> Iterator[Callable[..., Rig]]:
    rigs: list[Rig] = []

    def make(*servers: Scripted, **options: Any) -> Rig:
        rigs.append(Rig(*servers, **options))
        return rigs[-1]

    yield make
    for rig in rigs:
        rig.close()


@pytest.fixture
def rig(make_rig: Callable[..., Rig], server: Scripted) -> Rig:
    return make_rig(server)


def test_calls_go_alone_until_enough_locks_are_busy(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_combiner, "COMPANY_MIN", 2)
    assert not rig.is_queued("a")
    gate = Gate()
    rig.server.script("acquire", gate)
    other = rig.acquire("other")
    rig.server.wait_for("acquire", 2)
    assert rig.is_queued("b")
    gate.open()
    other.result(TIMEOUT)
    assert rig.is_queued("just afterwards")
    rig.transport._has_company_until -= _combiner.COMPANY_FOR
    assert not rig.is_queued("later")


@pytest.mark.parametrize(("names", "batches"), [("abc", []), ("abcd", [["a", "b", "c", "d"]])])
def test_enough_tasks_that_call_together_share_a_batch(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, names: str, batches: list[list[str]]
) -> None:
    def keep_the_calls_thread() -> None:
        is_kept.set()
        have_called.wait(TIMEOUT)

    async def main() -> None:
        calls = [rig.client.lock(name, ttl=HOUR).acquire_async() for name in names]
        tasks = [asyncio.create_task(call, eager_start=True) for call in calls]
        have_called.set()
        await asyncio.gather(*tasks)

    monkeypatch.setattr(_combiner, "COMPANY_MIN", 1000)
    is_kept, have_called = threading.Event(), threading.Event()
    rig.client._runtime().process.calls.spawn(as_steps(keep_the_calls_thread))
    assert is_kept.wait(TIMEOUT)
    asyncio.run(main())
    assert rig.batches() == batches


def test_single_calls_from_the_queue_count_as_young_too(rig: Rig) -> None:
    gate = Gate()
    rig.server.script("acquire", gate, gate)
    futures = [rig.acquire(name) for name in "12ab"]
    gate.open()
    assert outcomes(futures) == [Guard] * 4
    assert rig.batches() == [["a", "b"]]


def test_calls_behind_two_open_batches_share_one_with_releases_first(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_combiner, "OPERATIONS_MAX", 4)
    held = rig.hold("held")
    gates = [Gate(), Gate()]
    rig.server.script("combined", *gates)
    earlier = rig.batch(*"123456")
    rig.server.wait_for("combined", 2)
    queued = [rig.acquire("a", wait=5), rig.acquire("b"), rig.start(held.release_async())]
    assert len(rig.transport._queue) == 3
    gates[0].open()
    assert outcomes(queued) == [Guard, Guard, type(None)]
    gates[1].open()
    assert outcomes(earlier) == [Guard] * 6
    assert rig.batches()[2:] == [["held", "a", "b"]]
    assert [each.result().resource for each in queued[:2]] == ["a", "b"]
    waiting = rig.server.seen["combined"][2].body["operations"][1]
    assert waiting["timeout_ms"] == waiting["wait_ms"] + 250


def test_a_stuck_batch_holds_others_back_for_one_linger(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_combiner, "LINGER", 0.2)
    rig.plug()
    assert outcomes([rig.acquire("a")]) == [Guard]


def test_a_thread_does_not_depend_on_a_stuck_thread_of_the_calls(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    acquired: Future[Guard] = Future()

    def acquire_on_that_thread() -> Steps[None]:
        yield Wait(0)
        acquired.set_result(rig.hold("a"))

    monkeypatch.setattr(_combiner, "BLOCKED_MAX", 0.01)
    rig.plug()
    rig.client._runtime().process.calls.spawn(acquire_on_that_thread())
    assert acquired.result(TIMEOUT / 2).resource == "a"


def test_a_full_batch_leaves_without_room(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_combiner, "OPERATIONS_MAX", 2)
    rig.plug()
    futures = [rig.acquire(name) for name in "abcde"]
    assert outcomes(futures[:4]) == [Guard] * 4
    assert len(rig.transport._queue) == 1
    rig.flush()
    assert outcomes(futures[4:]) == [Guard]
    assert sorted(rig.batches()) == [["a", "b"], ["c", "d"]]
    assert rig.sent("acquire") == ["e"]


def test_a_new_client_sends_its_whole_queue_in_one_batch(
    make_rig: Callable[..., Rig], server: Scripted
) -> None:
    rig = make_rig(server, is_proven=False)
    assert outcomes(rig.batch(*map(str, range(11)))) == [Guard] * 11
    assert list(map(len, rig.batches())) == [11]


def test_at_the_bound_of_open_batches_only_releases_leave(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_combiner, "CONNECTIONS_MAX", 1)
    held = rig.hold("held")
    gate = Gate()
    rig.server.script("combined", gate)
    futures = rig.batch("a", "b") + [rig.acquire("c"), rig.acquire("d")]
    rig.start(held.release_async()).result(TIMEOUT)
    assert len(rig.transport._queue) == 2
    gate.open()
    assert outcomes(futures) == [Guard] * 4
    assert rig.batches() == [["a", "b"], ["c", "d"]]


def test_a_thread_of_the_calls_that_is_not_blocked_keeps_its_queue(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_combiner, "BLOCKED_MAX", 0)
    assert outcomes(rig.batch("a", "b")) == [Guard, Guard]
    assert rig.batches() == [["a", "b"]]


def test_the_validity_counts_from_the_sending_of_the_batch(rig: Rig) -> None:
    gate = Gate()
    rig.server.script("combined", gate)
    futures = rig.batch("a", "b")
    rig.server.wait_for("combined")
    arrived = boot()
    gate.open()
    assert futures[0].result(TIMEOUT)._holds[0].grant.validity.sent.boot < arrived


def test_special_calls_go_alone(rig: Rig) -> None:
    outer = rig.hold("outer")
    assert rig.is_queued("plain")
    assert not rig.is_queued("nested", holding=[outer])
    assert not rig.is_queued("large", metadata={"k": "é" * 800})
    assert not rig.is_queued("not JSON", metadata={"k": math.nan})
    rig.server.script("acquire", altered(slot=0))
    assert not rig.is_queued("semaphore", permits=2)
    rig.plug()
    assert rig.start(rig.client.release_async("other", 7)).result(TIMEOUT)


def test_a_call_in_a_batch_keeps_its_hold_target_and_its_job(rig: Rig) -> None:
    rig.plug()
    futures = [
        rig.acquire("target", hold_target=2.5),
        rig.acquire("job", at_least=30, period="today", until_success=True, alert_after=60),
    ]
    rig.flush()
    assert outcomes(futures) == [Guard, Guard]
    target, job = rig.server.seen["combined"][0].body["operations"]
    assert target["hold_target_ms"] == 2500
    assert job["job"].pop("due_at")
    assert job["job"] == {
        "at_least_ms": 30_000,
        "period": "today",
        "until_success": True,
        "alert_after_ms": 60_000,
    }


def test_a_release_keeps_its_outcome_in_a_batch_or_goes_alone(rig: Rig) -> None:
    good, bad = (rig.client.lock(name, ttl=HOUR, at_least=30).acquire() for name in ("good", "bad"))
    plain = rig.hold("plain")
    bad.fail()
    plain.fail()
    rig.plug()
    releases = [rig.start(guard.release_async()) for guard in (good, bad, plain)]
    rig.flush()
    assert outcomes(releases) == [type(None)] * 3
    operations = rig.server.seen["combined"][0].body["operations"]
    told = [(each["resource"], each["outcome"], each["at_least_ms"]) for each in operations]
    assert told == [("good", "succeeded", 0), ("bad", "failed", 0)]
    (alone,) = rig.server.seen["release"]
    assert (alone.body["resource"], alone.headers["Work-Outcome"]) == ("plain", "failed")


def test_the_option_turns_it_off(server: Scripted) -> None:
    service = Client(server.url, combine=False)._runtime()._service
    assert not isinstance(service, _combiner.Combiner)


def test_a_call_with_a_trace_goes_alone(make_rig: Callable[..., Rig], server: Scripted) -> None:
    trace: ContextVar[dict[str, str]] = ContextVar("trace")
    rig = make_rig(server, headers=lambda headers: headers.update(trace.get({})))
    assert rig.is_queued("untraced")
    trace.set({"traceparent": "mine"})
    assert not rig.is_queued("traced")
    assert server.seen["acquire"][1].headers["traceparent"] == "mine"


def test_a_batch_has_the_fixed_headers(make_rig: Callable[..., Rig], server: Scripted) -> None:
    outcomes(make_rig(server, headers={"X-Api-Key": "key"}).batch("a", "b"))
    assert server.seen["combined"][0].headers["X-Api-Key"] == "key"


def test_each_call_gets_its_own_refusal_and_needs_no_clean_up(rig: Rig) -> None:
    problems = [refused(409, "held"), refused(403, "denied"), refused(400, "invalid")]
    rig.server.script("combined", results(*problems, None))
    assert outcomes(rig.batch(*"abcd")) == [NotAcquired, Denied, ValueError, Guard]
    rig.client.close()
    assert rig.sent("acquire") == rig.sent("withdraw") == []


def test_a_release_learns_of_a_loss(rig: Rig) -> None:
    guards = [rig.hold("a"), rig.hold("b")]
    rig.server.script("combined", results(refused(410, "grant_ended"), None))
    rig.plug()
    releases = [rig.start(guard.release_async()) for guard in guards]
    rig.flush()
    assert outcomes(releases) == [LockLost, type(None)]


def test_an_internal_error_leaves_its_acquire_in_doubt(rig: Rig) -> None:
    rig.server.script("combined", results(refused(500, "internal"), None))
    assert outcomes(rig.batch("a", "b")) == [Unavailable, Guard]
    rig.client.close()
    assert rig.sent("withdraw") == ["a"]


def test_after_307_a_call_goes_alone_and_is_not_in_doubt(rig: Rig) -> None:
    rig.server.script("combined", results(ALONE, None))
    rig.server.script("acquire", problem(403, "denied"))
    assert outcomes(rig.batch("a", "b", wait=5)) == [Denied, Guard]
    rig.client.close()
    assert not rig.sent("withdraw")
    assert rig.is_queued("a")


@pytest.mark.parametrize("result", [HELD, refused(409, "held")])
@pytest.mark.parametrize("held_for", [0, HOUR])
def test_a_lock_that_was_held_goes_alone_for_a_while(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, result: Json, held_for: float
) -> None:
    monkeypatch.setattr(_transport, "HELD_FOR", held_for)
    rig.server.script("combined", results(result, None))
    outcomes(rig.batch("a", "b"))
    assert rig.is_queued("a") == (held_for == 0)
    assert rig.is_queued("b")


def test_the_memory_of_locks_is_bounded(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_transport, "HELD_LOCKS_MAX", 2)
    rig.server.script("combined", results(HELD, HELD, HELD))
    outcomes(rig.batch(*"abc"))
    assert len(rig.transport._held_until) <= 2
    assert not rig.transport._busy


def test_a_repeat_after_a_refusal_goes_alone(rig: Rig) -> None:
    gate = Gate(results(refused(410, "grant_ended"), None))
    rig.server.script("combined", gate)
    futures = rig.batch("a", "b")
    rig.plug()
    gate.open()
    assert futures[0].result(TIMEOUT / 3).resource == "a"


def test_a_second_call_for_a_lock_flushes_the_first(rig: Rig) -> None:
    rig.plug()
    assert outcomes([rig.acquire("a", shared=True), rig.acquire("a")]) == [Guard, Guard]
    assert not rig.batches()


def test_a_hand_over_does_not_linger(rig: Rig) -> None:
    guard = rig.hold("a")
    gate = Gate()
    rig.server.script("acquire", gate)
    waiter = rig.acquire("a", wait=HOUR)
    rig.plug()
    rig.start(guard.release_async()).result(TIMEOUT / 3)
    gate.open()
    waiter.result(TIMEOUT)


def test_a_try_does_not_overtake_a_queued_release(rig: Rig) -> None:
    guard = rig.hold("a")
    gate = Gate()
    rig.server.script("release", gate)
    rig.plug()
    release = rig.start(guard.release_async())
    again = rig.acquire("a")
    rig.server.wait_for("release")
    assert len(rig.transport._busy["a"]) == 2
    assert not rig.transport._busy["a"][1].is_in_doubt
    gate.open()
    assert outcomes([release, again]) == [type(None), Guard]


@pytest.mark.parametrize(
    "rule",
    [
        problem(400, "invalid"),
        problem(501, "unsupported"),
        *[reply(status, "a gateway's page") for status in (200, 302, 401, 403, 404, 405, 413)],
        reply(200, {"results": [ALONE]}),
        reply(200, {"results": [ALONE, {"status": 409}]}),
    ],
)
def test_after_a_refused_batch_calls_go_alone_and_stay_in_doubt(rig: Rig, rule: Rule) -> None:
    rig.server.script("combined", rule)
    rig.server.script("acquire", problem(403, "denied"))
    assert set(outcomes(rig.batch("a", "b"))) == {Denied, Guard}
    rig.client.close()
    assert len(rig.sent("withdraw")) == 1
    assert not rig.is_queued("c")
    assert rig.transport._current.failed_at == -math.inf


def test_a_refused_proxy_login_is_no_refusal_of_the_batch_and_leaves_no_doubt(rig: Rig) -> None:
    rig.server.script("combined", reply(407, ""))
    assert outcomes(rig.batch("a", "b")) == [Unavailable, Unavailable]
    rig.client.close()
    assert not rig.sent("withdraw")
    assert rig.is_queued("c")


def test_after_the_pause_comes_another_batch(rig: Rig) -> None:
    rig.server.script("combined", problem(400, "invalid"))
    outcomes(rig.batch(*"abc"))
    rig.transport._paused_until -= _transport.PAUSE_MAX
    outcomes(rig.batch(*"def"))
    assert rig.batches() == [["a", "b", "c"], ["d", "e", "f"]]


def expect_pause_after(rig: Rig, rule: Rule, pause: float) -> None:
    """Answers a batch by the rule, checks the pause that follows, and ends it."""
    rig.server.script("combined", rule)
    before = boot()
    assert outcomes(rig.batch("a", "b")) == [Guard, Guard]
    assert before + pause <= rig.transport._paused_until <= boot() + pause
    rig.transport._paused_until -= pause


@pytest.mark.parametrize(
    "rule", [reply(500, "a gateway's page"), problem(503, "overloaded"), lambda _: b""]
)
def test_each_failure_before_the_first_success_doubles_the_pause(
    make_rig: Callable[..., Rig], server: Scripted, rule: Rule
) -> None:
    rig = make_rig(server, is_proven=False)
    for pause in (5, 10, 20, 40, 80, 160, 320, 600, 600):
        expect_pause_after(rig, rule, pause)


def test_after_a_batch_with_results_only_a_refusal_pauses(
    make_rig: Callable[..., Rig], server: Scripted
) -> None:
    rig = make_rig(server, is_proven=False)
    for rule in (results(refused(503, "no_leader"), None), reply(502, "a gateway's page")):
        server.script("combined", rule)
        assert outcomes(rig.batch("a", "b")) == [Guard, Guard]
        assert rig.is_queued("c")
    expect_pause_after(rig, problem(400, "invalid"), 600)


def test_a_pause_empties_the_queue_and_batches_that_fail_in_it_do_not_lengthen_it(
    make_rig: Callable[..., Rig], server: Scripted, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_combiner, "OPERATIONS_MAX", 4)
    rig = make_rig(server, is_proven=False)
    gate = Gate(reply(502, "a gateway's page"))
    server.script("combined", gate, gate)
    futures = rig.batch(*"abcdef") + [rig.acquire("g"), rig.acquire("h")]
    gate.open()
    assert outcomes(futures) == [Guard] * 8
    assert len(rig.batches()) == 2
    assert rig.transport._next_pause == 2 * _combiner.PAUSE_FIRST


@pytest.mark.parametrize(
    "rule", [reply(502, "a gateway's page"), problem(503, "overloaded"), lambda _: b""]
)
def test_after_a_failed_batch_calls_are_retried_alone(rig: Rig, rule: Rule) -> None:
    guard = rig.hold("held")
    rig.transport.close_idle()
    rig.server.script("combined", rule)
    rig.plug()
    futures = [rig.start(guard.release_async()), rig.acquire("a")]
    rig.flush()
    assert outcomes(futures) == [type(None), Guard]
    operation = rig.server.seen["combined"][0].body["operations"][1]
    assert rig.server.seen["acquire"][1].body["request_id"] == operation["request_id"]
    assert rig.sent("release") == ["held"]
    assert rig.is_queued("b")


@pytest.mark.parametrize(
    ("rule", "error"),
    [(problem(429, "shed"), NotAcquired), (problem(401, "unauthenticated"), Denied)],
)
def test_a_final_failure_of_a_batch_ends_its_acquires_but_not_its_releases(
    rig: Rig, rule: Rule, error: type
) -> None:
    guard = rig.hold("held")
    rig.server.script("combined", rule)
    rig.plug()
    futures = [rig.start(guard.release_async()), rig.acquire("a")]
    rig.flush()
    assert outcomes(futures) == [type(None), error]
    assert rig.sent("release") == ["held"]


def test_a_rotated_credential_saves_every_call(
    make_rig: Callable[..., Rig], server: Scripted, tmp_path: Path
) -> None:
    def rotate(seen: Seen) -> bytes | None:
        file.write_text("new")
        return problem(401, "unauthenticated")(seen)

    file = tmp_path / "credential"
    file.write_text("old")
    server.script("combined", rotate)
    assert outcomes(make_rig(server, credential_file=file).batch("a", "b")) == [Guard, Guard]


def test_a_batch_is_not_sent_again_after_a_stale_connection(rig: Rig) -> None:
    rig.hold("first")
    rig.server.seen["acquire"][0].connection.shutdown(socket.SHUT_RDWR)
    assert outcomes(rig.batch("a", "b")) == [Guard, Guard]
    assert rig.sent("acquire") == ["a", "b", "first"]
    assert rig.transport._current.failed_at == -math.inf


@pytest.mark.parametrize(
    "rule",
    [results(refused(503, "no_leader"), refused(503, "no_leader")), altered("Leasehold-Leader: 2")],
)
def test_a_batch_moves_the_client_on_by_one_server(
    make_rig: Callable[..., Rig], serve: Callable[..., Scripted], rule: Rule
) -> None:
    servers = [serve(), serve(), serve()]
    rig = make_rig(*servers)
    rig.transport._attempt_timeout = lambda _: TIMEOUT
    servers[0].script("combined", rule)
    assert outcomes(rig.batch("a", "b")) == [Guard, Guard]
    assert str(rig.transport._current.url) == servers[1].url


def test_a_cancelled_call_leaves_the_queue(rig: Rig) -> None:
    rig.plug()
    futures = [rig.acquire(name) for name in "abc"]
    futures[0].cancel()
    rig.settle()
    rig.flush()
    outcomes(futures[1:])
    rig.client.close()
    assert rig.batches() == [["b", "c"]]
    assert rig.sent("acquire") == rig.sent("withdraw") == []


@pytest.mark.parametrize("rule", [altered(), results(HELD, None), problem(400, "invalid")])
def test_a_call_that_is_cancelled_in_a_batch_is_withdrawn_twice(rig: Rig, rule: Rule) -> None:
    gate = Gate(rule)
    rig.server.script("combined", gate)
    cancelled, other = rig.batch("a", "b", wait=5)
    rig.server.wait_for("combined")
    cancelled.cancel()
    rig.server.wait_for("withdraw")
    rig.client.release("a round trip later", 7)
    rig.settle()
    assert rig.sent("withdraw") == ["a"]
    gate.open()
    assert outcomes([other]) == [Guard]
    rig.client.close()
    assert rig.sent("withdraw") == ["a", "a"]
    assert "a" not in rig.sent("acquire")


def test_a_call_keeps_its_own_deadline(make_rig: Callable[..., Rig], server: Scripted) -> None:
    rig = make_rig(server, timeout=1)
    gate = Gate()
    server.script("combined", gate)
    rig.plug()
    patient = rig.acquire("patient", wait=HOUR)
    hasty = rig.acquire("hasty")
    rig.flush()
    assert isinstance(hasty.exception(TIMEOUT / 3), Unavailable)
    gate.open()
    assert outcomes([patient]) == [Guard]
    rig.client.close()
    assert "hasty" in rig.sent("withdraw")
    assert not rig.sent("acquire")


def test_ctrl_c_ends_only_its_own_call(rig: Rig) -> None:
    main = threading.get_ident()
    gate = Gate()

    class FlushingQueue(dict[object, bool]):
        def __setitem__(self, queued: object, value: bool) -> None:
            super().__setitem__(queued, value)
            if len(self) == 2:
                rig.flush()

    def interrupt(seen: Seen) -> bytes | None:
        signal.pthread_kill(main, signal.SIGUSR1)
        return gate(seen)

    rig.transport._queue = FlushingQueue()
    rig.server.script("combined", interrupt)
    rig.plug()
    other = rig.acquire("other")
    earlier = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            rig.hold("mine")
    finally:
        signal.signal(signal.SIGUSR1, earlier)
    rig.server.wait_for("withdraw")
    gate.open()
    assert outcomes([other]) == [Guard]
    rig.client.close()
    assert rig.sent("withdraw") == ["mine", "mine"]
