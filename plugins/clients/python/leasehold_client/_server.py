"""One configured server: its pool of connections, its health, and the detection of a freeze.

A frozen server closes no connection, so it looks just like a healthy one at which an acquire waits
for a lock. A client with several servers therefore watches each server that has *attempts*, the
HTTP requests of its calls, open. The server is *quiet* if it has answered nothing for
`QUIET_AFTER`. The client then *probes* it with a request for `/livez`:

- If the probe times out, the acquires that wait there are hung up, and so retry elsewhere. Other
  attempts have short timeouts of their own.
- While the probe is unanswered, the client asks the other servers how long ago the cluster's leader
  changed. If that was during the silence, the cluster has probably replaced the quiet server, and
  all attempts move at once. That is sooner than any timeout would move them.

Times are seconds. Functions that return `Steps` are generators that yield where they would block
(see `_steps.py`). See also "A frozen leader" in docs/client-design.md.
"""

import itertools
import math
import re
import ssl
import threading
from collections import deque
from collections.abc import Callable, Sequence

from ._call import Call
from ._clock import boot
from ._connection import Address, Connection, NetworkError, Response, TimedOut, header_lines
from ._headers import ExtraHeaders
from ._log import log
from ._process import Process
from ._resolver import Resolver
from ._settings import Proxy, Url
from ._steps import Steps, Wait

# The most idle connections to keep. That is enough for a large pool of threads, and far below the
# usual limit of 1,024 file descriptors.
IDLE_MAX = 64
# The longest timeout for connecting. It allows for one lost SYN, which TCP sends again after 1 s.
CONNECT_MAX = 2.0
# The addresses of a host share the timeout for connecting. Each gets at least this much of it,
# which is enough for a round trip to a distant server.
ADDRESS_MIN = 0.25
# The longest timeout of an attempt. Three fit into a call's default timeout of 15 s.
ATTEMPT_MAX = 5.0
# A server is probed after this long a silence. That is shorter than the election of a new leader,
# so the client is already asking the other servers when the election ends.
QUIET_AFTER = 0.35
# The timeout of a probe. Together with `QUIET_AFTER` it is short enough for a waiting acquire to
# reach another server before the service gives up its place in the lock's queue.
PROBE = 1.0
# While a probe is unanswered, another server is asked this often whether the leader has changed.
ASK_EVERY = 0.1
# The header in which `/livez` says how many milliseconds ago the node saw the leader change.
LEADER_AGE = "leasehold-leader-age-ms"
NUMBER = re.compile("[0-9]{1,15}")

