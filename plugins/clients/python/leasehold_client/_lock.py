"""A request for a lock, as a block, a decorator or a plain call."""

import functools
import inspect
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import Any, Generic, TypeVar, cast

from ._blocks import current_task, enclosing_guards
from ._errors import Reentered
from ._guard import BaseGuard, Guard
from ._requests import LockOptions, make_problem
from ._runtime import Runtime

F = TypeVar("F", bound=Callable[..., Any])
G = TypeVar("G", bound=BaseGuard)


class BaseLock(ABC, Generic[G]):
    """Makes blocks and decorators out of an acquire."""

    def __init__(
        self, runtime: Callable[[], Runtime], options: LockOptions, holding: Sequence[Guard]
    ) -> None:
        # It is looked up at each use, since a decorator is made before the server forks.
        self._runtime = runtime
        self._options = options
        self._holding = holding
        self._in_use = threading.Lock()
        self._user: object = None
        self._guard: G | None = None

    @abstractmethod
    def acquire(self) -> G: ...

    @abstractmethod
    async def acquire_async(self) -> G: ...

    def __enter__(self) -> G:
        self._begin_use()
        try:
            self._guard = self.acquire()
            return self._guard.__enter__()
        except BaseException as error:
            self.__exit__(type(error), error, None)
            raise

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        try:
            if self._guard:
                self._guard.__exit__(kind, error, trace)
        finally:
            self._end_use()

    async def __aenter__(self) -> G:
        """A loss cancels the block, which then raises LockLost."""
        self._begin_use()
        try:
            self._guard = await self.acquire_async()
            return await self._guard.__aenter__()
        except BaseException as error:
            await self.__aexit__(type(error), error, None)
            raise

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        try:
            if self._guard:
                await self._guard.__aexit__(kind, error, trace)
        finally:
            self._end_use()

    def __call__(self, function: F) -> F:
        """Makes each call of the function a block. `Client.current_guard` has its guard."""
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
        return [*self._holding, *enclosing_guards(runtime.keeper)]

    def _begin_use(self) -> None:
        user = current_task() or threading.current_thread()
        if self._in_use.acquire(blocking=False):
            self._user = user
            return
        message = "this lock request is in use and is not reentrant: call lock() for each block"
        if user is self._user:
            code = "would_deadlock" if self._options.wait else "held"
            raise Reentered(message, make_problem(409, code, message))
        raise RuntimeError(message)

    def _end_use(self) -> None:
        self._guard = None
        self._user = None
        self._in_use.release()


class Lock(BaseLock[Guard]):
    """A request for a lock, for one block at a time. Leaving it after a loss raises LockLost."""

    def acquire(self) -> Guard:
        """Takes the lock without a block. The caller must release it."""
        runtime = self._runtime()
        return runtime.acquire(self._options, self._all_holding(runtime))

    async def acquire_async(self) -> Guard:
        """Like `acquire`. A cancellation returns at once, and leaves no place and no grant."""
        runtime = self._runtime()
        return await runtime.acquire_async(self._options, self._all_holding(runtime))
