"""A release or clean-up without a definite answer is repeated in the background."""

import threading

import pytest
from leasehold_client import Client, Unavailable
from scripted import HOUR, TIMEOUT, Rule, Scripted, Seen, http, problem, reply

NOT_FOUND = reply(404, "<h1>Not Found</h1>")
NO_SUCH_ROUTE = problem(404, "not_found")


def released(server: Scripted) -> list[str]:
    return [seen.body["resource"] for seen in server.seen["release"] if "resource" in seen.body]


def held_back(until: threading.Event, rule: Rule) -> Rule:
    def answer(seen: Seen) -> bytes | None:
        until.wait(TIMEOUT)
        return rule(seen)

    return answer


@pytest.mark.parametrize(
    "failure",
    [
        NOT_FOUND,
        NO_SUCH_ROUTE,
        problem(429, "shed"),
        problem(500, "internal"),
        problem(503, "outcome_unknown", retry_after_ms=HOUR * 1000),
    ],
)
def test_a_release_is_repeated_with_one_warning(
    server: Scripted, client: Client, failure: Rule, caplog: pytest.LogCaptureFixture
) -> None:
    server.script("release", failure, failure, failure)
    client.lock("a", ttl=HOUR).acquire().release()
    assert client.shutdown(TIMEOUT)
    assert released(server) == ["a"] * 4
    assert caplog.text.count("the lock 'a'") == 1


@pytest.mark.parametrize("answer", [problem(403, "forbidden"), problem(410, "grant_ended")])
def test_a_definite_answer_ends_the_repeats(server: Scripted, client: Client, answer: Rule) -> None:
    server.script("release", NOT_FOUND, answer)
    client.lock("a", ttl=HOUR).acquire().release()
    client.close()
    assert released(server) == ["a", "a"]


def test_a_failed_entry_goes_to_the_back_and_the_queue_is_bounded(
    server: Scripted,
    client: Client,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr("leasehold_client._leftovers.LEFTOVERS_MAX", 2)
    all_have_failed = threading.Event()
    first, *others = [client.lock(name, ttl=HOUR).acquire() for name in "abc"]
    server.script("release", NOT_FOUND, held_back(all_have_failed, NOT_FOUND), NOT_FOUND, NOT_FOUND)
    first.release()
    server.wait_for("release", 2)
    for guard in others:
        guard.release()
    all_have_failed.set()
    client.close()
    assert released(server) == ["a", "a", "b", "c", "b", "a"]
    assert "the lock 'c' failed, so the lock may stay held until its TTL" in caplog.text


def test_a_clean_up_goes_on_from_the_step_that_has_failed(server: Scripted, client: Client) -> None:
    not_in_line = reply(200, {"cancelled": False})
    server.script("acquire", reply(502, ""), NOT_FOUND, problem(429, "shed"))
    server.script("withdraw", *[NO_SUCH_ROUTE] * 3)
    server.script("cancel-wait", NOT_FOUND, not_in_line, not_in_line)
    server.script("release", NOT_FOUND)
    with pytest.raises(Unavailable):
        client.lock("a", ttl=HOUR).acquire()
    assert client.shutdown(TIMEOUT)
    assert len({seen.body["request_id"] for seen in server.seen["acquire"]}) == 1
    assert [seen.body["token"] for seen in server.seen["release"]] == [4, 4]


def test_a_clean_up_is_not_repeated_at_a_wrong_address(server: Scripted, client: Client) -> None:
    server.script("acquire", NOT_FOUND)
    server.script("withdraw", NOT_FOUND)
    server.script("cancel-wait", NOT_FOUND)
    with pytest.raises(Unavailable):
        client.lock("a", ttl=HOUR).acquire()
    assert client.shutdown(TIMEOUT)
    assert len(server.seen["withdraw"]) == 1


def test_a_request_that_breaks_a_policy_is_not_sent_for_ever(
    server: Scripted, client: Client
) -> None:
    server.script("acquire", *[problem(503, "policy_unavailable", reason="trap")] * 2)
    server.script("withdraw", *[NO_SUCH_ROUTE] * 2)
    server.script("cancel-wait", *[reply(200, {"cancelled": False})] * 2)
    with pytest.raises(Unavailable):
        client.lock("a", ttl=HOUR).acquire()
    client.close()
    assert len(server.seen["acquire"]) == 2


def test_a_shutdown_ends_the_repeats_and_tells_of_them(
    server: Scripted, client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    has_hung_up = threading.Event()

    def until_it_hangs_up(seen: Seen) -> bytes:
        seen.connection.recv(1)
        has_hung_up.set()
        return http(404, "")

    server.script("release", NOT_FOUND, until_it_hangs_up)
    client.lock("a", ttl=HOUR).acquire().release()
    server.wait_for("release", 2)
    assert not client.shutdown(timeout=0)
    assert has_hung_up.wait(TIMEOUT)
    assert not client.shutdown(timeout=HOUR)
    assert released(server) == ["a", "a"]
    assert caplog.text.count("the shutdown leaves") == 1