#: A callback that directs the client's further attempts from the first server to the second.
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
        # When the server last answered a call or a probe.
        self._heard_at: float | None = None
        # The start of the present silence: the last answer, or the start of the open attempts.
        self._silent_since = -math.inf
        # What precedes the path in each request, and the headers that each has. For plain HTTP
        # through a proxy, a request names the absolute URL.
        self._before_path = url.path
        self._lines = f"Host: {url.host_header}\r\nUser-Agent: leasehold-python\r\n"
        if proxy and not self._tls:
            self._before_path = str(url)
            self._lines += header_lines(proxy.headers)
        # Whether `_ask_who_leads` has a request open at this server.
        self._is_asked = False
        # Whether `_probe_while_quiet` is running for this server.
        self._is_probed = False
        self._probe_mutex = threading.RLock()

    def __str__(self) -> str:
        return f"{self.url} through the proxy {self._proxy.url}" if self._proxy else str(self.url)

    def encode(self, method: str, path: str, lines: str, body: bytes = b"") -> bytes:
        """Encodes a request. `lines` has its own headers, in the form of `header_lines`."""
        length = f"Content-Length: {len(body)}\r\n" if body else ""
        head = f"{method} {self._before_path}{path} HTTP/1.1\r\n{self._lines}{lines}{length}\r\n"
        return head.encode("ascii") + body

    def take_idle(self, for_a_wait: bool = False) -> Connection | None:
        """Takes a connection from the pool, or returns None.

        An acquire that waits never takes the last one. If waiting acquires use up the file
        descriptors, renewals still have that connection.
        """
        if for_a_wait and len(self._idle) <= 1:
            return None
        try:
            return self._idle.pop()
        except IndexError:
            return None

    def give_back(self, connection: Connection) -> None:
        """Returns a connection to the pool, or closes it if it should not be reused."""
        # A connection that is older than the server's last failure may lead to a dead machine.
        is_trusted = connection.opened_at >= self.failed_at
        if connection.is_reusable and is_trusted and len(self._idle) < IDLE_MAX:
            self._idle.append(connection)
        else:
            connection.close()

    def close_idle(self) -> None:
        while connection := self.take_idle():
            connection.close()

    def dial(self, call: Call, timeout: float) -> Steps[Connection]:
        """Connects to the host's addresses in order, giving each a share of the timeout."""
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
        # We prefer a lasting error: a bad certificate at one address tells the user more than a
        # refused connection at another.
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
        lines = header_lines({"Host": authority, **proxy.headers})
        request = f"CONNECT {authority} HTTP/1.1\r\n{lines}\r\n".encode("ascii")
        response = yield from connection.exchange(request, timeout, is_connect=True)
        if response.status >= 300:
            raise TunnelRefused(response)

    def note_failure(self, why: Exception, connection: Connection | None) -> None:
        """Records a failed attempt, and warns if the server was healthy until now.

        The idle connections are closed, because they may lead to the same dead machine.
        """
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

    def watch(self, call: Call, waits: bool, servers: Sequence[Server], move: Move) -> None:
        """Registers an open attempt until `unwatch`, so that the server is probed if it is quiet.

        `waits` says whether the attempt waits for a lock. One probing loop serves all attempts.
        """
        with self._probe_mutex:
            if not self._attempts:
                self._silent_since = boot()
            self._attempts[call] = waits
            # In the master process of uWSGI, only a wait starts the loop. The loop's timer would
            # outlast a short call, and a worker hangs if it is forked just as our thread wakes.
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

    def _probe_while_quiet(self, others: Sequence[Server], move: Move) -> Steps[None]:
        """Probes the server whenever it is quiet, until it has no open attempts."""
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
            # We drive the probe's generator by hand, and shorten each of its waits to `ask_at`. So
            # the questions need no timer of their own, and a probe that is answered in time causes
            # no further wake-up.
            for wait in self._probe():
                if boot() >= ask_at:
                    ask_at = boot() + ASK_EVERY
                    self._process.calls.spawn_urgent(self._ask_who_leads(next(in_turn), move))
                yield Wait(
                    min(wait.deadline, ask_at), wait.flags, wait.descriptor, wait.for_writing
                )

    def _probe(self) -> Steps[None]:
        """Probes once. At a timeout, it hangs up the attempts that wait for a lock."""
        if isinstance((yield from self._get_livez()), TimedOut):
            for call, waits in self._attempts.copy().items():
                if waits:
                    call.hang_up()
        else:
            # The server has answered, or has failed in a way that its attempts notice themselves,
            # such as a reset. Either way, the next probe waits for `QUIET_AFTER`.
            self._silent_since = boot()

    def _ask_who_leads(self, other: Server, move: Move) -> Steps[None]:
        """Moves all attempts to `other` if it has seen the leader change during our silence."""
        if other._is_asked or not self._is_quiet():
            return
        other._is_asked = True
        answer = yield from other._get_livez()
        other._is_asked = False
        age = answer.headers.get(LEADER_AGE, "") if isinstance(answer, Response) else ""
        unheard_for = min(boot() - (self._heard_at or self._silent_since), ATTEMPT_MAX)
        if self._is_quiet() and NUMBER.fullmatch(age) and int(age) / 1000 < unheard_for:
            move(self, other)
            for call in self._attempts.copy():
                call.hang_up()

    def _get_livez(self) -> Steps[Response | NetworkError]:
        """Requests `/livez`, and returns the response or the error. Any status counts as alive."""
        # The probe needs the application's headers. A gateway would refuse it without its key, and
        # we would take that refusal for a sign that the server is alive.
        probe = self.encode("GET", "/livez", header_lines(self._headers.for_caller_or_none()))
        connection = self.take_idle()
        try:
            connection = connection or (yield from self.dial(Call(), PROBE))
            response = yield from connection.exchange(probe, PROBE)
        except NetworkError as error:
            if connection:
                connection.close()
            self.close_idle()
            return error
        self.note_answer()
        self.give_back(connection)
        return response
