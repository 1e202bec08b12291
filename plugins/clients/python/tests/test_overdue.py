"""A renewal that is overdue runs on beside the next attempt."""

import threading
from collections.abc import Iterator

import pytest
from leasehold_client import Client, Guard
from scripted import HOUR, TIMEOUT, Scripted, Seen, due_soon, http, silence, wait_until

SHORT_TIMEOUT = 0.05
# More attempts than fit into the time that a test waits.
SILENCE = [silence] * 1000


@pytest.fixture
def hasty(server: Scripted, client: Client, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    """Its lock with a TTL of an hour is renewed at once, and each attempt is soon overdue."""
    monkeypatch.setattr("leasehold_client._keeper.TIMEOUT_SHARE", SHORT_TIMEOUT / HOUR)
    monkeypatch.setattr("leasehold_client._keeper.SILENCE_MAX", HOUR)
    monkeypatch.setattr("leasehold_client._renewal.BACKOFF_MAX", 0)
    monkeypatch.setattr("leasehold_client._connection.OVERDUE_CHECK_EVERY", SHORT_TIMEOUT)
    server.script("acquire", due_soon)
    yield client
    # Attempts that are still under way would write to the log of a later test.
    keeper = client._runtime().keeper
    wait_until(lambda: not keeper._open and not keeper._overdue)


def is_renewed(guard: Guard) -> bool:
    return guard.remaining > 0.9 * HOUR


class Unanswered:
    """A rule that is silent until the client hangs up."""

    def __init__(self) -> None:
        self.hung_up = threading.Event()

    def __call__(self, seen: Seen) -> None:
        seen.connection.recv(1)
        self.hung_up.set()


def test_its_answer_counts_and_the_node_is_told_so(server: Scripted, hasty: Client) -> None:
    def after_two_more(seen: Seen) -> bytes:
        server.wait_for("renew", 3)
        return http(200, seen.answer)

    server.script("renew", after_two_more, *SILENCE)
    with hasty.lock("a", ttl=HOUR) as guard:
        wait_until(lambda: is_renewed(guard))
        assert guard.state == "held"
    assert int(server.seen["renew"][0].headers["Leasehold-Timeout-Ms"]) > 1000 * HOUR / 2


def test_it_ends_when_a_later_attempt_has_succeeded(server: Scripted, hasty: Client) -> None:
    first = Unanswered()
    server.script("renew", first)
    with hasty.lock("a", ttl=HOUR) as guard:
        assert first.hung_up.wait(TIMEOUT)
        assert is_renewed(guard)


def test_beyond_the_bound_the_oldest_is_cut_and_a_release_ends_all(
    server: Scripted, hasty: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("leasehold_client._keeper.OVERDUE_MAX", 1)
    first = Unanswered()
    second = Unanswered()
    server.script("renew", first, second, *SILENCE)
    with hasty.lock("a", ttl=HOUR):
        assert first.hung_up.wait(TIMEOUT)
        server.wait_for("renew", 3)
    assert second.hung_up.wait(TIMEOUT)
