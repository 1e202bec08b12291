"""Requires a ticket, sheds on a long queue and caps the TTL."""

from typing import NamedTuple

import wit_world
from wit_world.imports import types


class Key(NamedTuple):
    help: str
    min: int
    default: int


KEYS = {
    "max_ttl_ms": Key("The longest TTL.", min=1, default=30_000),
    "max_queue_depth": Key("Shed once this many wait.", min=0, default=100),
}


def decide(request: types.Request, load: types.Load, limits: dict[str, int]) -> types.Decision:
    if request.operation == types.Operation.RENEW:
        return types.Decision_Allow()
    if not dict(request.metadata).get("ticket"):
        return types.Decision_Deny(types.Denial("missing_ticket", "add a ticket to the metadata"))
    if load.queue_depth >= limits["max_queue_depth"]:
        return types.Decision_Shed(types.Backoff(1_000, "the queue is full"))
    # A cap: it leaves a shorter TTL alone, and it also limits renewals.
    changes = types.Changes(ttl_ms=limits["max_ttl_ms"], wait_ms=None, priority=None)
    return types.Decision_Adjust(changes)


class WitWorld(wit_world.WitWorld):
    """The exports. componentize-py looks for a class of this name."""

    def describe(self) -> types.About:
        summary = "Requires a ticket, sheds on a long queue and caps the TTL"
        settings = [
            types.SettingHelp(name, "int", False, types.Value_Int(key.default), key.help)
            for name, key in KEYS.items()
        ]
        return types.About("example-python", "0.1.0", summary, settings)

    def check(self, settings: list[types.Setting]) -> list[types.Problem]:
        problems = []
        for setting in settings:
            key = KEYS.get(setting.key)
            if key is None:
                message = f"unknown setting; use {', '.join(KEYS)}"
            elif not isinstance(setting.value, types.Value_Int) or setting.value.value < key.min:
                message = f"write a whole number of at least {key.min}"
            else:
                continue
            problems.append(types.Problem(setting.key, message))
        return problems

    def evaluate(
        self, req: types.Request, load: types.Load, settings: list[types.Setting]
    ) -> types.Outcome:
        limits = {name: key.default for name, key in KEYS.items()}
        limits |= {setting.key: setting.value.value for setting in settings}
        return types.Outcome(decide(req, load, limits), notes=[])
