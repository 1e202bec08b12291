"""What stands between a client and a node: a proxy that logs, drops and delays, and a tunnel.

Each operation of an independent batch is a call of its own, with its own rule. So a scenario holds
whether or not the client has combined its calls.
"""

import asyncio
import contextlib
import json
import re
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
LEADER_AGE = "leasehold-leader-age-ms"
# The status of an operation that was not begun, and that the client must send again alone.
CONTINUE_ALONE = 307
# The field of a result that has the body of a success, by the operation's verb.
SUCCESS_FIELDS = {"acquire": "grant", "renew": "renewed", "release": "released"}


@dataclass
class Call:
    """A request or an operation that the proxy has seen. A rule may change or replace its way."""

    at: float
    # Connections are numbered from 1, in the order of their opening.
    connection: int
    head: str
    body: Json
    forward: Callable[[], Awaitable[Json]]
    answer: Json = field(default_factory=dict)

    @property
    def is_combined(self) -> bool:
        """Whether it is an operation of an independent batch. Its `head` is then the batch's."""
        return "op" in self.body

    @property
    def path(self) -> str:
        return urlsplit(self.head.split()[1]).path

    @property
    def verb(self) -> str:
        """An ordinary batch counts as its first operation, and an independent one as `batch`."""
        if self.is_combined:
            return str(self.body["op"])
        path = self.path.removeprefix("/v1").strip("/").removesuffix("-lock")
        is_ordinary_batch = path == "batch" and not self.body.get("independent")
        return str(self.body["operations"][0]["op"]) if is_ordinary_batch else path


# It returns None to hang up, or an answer. Its keys `status`, `head` and `page` are for HTTP.
Rule = Callable[[Call], Awaitable[Json | None]]


class Proxy:
    def __init__(self, node: Node) -> None:
        self.node, self.calls = node, list[Call]()
        # The independent batches. Their operations are in `calls` once the batch is passed on.
        self.batches: list[Call] = []
        self.rules: dict[str, list[Rule]] = {}
        # For the requests that no rule of `next` is left for.
        self.otherwise: Rule = pass_on
        # It sees each request as a whole. A rule that it returns replaces the request's own rule.
        self.gateway: Callable[[Call], Rule | None] = lambda _: None
        self.connections_opened = 0
        self.most_connections_at_once = 0
        self._connections_open = 0

    async def start(self, tls: ssl.SSLContext | None, listener: socket.socket | None) -> Proxy:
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
        self._connections_open += 1
        self.most_connections_at_once = max(self.most_connections_at_once, self._connections_open)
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
        self._connections_open -= 1
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _answer(self, connection: int, head: str, data: bytes) -> bytes:
        async def forward() -> Json:
            if call.verb == "batch":
                return await self._serve_operations(call, data)
            call.answer, http = await self._ask_node(head, data)
            return call.answer | http

        call = Call(time.monotonic(), connection, head, json.loads(data or "{}"), forward)
        if call.verb == "batch":
            self.batches.append(call)
            rule = self.gateway(call) or self._take_rule(call, pass_on)
        else:
            self.calls.append(call)
            rule = self.gateway(call) or self._take_rule(call, self.otherwise)
        if (answer := await rule(call)) is None:
            return b""
        more, status = answer.pop("head", ""), answer["status"]
        text = answer.pop("page", "") or json.dumps(answer)
        return f"HTTP/1.1 {status} X\r\n{more}Content-Length: {len(text)}\r\n\r\n{text}".encode()

    def _take_rule(self, call: Call, otherwise: Rule) -> Rule:
        rules = self.rules.get(call.verb)
        return rules.pop(0) if rules else otherwise

    async def _ask_node(self, head: str, data: bytes) -> tuple[Json, Json]:
        """Returns the body of the answer, and its `status` and `head`."""
        head = re.sub(r"(?im)^content-length: *\d+", f"Content-Length: {len(data)}", head)
        reader, writer = await asyncio.open_connection("127.0.0.1", self.node.port)
        with contextlib.closing(writer):
            writer.write(head.encode() + data)
            reply, text = await read_message(reader)
        kept = {name: header(reply, name) for name in ("leasehold-leader", LEADER_AGE, CORRELATION)}
        return json.loads(text), {
            "status": int(reply.split()[1]),
            "head": "".join(f"{name}: {value}\r\n" for name, value in kept.items() if value),
        }

    async def _serve_operations(self, batch: Call, data: bytes) -> Json:
        """Gives each operation its rule, and makes one answer of theirs."""
        calls = [self._call_for(batch, operation) for operation in batch.body["operations"]]
        self.calls += calls
        rules = [self._take_rule(call, self.otherwise) for call in calls]
        if all(rule is pass_on for rule in rules):
            # The node gets the client's own bytes, and the client gets the node's own results.
            batch.answer, http = await self._ask_node(batch.head, data)
            for call, result in zip(calls, batch.answer.get("results", []), strict=False):
                call.answer = answer_in(result, call.verb)
            return batch.answer | http

        pairs = zip(rules, calls, strict=True)
        answers = await asyncio.gather(*(rule(call) for rule, call in pairs))
        results, head = [], ""
        for call, answer in zip(calls, answers, strict=True):
            if answer is None:
                raise ConnectionAbortedError("a rule has hung up on the whole batch")
            # A gateway's page and a refused credential concern the request, and not an operation.
            if "page" in answer or answer["status"] == 401:
                return answer
            head = answer.pop("head", head)
            results.append(result_of(answer, call.verb))
        batch.answer = {"results": results}
        return batch.answer | {"status": 200, "head": head}

    def _call_for(self, batch: Call, operation: Json) -> Call:
        async def forward() -> Json:
            # On its own route, the operation could wait for its lock and hold up the whole batch.
            request = {"independent": True, "operations": [call.body]}
            body, http = await self._ask_node(batch.head, json.dumps(request).encode())
            if "results" not in body:
                return http | {"page": json.dumps(body)}
            (result,) = body["results"]
            call.answer = answer_in(result, call.verb)
            return (call.answer or result) | http | {"status": result["status"]}

        call = Call(batch.at, batch.connection, batch.head, operation, forward)
        return call


def answer_in(result: Json, verb: str) -> Json:
    """The body that the operation would have got alone. It is empty if it must continue alone."""
    return dict(result.get(SUCCESS_FIELDS[verb]) or result.get("problem", {}))


def result_of(answer: Json, verb: str) -> Json:
    """Puts an operation's answer into the form that it has in a batch."""
    status = answer["status"]
    if status == CONTINUE_ALONE:
        return answer
    return {"status": status, SUCCESS_FIELDS[verb] if status == 200 else "problem": answer}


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


def altered(**changes: object) -> Rule:
    async def rule(call: Call) -> Json:
        return await call.forward() | changes

    return rule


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


def for_every_batch(rule: Rule) -> Callable[[Call], Rule | None]:
    """A value for `Proxy.gateway`. Unlike the verb `batch`, it includes batches of renewals."""
    return lambda request: rule if request.path == "/v1/batch" else None


class Tunnel:
    """A forward proxy for CONNECT. Whatever a request names, it leads to one local port."""

    def __init__(self, target_port: int) -> None:
        self.target_port = target_port
        self.heads: list[str] = []

    async def start(self) -> Tunnel:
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
