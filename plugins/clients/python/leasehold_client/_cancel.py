"""How a loss stops an `async with` block."""

import asyncio
import contextlib
import sys
from collections.abc import Sequence
from functools import partial

from ._keeper import Hold


class CancelOnLoss:
    """Cancels the current task when a lock is lost, and can tell that from other causes."""

    def __init__(self, holds: Sequence[Hold]) -> None:
        self._loop = asyncio.get_running_loop()
        self._task = asyncio.current_task()
        self._has_cancelled = False
        self._earlier_cancellations = cancellations()
        for hold in holds:
            hold.over.listen(partial(self._cancel_soon, hold))

    def _cancel_soon(self, hold: Hold) -> None:
        if not hold.renewal.loss:
            return
        # A loop that is closed has no task to cancel.
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._cancel, hold)

    def _cancel(self, hold: Hold) -> None:
        if self._task and not self._has_cancelled and not hold.renewal.has_work_ended:
            self._has_cancelled = self._task.cancel()

    def disarm(self) -> bool:
        """Returns whether the task was cancelled for the loss, and for nothing else."""
        task = self._task
        self._task = None
        if task and self._has_cancelled and sys.version_info >= (3, 11):
            return task.uncancel() <= self._earlier_cancellations
        return self._has_cancelled


def cancellations() -> int:
    """How many are pending for the current task. Python 3.10 does not count them."""
    task = asyncio.current_task()
    if task and sys.version_info >= (3, 11):
        return task.cancelling()
    return 0
