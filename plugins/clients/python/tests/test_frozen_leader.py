"""A client leaves a quiet server once another one says that the leader has changed."""

import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor

import pytest
from leasehold_client import Client, Guard, _server, _transport
from scripted import HOUR, TIMEOUT, Gate, Rule, Scripted, due_soon, reply, silence

MANY = 1000


def leader_age(milliseconds: object) -> Rule:
    return reply(200, "ok", f"Leasehold-Leader-Age-Ms: {milliseconds}")


class Cluster:
    """After a time-out the client would go to `second`, so a move to `third` has another cause."""

    def __init__(self, serve: Callable[..., Scripted], threads: ThreadPoolExecutor) -> None:
        self.first, self.second, self.third = serve(), serve(), serve()
        self.client = Client([self.first.url, self.second.url, self.third.url], timeout=TIMEOUT)
        self._threads = threads

    def acquire(self, wait: float = 0) -> Future[Guard]:
        return self._threads.submit(self.client.lock("a", ttl=HOUR, wait=wait).acquire)

    def acquires(self) -> list[int]:
        return [len(each.seen["acquire"]) for each in (self.first, self.second, self.third)]

    def freeze(self, verb: str, rule: Rule = silence) -> None:
        self.first.script(verb, rule)
        self.first.script("livez", *[silence] * MANY)


@pytest.fixture
def cluster(
    serve: Callable[..., Scripted], long_limits: None, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Cluster]:
    monkeypatch.setattr(_transport, "ATTEMPT_FIRST", TIMEOUT / 2)
    monkeypatch.setattr(_server, "PROBE", TIMEOUT / 2)
    monkeypatch.setattr(_server, "QUIET_AFTER", 0.15)
    with ThreadPoolExecutor() as threads:
        cluster = Cluster(serve, threads)
        yield cluster
        cluster.client.shutdown(timeout=0)


@pytest.mark.parametrize("wait", [0, HOUR])
def test_a_call_goes_on_at_the_server_that_tells_of_a_new_leader(
    cluster: Cluster, wait: float
) -> None:
    cluster.freeze("acquire")
    # The election takes longer than the first question.
    cluster.third.script("livez", leader_age(HOUR * 1000), leader_age(0))
    cluster.acquire(wait).result(TIMEOUT)
    assert cluster.acquires() == [1, 0, 1]
    first, repeat = cluster.first.seen["acquire"][0], cluster.third.seen["acquire"][0]
    assert first.body["request_id"] == repeat.body["request_id"]


def test_a_renewal_follows_the_new_leader(cluster: Cluster) -> None:
    cluster.third._ttls = cluster.first._ttls
    cluster.first.script("acquire", due_soon)
    cluster.freeze("renew")
    cluster.third.script("livez", *[leader_age(0)] * MANY)
    with cluster.acquire().result(TIMEOUT):
        cluster.third.wait_for("renew")
    assert not cluster.second.seen["renew"]


@pytest.mark.parametrize("wait", [0, HOUR])
@pytest.mark.parametrize("answer", [leader_age(5000), leader_age(-1), reply(200, "ok")])
def test_without_a_new_leader_no_call_is_sent_twice(
    cluster: Cluster, wait: float, answer: Rule
) -> None:
    slow = Gate()
    cluster.freeze("acquire", slow)
    cluster.second.script("livez", *[answer] * MANY)
    acquired = cluster.acquire(wait)
    cluster.second.wait_for("livez", 2)
    slow.open()
    acquired.result(TIMEOUT)
    assert cluster.acquires() == [1, 0, 0]


def test_a_silent_server_has_only_one_open_question(cluster: Cluster) -> None:
    cluster.freeze("acquire")
    cluster.second.script("livez", *[silence] * MANY)
    cluster.third.script("livez", reply(200, "ok"), reply(200, "ok"), leader_age(0))
    cluster.acquire().result(TIMEOUT)
    assert len(cluster.second.seen["livez"]) == 1


def test_the_time_out_of_a_probe_ends_no_attempt_without_a_wait(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_server, "PROBE", 0.05)
    slow = Gate()
    cluster.freeze("acquire", slow)
    acquired = cluster.acquire()
    cluster.first.wait_for("livez", 2)
    slow.open()
    acquired.result(TIMEOUT)
    assert cluster.acquires() == [1, 0, 0]


def test_a_server_that_has_answered_since_the_question_is_not_left(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_server, "QUIET_AFTER", 1.0)
    slow, question = Gate(), Gate(leader_age(0))
    cluster.freeze("acquire", slow)
    cluster.second.script("livez", question)
    acquired = cluster.acquire()
    cluster.second.wait_for("livez")
    cluster.client.lock("b", ttl=HOUR).acquire()
    question.open()
    time.sleep(0.1)
    slow.open()
    acquired.result(TIMEOUT)
    assert cluster.acquires() == [2, 0, 0]


def test_a_probe_that_has_timed_out_is_repeated_at_once(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    quiet_after = 1.0
    monkeypatch.setattr(_server, "QUIET_AFTER", quiet_after)
    monkeypatch.setattr(_server, "PROBE", 0.05)
    slow = Gate()
    cluster.freeze("acquire", slow)
    acquired = cluster.acquire()
    cluster.first.wait_for("livez")
    began = time.monotonic()
    cluster.first.wait_for("livez", 4)
    took = time.monotonic() - began
    slow.open()
    acquired.result(TIMEOUT)
    assert took < 2 * quiet_after


@pytest.mark.parametrize(
    ("rest", "connections"),
    [
        (b"content-length: 2\r\ndate: today\r\n\r\nok", 1),
        (b"Content-Length: 2\r\n\r\nok", 1),
        (b"transfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", 1),
        (b"content-length: 2\r\nconnection: close\r\n\r\nok", 2),
        (b"content-length: 2\r\n\r\nok and more", 2),
    ],
)
def test_a_probe_keeps_its_connection_only_after_a_clean_answer(
    cluster: Cluster, rest: bytes, connections: int
) -> None:
    held = Gate()
    cluster.first.script("acquire", held)
    cluster.first.script("livez", *[lambda _: b"HTTP/1.1 200 OK\r\n" + rest] * MANY)
    acquired = cluster.acquire(HOUR)
    cluster.first.wait_for("livez", 2)
    held.open()
    acquired.result(TIMEOUT)
    assert len({probe.port for probe in cluster.first.seen["livez"][:2]}) == connections


def test_a_healthy_waiter_asks_no_other_server(cluster: Cluster) -> None:
    def is_alone_for_three_probes() -> bool:
        questions = len(cluster.second.seen["livez"])
        cluster.first.wait_for("livez", len(cluster.first.seen["livez"]) + 3)
        return len(cluster.second.seen["livez"]) == questions

    held = Gate()
    cluster.first.script("acquire", held)
    acquired = cluster.acquire(HOUR)
    # A stall of the machine can delay a probe's answer, and then a question is right.
    assert any(is_alone_for_three_probes() for _ in range(10))
    held.open()
    acquired.result(TIMEOUT)
    assert cluster.acquires() == [1, 0, 0]
