"""One server's URL: its connections, and whether it is well."""

import itertools
import math
import re
import ssl
import threading
from collections import deque
from collections.abc import Callable, Sequence

from ._call import Call
from ._clock import boot
from ._connection import Address, Connection, NetworkError, Response, TimedOut, encode_request
from ._headers import ExtraHeaders, Headers
from ._log import log
from ._process import Process
from ._resolver import Resolver
from ._settings import Proxy, Url
from ._steps import Steps, Wait

# Enough for a large pool of threads, and far below the usual limit of 1,024 descriptors.
IDLE_MAX = 64
# TCP sends a lost SYN again after 1 s.
CONNECT_MAX = 2.0
# However many addresses a name has, each gets the time for a distant round trip.
ADDRESS_MIN = 0.25
# The default time-out of a call has room for three attempts.
ATTEMPT_MAX = 5.0
# A server is probed after this silence, which is shorter than the election of a new leader.
QUIET_AFTER = 0.35
# A probe's time-out. With the silence, it fits into the 3 s that a place in line outlives its node.
PROBE = 1.0
# While a probe is unanswered, another server is asked this often whether the leader has changed.
ASK_EVERY = 0.1
LEADER_AGE = "leasehold-leader-age-ms"
NUMBER = re.compile("[0-9]{1,15}")

#: Makes the client leave the first server for the second.
Move = Callable[["Server", "Server"], None]


class TunnelRefused(NetworkError):
    def __init__(self, response: Response) -> None:
        super().__init__(f"the proxy has answered CONNECT with HTTP {response.status}")
        self.response = response


