"""The options that other calls pass on to `Client.lock`, for type checkers."""

from collections.abc import Iterable, Mapping
from typing import TypedDict

from ._guard import Guard
from ._settings import Duration


class CommonOptions(TypedDict, total=False):
    ttl: Duration
    wait: Duration
    shared: bool | None
    max_hold: Duration | None
    shed_early: bool
    metadata: Mapping[str, str] | None
    holding: Iterable[Guard]


class LockAllOptions(CommonOptions, total=False):
    permits: None
    at_least: Duration


class JobOptions(CommonOptions, total=False):
    permits: int | None
