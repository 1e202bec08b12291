"""Any client frees a lock by its name and token."""

import asyncio
import threading
from collections.abc import Callable
from typing import Any

import pytest
from leasehold_client import Client, Denied, LockLost, Unavailable
from leasehold_client.testing import FakeClient
from scripted import HOUR, TIMEOUT, Scripted, Seen, altered, http, problem

Release = Callable[[Client, str, int], bool]


def release_async(client: Client, resource: str, token: int) -> bool:
    return asyncio.run(client.release_async(resource, token))


@pytest.fixture(params=["release", "release_async"])
def release(request: pytest.FixtureRequest) -> Release:
    return release_async if request.param == "release_async" else Client.release


def test_it_names_no_client_and_is_retried(
    server: Scripted, client: Client, release: Release
) -> None:
    server.script("release", problem(503, "no_leader"), altered(), altered(released=False))
    assert release(client, "a", 2**40) is True
    assert release(client, "a", 2**40) is False
    assert [seen.body for seen in server.seen["release"]] == [{"resource": "a", "token": 2**40}] * 3


@pytest.mark.parametrize(
    ("status", "code", "kind"),
    [
        (410, "grant_ended", LockLost),
        (409, "not_holder", LockLost),
        (404, "not_found", LockLost),
        (403, "forbidden", Denied),
        (429, "shed", Unavailable),
    ],
)
def test_a_refusal_keeps_its_code(
    server: Scripted, client: Client, release: Release, status: int, code: str, kind: Any
) -> None:
    server.script("release", problem(status, code))
    with pytest.raises(kind) as raised:
        release(client, "a", 1)
    assert raised.value.code == code


@pytest.mark.parametrize("token", ["7", 7.0, True, 0, None])
def test_a_wrong_token_is_named(server: Scripted, client: Client, token: Any) -> None:
    with pytest.raises(ValueError, match=f"token={token!r}"):
        client.release("a", token)
    assert not server.seen


def test_only_the_guard_of_that_token_is_lost_before_the_request(
    server: Scripted, client: Client
) -> None:
    first, second = (client.lock("a", ttl=HOUR, shared=True).acquire() for _ in range(2))
    states = []

    def note_states(seen: Seen) -> bytes:
        states.extend([first.state, second.state])
        return http(200, seen.answer)

    server.script("release", note_states)
    client.release("a", first.token)
    assert states == ["lost", "held"]
    second.release()


def test_a_block_that_releases_its_own_token_is_cancelled_and_the_release_is_not(
    server: Scripted, client: Client
) -> None:
    has_ended = threading.Event()

    def busy_until_the_end(seen: Seen) -> bytes:
        has_ended.wait(TIMEOUT)
        return http(502, "")

    async def main() -> None:
        async with client.lock("a", ttl=HOUR) as guard:
            await client.release_async("a", guard.token)

    server.script("release", busy_until_the_end)
    with pytest.raises(LockLost, match="released by its token"):
        asyncio.run(main())
    has_ended.set()
    server.wait_for("release", 2)


def test_after_a_shutdown_the_guard_still_frees_its_lock(release: Release) -> None:
    fake = FakeClient()
    guard = fake.lock("a").acquire()
    fake.shutdown(timeout=0)
    with pytest.raises(Unavailable, match="shut down"):
        release(fake, "a", guard.token)
    with pytest.raises(LockLost):
        guard.release()
    assert not fake.held()


def test_the_fake_answers_as_the_service_does(release: Release) -> None:
    fake = FakeClient()
    guard = fake.lock("a").acquire()
    forced = fake.lock("b").acquire()
    fake.lose("b")
    for resource, token in [("b", guard.token), ("a", 99), ("b", forced.token)]:
        with pytest.raises(LockLost):
            release(fake, resource, token)
    guard.check()
    assert release(fake, "a", guard.token)
    assert (guard.state, fake.held()) == ("lost", set())
    assert not release(fake, "a", guard.token)
