"""One non-blocking TCP or TLS connection, with as much of HTTP/1.1 as the client needs.

Methods that return `Steps` are generators that yield where they would block (see `_steps.py`), so
the same code serves threads, greenlets and asyncio. A connection carries one request at a time, and
is reused only if no stray bytes could be mistaken for the next response.

Each system call gives up the GIL, and in a busy process it can take milliseconds to get it back.
That delay can cost a lock its renewal, so the code makes as few system calls as it can. Times are
seconds.
"""

import contextlib
import errno
import os
import re
import socket
import ssl
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from ._clock import boot
from ._steps import Steps, Wait

# Bounds the memory that a faulty server can make us use. The largest response that this client
# expects, a batch of 256 refusals, is far smaller.
ANSWER_MAX = 4 << 20
# The most digits of a Content-Length.
DIGITS_MAX = 15
# Most answers fit into one read, and each read gives up the GIL.
READ_SIZE = 64 << 10
# A send that took longer has waited for the GIL, so the response has probably arrived meanwhile. We
# then read without polling first, which saves another wait for the GIL.
SLOW_SEND = 0.004
# A renewal's connection may stay open after its timeout, because a late response still helps. This
# is how often it then asks `keeps_waiting` whether the response is still of use.
OVERDUE_CHECK_EVERY = 0.5
# The TLS alerts with which a server refuses the client's certificate.
REFUSING_ALERT = re.compile(r"ALERT_\w*(CERTIFICATE|UNKNOWN_CA)")
# How different versions of OpenSSL report that the reply to their handshake is not TLS.
NOT_TLS = re.compile("wrong.version.number|packet.length.too.long|record.layer.failure", re.I)
CHUNK_SIZE = re.compile(rb"([0-9a-fA-F]{1,15})[ \t]*(?:;|\r\n)")


class NetworkError(Exception):
    """The connection has failed and cannot be reused. `__cause__` is the OSError, if any."""

    @property
    def is_lasting(self) -> bool:
        """Whether a retry would fail too, because one side has refused the other's certificate."""
        if isinstance(self.__cause__, ssl.SSLCertVerificationError):
            return True
        return isinstance(self.__cause__, ssl.SSLError) and bool(REFUSING_ALERT.search(str(self)))


class NotTls(NetworkError):
    is_lasting = True

    def __init__(self) -> None:
        super().__init__("the server does not speak TLS on this port: use http://, not https://")


class TimedOut(NetworkError):
    """The server was silent until the deadline."""

    def __str__(self) -> str:
        return "the connection timed out"


#: Decides whether to keep waiting after a timeout. It is asked again each `OVERDUE_CHECK_EVERY`.
KeepsWaiting = Callable[["Connection", TimedOut], bool]


def network_error(error: OSError) -> NetworkError:
    """Wraps an error of a socket.

    An OSError without an errno comes from the application, such as a TimeoutError that a signal
    handler raises. That error is raised again, so that a retry does not swallow it.
    """
    if error.errno is None and not isinstance(error, ssl.SSLError):
        raise error
    return NetworkError(str(error))


class Address(NamedTuple):
    family: int
    sockaddr: tuple[Any, ...]


@dataclass(slots=True)
class Response:
    status: int
    #: The names and the values are in lower case.
    headers: dict[str, str]
    body: bytes = b""


def header_lines(headers: Mapping[str, str]) -> str:
    return "".join([f"{name}: {value}\r\n" for name, value in headers.items()])


def _parse_head(head: str) -> Response:
    """Parses a response's status line and headers.

    The different values of a repeated header are joined. Otherwise one value could hide a
    conflicting one, such as a second Content-Length.
    """
    status_line, *lines = head.lower().rstrip().split("\r\n")
    version, _, rest = status_line.partition(" ")
    status = rest.partition(" ")[0]
    if version not in ("http/1.1", "http/1.0") or len(status) != 3 or not status.isdecimal():
        raise NetworkError("the answer is not HTTP")
    headers: dict[str, str] = {}
    repeated: dict[str, set[str]] = {}
    for line in lines:
        name, _, value = line.partition(":")
        value = value.strip()
        if headers.setdefault(name, value) != value:
            repeated.setdefault(name, {headers[name]}).add(value)
    for name, values in repeated.items():
        headers[name] = ", ".join(sorted(values))
    if version == "http/1.0":
        headers.setdefault("connection", "close")
    return Response(int(status), headers)


