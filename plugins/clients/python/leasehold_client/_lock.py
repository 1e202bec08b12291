"""`Lock`, the object that `Client.lock` returns: a resource with the options for acquiring it.

The object holds no lock itself. Each `with` block, call of a decorated function or `acquire()`
makes an acquire of its own, and gets its own *guard*, the handle of the held lock. So threads and
tasks can share one object, and they exclude each other through the service like any other callers.
"""

import functools
import inspect
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import Any, cast

from ._blocks import enclosing_guards
from ._entries import Entries
from ._errors import Reentered
from ._guard import BaseGuard, Guard
from ._requests import LockOptions, make_problem
from ._runtime import Runtime


class BaseLock[G: BaseGuard](ABC):
    """Builds `with`, `async with` and the decorator on the `acquire` of a subclass."""

    def __init__(
        self, runtime: Callable[[], Runtime], options: LockOptions, holding: Sequence[Guard]
    ) -> None:
        # The runtime, which has the client's connections, belongs to one process. We look it up at
        # each use, because a decorator is usually created before a web server forks its workers.
        self._runtime = runtime
        self._options = options
        self._holding = holding
        # The open blocks, among which `__exit__` finds the guard that it must release.
        self._entries: Entries[G] = Entries()

    @abstractmethod
    def acquire(self) -> G: ...

    @abstractmethod
    async def acquire_async(self) -> G: ...

    def __enter__(self) -> G:
        runner = self._entries.note_attempt()
        self._refuse_reentry()
        guard = self.acquire()
        try:
            entered = guard.__enter__()
            self._entries.add(guard, runner)
        except BaseException as error:
            # We exit the guard directly. It may not be in `_entries` yet, so `self.__exit__` could
            # release another caller's guard.
            guard.__exit__(type(error), error, None)
            raise
        return entered

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        self._entries.take().__exit__(kind, error, trace)

    async def __aenter__(self) -> G:
        """A loss cancels the block, which then raises LockLost."""
        runner = self._entries.note_attempt()
        self._refuse_reentry()
        guard = await self.acquire_async()
        try:
            entered = await guard.__aenter__()
            self._entries.add(guard, runner)
        except BaseException as error:
            await guard.__aexit__(type(error), error, None)
            raise
        return entered

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        await self._entries.take().__aexit__(kind, error, trace)

    def __call__[F: Callable[..., Any]](self, function: F) -> F:
        """Decorates a function so that each call holds the lock. See `Client.current_guard`."""
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(
                f"{function!r} is a generator, whose body would run after the lock is released"
            )

        @functools.wraps(function)
        def locked(*args: Any, **kwargs: Any) -> Any:
            with self.acquire():
                result = function(*args, **kwargs)
                if inspect.iscoroutine(result):
                    result.close()
                    raise TypeError(f"{function!r} returns a coroutine: decorate the `async def`")
            return result

        @functools.wraps(function)
        async def locked_async(*args: Any, **kwargs: Any) -> Any:
            async with await self.acquire_async():
                return await function(*args, **kwargs)

        return cast(F, locked_async if inspect.iscoroutinefunction(function) else locked)

    def _all_holding(self, runtime: Runtime) -> list[Guard]:
        """The locks that the caller holds. The acquire lists them, so that a deadlock is found."""
        return [*self._holding, *enclosing_guards(runtime.keeper)]

    def _refuse_reentry(self) -> None:
        """Raises Reentered if the caller is inside a block of this same object.

        An open block of the same thread is not enough to tell, because a thread of a pool may enter
        the object for one caller after another.
        """
        enclosing = enclosing_guards(self._runtime().keeper)
        if any(map(self._entries.has, enclosing)):
            message = "this lock request is entered inside its own block, and is not reentrant"
            code = "would_deadlock" if self._options.wait else "held"
            raise Reentered(message, make_problem(409, code, message))


class Lock(BaseLock[Guard]):
    """A lock to acquire. Threads and tasks may share this object.

    Leaving its block after the lock was lost raises LockLost.
    """

    def acquire(self) -> Guard:
        """Takes the lock without a block. The caller must release it."""
        runtime = self._runtime()
        return runtime.acquire(self._options, self._all_holding(runtime))

    async def acquire_async(self) -> Guard:
        """Like `acquire`. If cancelled, it returns at once and withdraws in the background."""
        runtime = self._runtime()
        return await runtime.acquire_async(self._options, self._all_holding(runtime))
