"""A clean-up withdraws its request, and takes other steps only where that route is missing."""

import re
from unittest.mock import patch

import pytest
from leasehold_client import Client, Unavailable
from leasehold_client._requests import new_request_id
from scripted import HOUR, TIMEOUT, Rule, Scripted, altered, http, problem, reply


def fail_and_clean_up(server: Scripted, client: Client) -> None:
    server.script("acquire", problem(500, "internal"))
    with pytest.raises(Unavailable):
        client.lock("a", ttl=HOUR).acquire()
    assert client.shutdown(TIMEOUT)


def test_request_ids_are_23_letters_and_digits() -> None:
    ids = {new_request_id() for _ in range(1000)}
    assert len(ids) == 1000
    assert all(re.fullmatch("[A-Za-z0-9]{23}", each) for each in ids)


def test_a_request_id_begins_with_the_time() -> None:
    with patch("time.time", return_value=1_800_000_000.0):
        assert new_request_id()[:4] == "OYqW"


def test_one_call_withdraws_the_request_whatever_it_was(server: Scripted, client: Client) -> None:
    server.script("withdraw", altered(was="something new"))
    fail_and_clean_up(server, client)
    assert list(server.seen) == ["acquire", "withdraw"]
    (acquire,) = server.seen["acquire"]
    (withdraw,) = server.seen["withdraw"]
    names = ("client_id", "request_id", "resource")
    assert withdraw.body == {name: acquire.body[name] for name in names}


@pytest.mark.parametrize(
    "failure",
    [
        reply(502, ""),
        reply(400, ""),
        reply(404, "", "Leasehold-Correlation-Id: other"),
        problem(429, "shed"),
        altered(request_id="other"),
        lambda seen: http(200, seen.body),
    ],
)
def test_only_the_withdrawal_is_repeated(server: Scripted, client: Client, failure: Rule) -> None:
    server.script("withdraw", failure)
    fail_and_clean_up(server, client)
    assert {verb: len(seen) for verb, seen in server.seen.items()} == {"acquire": 1, "withdraw": 2}


@pytest.mark.parametrize(
    "refusal", [problem(404, "not_found"), reply(403, ""), reply(404, ""), reply(405, "")]
)
def test_without_the_route_the_grant_is_released_without_a_warning(
    server: Scripted, client: Client, refusal: Rule, caplog: pytest.LogCaptureFixture
) -> None:
    server.script("withdraw", refusal)
    server.script("cancel-wait", reply(200, {"cancelled": False}))
    fail_and_clean_up(server, client)
    assert list(server.seen) == ["acquire", "withdraw", "cancel-wait", "release"]
    assert server.url not in caplog.text
    assert "cannot withdraw" not in caplog.text


def test_each_turn_asks_for_the_route_anew(server: Scripted, client: Client) -> None:
    server.script("withdraw", reply(404, ""))
    server.script("cancel-wait", reply(404, ""))
    fail_and_clean_up(server, client)
    assert len(server.seen["withdraw"]) == 2
    assert len(server.seen["cancel-wait"]) == 1
