"""The open blocks of one lock request, which many threads and tasks may share.

Python does not tell `__exit__` which `__enter__` it belongs to. The thread or task is not enough to
find out: FastAPI and pytest-asyncio, for example, resume a generator in another one. But a `with`
statement makes both calls from one frame, wherever that frame runs. So the frame decides first.
"""

import dis
import sys
import threading
import weakref
from dataclasses import dataclass
from types import FrameType
from typing import Generic, TypeVar

from ._blocks import current_task
from ._guard import BaseGuard, Guard

G = TypeVar("G", bound=BaseGuard)

# An application's own context manager may pass these calls on.
_BLOCK_METHODS = ("__enter__", "__exit__", "__aenter__", "__aexit__")
# The instructions that begin a `with` statement in Python 3.10 to 3.14, and those that can follow
# them until `__enter__` or `__aenter__` runs.
_WITH = ("SETUP_WITH", "BEFORE_WITH", "BEFORE_ASYNC_WITH", "LOAD_SPECIAL")
_CALLING = ("CALL", "GET_AWAITABLE", "EXTENDED_ARG", "LOAD_CONST", "SEND", "YIELD_FROM", "CACHE")


@dataclass(eq=False)
class _Entry(Generic[G]):
    guard: G
    frame: FrameType | None
    runner: object
    is_with_statement: bool


class Entries(Generic[G]):
    """It has no mutex, which a forked child or a signal handler might find locked."""

    def __init__(self) -> None:
        self._open: list[_Entry[G]] = []
        # The first two threads or tasks that have tried to enter. Two mean that it is shared.
        self._users: set[weakref.ref[object]] = set()

    def note_attempt(self) -> None:
        """An attempt that fails counts too, because a framework's hook may exit all the same."""
        if len(self._users) < 2:
            self._users.add(weakref.ref(_runner()))

    def has(self, guard: Guard) -> bool:
        return any(guard in entry.guard._members() for entry in self._open.copy())

    def add(self, guard: G) -> None:
        """Must be called directly by `__enter__` or `__aenter__`."""
        is_with_statement = _is_entering_with(sys._getframe(1).f_back)
        self._open.append(_Entry(guard, _calling_frame(), _runner(), is_with_statement))

    def take(self) -> G:
        """Removes the block that is ending. Must be called directly by `__exit__` or `__aexit__`.

        Only its own frame can end the block of a `with` statement. Of the other blocks, as in an
        ExitStack, this takes the last of this thread or task, or else the only one of a request
        that is not shared. Any other choice could free a lock under another caller's work.
        """
        frame = _calling_frame()
        runner = _runner()
        entries = [
            entry
            for entry in self._open.copy()
            if entry.frame is frame or not entry.is_with_statement
        ]
        of_statement = [entry for entry in entries if entry.frame is frame]
        of_runner = [entry for entry in entries if entry.runner is runner]
        of_only_user = entries if len(self._users) == 1 else []
        for candidates in (of_statement, of_runner[-1:], of_only_user):
            if len(candidates) == 1:
                self._open.remove(candidates[0])
                return candidates[0].guard
        raise RuntimeError(
            "this exit matches no entry of this thread or task, so it has released nothing: exit "
            "only after a successful entry, and use acquire() and release() to pass a lock on"
        )


def _is_entering_with(frame: FrameType | None) -> bool:
    """An instruction that we do not know counts as a direct call, whose exit is less restricted."""
    if frame:
        for opcode in reversed(frame.f_code.co_code[: frame.f_lasti + 1 : 2]):
            if dis.opname[opcode] not in _CALLING:
                return dis.opname[opcode] in _WITH
    return False


def _calling_frame() -> FrameType | None:
    # Frame 1 is a method of `Entries`.
    frame: FrameType | None = sys._getframe(2)
    while frame and frame.f_code.co_name in _BLOCK_METHODS:
        frame = frame.f_back
    return frame


def _runner() -> object:
    """It is the object and not its id, which a later task or thread would get again."""
    return current_task() or threading.current_thread()
