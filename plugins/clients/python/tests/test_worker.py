"""A burst of new steps does not hold up the steps that are under way."""

import pytest
from leasehold_client._steps import Steps, Wait
from leasehold_client._worker import Worker


def test_a_burst_starts_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    def steps(name: str) -> Steps[None]:
        events.append(name)
        yield Wait(0)
        events.append(name.upper())

    monkeypatch.setattr("leasehold_client._worker.STARTS_MAX", 2)
    events: list[str] = []
    worker = Worker("test")
    for name in "abcde":
        worker.spawn(steps(name))
    worker.spawn_urgent(steps("u"))
    worker._waker.wait(0)
    worker._advance_all(set())
    assert worker._waker.is_woken()
    worker._advance_all(set())
    assert "".join(events) == "abuABUcd"
