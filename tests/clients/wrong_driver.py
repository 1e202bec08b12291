"""The Python driver with one mistake that hand-written clients make: wrong_driver.py MISTAKE"""

import asyncio
import runpy
import sys
import uuid
from pathlib import Path

CLIENT = Path(__file__).parents[2] / "plugins/clients/python"
sys.path.insert(0, str(CLIENT))
from leasehold_client import Guard, Lock, _clock, _transport  # noqa: E402

attempt, enter = _transport.Transport.attempt, Lock.__aenter__


def with_a_new_id(self, path, body, *rest):
    return attempt(
        self, path, body | {it: uuid.uuid4().hex for it in ["request_id"] if it in body}, *rest
    )


def counted_from_the_answer(*arguments):
    return attempt(*arguments)[0], _clock.now()


async def with_a_flag(self):
    """A callback on the event loop sets the state, which reads no clock."""
    guard, loop = await enter(self), asyncio.get_running_loop()
    Guard.state = "held"
    guard.on_lost(lambda _: loop.call_soon_threadsafe(setattr, Guard, "state", "lost"))
    return guard


owner, name, mistake = {
    "new_id": (_transport.Transport, "attempt", with_a_new_id),
    "from_the_answer": (_transport.Transport, "attempt", counted_from_the_answer),
    "timer": (Lock, "__aenter__", with_a_flag),
    "no_clean_up": (Lock, "_clean_up", lambda *_: None),
    "monotonic": (_clock, "_BOOTTIME", None),
    "no_probe": (_transport.Transport, "_probe", lambda *_: None),
}[sys.argv[1]]
setattr(owner, name, mistake)
runpy.run_path(str(CLIENT / "driver.py"))
