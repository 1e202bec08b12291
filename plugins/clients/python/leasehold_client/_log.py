"""The package's logger. Text from users and servers is logged with %r, so it stays on its line."""

import logging

log = logging.getLogger("leasehold_client")
