"""What stands between a client and a node: a proxy that logs, drops and delays, and a tunnel."""

import asyncio
import contextlib
import json
import socket
import ssl
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlsplit

from relay import relay_to
from stage import Json, Node, header, read_message

CORRELATION = "leasehold-correlation-id"


@dataclass
class Call:
    """A request that the proxy has seen. A rule may change or replace its way."""

    at: float
    # Connections are numbered from 1, in the order of their opening.
    connection: int
    head: str
    body: Json
    forward: Callable[[], Awaitable[Json]]
    answer: Json = field(default_factory=dict)

    @property
    def verb(self) -> str:
        """A batch counts as its first operation."""
        path = (
            urlsplit(self.head.split()[1]).path.removeprefix("/v1").strip("/").removesuffix("-lock")
        )
        return str(self.body["operations"][0]["op"]) if path == "batch" else path


# It returns None to hang up, or an answer. Its keys `status`, `head` and `page` are for HTTP.
Rule = Callable[[Call], Awaitable[Json | None]]


class Proxy:
    def __init__(self, node: Node) -> None:
        self.node, self.calls = node, list[Call]()
        self.rules: dict[str, list[Rule]] = {}
        # For the requests that no rule of `next` is left for.
        self.otherwise: Rule = pass_on
        self.connections_opened = 0

    async def start(self, tls: ssl.SSLContext | None, listener: socket.socket | None) -> "Proxy":
        listener = listener or socket.create_server(("127.0.0.1", 0))
        self.port = listener.getsockname()[1]
        self.url = f"{'https://localhost' if tls else 'http://127.0.0.1'}:{self.port}"
        self.server = await asyncio.start_server(self._serve, sock=listener, ssl=tls, backlog=2048)
        return self

    def on_open_connections(self, rule: Rule) -> list[Call]:
        """Later connections are served as usual. The list grows by each call that gets the rule."""
        newest = self.connections_opened
        affected: list[Call] = []

        async def choose(call: Call) -> Json | None:
            if call.connection > newest:
                return await call.forward()
            affected.append(call)
            return await rule(call)

        self.otherwise = choose
        return affected

    def next(self, verb: str, rule: Rule, times: int = 1) -> None:
        self.rules.setdefault(verb, []).extend([rule] * times)

    def seen(self, verb: str) -> list[Call]:
        return [call for call in self.calls if call.verb == verb]

    def answered(self, verb: str) -> list[Call]:
        return [call for call in self.seen(verb) if call.answer]

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections_opened += 1
        connection = self.connections_opened
        tasks: list[asyncio.Future[Any]] = [asyncio.ensure_future(read_message(reader))]
        with contextlib.suppress(OSError, EOFError, asyncio.CancelledError):
            while True:
                head, data = await tasks[0]
                # The next read fails if the client hangs up, and the node then sees that too.
                tasks = [
                    asyncio.ensure_future(read_message(reader)),
                    asyncio.ensure_future(self._answer(connection, head, data)),
                ]
                await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
                if not tasks[1].done() or not (answer := tasks[1].result()):
                    break
                writer.write(answer)
        writer.close()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _answer(self, connection: int, head: str, data: bytes) -> bytes:
        async def forward() -> Json:
            reader, writer = await asyncio.open_connection("127.0.0.1", self.node.port)
            with contextlib.closing(writer):
                writer.write(head.encode() + data)
                reply, text = await read_message(reader)
            kept = {name: header(reply, name) for name in ("leasehold-leader", CORRELATION)}
            call.answer = json.loads(text)
            return dict(call.answer) | {
                "status": int(reply.split()[1]),
                "head": "".join(f"{name}: {value}\r\n" for name, value in kept.items() if value),
            }

        call = Call(time.monotonic(), connection, head, json.loads(data or "{}"), forward)
        self.calls.append(call)
        rules = self.rules.get(call.verb)
        rule = rules.pop(0) if rules else self.otherwise
        if (answer := await rule(call)) is None:
            return b""
        more, status = answer.pop("head", ""), answer["status"]
        text = answer.pop("page", "") or json.dumps(answer)
        return f"HTTP/1.1 {status} X\r\n{more}Content-Length: {len(text)}\r\n\r\n{text}".encode()


async def swallow(_: Call) -> None:
    await asyncio.Event().wait()


async def drop_answer(call: Call) -> None:
    await call.forward()


async def withhold_answer(call: Call) -> None:
    """The node acts on the request even if the client hangs up first."""
    await asyncio.shield(call.forward())
    await swallow(call)


async def pass_on(call: Call) -> Json:
    return await call.forward()


async def hang_up(_: Call) -> None:
    return None


async def with_connection_close(call: Call) -> Json:
    """The proxy leaves the closing to the client."""
    answer = await call.forward()
    answer["head"] += "Connection: close\r\n"
    return answer


def problem(status: int, code: str, **more: object) -> Rule:
    """An error as a node gives it."""

    async def rule(_: Call) -> Json:
        texts = {"type": f"urn:leasehold:problem:{code}", "title": code, "detail": code}
        return {"status": status, "code": code, **texts, **more}

    return rule


def page(status: int, content: str | Json, head: str = "") -> Rule:
    """A gateway's own answer."""
    text = content if isinstance(content, str) else json.dumps(content)

    async def rule(_: Call) -> Json:
        return {"status": status, "page": text, "head": head}

    return rule


BAD_GATEWAY = page(502, "<h1>Bad Gateway</h1>")


class Tunnel:
    """A forward proxy for CONNECT. Whatever a request names, it leads to one local port."""

    def __init__(self, target_port: int) -> None:
        self.target_port = target_port
        self.heads: list[str] = []

    async def start(self) -> "Tunnel":
        self.server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.port = self.server.sockets[0].getsockname()[1]
        return self

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with (
            contextlib.closing(writer),
            contextlib.suppress(OSError, EOFError, asyncio.CancelledError),
        ):
            head, _ = await read_message(reader)
            self.heads.append(head)
            writer.write(b"HTTP/1.1 200 Connection established\r\n\r\n")
            await relay_to(self.target_port, reader, writer)
