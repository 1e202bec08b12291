"""The client acts only on Leasehold's answer to its own request."""

import json
import logging
import re
from collections.abc import Callable

import pytest
from leasehold_client import Client, Guard, NotAcquired, Unavailable
from scripted import HOUR, Rule, Scripted, Seen, altered, due_soon, http, problem, reply, wait_until


@pytest.mark.parametrize(
    "rule",
    [
        altered(resource="other"),
        altered(client_id="other"),
        altered(mode="shared"),
        altered("Leasehold-Correlation-Id: other"),
        altered(padding="x" * (5 << 20)),
        lambda seen: http(200, seen.answer).replace(b"X", b"X\r\nContent-Length: 1", 1),
        lambda seen: chunked(seen).replace(b"{", b"{surplus"),
        reply(429, {"code": "held"}),
        reply(500, "<h1>Oops</h1>"),
        problem(503, "no_leader"),
        lambda _: b"SSH-2.0\r\n\r\n",
        lambda _: b"HTTP/1.1 2\xb20 OK\r\n\r\n",
        lambda _: b"HTTP/1.1 200 OK\r\nContent-Length: \xb2\r\n\r\n",
        lambda _: b"HTTP/1.1 200 OK\r\nContent-Length: " + b"9" * 5000 + b"\r\n\r\n",
        lambda _: b"HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n",
    ],
)
def test_a_wrong_answer_is_retried_on_a_new_connection(
    server: Scripted, client: Client, rule: Rule
) -> None:
    server.script("acquire", rule)
    assert client.run_if_free("a", Guard.check, at_least=0)
    first, second = server.seen["acquire"]
    assert first.port != second.port
    assert first.body["request_id"] == second.body["request_id"]
    assert [seen.body["token"] for seen in server.seen["release"]] == [2]


@pytest.mark.parametrize(
    "rule",
    [
        reply(200, {"status": "ok"}),
        reply(200, "[" * 100_000),
        reply(409, {"code": "held"}),
        reply(301, ""),
        altered(token=True),
        altered(valid_for_ms=10**400),
    ],
)
def test_a_server_that_is_not_leasehold_fails_the_call(
    server: Scripted, client: Client, rule: Rule
) -> None:
    server.script("acquire", rule)
    with pytest.raises(Unavailable, match="is not from Leasehold") as raised:
        client.run_if_free("a", Guard.check, at_least=0)
    assert raised.value.code is None
    assert raised.type is Unavailable


def test_the_next_server_is_tried_first(serve: Callable[..., Scripted]) -> None:
    wrong = serve()
    wrong.script("acquire", reply(404, "<h1>Not Found</h1>"))
    assert Client([wrong.url, serve().url]).run_if_free("a", Guard.check, at_least=0)


@pytest.mark.parametrize("code", ["conflict", "shed"])
def test_only_a_holder_means_not_free(server: Scripted, client: Client, code: str) -> None:
    for not_free in ("held", "wait_timeout", "would_deadlock"):
        server.script("acquire", problem(409, not_free))
        assert not client.run_if_free("a", Guard.check, at_least=0, wait=1)
    server.script("acquire", problem(409, code))
    with pytest.raises(NotAcquired):
        client.run_if_free("a", Guard.check, at_least=0)


def test_failed_renewals_end_no_lock_and_are_logged_once(
    server: Scripted, client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    server.script("acquire", due_soon)
    foreign = [reply(410, {"code": "grant_ended"}), reply(200, {"results": []})]
    server.script("renew", *foreign, problem(404, "not_found"))
    with client.lock("two\nlines", ttl=HOUR):
        server.wait_for("renew", 4)
    fails, uncertain, back = [line for line in caplog.messages if server.url in line]
    assert "are failing" in fails
    assert r"the lock 'two\nlines' is uncertain" in uncertain
    assert "is back" in back


def test_the_grant_of_another_call_renews_no_lock(server: Scripted, client: Client) -> None:
    server.script("acquire", due_soon)
    server.script("renew", altered(resource="other", token=7, valid_for_ms=2 * HOUR * 1000))
    with client.lock("a", ttl=HOUR) as guard:
        wait_until(lambda: guard.remaining > 0.9 * HOUR)
        assert guard.remaining < HOUR
    first, second = server.seen["renew"]
    assert first.port != second.port


def test_a_failed_release_is_logged(
    server: Scripted, client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    server.script("release", reply(410, {"code": "grant_ended"}))
    client.lock("a").acquire().release()
    assert "releasing the lock 'a' failed" in caplog.text


def test_a_shed_wait_has_a_last_try_at_its_end(server: Scripted, client: Client) -> None:
    server.script("acquire", problem(429, "shed", retry_after_ms=HOUR * 1000))
    assert client.run_if_free("a", Guard.check, at_least=0, wait=3)
    assert server.seen["acquire"][1].body["wait_ms"] == 1


def chunked(seen: Seen) -> bytes:
    chunks = "".join(f"1;x=y\r\n{letter}\r\n" for letter in json.dumps(seen.answer))
    return (
        f"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{chunks}0\r\nA: b\r\n\r\n".encode()
    )


@pytest.mark.parametrize(
    ("rule", "is_reused"),
    [
        (chunked, True),
        (lambda seen: b"HTTP/1.1 103 Early Hints\r\n\r\n" + chunked(seen), True),
        (lambda seen: chunked(seen) + b"surplus", False),
        (lambda seen: b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(seen.answer).encode(), False),
        (lambda seen: chunked(seen).replace(b": chunked", b":Chunked \t"), True),
        (lambda seen: chunked(seen).replace(b"200 OK", b"200"), True),
        (altered("Empty:", "Twice: 1", "Twice: 2"), True),
        (altered("Connection: close"), False),
        (altered("Connection: close", "Connection: upgrade"), False),
    ],
)
def test_each_framing_of_http_is_read(
    server: Scripted, client: Client, rule: Rule, is_reused: bool
) -> None:
    server.script("acquire", rule)
    client.lock("a").acquire().release()
    (acquire,) = server.seen["acquire"]
    assert (acquire.port == server.seen["release"][0].port) == is_reused


def test_the_echo_of_its_own_id_is_accepted(server: Scripted, client: Client) -> None:
    name = "Leasehold-Correlation-Id"
    server.script("acquire", lambda seen: altered(f"{name}: {seen.headers[name]}")(seen))
    client.lock("a").acquire().release()
    (acquire,) = server.seen["acquire"]
    assert re.fullmatch("[A-Za-z0-9_-]{1,64}", acquire.headers[name])
    assert acquire.headers[name] != server.seen["release"][0].headers[name]


def test_an_answer_that_came_unasked_is_never_read(server: Scripted, client: Client) -> None:
    client.lock("a").acquire().release()
    (earlier,) = server.seen["acquire"]
    earlier.connection.sendall(http(200, earlier.answer))
    with client.lock("a") as guard:
        assert guard.token == 2


def test_a_refused_ttl_is_explained_in_seconds(server: Scripted, client: Client) -> None:
    refusal = problem(400, "invalid_request", field="ttl_ms", allowed="500 to 86400000")
    server.script("acquire", refusal)
    with pytest.raises(ValueError) as raised:
        client.lock("a", ttl=0.1).acquire()
    assert str(raised.value) == "ttl is 0.1 s, but the service allows a TTL of 0.5 to 86400 s"
