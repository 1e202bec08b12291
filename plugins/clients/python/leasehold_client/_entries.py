"""The open blocks of one lock request, which many threads and tasks may share.

Python does not tell `__exit__` which `__enter__` it belongs to. The thread or task is not enough to
find out: FastAPI and pytest-asyncio, for example, resume a generator in another one. But a `with`
statement makes both calls from one frame, wherever that frame runs. So the frame decides first.
"""

import sys
import threading
from dataclasses import dataclass
from types import FrameType
from typing import Generic, TypeVar

from ._blocks import current_task
from ._guard import BaseGuard, Guard

G = TypeVar("G", bound=BaseGuard)

# An application's own context manager may pass these calls on.
_BLOCK_METHODS = ("__enter__", "__exit__", "__aenter__", "__aexit__")


@dataclass(eq=False)
class _Entry(Generic[G]):
    guard: G
    frame: FrameType | None
    runner: object


class Entries(Generic[G]):
    """It has no mutex, which a forked child or a signal handler might find locked."""

    def __init__(self) -> None:
        self._open: list[_Entry[G]] = []

    def has(self, guard: Guard) -> bool:
        return any(guard in entry.guard._members() for entry in self._open.copy())

    def add(self, guard: G) -> None:
        """Must be called directly by `__enter__` or `__aenter__`."""
        self._open.append(_Entry(guard, _calling_frame(), _runner()))

    def take(self) -> G:
        """Removes the block that is ending. Must be called directly by `__exit__` or `__aexit__`.

        Without a `with` statement, as in an ExitStack, that is the last block of this thread or
        task, or else the only one. Any other choice could free a lock under another caller's work.
        """
        frame = _calling_frame()
        runner = _runner()
        entries = self._open.copy()
        of_statement = [entry for entry in entries if entry.frame is frame]
        of_runner = [entry for entry in entries if entry.runner is runner]
        for candidates in (of_statement, of_runner[-1:], entries):
            if len(candidates) == 1:
                self._open.remove(candidates[0])
                return candidates[0].guard
        raise RuntimeError(
            f"this lock request has {len(entries)} open blocks, and this thread or task has "
            "entered none of them: use acquire() and release() to pass a lock on"
        )


def _calling_frame() -> FrameType | None:
    # Frame 1 is a method of `Entries`.
    frame: FrameType | None = sys._getframe(2)
    while frame and frame.f_code.co_name in _BLOCK_METHODS:
        frame = frame.f_back
    return frame


def _runner() -> object:
    """It is the object and not its id, which a later task or thread would get again."""
    return current_task() or threading.current_thread()
