"""The package's logger. Text from users and servers is logged with %r, so it stays on its line."""

import contextlib
import logging
from functools import partialmethod


class _Log:
    def __init__(self) -> None:
        self._logger = logging.getLogger("leasehold_client")

    def _write(self, level: int, message: str, *args: object, exc_info: bool = False) -> None:
        # `logging` passes on what a handler or a filter raises, which would end the renewals.
        with contextlib.suppress(Exception):
            self._logger.log(level, message, *args, exc_info=exc_info, stacklevel=2)

    debug = partialmethod(_write, logging.DEBUG)
    info = partialmethod(_write, logging.INFO)
    warning = partialmethod(_write, logging.WARNING)
    exception = partialmethod(_write, logging.ERROR, exc_info=True)


log = _Log()
