"""The Python driver with one mistake that hand-written clients make: wrong_driver.py MISTAKE"""

import asyncio
import runpy
import sys
import uuid
from pathlib import Path
from unittest.mock import patch

CLIENT = Path(__file__).parents[3] / "plugins/clients/python"
sys.path.insert(0, str(CLIENT))
from leasehold_client import Guard, Lock, _acquisition, _clock, _requests, _server  # noqa: E402

right_body = _requests.Acquire.body
right_read = _requests.Acquire.read
right_enter = Lock.__aenter__


def with_a_new_id(request):
    return right_body(request) | {"request_id": uuid.uuid4().hex}


def counted_from_the_answer(request, answer, _sent):
    return right_read(request, answer, _clock.now())


async def with_a_flag(lock):
    """A callback on the event loop sets the state, which reads no clock."""
    guard = await right_enter(lock)
    loop = asyncio.get_running_loop()
    Guard.state = "held"
    guard.on_lost(lambda _: loop.call_soon_threadsafe(setattr, Guard, "state", "lost"))
    return guard


# Unlike an assignment, a patch fails if the client no longer has that name.
MISTAKES = {
    "new_id": patch.object(_requests.Acquire, "body", with_a_new_id),
    "from_the_answer": patch.object(_requests.Acquire, "read", counted_from_the_answer),
    "timer": patch.object(Lock, "__aenter__", with_a_flag),
    "no_clean_up": patch.object(_acquisition.Acquisition, "_start_clean_up"),
    "monotonic": patch.object(_clock, "_BOOTTIME", None),
    "no_probe": patch.object(_server.Server, "watch"),
}
with MISTAKES[sys.argv[1]]:
    runpy.run_path(str(CLIENT / "driver.py"), run_name="__main__")
