"""Calls to the servers: connections, the credential, failover and retries."""

import contextlib
import http.client
import json
import random
import re
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import urlsplit

from ._clock import Instant, now
from ._errors import Json, Unavailable, refusal

ATTEMPT_MAX = 5.0
# A probe's pause and its time-out. Both fit into the 3 s that a place in line outlives its node.
PROBE = 1.0
# How long the search for the leader passes over a server that has failed.
AVOID = 30.0
IDLE_MAX = 64
OTHER_SERVER = {"no_leader", "outcome_unknown", "shutting_down", "not_ready", "storage_full"}
# A policy has failed on this very request. Repeats would get the caller held back.
POLICY_FAILED = {"trap", "cpu", "memory", "stack", "bad_value", "held_back"}


class Transient(Unavailable):
    """An attempt that is worth repeating."""


class Cancelled(Exception):
    pass


class Cancel:
    """Lets another thread end a call."""

    def __init__(self) -> None:
        self.event = threading.Event()
        self.socket: socket.socket | None = None
        # An attempt of the call may have taken effect.
        self.is_in_doubt = False

    def __call__(self) -> None:
        self.event.set()
        self.hang_up()

    def hang_up(self) -> None:
        if (open_socket := self.socket) is not None:
            with contextlib.suppress(OSError):
                # That of SSLSocket would take the TLS state from under the reader.
                socket.socket.shutdown(open_socket, socket.SHUT_RDWR)

    def sleep(self, seconds: float) -> None:
        if self.event.wait(seconds):
            raise Cancelled


class Server:
    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        odd = parts.query or parts.fragment or "@" in parts.netloc or "://" in parts.path
        if odd or parts.scheme not in ("http", "https") or not parts.hostname:
            shown = re.sub("//.*@", "//...@", url)
            raise ValueError(f"{shown!r} is not a URL like http://127.0.0.1:7070")
        self.url, self.is_tls, self.prefix = url, parts.scheme == "https", parts.path.rstrip("/")
        self.address = (parts.hostname, parts.port or (443 if self.is_tls else 80))
        self.failed = -float("inf")
        self.idle: list[http.client.HTTPConnection] = []
        self.waits: set[Cancel] = set()
        self.is_probed = False


class Credential:
    def __init__(self, text: str | None, file: str | Path | None) -> None:
        self._file, self._read_at = None if text or not file else Path(file), time.monotonic()
        self._text = self._clean(self._file.read_text("utf-8") if self._file else text or "")
        if self._file and not self._text:
            raise ValueError(f"{file} is empty")

    @staticmethod
    def _clean(text: str) -> str:
        text = text.lstrip("\ufeff").strip()
        if not all("!" <= it <= "~" for it in text):
            raise ValueError("the credential is not one word of ASCII")
        return text

    def get(self, was_refused: bool = False) -> str:
        """A file that cannot be read now leaves the last text in use."""
        if self._file and (was_refused or time.monotonic() - self._read_at > 5):
            self._read_at = time.monotonic()
            with contextlib.suppress(OSError, ValueError):
                if self._file.is_file():
                    self._text = self._clean(self._file.read_text("utf-8")) or self._text
        return self._text


