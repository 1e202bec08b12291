"""The package's logger. Text from users and servers is logged with %r, so it stays on its line."""

import contextlib
import logging
from typing import Any


# Python 3.10 takes no type argument here.
class _Log(logging.LoggerAdapter):  # type: ignore[type-arg]
    def log(self, level: int, msg: object, *args: object, **options: Any) -> None:
        # `logging` passes on what a handler or a filter raises, which would end the renewals.
        with contextlib.suppress(Exception):
            self.logger.log(level, msg, *args, stacklevel=2, **options)


log = _Log(logging.getLogger("leasehold_client"))
