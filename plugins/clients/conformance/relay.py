"""Puts a distance between the nodes of a cluster."""

import asyncio
import contextlib
import random
import time

# A round trip takes 30 ms on average.
ONE_WAY_SECONDS = (0.012, 0.018)
_jitter = random.Random(1)


async def start_relay(port: int, node_port: int) -> asyncio.Server:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
            node_reader, node_writer = await asyncio.open_connection("127.0.0.1", node_port)
            await asyncio.gather(_pass_on(reader, node_writer), _pass_on(node_reader, writer))

    return await asyncio.start_server(serve, "127.0.0.1", port)


async def _pass_on(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Delivers bytes late and in order, without slowing those behind them."""
    on_the_way: asyncio.Queue[tuple[float, bytes] | None] = asyncio.Queue()

    async def receive() -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(65536):
                on_the_way.put_nowait((time.monotonic() + _jitter.uniform(*ONE_WAY_SECONDS), data))
        on_the_way.put_nowait(None)

    async def deliver() -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while message := await on_the_way.get():
                due, data = message
                await asyncio.sleep(due - time.monotonic())
                writer.write(data)
                await writer.drain()

    await asyncio.gather(receive(), deliver())
