"""The package's logger, which never raises.

Callers log text from users and servers with %r, so that a line break in it cannot forge a log line.
"""

import contextlib
import logging
from typing import Any


class _Log(logging.LoggerAdapter[logging.Logger]):
    def log(self, level: int, msg: object, *args: object, **options: Any) -> None:
        # `logging` passes on what the application's handler or filter raises. That exception would
        # end the background task that is logging, such as the one that renews the locks.
        with contextlib.suppress(Exception):
            self.logger.log(level, msg, *args, stacklevel=2, **options)


log = _Log(logging.getLogger("leasehold_client"))
