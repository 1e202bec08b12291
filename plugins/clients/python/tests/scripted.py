"""A server on loopback that grants everything, unless a test has scripted another answer."""

import contextlib
import itertools
import json
import socket
import ssl
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

Json = dict[str, Any]

# Only a failing test waits so long.
TIMEOUT = 30
HOUR = 3600


@dataclass
class Seen:
    target: str
    headers: Message
    body: Json
    port: int
    connection: socket.socket
    #: What a node would answer.
    answer: Json


# The bytes of an answer, or None for silence. No bytes hang up.
Rule = Callable[[Seen], bytes | None]


def http(status: int, body: object, *headers: str) -> bytes:
    text = body if isinstance(body, str) else json.dumps(body)
    lines = [f"HTTP/1.1 {status} X", f"Content-Length: {len(text)}", *headers, "", text]
    return "\r\n".join(lines).encode()


def reply(status: int, body: object, *headers: str) -> Rule:
    return lambda _: http(status, body, *headers)


def problem(status: int, code: str, **more: object) -> Rule:
    return reply(status, {"type": f"urn:leasehold:problem:{code}", "code": code, **more})


def altered(*headers: str, **fields: object) -> Rule:
    return lambda seen: http(200, seen.answer | fields, *headers)


def silence(_: Seen) -> None:
    return None


class Gate:
    """A rule that keeps its answer back until it is opened."""

    def __init__(self, rule: Rule | None = None) -> None:
        self._rule = rule or altered()
        self._opened = threading.Event()

    def open(self) -> None:
        self._opened.set()

    def __call__(self, seen: Seen) -> bytes | None:
        self._opened.wait(TIMEOUT)
        return self._rule(seen)


def wait_until(is_so: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not is_so():
        assert time.monotonic() < deadline
        time.sleep(0.01)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Scripted

    def handle(self) -> None:
        with contextlib.suppress(OSError):
            super().handle()

    def do_POST(self) -> None:
        self._respond(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))

    def do_GET(self) -> None:
        self._respond({})

    def _respond(self, body: Json) -> None:
        answer = self.server.answer(self, body)
        if answer is not None:
            self.wfile.write(answer)
            self.close_connection = not answer.startswith(b"HTTP/1.1")


class Scripted(ThreadingHTTPServer):
    request_queue_size = 256

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, True, do_handshake_on_connect=False)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.seen: dict[str, list[Seen]] = defaultdict(list)
        self._rules: dict[str, list[Rule]] = defaultdict(list)
        self._ttls: dict[int, int] = {}
        self._tokens = itertools.count(1)
        self._arrived = threading.Condition()
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def shutdown_request(self, request: Any) -> None:
        """Closing with unread data would reset the connection, and could lose a TLS alert."""
        with contextlib.suppress(OSError), request:
            request.shutdown(socket.SHUT_WR)
            while request.recv(4096):
                pass

    def script(self, verb: str, *rules: Rule) -> None:
        self._rules[verb].extend(rules)

    def wait_for(self, verb: str, count: int = 1) -> None:
        with self._arrived:
            assert self._arrived.wait_for(lambda: len(self.seen[verb]) >= count, TIMEOUT), verb

    def answer(self, handler: Handler, body: Json) -> bytes | None:
        verb = handler.path.partition("?")[0].rpartition("/")[2].removesuffix("-lock")
        if verb == "batch":
            verb = "combined" if body.get("independent") else body["operations"][0]["op"]
        with self._arrived:
            port = handler.client_address[1]
            answer = self._as_a_node(verb, body)
            seen = Seen(handler.path, handler.headers, body, port, handler.connection, answer)
            rule = self._rules[verb].pop(0) if self._rules[verb] else altered()
            self.seen[verb].append(seen)
            self._arrived.notify_all()
        return rule(seen)

    def _as_a_node(self, verb: str, body: Json) -> Json:
        if "operations" in body:
            return {"results": [self._result(operation) for operation in body["operations"]]}
        if verb == "acquire":
            token = next(self._tokens)
            self._ttls[token] = body["ttl_ms"]
            return body | {"token": token, "valid_for_ms": body["ttl_ms"]}
        if verb == "renew":
            return {"valid_for_ms": self._ttls[body["token"]]}
        if verb == "withdraw":
            return {"request_id": body["request_id"], "was": "waiting"}
        return {"released": True} if verb == "release" else {"cancelled": True}

    def _result(self, operation: Json) -> Json:
        if operation["op"] == "acquire":
            return {"status": 200, "grant": self._as_a_node("acquire", operation)}
        if operation["op"] == "release":
            return {"status": 200, "released": {"released": True}}
        return {"status": 200, "renewed": self._as_a_node("renew", operation)}


def due_soon(seen: Seen) -> bytes:
    """A grant that needs a renewal at once, and yet outlasts any stall of the machine."""
    return http(200, seen.answer | {"valid_for_ms": seen.body["ttl_ms"] * 2 // 3 + 150})
