"""What a scenario plays on: real nodes, a proxy that logs, drops and delays, and a driver."""

import asyncio
import contextlib
import json
import os
import signal
import socket
import ssl
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

Json = dict[str, Any]
PATIENCE = 60
CLEAN = {name: value for name, value in os.environ.items() if not name.startswith("LEASEHOLD_")}


async def until(what: str, ask: Callable[[], Any], within: float = PATIENCE) -> Any:
    deadline = time.monotonic() + within
    while True:
        found = ask()
        if found := await found if asyncio.iscoroutine(found) else found:
            return found
        assert time.monotonic() < deadline, f"not within {within} s: {what}"
        await asyncio.sleep(0.02)


async def run(*words: object, **options: Any) -> str:
    pipe = asyncio.subprocess.PIPE
    options = {"env": CLEAN, "stdout": pipe, "stderr": pipe, **options}
    process = await asyncio.create_subprocess_exec(*map(str, words), **options)
    output, errors = await process.communicate()
    assert process.returncode == 0, f"{words}: {output.decode()}{errors.decode()}"
    return output.decode()


_reserved_ports: list[socket.socket] = []


def free_port() -> int:
    """A bound socket keeps other processes off the port. A node can still listen on it."""
    reservation = socket.socket()
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    _reserved_ports.append(reservation)
    return int(reservation.getsockname()[1])


async def read_message(reader: asyncio.StreamReader) -> tuple[str, bytes]:
    head = (await reader.readuntil(b"\r\n\r\n")).decode()
    return head, await reader.readexactly(int(header(head, "content-length") or 0))


def header(head: str, name: str) -> str:
    pairs = (line.partition(":") for line in head.split("\r\n"))
    return next((value.strip() for key, _, value in pairs if key.lower() == name), "")


