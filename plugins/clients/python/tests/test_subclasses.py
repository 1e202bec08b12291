"""An application's subclass keeps working, whichever release it was written for."""

import asyncio
import functools
from collections.abc import Callable
from typing import Any

import pytest
from leasehold_client import Client, Guard, Lock
from scripted import HOUR, Scripted


class WithFixedParameters(Client):
    def lock(self, resource: str, *, ttl: float, wait: float = 0) -> Lock:
        return super().lock(f"app/{resource}", ttl=ttl, wait=wait)


class PassingOnToFixedParameters(WithFixedParameters):
    def lock(self, resource: str, **options: Any) -> Lock:
        return super().lock(resource, **options)


class DroppingOtherOptions(Client):
    def lock(self, resource: str, ttl: float = 2 * HOUR, **_: Any) -> Lock:
        return super().lock(f"app/{resource}", ttl=ttl)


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
@pytest.mark.parametrize(
    "kind",
    [
        WithFixedParameters,
        PassingOnToFixedParameters,
        DroppingOtherOptions,
        WithItsOwnTtl,
        WithAPartialMethod,
    ],
)
def test_a_job_goes_through_an_override_of_lock_and_keeps_its_at_least(
    server: Scripted, kind: type[Client], run: Callable[[Client], bool]
) -> None:
    with kind(server.url) as client:
        assert run(client)
    (acquire,) = server.seen["acquire"]
    assert acquire.body["resource"] == "app/job"
    assert acquire.body["ttl_ms"] > HOUR * 1000
    assert not server.seen["release"]
