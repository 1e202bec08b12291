"""Nodes in control groups of their own, and connections to them."""

import asyncio
import json
import os
import re
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from local_node import LocalNode, free_port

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


def inside(group: Path) -> list[str]:
    """The start of a command line that runs the rest in the control group."""
    # The log's pages would count against the limit, so it holds only errors.
    script = 'echo $$ >"$0"; export LEASEHOLD_LOG=error; exec "$@"'
    return ["sh", "-ec", script, str(group / "cgroup.procs")]


class Node(LocalNode):
    def __init__(self, binary: Path, data: Path, group: Path, *flags: str) -> None:
        self.port = free_port()
        super().__init__(str(binary.resolve()), data, *flags, port=self.port, through=inside(group))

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
        self.assert_running()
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


@contextmanager
def cluster(binary: Path, count: int, limit: int, flags: list[str]) -> Iterator[list[Node]]:
    """Starts the nodes 1 to `count`, and waits until they are ready."""
    ids = range(1, count + 1)
    if count > 1:
        peers = ",".join(f"{id}=127.0.0.1:{free_port()}" for id in ids)
        flags = [*flags, f"--peers={peers}"]
    with ExitStack() as stack:
        # /tmp may be in memory, where the data would count against the limit.
        home = stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp"))
        nodes = []
        for id in ids:
            group = stack.enter_context(control_group(f"leasehold-{os.getpid()}-{id}", limit))
            node = Node(binary, Path(home, str(id)), group, f"--node-id={id}", *flags)
            stack.callback(node.close)
            stack.callback(node.assert_running)
            nodes.append(node)
        for node in nodes:
            node.wait_until_ready()
        yield nodes
