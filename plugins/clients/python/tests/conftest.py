import os
import socket
import ssl
from collections.abc import Callable, Iterator

import pytest
from leasehold_client import Client
from scripted import PATIENCE, Scripted


@pytest.fixture(autouse=True)
def no_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("LEASEHOLD_")]:
        monkeypatch.delenv(name)


@pytest.fixture
def serve() -> Iterator[Callable[..., Scripted]]:
    servers: list[Scripted] = []

    def start(tls: ssl.SSLContext | None = None) -> Scripted:
        servers.append(Scripted(tls))
        return servers[-1]

    yield start
    for server in servers:
        server.shutdown()
        server.server_close()


@pytest.fixture
def server(serve: Callable[..., Scripted]) -> Scripted:
    return serve()


@pytest.fixture
def client(server: Scripted, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    # Tests count requests, so a slow machine must not make one time out.
    for limit in ("_acquisition.CLEAN_UP", "_runtime.CLEAN_UP_WAIT", "_transport.ATTEMPT_MAX"):
        monkeypatch.setattr(f"leasehold_client.{limit}", PATIENCE / 2)
    client = Client(server.url, timeout=PATIENCE)
    yield client
    client.close()


@pytest.fixture
def dead_port() -> Iterator[int]:
    """A port that is ours and refuses connections."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]
