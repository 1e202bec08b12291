"""A job goes through an override of `lock`, which must not lose the job's `at_least`."""

import asyncio
import functools
from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

import pytest
from leasehold_client import Client, Guard, Lock
from scripted import HOUR, Scripted


class WithFixedParameters(Client):
    def lock(self, resource: str, *, ttl: float, wait: float = 0) -> Lock:
        return super().lock(f"app/{resource}", ttl=ttl, wait=wait)


class DroppingOtherOptions(Client):
    def lock(self, resource: str, ttl: float = 2 * HOUR, **_: Any) -> Lock:
        return super().lock(f"app/{resource}", ttl=ttl)


class ShorteningAtLeast(Client):
    def lock(self, resource: str, **options: Any) -> Lock:
        return super().lock(resource, **options | {"at_least": 1})


class WrappingTheLock(Client):
    def lock(self, resource: str, **options: Any) -> Any:
        return Mock(wraps=super().lock(resource, **options))


class WithItsOwnTtl(Client):
    def lock(self, resource: str, **options: Any) -> Lock:
        return super().lock(f"app/{resource}", ttl=60, **options)


class WithAPartialMethod(Client):
    def _prefixed(self, prefix: str, resource: str, **options: Any) -> Lock:
        return super().lock(prefix + resource, **options)

    lock = functools.partialmethod(_prefixed, "app/")


def run(client: Client) -> bool:
    return client.run_if_free("job", Guard.check, at_least=HOUR)


def run_async(client: Client) -> bool:
    return asyncio.run(client.run_if_free_async("job", lambda _: asyncio.sleep(0), at_least=HOUR))


@pytest.mark.parametrize("run", [run, run_async])
@pytest.mark.parametrize("kind", [WithItsOwnTtl, WithAPartialMethod])
def test_a_job_goes_through_an_override_of_lock_and_keeps_its_at_least(
    server: Scripted, kind: type[Client], run: Callable[[Client], bool]
) -> None:
    with kind(server.url) as client:
        assert run(client)
    (acquire,) = server.seen["acquire"]
    assert acquire.body["resource"] == "app/job"
    assert acquire.body["job"]["at_least_ms"] == HOUR * 1000


@pytest.mark.parametrize("run", [run, run_async])
@pytest.mark.parametrize(
    "kind", [WithFixedParameters, DroppingOtherOptions, ShorteningAtLeast, WrappingTheLock]
)
def test_a_job_does_not_run_if_an_override_could_lose_its_at_least(
    server: Scripted, kind: type[Client], run: Callable[[Client], bool]
) -> None:
    with kind(server.url) as client, pytest.raises(TypeError, match="at_least"):
        run(client)
    assert not server.seen["acquire"]


def test_a_job_does_not_run_if_an_override_drops_its_period(server: Scripted) -> None:
    with DroppingOtherOptions(server.url) as client, pytest.raises(TypeError, match="period"):
        client.run_if_free("job", Guard.check, period="monday")
