"""What a scenario plays on: real nodes and a driver."""

import asyncio
import contextlib
import json
import os
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from local_node import LocalNode, free_port

Json = dict[str, Any]
TIMEOUT = 60
# A client may round, or read a clock as coarse as /proc/uptime.
CLOCK_STEP = 0.05
CLEAN = {
    name: value
    for name, value in os.environ.items()
    if not name.startswith("LEASEHOLD_") and name not in ("LOG", "PROXY")
}


async def until(
    what: str, ask: Callable[[], Any], within: float = TIMEOUT, pause: float = 0.02
) -> Any:
    deadline = time.monotonic() + within
    while True:
        found = ask()
        if found := await found if asyncio.iscoroutine(found) else found:
            return found
        assert time.monotonic() < deadline, f"not within {within} s: {what}"
        await asyncio.sleep(pause)


async def run(*words: object, **options: Any) -> str:
    pipe = asyncio.subprocess.PIPE
    options = {"env": CLEAN, "stdout": pipe, "stderr": pipe, **options}
    process = await asyncio.create_subprocess_exec(*map(str, words), **options)
    output, errors = await process.communicate()
    assert process.returncode == 0, f"{words}: {output.decode()}{errors.decode()}"
    return output.decode()


async def read_message(reader: asyncio.StreamReader) -> tuple[str, bytes]:
    head = (await reader.readuntil(b"\r\n\r\n")).decode()
    return head, await reader.readexactly(int(header(head, "content-length") or 0))


def header(head: str, name: str) -> str:
    pairs = (line.partition(":") for line in head.split("\r\n"))
    return next((value.strip() for key, _, value in pairs if key.lower() == name), "")


class Node(LocalNode):
    def __init__(self, binary: str, home: Path, *flags: object) -> None:
        # The port stays reserved, so no other scenario can answer in the place of a killed node.
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.dir = home / f"node-{self.port}"
        self.flags = flags
        super().__init__(binary, self.dir, *flags, port=self.port)

    async def ready(self) -> None:
        await asyncio.to_thread(self.wait_until_ready)

    async def leader(self) -> int:
        """Waits for the end of an election, which a busy machine can cause at any time."""

        async def known_leader() -> int | None:
            return (await self.call("/v1/cluster")).get("leader")

        return int(await until("there is a leader", known_leader))

    async def kill(self) -> None:
        # The signal must not wait for a free thread.
        self.process.kill()
        await asyncio.to_thread(self.close)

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


class Driver:
    """README.md describes the orders and the events."""

    def __init__(self, log_file: Path) -> None:
        self.log_file = log_file
        self.answers: dict[str, asyncio.Queue[Json]] = {}
        self.losses: dict[str, Json] = {}

    async def start(self, command: list[str], env: dict[str, str]) -> None:
        pipe = asyncio.subprocess.PIPE
        with self.log_file.open("w") as log:
            self.process = await asyncio.create_subprocess_exec(
                *command, env=CLEAN | env, stdin=pipe, stdout=pipe, stderr=log
            )
        self.listener = asyncio.create_task(self._listen())

    def log(self) -> str:
        return self.log_file.read_text(errors="replace")

    def threads(self) -> int:
        return len(os.listdir(f"/proc/{self.process.pid}/task"))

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

    def has_answered(self, id: str = "a") -> bool:
        return not self.answers[id].empty()

    async def hear(self, id: str = "a", **expected: object) -> Json:
        async with asyncio.timeout(2 * TIMEOUT):
            event = await self.answers[id].get()
        assert event | expected == event, f"expected {expected}, and got {event}"
        return event

    async def ask(self, op: str, id: str = "a", **more: object) -> Json:
        """Expects the order to succeed."""
        self.tell(op, id, **more)
        events = {
            "acquire": "acquired",
            "release": "released",
            "once": "ran",
            "cycles": "cycled",
            "close": "closed",
        }
        return await self.hear(id, event=events.get(op, op))

    async def state(self, id: str = "a", **more: object) -> str:
        return str((await self.ask("state", id, **more))["state"])

    async def valid_until(self) -> tuple[float, float]:
        """The earliest and the latest time at which the validity of lock `a` may end."""
        asked = time.monotonic()
        event = await self.ask("state")
        assert event["state"] != "lost", f"it is lost: {self.losses.get('a')}"
        remaining = event["remaining_ms"] / 1000
        return asked + remaining - CLOCK_STEP, event["at"] + remaining + CLOCK_STEP

    async def until_renewed(self) -> None:
        """Waits until the client has accepted a renewal of lock `a`. Fails if it is lost first."""
        _, old_end = await self.valid_until()

        async def is_longer() -> bool:
            end, _ = await self.valid_until()
            return end > old_end

        await until("it is renewed", is_longer, pause=0.2)

    async def stop(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            self.process.send_signal(signal.SIGKILL)
        await self.process.wait()
