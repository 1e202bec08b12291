"""The guard: the application's handle of a held lock, with its token, its state and its release.

A guard stores no state of the lock. The client's *keeper*, which renews the locks, has a `Hold` for
each lock, and the guard asks the keeper each time. The keeper then reads the clocks. So after a
pause of the process, the first check already finds that the lock is lost, without waiting for a
timer to fire.

A lock's *work* is the application's code under it, which ends with the block or the release. The
release tells the service if the work has failed. Only for a job is a lost lock a failure.

A guard is *inherited* in a forked child. It counts as lost there and releases nothing, because the
lock belongs to the parent. See also "The guard" in docs/client-design.md.
"""

import asyncio
import math
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from datetime import timedelta
from typing import Any, Literal, NoReturn, Self
from urllib.parse import quote

from ._blocks import Block, current_task
from ._cancel import CancelOnLoss
from ._clock import boot
from ._errors import LockLost
from ._keeper import Ending, Hold, Keeper
from ._process import current_process
from ._settings import Duration
from ._steps import Steps, Wait, block, run_blocking

# A cancelled block waits this many seconds for its release. A healthy release ends within that
# time, and a slow one continues in the background, so that it does not delay the cancellation.
RELEASE_WAIT_IF_CANCELLED = 0.1


class BaseGuard(ABC):
    """What `Guard`, for one lock, and `MultiGuard`, for several, have in common."""

    def __init__(self, keeper: Keeper, holds: Sequence[Hold]) -> None:
        self._keeper = keeper
        self._holds = holds
        self._blocks: list[Block] = []
        self._cancel_on_loss: CancelOnLoss | None = None

    def __reduce__(self) -> NoReturn:
        """Refuses, because a duplicate would look like a holder, but never learn of a loss."""
        raise TypeError(
            f"the guard of {self._name!r} cannot be pickled or copied: pass its resource and its "
            "token, or pass the client and take the lock in the other process"
        )

    @abstractmethod
    def _members(self) -> Iterable[Guard]:
        """The guard of each lock."""

    @property
    def remaining(self) -> float:
        """For how many more seconds the lock is certain to last; 0 once it is lost or released."""
        return 0 if self._is_inherited else min(map(self._keeper.remaining, self._holds))

    @property
    def state(self) -> Literal["held", "uncertain", "lost"]:
        """One of "held", "uncertain" and "lost".

        "uncertain" means that the lock is still valid, but its last renewal has failed. "lost" is
        final, and is also the state after a release.
        """
        if not self.remaining:
            return "lost"
        return "uncertain" if any(hold.renewal.failure for hold in self._holds) else "held"

    def check(self) -> None:
        """Raises LockLost unless the lock is valid now.

        If a renewal is late, it sleeps for 2 ms, so that the thread that renews locks can run.
        """
        if self._is_inherited:
            raise self._inherited_loss()
        for hold in self._holds:
            self._keeper.yield_if_late(hold)
        for hold in self._holds:
            if not self._keeper.remaining(hold):
                self._raise_loss()
                raise LockLost(f"the lock {hold.grant.id.resource} was released")

    def wait_lost(self, timeout: Duration | None = None) -> bool:
        """Sleeps until the lock is lost or released, and returns True, or False at the timeout."""
        if isinstance(timeout, timedelta):
            timeout = timeout.total_seconds()
        if self.remaining:
            deadline = math.inf if timeout is None else boot() + timeout
            block(Wait(deadline, tuple(hold.over for hold in self._holds)))
        return not self.remaining

    def on_lost(self, callback: Callable[[LockLost], object]) -> None:
        """Calls back once, on a new thread, if the lock is lost before its release."""
        if not callable(callback):
            raise TypeError(f"on_lost needs a function, not {callback!r}")
        if self._is_inherited:
            current_process().run_in_thread(lambda: callback(self._inherited_loss()))
            return
        # A guard of several locks must call back only for the first loss.
        first = threading.Lock()

        def call_once(loss: LockLost) -> None:
            if first.acquire(blocking=False):
                callback(loss)

        for hold in self._holds:
            self._keeper.on_lost(hold, call_once)

    def fail(self) -> None:
        """Marks the work as failed, which the release then tells the service. The lock stays held.

        A block that raises an exception need not call this. After the release it has no effect.
        """
        for hold in self._holds:
            self._keeper.fail(hold)

    def release(self) -> None:
        """Frees the lock, and raises LockLost if it was lost first. A second call does nothing.

        Unlike the end of a block, it gives up the rest of `at_least`. If the service cannot be
        reached, the release is repeated in the background.
        """
        if self._release("released"):
            self._raise_loss()

    async def release_async(self) -> None:
        """Like `release`. If it is cancelled, the release goes on in the background."""
        if await self._release_async("released"):
            self._raise_loss()

    def __enter__(self) -> Self:
        if self._blocks:
            raise RuntimeError(f"the guard of {self._name!r} is already used by a `with` block")
        if not self.remaining:
            # The block will not run, so no `__exit__` would release the lock. `check` raises.
            self._release_in_background("left")
            self.check()
        for guard in self._members():
            self._blocks.append(Block(guard, self._keeper))
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        """Releases the lock, and raises LockLost for a loss unless the block has raised."""
        # The release comes first, so that an exception from a signal handler does not skip it.
        try:
            if error is not None and not self._was_lost:
                self.fail()
            if self._release("left") and error is None:
                self._raise_loss()
        finally:
            self._leave_block()

    async def __aenter__(self) -> Self:
        """A loss cancels the block, which then raises LockLost."""
        self.__enter__()
        self._cancel_on_loss = CancelOnLoss(self._holds)
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        self._leave_block()
        if error is not None and not self._was_lost:
            self.fail()
        was_cancelled = isinstance(error, asyncio.CancelledError)
        was_for_loss = self._cancel_on_loss is not None and self._cancel_on_loss.disarm()
        if isinstance(error, GeneratorExit) and current_task() is None:
            # The coroutine has outlived its loop and is being collected, so it cannot await.
            self._release_in_background("left")
            return
        timeout = RELEASE_WAIT_IF_CANCELLED if was_cancelled and not was_for_loss else None
        has_released = await self._release_async("left", timeout=timeout)
        if (has_released and error is None) or (was_cancelled and was_for_loss):
            self._raise_loss()

    @property
    def _is_inherited(self) -> bool:
        """Whether this is a forked child, which must not use its parent's mutex and connections."""
        return not self._keeper.process.is_current

    @property
    def _name(self) -> str:
        return ", ".join(guard.resource for guard in self._members())

    @property
    def _was_lost(self) -> bool:
        """Whether a lock was lost. Unlike `state`, this does not count a release as a loss."""
        return not self.remaining and any(hold.renewal.loss for hold in self._holds)

    def _inherited_loss(self) -> LockLost:
        return LockLost(f"the lock {self._name} belongs to the parent process, not this fork")

    def _raise_loss(self) -> None:
        """Raises LockLost if one of the locks was lost, and otherwise does nothing."""
        # We raise a copy, because raising writes a traceback into the exception, and several
        # threads may raise the same loss.
        for hold in self._holds:
            if loss := hold.renewal.loss:
                raise LockLost(str(loss), loss.problem) from loss.__cause__

    def _leave_block(self) -> None:
        while self._blocks:
            self._blocks.pop().leave()

    def _end_work(self, ending: Ending) -> list[Hold]:
        """Tells the keeper that the work is over. Returns the locks for which that is news."""
        if self._is_inherited:
            return []
        if len(self._holds) > 1 and self._holds[0].withdrawal and self._was_lost:
            # A job has failed under all its locks, and not only under the one that is lost.
            self.fail()
        return [hold for hold in self._holds if self._keeper.end_work(hold, ending)]

    def _release(self, ending: Ending) -> bool:
        """Releases the locks. Returns False if they had all been released before."""
        try:
            if ended := self._end_work(ending):
                run_blocking(self._release_steps(ended))
        except BaseException:
            # An interruption, such as KeyboardInterrupt, must not leave the lock held.
            self._release_in_background(ending)
            raise
        return bool(ended)

    async def _release_async(self, ending: Ending, timeout: float | None = None) -> bool:
        """Like `_release`, but after `timeout` it leaves the release to the background."""
        ended = self._end_work(ending)
        if not ended:
            return False
        release = self._keeper.clean_ups.run_async(self._release_steps(ended))
        if timeout is None:
            await release
        else:
            await asyncio.wait([release], timeout=timeout)
            release.cancel()
        return True

    def _release_in_background(self, ending: Ending) -> None:
        if not self._is_inherited:
            self._end_work(ending)
            self._keeper.clean_ups.spawn(self._release_steps(self._holds))

    def _release_steps(self, holds: Sequence[Hold]) -> Steps[None]:
        return self._keeper.release_all(holds, self._keeper.headers.for_caller_or_none())


class Guard(BaseGuard):
    """A lock that is renewed until it is released or lost. Any thread may use it.

    `with` and `async with` release it at the end of the block.
    """

    def __init__(self, keeper: Keeper, hold: Hold) -> None:
        super().__init__(keeper, (hold,))
        self.resource: str = hold.grant.id.resource
        #: The fencing token. Give it to the storage before the first read and with every write, so
        #: that the storage can refuse an earlier holder of the lock.
        self.token: int = hold.grant.id.token
        self.shared: bool = hold.grant.shared
        #: The number of a semaphore's permit, from 0, or None for other locks. The type says `Any`
        #: instead of `None`, so that type checkers let a permit's holder use it without a check.
        self.slot: int | Any = hold.grant.slot

    def __repr__(self) -> str:
        return f"<Guard {self.resource!r} token={self.token} {self.state}>"

    @property
    def headers(self) -> dict[str, str]:
        """The headers to send to HTTP storage that checks fencing tokens."""
        return {
            "Fencing-Resource": quote(self.resource),
            "Fencing-Token": str(self.token),
            "Fencing-Mode": "shared" if self.shared else "exclusive",
        }

    def _members(self) -> Iterable[Guard]:
        return (self,)
