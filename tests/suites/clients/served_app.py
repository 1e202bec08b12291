"""The application that test_app_servers.py serves. Its files are in the working directory."""

import fcntl
import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from leasehold_client import Client

TURNS = int(os.environ["TURNS"])

client = Client()
# This leaves the parent with an idle connection, which every worker inherits.
with client.lock("migration"):
    pass


def note(file: str, *words: object) -> None:
    """Appends are atomic, so the order of the lines is that of the events."""
    with open(file, "a") as lines:
        lines.write(" ".join(map(str, [os.getpid(), *words])) + "\n")


def wait_for_the_other_workers() -> None:
    """Blocks the whole process, under gevent too, so the next job goes to another one."""
    note("arrived")
    with open("gate") as gate:
        fcntl.flock(gate, fcntl.LOCK_SH)


def take_a_turn(_: int) -> None:
    with client.lock("account", wait=30) as guard:
        note("turns", guard.token, "enters")
        # The work, during which a second holder would show.
        time.sleep(0.01)
        note("turns", guard.token, "leaves")


def outlive_a_ttl() -> None:
    with client.lock(f"worker/{os.getpid()}", ttl=3) as guard:
        guard.wait_lost(3)


def job() -> None:
    wait_for_the_other_workers()
    try:
        with ThreadPoolExecutor(2) as threads:
            list(threads.map(take_a_turn, range(TURNS)))
        outlive_a_ttl()
    except Exception as error:
        note("outcomes", repr(error))
        raise
    note("outcomes", "done")


def application(_: object, start_response: Callable[..., object]) -> list[bytes]:
    job()
    start_response("204 No Content", [])
    return []
