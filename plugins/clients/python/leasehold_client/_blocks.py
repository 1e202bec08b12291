"""Which `with` blocks the running code is inside, for certain.

A context variable alone would blame the innocent: a task inherits it, and a generator leaves it
behind for whatever its thread does next. So a block counts only in the task that has entered it,
and only while the frame of its `with` statement is on the stack. Each thread and each greenlet has
a stack of its own. Only `current_guard`, which blames nobody, also looks at inherited blocks.
"""

import asyncio
import contextlib
import inspect
import sys
import threading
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
        self.runner = _current_runner()
        self.frame = _frame_of_statement(sys._getframe(1))
        _entered.set((*_open_blocks(), self))

    def leave(self) -> None:
        self.frame = None
        _entered.set(_open_blocks())


def enclosing_guards(owner: object) -> list["Guard"]:
    """The innermost comes first."""
    blocks = [block for block in reversed(_entered.get()) if block.owner is owner]
    if not blocks:
        return []
    stack = _stack()
    runner = _current_runner()
    return [block.guard for block in blocks if block.runner == runner and block.frame in stack]


def current_guard(owner: object, resource: str | None) -> "Guard | None":
    """That of the innermost block, which may be in the task or thread that has started this one."""
    stack = _stack()
    runner = _current_runner()
    for block in reversed(_entered.get()):
        if block.owner is not owner or resource not in (None, block.guard.resource):
            continue
        if block.frame in stack:
            return block.guard
        if block.runner != runner:
            # Work that has outlived its block must not go on with the token of an outer one.
            return block.guard if block.frame else None
    return None


def _current_runner() -> tuple[int, int]:
    """The thread or greenlet, and the task. A block that has ended must not keep them alive."""
    return threading.get_ident(), id(current_task())


def _stack() -> set[FrameType]:
    stack = set()
    frame = inspect.currentframe()
    while frame and (frame := frame.f_back):
        stack.add(frame)
    return stack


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
