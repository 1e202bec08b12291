"""Tracks which locks' `with` blocks enclose the running code.

`enclosing_guards` tells an acquire which locks its caller holds, so that a wait that would deadlock
can be refused. `current_guard` lets the application find the guard (the handle of a held lock)
without passing it around.

The blocks are listed in a context variable, but that list alone would report deadlocks that do not
exist. A new task inherits the list although it does not hold the locks, and a suspended generator
leaves its block in the list while its thread does other work. So for `enclosing_guards` a block
counts only in the *runner* (the thread or greenlet, and the asyncio task) that entered it, and only
while the frame of its `with` statement is on the stack. `current_guard` refuses no acquire, so it
also accepts inherited blocks.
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
_entered: ContextVar[tuple[Block, ...]] = ContextVar("leasehold_blocks", default=())


class Block:
    """One `with` block of a guard. It must be created in `__enter__` or `__aenter__`.

    `owner` identifies the guard's client. `frame` is the frame of the `with` statement, and becomes
    None when the block ends, which also tells the contexts that have inherited the block.
    """

    def __init__(self, guard: Guard, owner: object) -> None:
        self.guard = guard
        self.owner = owner
        self.runner = _current_runner()
        self.frame = _frame_of_statement(sys._getframe(1))
        _entered.set((*_open_blocks(), self))

    def leave(self) -> None:
        self.frame = None
        _entered.set(_open_blocks())


def enclosing_guards(owner: object) -> list[Guard]:
    """The guards of this client's blocks that enclose the caller, innermost first."""
    blocks = [block for block in reversed(_entered.get()) if block.owner is owner]
    if not blocks:
        return []
    stack = _stack()
    runner = _current_runner()
    return [block.guard for block in blocks if block.runner == runner and block.frame in stack]


def current_guard(owner: object, resource: str | None) -> Guard | None:
    """The guard of this client's innermost block, or of its innermost block for `resource`.

    The block may be in the task or thread from which the caller has inherited its context.
    """
    stack = _stack()
    runner = _current_runner()
    for block in reversed(_entered.get()):
        if block.owner is not owner or resource not in (None, block.guard.resource):
            continue
        if block.frame in stack:
            return block.guard
        if block.runner != runner:
            # The block is inherited. If it has ended, we look no further, because a task that has
            # outlived its block must not continue with the token of an outer block.
            return block.guard if block.frame else None
    return None


def _current_runner() -> tuple[int, int]:
    """The ids of the running thread or greenlet, and of the running task.

    We store ids so that a block that stays in some context does not keep a finished task alive.
    """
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
    """Walks up the stack to the frame whose `with` statement is entering the block."""
    while frame and _enters_for_its_caller(frame):
        frame = frame.f_back
    return frame


def _enters_for_its_caller(frame: FrameType) -> bool:
    """Whether the frame is an `__enter__`, an `__aenter__` or a `@contextmanager` generator.

    The block of such a frame encloses the body of its caller's `with`. An ExitStack does not count,
    because its caller may hand it to another thread or task.
    """
    if frame.f_code.co_flags & _GENERATOR:
        return frame.f_back is not None and frame.f_back.f_globals is vars(contextlib)
    return frame.f_code.co_name in _ENTER_METHODS


def current_task() -> asyncio.Task[object] | None:
    """The running asyncio task, or None, also in a thread without an event loop."""
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None
