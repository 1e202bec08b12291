import os
import socket
import ssl
from collections.abc import Callable, Iterator

import pytest
from leasehold_client import Client
from leasehold_client._leftovers import Leftover, Leftovers
from scripted import TIMEOUT, Scripted


@pytest.fixture(autouse=True)
def no_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("LEASEHOLD_")]:
        monkeypatch.delenv(name)


@pytest.fixture(autouse=True)
def no_lasting_repeats(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """They would write to the log of a later test, or reach its server."""
    used: set[Leftovers] = set()
    add = Leftovers.add

    def add_and_note(leftovers: Leftovers, leftover: Leftover) -> bool:
        used.add(leftovers)
        return add(leftovers, leftover)

    monkeypatch.setattr(Leftovers, "add", add_and_note)
    monkeypatch.setattr("leasehold_client._leftovers.PAUSE_MAX", 0.01)
    yield
    for leftovers in used.copy():
        leftovers.stop()


@pytest.fixture(autouse=True)
def company_min(monkeypatch: pytest.MonkeyPatch) -> None:
    """Tests script and count single requests, so chance must not put their calls in a batch."""
    for name in ("COMPANY_MIN", "TOGETHER_MIN"):
        monkeypatch.setattr(f"leasehold_client._combiner.{name}", 1000)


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
def long_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    """Tests count requests, so a slow machine must not make one time out."""
    attempts = [f"{module}.ATTEMPT_MAX" for module in ("_keeper", "_leftovers", "_transport")]
    for limit in ("_acquisition.CLEAN_UP", "_runtime.CLEAN_UP_WAIT", *attempts):
        monkeypatch.setattr(f"leasehold_client.{limit}", TIMEOUT / 2)


@pytest.fixture
def client(server: Scripted, long_limits: None) -> Iterator[Client]:
    client = Client(server.url, timeout=TIMEOUT)
    yield client
    client.close()


@pytest.fixture
def dead_port() -> Iterator[int]:
    """A port that is ours and refuses connections."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]
