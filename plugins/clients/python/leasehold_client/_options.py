"""Types for the `**options` that `lock_all` and `run_if_free` pass on to `Client.lock`.

They let a type checker find a misspelt or mistyped option. `Client.lock` explains the options.
"""

from collections.abc import Iterable, Mapping
from typing import TypedDict

from ._guard import Guard
from ._settings import Duration


class CommonOptions(TypedDict, total=False):
    ttl: Duration
    wait: Duration
    shared: bool | None
    max_hold: Duration | None
    hold_target: Duration | None
    shed_early: bool
    metadata: Mapping[str, str] | None
    holding: Iterable[Guard]
    period: str | None
    until_success: bool
    alert_after: Duration | None


class LockAllOptions(CommonOptions, total=False):
    """The options of `lock_all`, which cannot take semaphores and so allows no `permits`."""

    permits: None
    at_least: Duration


class JobOptions(CommonOptions, total=False):
    """The options of `run_if_free`, which has `at_least` as a parameter of its own."""

    permits: int | None
