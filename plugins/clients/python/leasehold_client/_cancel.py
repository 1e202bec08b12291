"""Stops an `async with` block whose lock is lost, by cancelling its asyncio task.

At the end of the block, the guard (the handle of the held lock) asks `disarm` whether the loss was
the only reason for the cancellation. If so, it raises LockLost in place of CancelledError. A
cancellation by anybody else, such as `asyncio.timeout`, must reach its owner unchanged.
"""

import asyncio
import contextlib
from collections.abc import Sequence
from functools import partial

from ._keeper import Hold


class CancelOnLoss:
    """Cancels the current task when one of the locks is lost. A `Hold` is one held lock."""

    def __init__(self, holds: Sequence[Hold]) -> None:
        self._loop = asyncio.get_running_loop()
        self._task = asyncio.current_task()
        self._has_cancelled = False
        self._earlier_cancellations = cancellations()
        for hold in holds:
            hold.over.listen(partial(self._cancel_soon, hold))

    def _cancel_soon(self, hold: Hold) -> None:
        """Runs on any thread when the lock is lost or released, and passes a loss to the loop."""
        if not hold.renewal.loss:
            return
        # A loop that is closed has no task to cancel.
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._cancel, hold)

    def _cancel(self, hold: Hold) -> None:
        if self._task and not self._has_cancelled and not hold.renewal.has_work_ended:
            self._has_cancelled = self._task.cancel()

    def disarm(self) -> bool:
        """Prevents later cancellations. Returns whether the loss alone has cancelled the task."""
        task = self._task
        self._task = None
        if task and self._has_cancelled:
            return task.uncancel() <= self._earlier_cancellations
        return self._has_cancelled


def cancellations() -> int:
    """How many cancellations of the current task are pending."""
    task = asyncio.current_task()
    return task.cancelling() if task else 0
