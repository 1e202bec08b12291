"""Matches each exit from a `Lock` object with the entry that it ends.

Many threads and tasks may be inside `with lock:` on the same object, each with a guard (the handle
of a held lock) of its own. Python does not tell `__exit__` which `__enter__` it belongs to, and a
wrong match would release a lock under another caller's work.

The *runner*, which is the task or else the thread, is not enough to find the match: FastAPI and
pytest-asyncio, for example, resume a generator in another runner. But a `with` statement makes both
calls from one frame, wherever that frame runs. So the frame decides first. The runner decides only
for direct calls of `__enter__` and `__exit__`, such as those of an ExitStack.
"""

import dis
import sys
import threading
import weakref
from dataclasses import dataclass
from types import FrameType
from typing import Self

from ._blocks import current_task
from ._guard import BaseGuard, Guard

# Frames with these names are skipped in the search for the `with` statement, because an
# application's own context manager may forward its calls to the lock.
_BLOCK_METHODS = ("__enter__", "__exit__", "__aenter__", "__aexit__")
# The bytecode instruction that begins a `with` statement, and the instructions that can follow it
# until `__enter__` or `__aenter__` runs.
_WITH = "LOAD_SPECIAL"
_CALLING = (
    "CALL",
    "GET_AWAITABLE",
    "EXTENDED_ARG",
    "PUSH_NULL",
    "LOAD_COMMON_CONSTANT",
    "SEND",
    "CACHE",
)


@dataclass(eq=False)
class _Entry[G: BaseGuard]:
    guard: G
    frame: FrameType | None
    runner: object
    is_with_statement: bool


class Entries[G: BaseGuard]:
    """The entries into one `Lock` object that have not been exited yet.

    There is no mutex, because a forked child or a signal handler might find it locked for ever.
    """

    def __init__(self) -> None:
        self._open: list[_Entry[G]] = []
        # The first two runners that have tried to enter. Two mean that the object is shared.
        self._users: set[weakref.ref[object]] = set()

    def __reduce__(self) -> tuple[type[Self], tuple[()]]:
        """A pickle or a deep copy of a `Lock` has no entries, so it can release none of ours."""
        return type(self), ()

    def note_attempt(self) -> object:
        """Records that the current runner tries to enter, and returns that runner.

        A failed entry counts too, because a framework's hook may call `__exit__` all the same. That
        exit must not take the guard of the only runner that has succeeded.
        """
        runner = _runner()
        if len(self._users) < 2:
            self._users.add(weakref.ref(runner))
        return runner

    def has(self, guard: Guard) -> bool:
        """Whether the guard comes from an open entry, alone or as one of several locks."""
        return any(guard in entry.guard._members() for entry in self._open.copy())

    def add(self, guard: G, runner: object) -> None:
        """Records an entry. It reads the stack, so `__enter__` or `__aenter__` must call it."""
        is_with_statement = _is_entering_with(sys._getframe(1).f_back)
        self._open.append(_Entry(guard, _calling_frame(), runner, is_with_statement))

    def take(self) -> G:
        """Removes the entry that is ending, and returns its guard.

        It reads the stack, so `__exit__` or `__aexit__` must call it directly. An entry by a `with`
        statement can be ended only from that statement's frame. The first of these rules that gives
        exactly one entry decides:

        - the entry that was made from the calling frame;
        - the latest direct entry of the current runner;
        - the only direct entry, if just one runner has ever tried to enter.

        Otherwise it raises RuntimeError, because a guess could release another caller's lock.
        """
        frame = _calling_frame()
        entries = self._open.copy()
        found = [entry for entry in entries if entry.frame is frame]
        if len(found) != 1:
            runner = _runner()
            entries = [entry for entry in entries if entry in found or not entry.is_with_statement]
            found = [entry for entry in entries if entry.runner is runner][-1:]
        if not found and len(self._users) == 1:
            found = entries
        if len(found) == 1:
            self._open.remove(found[0])
            return found[0].guard
        raise RuntimeError(
            "this exit matches no entry of this thread or task, so it has released nothing: exit "
            "only after a successful entry, and use acquire() and release() to pass a lock on"
        )


def _is_entering_with(frame: FrameType | None) -> bool:
    """Whether the frame is starting a `with` statement, judging by its last instructions.

    An unknown instruction, as in a future Python, counts as a direct call of `__enter__`. The block
    can then still be exited, because `Entries.take` restricts a direct entry less.
    """
    if frame:
        for opcode in reversed(frame.f_code.co_code[: frame.f_lasti + 1 : 2]):
            if dis.opname[opcode] not in _CALLING:
                return dis.opname[opcode] == _WITH
    return False


def _calling_frame() -> FrameType | None:
    """The nearest frame above `Entries` that is not an `__enter__` or `__exit__` method."""
    # Frame 1 is a method of `Entries`.
    frame: FrameType | None = sys._getframe(2)
    while frame and frame.f_code.co_name in _BLOCK_METHODS:
        frame = frame.f_back
    return frame


def _runner() -> object:
    """The running task or thread. An id would not do, because a later one can get the same id."""
    return current_task() or threading.current_thread()