class Server:
    def __init__(
        self,
        url: Url,
        tls: ssl.SSLContext | None,
        proxy: Proxy | None,
        headers: ExtraHeaders,
        process: Process,
    ) -> None:
        self.url = url
        self.failed_at = -math.inf
        self._is_failing = False
        self._tls = tls if url.is_tls else None
        self._proxy = proxy
        self._headers = headers
        self._process = process
        self._resolver = Resolver(proxy.url if proxy else url, process)
        self._idle: deque[Connection] = deque()
        # The calls that have an attempt open here, and for each whether it waits for a lock.
        self._attempts: dict[Call, bool] = {}
        # When it has last answered a call or a probe.
        self._heard_at: float | None = None
        self._silent_since = -math.inf
        # Probes are all that an idle waiter does, so their request is encoded only once.
        self._usual_probe = self.encode("GET", "/livez", headers.fixed)
        self._is_asked = False
        self._is_probed = False
        self._probe_mutex = threading.RLock()

    def __str__(self) -> str:
        return f"{self.url} through the proxy {self._proxy.url}" if self._proxy else str(self.url)

    def encode(self, method: str, path: str, headers: Headers, body: bytes = b"") -> bytes:
        headers = {"Host": self.url.host_header, "User-Agent": "leasehold-python", **headers}
        if self._proxy and not self._tls:
            return encode_request(method, f"{self.url}{path}", headers | self._proxy.headers, body)
        return encode_request(method, self.url.path + path, headers, body)

    def take_idle(self, for_a_wait: bool = False) -> Connection | None:
        """A wait leaves the last one to renewals, in case waiters use up the descriptors."""
        if for_a_wait and len(self._idle) <= 1:
            return None
        try:
            return self._idle.pop()
        except IndexError:
            return None

    def give_back(self, connection: Connection) -> None:
        # One that was in use at a failure may lead to the same dead machine as the idle ones.
        is_trusted = connection.opened_at >= self.failed_at
        if connection.is_reusable and is_trusted and len(self._idle) < IDLE_MAX:
            self._idle.append(connection)
        else:
            connection.close()

    def close_idle(self) -> None:
        while connection := self.take_idle():
            connection.close()

    def dial(self, call: Call, timeout: float) -> Steps[Connection]:
        """Tries each address, for its share of the time."""
        timeout = min(timeout, CONNECT_MAX)
        addresses = yield from self._resolver.addresses(call, call.limit(timeout))
        share = max(timeout / len(addresses), min(timeout, ADDRESS_MIN))
        ends = boot() + timeout
        errors = []
        for address in addresses:
            try:
                return (yield from self._dial(address, call, share))
            except NetworkError as error:
                errors.append(error)
            if boot() >= ends:
                break
        # A bad certificate at one address says more than that nothing listens at another.
        raise max(errors, key=lambda error: error.is_lasting)

    def _dial(self, address: Address, call: Call, timeout: float) -> Steps[Connection]:
        connection = Connection(address)
        try:
            call.attach(connection)
            yield from connection.connect(call.limit(timeout))
            if self._tls and self._proxy:
                yield from self._open_tunnel(connection, self._proxy, call.limit(timeout))
            if self._tls:
                yield from connection.start_tls(self._tls, self.url.host, call.limit(timeout))
        except BaseException:
            connection.close()
            self._resolver.note_failure(address)
            raise
        finally:
            call.detach()
        return connection

    def _open_tunnel(self, connection: Connection, proxy: Proxy, timeout: float) -> Steps[None]:
        authority = self.url.authority
        request = encode_request("CONNECT", authority, {"Host": authority, **proxy.headers})
        response = yield from connection.open_tunnel(request, timeout)
        if response.status >= 300:
            raise TunnelRefused(response)

    def note_failure(self, why: Exception, connection: Connection | None) -> None:
        """The idle connections go too, since they may lead to the same dead machine."""
        self.failed_at = boot()
        self.close_idle()
        if connection:
            self._resolver.note_failure(connection.address)
        if not self._is_failing:
            self._is_failing = True
            log.warning("requests to the server %s are failing: %r", self, str(why))

    def note_success(self) -> None:
        if self._is_failing:
            self._is_failing = False
            log.info("the server %s is back", self.url)

    def watch(self, call: Call, waits: bool, servers: Sequence["Server"], move: Move) -> None:
        """Has the server probed if it stays quiet during this attempt. One prober serves all."""
        with self._probe_mutex:
            if not self._attempts:
                self._silent_since = boot()
            self._attempts[call] = waits
            # A timer that outlasts a short call could make uWSGI's next fork hang.
            if not self._is_probed and (waits or not self._process.is_uwsgi_master):
                others = [server for server in servers if server is not self]
                self._process.calls.spawn_urgent(self._probe_while_quiet(others, move))
                self._is_probed = True

    def unwatch(self, call: Call) -> None:
        self._attempts.pop(call, None)

    def note_answer(self) -> None:
        self._heard_at = self._silent_since = boot()

    def _is_quiet(self) -> bool:
        return bool(self._attempts) and boot() >= self._silent_since + QUIET_AFTER

    def _probe_while_quiet(self, others: Sequence["Server"], move: Move) -> Steps[None]:
        """See "A frozen leader" in docs/client-design.md."""
        while True:
            yield Wait(self._silent_since + QUIET_AFTER)
            with self._probe_mutex:
                if not self._attempts:
                    self._is_probed = False
                    return
            if not self._is_quiet():
                continue
            in_turn = itertools.cycle(others)
            ask_at = boot() + ASK_EVERY
            # Cutting the probe's waits short costs a healthy waiter no further task or wake-up.
            for wait in self._probe():
                if boot() >= ask_at:
                    ask_at = boot() + ASK_EVERY
                    self._process.calls.spawn_urgent(self._ask_who_leads(next(in_turn), move))
                yield Wait(min(wait.deadline, ask_at), wait.flags, wait.sock, wait.for_writing)

    def _probe(self) -> Steps[None]:
        """A wait is silent, and so is a frozen server. Other attempts have their own time-outs."""
        if isinstance((yield from self._get_livez(Connection.ping)), TimedOut):
            for call, waits in self._attempts.copy().items():
                if waits:
                    call.hang_up()
        else:
            # A server that fails in another way ends its attempts by itself.
            self._silent_since = boot()

    def _ask_who_leads(self, other: "Server", move: Move) -> Steps[None]:
        if other._is_asked or not self._is_quiet():
            return
        other._is_asked = True
        answer = yield from other._get_livez(Connection.exchange)
        other._is_asked = False
        age = answer.headers.get(LEADER_AGE, "") if isinstance(answer, Response) else ""
        unheard_for = min(boot() - (self._heard_at or self._silent_since), ATTEMPT_MAX)
        if self._is_quiet() and NUMBER.fullmatch(age) and int(age) / 1000 < unheard_for:
            move(self, other)
            for call in self._attempts.copy():
                call.hang_up()

    def _get_livez(
        self, send: Callable[[Connection, bytes, float], Steps[Response]]
    ) -> Steps[Response | NetworkError]:
        # A gateway would refuse a probe without its key, and that answer would be a sign of life.
        headers = self._headers.for_caller_or_none()
        probe = self._usual_probe
        if headers != self._headers.fixed:
            probe = self.encode("GET", "/livez", headers)
        connection = self.take_idle()
        try:
            connection = connection or (yield from self.dial(Call(), PROBE))
            response = yield from send(connection, probe, PROBE)
        except NetworkError as error:
            if connection:
                connection.close()
            self.close_idle()
            return error
        self.note_answer()
        self.give_back(connection)
        return response
