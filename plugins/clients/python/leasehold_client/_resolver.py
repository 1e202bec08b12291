"""Resolves a server's host name without letting slow DNS delay the requests.

`getaddrinfo` blocks and has no timeout, so each lookup runs on a thread of its own. A new
connection starts a lookup, but uses the cached addresses if that lookup is slow or fails. So an
outage of DNS does not keep a client from renewing its locks. Times are seconds.
"""

import ipaddress
import math
import socket

from ._call import Call
from ._clock import boot
from ._connection import Address, NetworkError
from ._log import log
from ._process import Process
from ._settings import Url
from ._steps import Flag, Steps

# The shortest time between two lookups, so that a burst of new connections shares one.
LOOKUP_INTERVAL = 0.25
# How long a call waits for a running lookup before it uses the cached addresses, which may belong
# to another machine by now. A renewal does not wait, because a delay could cost its lock.
LOOKUP_WAIT = 0.1


class Resolver:
    def __init__(self, url: Url, process: Process) -> None:
        self._url = url
        self._process = process
        self._literal = _literal_address(url)
        self._addresses: list[Address] = []
        self._failed_at: dict[Address, float] = {}
        self._error: OSError | None = None
        self._lookup_began = -math.inf
        self._lookup_ended = Flag()
        self._lookup_ended.set()

    def addresses(self, call: Call, timeout: float) -> Steps[list[Address]]:
        """Returns the addresses to try, with those that have failed most recently at the end.

        It waits for up to `timeout` only if no lookup has succeeded yet. The result is a generator
        that yields while it waits (see `_steps.py`).
        """
        if self._literal:
            return [self._literal]
        self._refresh()
        if not self._addresses:
            yield from call.sleep_until(boot() + timeout, self._lookup_ended)
        elif not call.is_renewal:
            yield from call.sleep_until(self._lookup_began + LOOKUP_WAIT, self._lookup_ended)
        if not self._addresses:
            why = self._error or "timed out"
            raise NetworkError(f"cannot resolve {self._url.host}: {why}") from self._error
        return sorted(self._addresses, key=lambda address: self._failed_at.get(address, 0))

    def note_failure(self, address: Address) -> None:
        self._failed_at[address] = boot()

    def _refresh(self) -> None:
        """Starts a lookup, unless one is running or has begun within `LOOKUP_INTERVAL`."""
        if not self._lookup_ended.is_set or boot() - self._lookup_began < LOOKUP_INTERVAL:
            return
        ended = Flag()
        try:
            self._lookup_ended = ended
            self._lookup_began = boot()
            self._process.run_in_thread(lambda: self._look_up(ended))
        except BaseException:
            # An exception from a signal handler may have kept the thread from starting. The lookup
            # would then count as running for ever, and no other would start.
            ended.set()
            raise

    def _look_up(self, ended: Flag) -> None:
        try:
            found = socket.getaddrinfo(self._url.host, self._url.port, type=socket.SOCK_STREAM)
        except OSError as error:
            log.debug("cannot resolve %s: %s", self._url.host, error)
            self._error = error
        else:
            addresses = [Address(family, sockaddr) for family, *_, sockaddr in found]
            self._failed_at = {address: self._failed_at.get(address, 0) for address in addresses}
            self._addresses = addresses
        finally:
            ended.set()


def _literal_address(url: Url) -> Address | None:
    """The address if the host is an IP address and needs no lookup, or else None."""
    # An IPv6 address with a zone, such as `fe80::1%eth0`, needs a lookup for the zone's number.
    if "%" in url.host:
        return None
    try:
        version = ipaddress.ip_address(url.host).version
    except ValueError:
        return None
    return Address(socket.AF_INET if version == 4 else socket.AF_INET6, (url.host, url.port))
