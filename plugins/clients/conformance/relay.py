"""Puts a distance between the nodes of a cluster."""

import asyncio
import contextlib
import functools
import random
import time

# A round trip takes 30 ms on average.
ONE_WAY_SECONDS = (0.012, 0.018)
_jitter = random.Random(1)


async def start_relay(port: int, node_port: int) -> asyncio.Server:
    return await asyncio.start_server(functools.partial(relay_to, node_port), "127.0.0.1", port)


async def relay_to(port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.gather(_pass_on(reader, far_writer), _pass_on(far_reader, writer))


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