class Connection:
    """A connection that one thread uses at a time. Other threads may only call `hang_up`."""

    def __init__(self, address: Address) -> None:
        self.address = address
        self.opened_at = boot()
        self.is_reusable = True
        #: Whether the last response lacked the echo of the request's correlation id, which a
        #: gateway may strip. The transport then calls `check_quiet` before the next request.
        self.lacks_echo = False
        self.keeps_waiting: KeepsWaiting | None = None
        # Keeps `close` from running during `hang_up`. The system reuses the number of a closed
        # descriptor, so `hang_up` could otherwise shut down an unrelated socket.
        self._descriptor_mutex = threading.RLock()
        self._is_hung_up = False
        self._deadline = 0.0
        self._buffer = bytearray()
        self._answer_size = 0
        try:
            self._sock = socket.socket(address.family, socket.SOCK_STREAM)
            self._sock.setblocking(False)
            self._sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        except OSError as error:
            raise network_error(error) from error

    @property
    def has_answered(self) -> bool:
        """Whether any byte has come since the last request."""
        return self._answer_size > 0

    def check_quiet(self) -> None:
        """Raises NetworkError if the idle connection was closed, or has received data.

        Such data would be mistaken for the response to the next request.
        """
        self._answer_size = 0
        try:
            self._sock.recv(1)
        except BlockingIOError, ssl.SSLWantReadError:
            return
        except OSError as error:
            raise network_error(error) from error
        raise NetworkError("the idle connection was closed, or received unexpected data")

    def close(self) -> None:
        self.is_reusable = False
        with self._descriptor_mutex:
            self._sock.close()

    def hang_up(self) -> None:
        """Makes the operation that is waiting on this connection, on any thread, time out now."""
        self._is_hung_up = True
        self.is_reusable = False
        with self._descriptor_mutex, contextlib.suppress(OSError, ValueError):
            # `SSLSocket.shutdown` would discard the TLS state that another thread is using, so we
            # shut the descriptor down through a temporary plain socket.
            plain = socket.socket(fileno=self._sock.fileno())
            try:
                plain.shutdown(socket.SHUT_RDWR)
            finally:
                plain.detach()

    def connect(self, timeout: float) -> Steps[None]:
        try:
            self._sock.connect(self.address.sockaddr)
        except BlockingIOError:
            self._deadline = boot() + timeout
        except OSError as error:
            raise network_error(error) from error
        yield from self._when_ready(self._check_connected, for_writing=True)

    def _check_connected(self) -> None:
        """Raises BlockingIOError while the connect is in progress, and OSError if it has failed."""
        if code := self._sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(code, os.strerror(code))
        try:
            self._sock.getpeername()
        except OSError as error:
            if error.errno == errno.ENOTCONN:
                raise BlockingIOError from None
            raise

    def start_tls(self, context: ssl.SSLContext, host: str, timeout: float) -> Steps[None]:
        if self._buffer:
            raise NetworkError("the proxy has sent data before the TLS handshake")
        try:
            # A final dot is only for DNS. No certificate has it.
            secured = context.wrap_socket(
                self._sock, server_hostname=host.rstrip("."), do_handshake_on_connect=False
            )
        except OSError as error:
            raise network_error(error) from error
        self._sock = secured
        self._deadline = boot() + timeout
        try:
            yield from self._when_ready(secured.do_handshake)
        except NetworkError as error:
            if NOT_TLS.search(str(error)):
                raise NotTls from error.__cause__
            raise

    def exchange(self, request: bytes, timeout: float, is_connect: bool = False) -> Steps[Response]:
        """Sends the request, and reads the response. The timeout covers both.

        After a CONNECT request, the proxy's tunnel begins right behind the headers.
        """
        began = boot()
        self._deadline = began + timeout
        self._answer_size = 0
        while request:
            count = yield from self._when_ready(self._write, request, for_writing=True)
            request = request[count:]
        if boot() - began < SLOW_SEND:
            yield Wait(self._deadline, (), self._sock.fileno())
        # Interim answers, such as 103, come before the real one.
        while True:
            response = _parse_head((yield from self._read_through(b"\r\n\r\n")).decode("latin-1"))
            if response.status >= 200:
                break
        if is_connect:
            return response
        if response.status not in (204, 304):
            response.body = yield from self._read_body(response.headers)
        # Surplus bytes would pass for the answer to the next request.
        if self._buffer or "close" in response.headers.get("connection", ""):
            self.is_reusable = False
        return response

    def _write(self, data: bytes) -> int:
        try:
            count = self._sock.send(data)
        except ConnectionError, ssl.SSLEOFError:
            # The server has closed the connection. We pretend to have sent everything, because the
            # next read gives a better reason, such as a TLS alert about our certificate.
            self.is_reusable = False
            return len(data)
        if not count:
            # The TLS sockets of gevent return 0 when they would block.
            raise BlockingIOError
        return count

    def _read_body(self, headers: Mapping[str, str]) -> Steps[bytes]:
        if headers.get("transfer-encoding") == "chunked":
            return self._read_chunks()
        length = headers.get("content-length")
        if length is None:
            return self._read_to_end()
        if not length.isdecimal() or len(length) > DIGITS_MAX:
            raise NetworkError("the answer has no valid Content-Length")
        return self._read_exactly(int(length))

    def _read_chunks(self) -> Steps[bytes]:
        body = bytearray()
        while True:
            size_line = CHUNK_SIZE.match((yield from self._read_through(b"\r\n")))
            if not size_line:
                raise NetworkError("the answer has an HTTP chunk without a size")
            size = int(size_line[1], 16)
            if not size:
                break
            body += yield from self._read_exactly(size)
            if (yield from self._read_through(b"\r\n")) != b"\r\n":
                raise NetworkError("the answer has an HTTP chunk longer than its declared size")
        # Trailers follow, up to an empty line.
        while (yield from self._read_through(b"\r\n")) != b"\r\n":
            pass
        return bytes(body)

    def _read_to_end(self) -> Steps[bytes]:
        self.is_reusable = False
        while data := (yield from self._when_ready(self._sock.recv, READ_SIZE)):
            self._store(data)
        return self._buffer.take_bytes()

    def _read_through(self, end: bytes) -> Steps[bytes]:
        """Reads up to and including the first occurrence of `end`."""
        while (size := self._buffer.find(end)) < 0:
            self._store((yield from self._when_ready(self._sock.recv, READ_SIZE)))
        return self._buffer.take_bytes(size + len(end))

    def _read_exactly(self, size: int) -> Steps[bytes]:
        while len(self._buffer) < size:
            self._store((yield from self._when_ready(self._sock.recv, READ_SIZE)))
        return self._buffer.take_bytes(size)

    def _store(self, received: bytes) -> None:
        if not received:
            raise NetworkError("the connection was closed")
        self._answer_size += len(received)
        if self._answer_size > ANSWER_MAX:
            raise NetworkError(f"the answer is longer than {ANSWER_MAX} bytes")
        self._buffer += received

    def _when_ready[*A, T](
        self, operation: Callable[[*A], T], *arguments: *A, for_writing: bool = False
    ) -> Steps[T]:
        """Repeats a non-blocking operation until it succeeds, or raises TimedOut."""
        while not self._is_hung_up:
            # We try once more after the deadline. If this process has stalled, a response that
            # arrived meanwhile is then read instead of being reported as a timeout.
            is_last_try = boot() >= self._deadline
            try:
                return operation(*arguments)
            except ssl.SSLWantReadError:
                for_writing = False
            except ssl.SSLWantWriteError:
                for_writing = True
            except BlockingIOError:
                pass
            except OSError as error:
                raise network_error(error) from error
            if is_last_try and not self._extend_deadline():
                break
            yield Wait(self._deadline, (), self._sock.fileno(), for_writing)
        raise TimedOut

    def _extend_deadline(self) -> bool:
        if self.keeps_waiting is None or not self.keeps_waiting(self, TimedOut()):
            return False
        self._deadline = boot() + OVERDUE_CHECK_EVERY
        return True
