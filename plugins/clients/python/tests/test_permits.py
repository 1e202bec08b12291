"""A semaphore never becomes a shared lock without a limit."""

from typing import Any

import pytest
from leasehold_client import Client, NotAcquired, Unavailable
from leasehold_client.testing import FakeClient
from scripted import TIMEOUT, Rule, Scripted, altered


def test_a_permit_is_shared_and_has_a_slot(server: Scripted, client: Client) -> None:
    server.script("acquire", altered(slot=1))
    with client.lock("pool", permits=2) as permit:
        assert permit.shared and permit.slot == 1
    body = server.seen["acquire"][0].body
    assert (body["mode"], body["permits"]) == ("shared", 2)


@pytest.mark.parametrize("permits", [0, -1, 1025, 2.5, True, "2"])
def test_a_bad_number_is_refused(permits: Any) -> None:
    with pytest.raises(ValueError, match=f"permits={permits!r}"):
        FakeClient().lock("pool", permits=permits)


def test_an_exclusive_lock_or_several_take_no_permits() -> None:
    with pytest.raises(ValueError, match="shared=False"):
        FakeClient().lock("pool", permits=2, shared=False)
    with pytest.raises(ValueError, match="permits=2"):
        FakeClient().lock_all(["pool"], permits=2)


@pytest.mark.parametrize("rule", [altered(), altered(slot=2), altered(slot=-1)])
def test_a_grant_without_a_valid_slot_is_foreign(
    server: Scripted, client: Client, rule: Rule
) -> None:
    server.script("acquire", rule)
    with pytest.raises(Unavailable, match="not from Leasehold"):
        client.lock("pool", permits=2).acquire()


def test_the_fake_counts_all_holders_and_gives_the_lowest_slot() -> None:
    locks = FakeClient()
    pool = locks.lock("pool", permits=3)
    with (
        locks.lock("pool", shared=True) as reader,
        pool.acquire() as first,
        pool.acquire() as second,
    ):
        assert (reader.slot, first.slot, second.slot) == (None, 0, 1)
        for wait, code in [(0, "held"), (TIMEOUT, "would_deadlock")]:
            with pytest.raises(NotAcquired) as raised:
                locks.lock("pool", permits=3, wait=wait).acquire()
            assert raised.value.code == code
        first.release()
        with pool as third:
            assert third.slot == 0