class Node:
    def __init__(self, binary: str, home: Path, *flags: object) -> None:
        self.binary, self.port, self.flags = binary, free_port(), flags
        self.url, self.dir = f"http://127.0.0.1:{self.port}", home / f"node-{self.port}"

    async def start(self) -> "Node":
        # The gate must not take a busy machine for a slow disk.
        words = [
            "--data-dir",
            self.dir,
            "--listen",
            f"127.0.0.1:{self.port}",
            "--propose-delay-max-ms",
            "1h",
        ]
        with open(f"{self.dir}.log", "a") as log:
            self.process = await asyncio.create_subprocess_exec(
                self.binary,
                "serve",
                *map(str, [*words, *self.flags]),
                env=CLEAN,
                stdout=log,
                stderr=log,
            )
        return self

    async def ready(self) -> "Node":
        await self.command("health", "--wait", "1m")
        return self

    async def kill(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            self.process.kill()
        await self.process.wait()

    async def command(self, *words: object) -> str:
        return await run(self.binary, *words, "--server", self.url)

    async def call(self, path: str, **body: object) -> Json:
        """A GET without a body."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        with contextlib.closing(writer):
            data = json.dumps(body) if body else ""
            head = f"{'POST' if body else 'GET'} {path} HTTP/1.1\r\nHost: localhost\r\n"
            writer.write(f"{head}Content-Length: {len(data)}\r\n\r\n{data}".encode())
            answer: Json = json.loads((await read_message(reader))[1])
            return answer


@dataclass
class Call:
    """A request that the proxy has seen. A rule may change or replace its way."""

    at: float
    head: str
    body: Json
    forward: Callable[[], Awaitable[Json]]
    answer: Json = field(default_factory=dict)

    @property
    def verb(self) -> str:
        """A batch counts as its first operation."""
        path = self.head.split()[1].removeprefix("/v1").strip("/").removesuffix("-lock")
        return str(self.body["operations"][0]["op"]) if path == "batch" else path


# It returns None to hang up, or an answer. Its keys `status`, `head` and `page` are for HTTP.
Rule = Callable[[Call], Awaitable[Json | None]]


class Proxy:
    def __init__(self, node: Node) -> None:
        self.node, self.calls = node, list[Call]()
        self.rules: dict[str, list[Rule]] = {}
        self.connections, self.connections_most = set[asyncio.StreamWriter](), 0

    async def start(self, tls: ssl.SSLContext | None = None) -> "Proxy":
        self.server = await asyncio.start_server(self._serve, "127.0.0.1", 0, ssl=tls, backlog=2048)
        self.url = f"{'https://localhost' if tls else 'http://127.0.0.1'}:{self.server.sockets[0].getsockname()[1]}"
        return self

    def next(self, verb: str, rule: Rule, times: int = 1) -> None:
        self.rules.setdefault(verb, []).extend([rule] * times)

    def seen(self, verb: str) -> list[Call]:
        return [call for call in self.calls if call.verb == verb]

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections.add(writer)
        self.connections_most = max(self.connections_most, len(self.connections))
        tasks: list[asyncio.Future[Any]] = [asyncio.ensure_future(read_message(reader))]
        with contextlib.suppress(OSError, EOFError, asyncio.CancelledError):
            while True:
                head, data = await tasks[0]
                # The next read fails if the client hangs up, and the node then sees that too.
                tasks = [
                    asyncio.ensure_future(read_message(reader)),
                    asyncio.ensure_future(self._answer(head, data)),
                ]
                await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
                if not tasks[1].done() or not (answer := tasks[1].result()):
                    break
                writer.write(answer)
        self.connections.discard(writer)
        writer.close()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _answer(self, head: str, data: bytes) -> bytes:
        async def forward() -> Json:
            reader, writer = await asyncio.open_connection("127.0.0.1", self.node.port)
            with contextlib.closing(writer):
                writer.write(head.encode() + data)
                reply, text = await read_message(reader)
            leader = header(reply, "leasehold-leader")
            call.answer = json.loads(text)
            return dict(call.answer) | {
                "status": int(reply.split()[1]),
                "head": leader and f"Leasehold-Leader: {leader}\r\n",
            }

        call = Call(time.monotonic(), head, json.loads(data or "{}"), forward)
        self.calls.append(call)
        rules = self.rules.get(call.verb)
        if (answer := await (rules.pop(0)(call) if rules else forward())) is None:
            return b""
        more, status = answer.pop("head", ""), answer["status"]
        text = answer.pop("page", "") or json.dumps(answer)
        return f"HTTP/1.1 {status} X\r\n{more}Content-Length: {len(text)}\r\n\r\n{text}".encode()


async def swallow(_: Call) -> None:
    await asyncio.Event().wait()


async def drop_answer(call: Call) -> None:
    await call.forward()


def answer(**fields: object) -> Rule:
    async def rule(_: Call) -> Json:
        return dict(fields)

    return rule


class Driver:
    """README.md describes the orders and the events."""

    async def start(self, command: list[str], env: dict[str, str]) -> "Driver":
        pipe = asyncio.subprocess.PIPE
        self.process = await asyncio.create_subprocess_exec(
            *command, env=CLEAN | env, stdin=pipe, stdout=pipe
        )
        self.answers: dict[str, asyncio.Queue[Json]] = {}
        self.losses: dict[str, Json] = {}
        self.listener = asyncio.create_task(self._listen())
        await self.ask("clock", id="start")
        return self

    async def _listen(self) -> None:
        assert self.process.stdout
        async for line in self.process.stdout:
            event = json.loads(line) | {"at": time.monotonic()}
            if event["event"] == "lost":
                self.losses[event["id"]] = event
            else:
                self.answers[event["id"]].put_nowait(event)
        for queue in self.answers.values():
            queue.put_nowait({"event": "the driver has ended"})

    def tell(self, op: str, id: str = "a", **more: object) -> None:
        assert self.process.stdin
        self.answers.setdefault(id, asyncio.Queue())
        self.process.stdin.write(json.dumps({"op": op, "id": id, **more}).encode() + b"\n")

    async def hear(self, id: str = "a", **expected: object) -> Json:
        event = await asyncio.wait_for(self.answers[id].get(), 2 * PATIENCE)
        assert event | expected == event, f"expected {expected}, and got {event}"
        return event

    async def ask(self, op: str, id: str = "a", **more: object) -> Json:
        """Expects the order to succeed."""
        self.tell(op, id, **more)
        events = {"acquire": "acquired", "release": "released", "once": "ran", "cycles": "cycled"}
        return await self.hear(id, event=events.get(op, op))

    async def state(self, id: str = "a", **more: object) -> str:
        return str((await self.ask("state", id, **more))["state"])

    async def stop(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            self.process.send_signal(signal.SIGKILL)
        await self.process.wait()
