"""Nodes in control groups of their own, and connections to them."""

import asyncio
import json
import os
import re
import socket
import subprocess
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = dict[str, Any]
MIB = 1 << 20


@dataclass
class Connection:
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    async def call(self, path: str, body: Json | None = None) -> tuple[int, Json]:
        method = "GET" if body is None else "POST"
        text = "" if body is None else json.dumps(body)
        self.writer.write(
            f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
            f"Content-Length: {len(text)}\r\n\r\n{text}".encode()
        )
        try:
            head = await self.reader.readuntil(b"\r\n\r\n")
            length = int(re.findall(rb"content-length: (\d+)", head)[0])
            return int(head.split()[1]), json.loads(await self.reader.readexactly(length))
        except asyncio.IncompleteReadError as cut:
            raise ConnectionResetError("the node has closed the connection") from cut


@dataclass
class Node:
    process: subprocess.Popen[bytes]
    port: int

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[Connection]:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        try:
            yield Connection(reader, writer)
        finally:
            writer.close()

    async def call(self, path: str, body: Json | None = None) -> tuple[int, Json]:
        """Each call needs a new connection, which is the harder case for a full node."""
        async with self.connect() as connection:
            return await connection.call(path, body)

    def anonymous_mib(self) -> int:
        assert self.process.poll() is None, f"a node has ended with {self.process.returncode}"
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return sum(int(kib) for kib in re.findall(r"RssAnon:\s*(\d+)", status)) >> 10


@contextmanager
def control_group(name: str, limit: int) -> Iterator[Path]:
    root = Path("/sys/fs/cgroup")
    if (root / "cgroup.controllers").exists():
        # In version 2, a group with processes cannot limit the memory of its children.
        group = root / name
        files = {"memory.max": limit, "memory.swap.max": 0}
    else:
        own = re.findall(r":memory:/(.*)", Path("/proc/self/cgroup").read_text())[0]
        group = root / "memory" / own / name
        files = {"memory.limit_in_bytes": limit, "memory.swappiness": 0}
    group.mkdir()
    try:
        for file, value in files.items():
            (group / file).write_text(str(value))
        yield group
    finally:
        group.rmdir()


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        bound = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [each.getsockname()[1] for each in bound]


@contextmanager
def cluster(binary: Path, count: int, limit: int, flags: list[str]) -> Iterator[list[Node]]:
    """Starts the nodes 1 to `count`, and waits until they are ready."""
    ports = free_ports(2 * count)
    if count > 1:
        peers = (f"{number}=127.0.0.1:{port}" for number, port in enumerate(ports[count:], 1))
        flags = [*flags, "--peers=" + ",".join(peers)]
    with ExitStack() as stack:
        # /tmp may be in memory, where the data would count against the limit.
        data = stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp"))
        nodes = []
        for number, port in enumerate(ports[:count], 1):
            group = stack.enter_context(control_group(f"leasehold-{os.getpid()}-{number}", limit))
            enter = ["sh", "-ec", 'echo $$ >"$0"; exec "$@"', str(group / "cgroup.procs")]
            own = [f"--node-id={number}", f"--listen=127.0.0.1:{port}", f"--data-dir={number}"]
            process = subprocess.Popen(
                [*enter, str(binary.resolve()), "serve", *own, *flags],
                cwd=data,
                env={"LEASEHOLD_LOG": "error"},
                stdout=subprocess.PIPE,
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            nodes.append(Node(process, port))
        for node in nodes:
            assert any(b"is ready" in line for line in node.process.stdout or []), "no start"
        try:
            yield nodes
        finally:
            codes = [node.process.poll() for node in nodes]
            assert codes == [None] * count, f"a node has ended; the exit codes are {codes}"
