"""Which `with` blocks the running code is inside, for certain.

A context variable alone would blame the innocent: a task inherits it, and a generator leaves it
behind for whatever its thread does next. So a block counts only in the task that has entered it,
and only while the frame of its `with` statement is on the stack. Each thread and each greenlet has
a stack of its own.
"""

import asyncio
import contextlib
import inspect
import sys
from contextvars import ContextVar
from types import FrameType
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._guard import Guard

_ENTER_METHODS = ("__enter__", "__aenter__")
_GENERATOR = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
_entered: ContextVar[tuple["Block", ...]] = ContextVar("leasehold_blocks", default=())


class Block:
    """It is made in `__enter__` or `__aenter__`. The owner stands for the guard's client."""

    def __init__(self, guard: "Guard", owner: object) -> None:
        self.guard = guard
        self.owner = owner
        self.task = current_task()
        self.frame = _frame_of_statement(sys._getframe(1))
        _entered.set((*_open_blocks(), self))

    def leave(self) -> None:
        self.task = None
        self.frame = None
        _entered.set(_open_blocks())


def enclosing_guards(owner: object) -> list["Guard"]:
    """The innermost comes first."""
    blocks = [block for block in reversed(_entered.get()) if block.owner is owner]
    if not blocks:
        return []
    stack = set()
    frame = inspect.currentframe()
    while frame and (frame := frame.f_back):
        stack.add(frame)
    task = current_task()
    return [block.guard for block in blocks if block.task is task and block.frame in stack]


def _open_blocks() -> tuple[Block, ...]:
    return tuple(block for block in _entered.get() if block.frame)


def _frame_of_statement(frame: FrameType | None) -> FrameType | None:
    while frame and _enters_for_its_caller(frame):
        frame = frame.f_back
    return frame


def _enters_for_its_caller(frame: FrameType) -> bool:
    """That is an `__enter__`, or the generator of a `@contextmanager`.

    An ExitStack does not count, since its caller may hand it to another thread or task.
    """
    if frame.f_code.co_flags & _GENERATOR:
        return frame.f_back is not None and frame.f_back.f_globals is vars(contextlib)
    return frame.f_code.co_name in _ENTER_METHODS


def current_task() -> "asyncio.Task[object] | None":
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None