class Transport:
    def __init__(self, urls: list[str], credential: Credential, tls: ssl.SSLContext | None) -> None:
        self._servers = [Server(url) for url in urls]
        self._current, self._credential, self._tls = self._servers[0], credential, tls
        self._mutex = threading.Lock()

    def copy(self) -> "Transport":
        """Without the connections."""
        return Transport([server.url for server in self._servers], self._credential, self._tls)

    def close(self) -> None:
        for server in self._servers:
            idle, server.idle = server.idle, []
            for connection in idle:
                connection.close()

    def call(
        self, path: str, body: Callable[[], Json], deadline: float, cancel: Cancel | None = None
    ) -> tuple[Json, Instant]:
        """Repeats a request that is safe to repeat. Returns the answer and when it was asked."""
        cancel, count, failures = cancel or Cancel(), len(self._servers), 0
        while True:
            # With several servers it starts short, so that a frozen one leaves time for the others.
            rounds = min(failures // count, 4)
            patience = ATTEMPT_MAX if count == 1 else min(2**rounds, ATTEMPT_MAX)
            server, left = self._current, deadline - time.monotonic()
            try:
                return self.attempt(path, body(), min(patience, max(left, 0.05)), cancel)
            except Transient as failure:
                failures, cancel.is_in_doubt = failures + 1, True
                pause = failure.retry_after + random.uniform(0, 0.03 * 2**rounds)
                if self._current is not server and failures % count:
                    pause = 0
                cancel.sleep(0)
                if time.monotonic() + pause >= deadline:
                    raise Unavailable(
                        f"no server could serve: {failure}", failure.problem
                    ) from None
                cancel.sleep(pause)

    def attempt(
        self, path: str, body: Json, patience: float, cancel: Cancel
    ) -> tuple[Json, Instant]:
        server, credential, wait = self._current, self._credential.get(), body.get("wait_ms", 0)
        headers = {
            "Content-Type": "application/json",
            "User-Agent": "leasehold-python",
            "Leasehold-Timeout-Ms": str(wait + 250 if wait else int(patience * 1000)),
        }
        if credential:
            headers["Authorization"] = f"Bearer {credential}"
        data, timeout = json.dumps(body, ensure_ascii=False).encode(), wait / 1000 + patience
        # An earlier start of the validity is safe, and a later one is not.
        sent = now()
        try:
            with self._probed(server, cancel) if wait else contextlib.nullcontext():
                response, text = self._exchange(server, path, data, headers, timeout, cancel)
        except (OSError, http.client.HTTPException) as error:
            cancel.sleep(0)
            self._leave(server, has_failed=True)
            raise Transient(f"{server.url}: {error}") from error
        try:
            answer = json.loads(text)
        except ValueError:
            answer = None
        status = response.status
        if not isinstance(answer, dict) or not (status == 200 or "code" in answer):
            self._leave(server, has_failed=True)
            after = response.getheader("Retry-After", "")
            kind = Transient if status in (429, 502, 503, 504) else Unavailable
            advice = {"retry_after_ms": int(after) * 1000} if after.isdecimal() else {}
            raise kind(f"{server.url}: the answer, {status}, is not from Leasehold", advice)
        if answer.get("code") in OTHER_SERVER:
            self._leave(server, has_failed=True)
        elif response.getheader("Leasehold-Leader"):
            self._leave(server, has_failed=False)
        if status == 200:
            return answer, sent
        problem = {"detail": answer["code"], **answer, "status": status}
        is_new = status == 401 and self._credential.get(was_refused=True) != credential
        if is_new or (status in (408, 503) and problem.get("reason") not in POLICY_FAILED):
            raise Transient(problem["detail"], problem)
        raise refusal(problem)

    def _leave(self, server: Server, has_failed: bool) -> None:
        """Goes on to the next server. One that has forwarded a request does not lead."""
        with self._mutex:
            if has_failed:
                server.failed = time.monotonic()
            if self._current is server:
                at, long_ago = self._servers.index(server) + 1, time.monotonic() - AVOID
                ring = self._servers[at:] + self._servers[:at]
                self._current = min(ring, key=lambda it: max(it.failed, long_ago))

    def _exchange(
        self,
        server: Server,
        path: str,
        data: bytes | None,
        headers: dict[str, str],
        timeout: float,
        cancel: Cancel,
    ) -> tuple[http.client.HTTPResponse, bytes]:
        with self._mutex:
            kept = server.idle.pop() if server.idle else None
        connection = kept or self._connect(server, min(timeout, PROBE * 2))
        try:
            cancel.socket = connection.sock
            cancel.sleep(0)
            connection.sock.settimeout(timeout)
            connection.request("POST" if data else "GET", server.prefix + path, data, headers)
            response = connection.getresponse()
            text = response.read(1 << 22)
        except BaseException:
            connection.close()
            # The others are as old as this one, or lead to the same dead server.
            with self._mutex:
                idle, server.idle = server.idle, []
            for other in idle:
                other.close()
            raise
        finally:
            cancel.socket = None
        if connection.sock and response.isclosed() and len(server.idle) < IDLE_MAX:
            server.idle.append(connection)
        else:
            connection.close()
        return response, text

    def _connect(self, server: Server, timeout: float) -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection(*server.address, timeout=timeout)
        if server.is_tls:
            self._tls = self._tls or ssl.create_default_context()
            connection = http.client.HTTPSConnection(
                *server.address, timeout=timeout, context=self._tls
            )
        connection.connect()
        return connection

    @contextlib.contextmanager
    def _probed(self, server: Server, wait: Cancel) -> Iterator[None]:
        """A wait is silent, and so is a frozen server. One thread tells them apart for all."""
        with self._mutex:
            server.waits.add(wait)
            if len(self._servers) > 1 and not server.is_probed:
                server.is_probed = True
                threading.Thread(target=self._probe, args=(server,), daemon=True).start()
        try:
            yield
        finally:
            with self._mutex:
                server.waits.discard(wait)

    def _probe(self, server: Server) -> None:
        while True:
            time.sleep(PROBE)
            with self._mutex:
                if not server.waits:
                    server.is_probed = False
                    return
            try:
                self._exchange(server, "/livez", None, {}, PROBE, Cancel())
            except TimeoutError:
                with self._mutex:
                    for wait in server.waits:
                        wait.hang_up()
            except (OSError, http.client.HTTPException):
                pass
