"""Settings, certificates, proxies and names."""

import select
import socket
import ssl
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from leasehold_client import Client, Guard, Unavailable
from leasehold_client._connection import Address, Connection
from scripted import HOUR, TIMEOUT, Scripted, due_soon, http, problem, reply


@pytest.fixture
def tls(tmp_path: Path) -> ssl.SSLContext:
    command = """openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test
        -addext subjectAltName=IP:127.0.0.1 -out ca.pem -keyout key.pem"""
    subprocess.run(command.split(), cwd=tmp_path, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "ca.pem", tmp_path / "key.pem")
    return context


def test_a_ca_file_may_have_any_comment(
    serve: Callable[..., Scripted], tls: ssl.SSLContext, tmp_path: Path
) -> None:
    ca_file = tmp_path / "ca.pem"
    ca_file.write_text(f"\ufeff{ca_file.read_text()}# Zürich\n", "utf-8")
    assert Client(serve(tls).url, ca_file=ca_file).run_if_free("a", Guard.check, at_least=0)


@pytest.mark.parametrize("whose", ["server", "client"])
def test_a_refused_certificate_is_not_retried(
    serve: Callable[..., Scripted], tls: ssl.SSLContext, tmp_path: Path, whose: str
) -> None:
    handshakes: list[object] = []
    tls.sni_callback = lambda *hello: handshakes.append(hello)
    tls.verify_mode = ssl.CERT_REQUIRED
    client = Client(serve(tls).url, ca_file=tmp_path / "ca.pem" if whose == "client" else None)
    with pytest.raises(Unavailable, match="CERTIFICATE") as raised:
        client.leader("a")
    assert isinstance(raised.value.__cause__, ssl.SSLError)
    assert len(handshakes) == 1


def test_https_to_a_plain_port_is_not_retried() -> None:
    def answer_in_plain_http() -> None:
        with listener.accept()[0] as connection:
            connection.sendall(http(400, "Bad Request"))
            has_failed.wait(TIMEOUT)

    has_failed = threading.Event()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=answer_in_plain_http).start()
        client = Client(f"https://127.0.0.1:{listener.getsockname()[1]}", timeout=TIMEOUT)
        with pytest.raises(Unavailable, match="use http://"):
            client.lock("a").acquire()
        has_failed.set()


def test_a_proxy_gets_the_whole_url_and_its_login(server: Scripted, dead_port: int) -> None:
    url = f"http://127.0.0.1:{dead_port}/base"
    Client(url, proxy=server.url.replace("//", "//me:p%40ss@")).lock("a").acquire().release()
    (seen,) = server.seen["acquire"]
    assert seen.target == f"{url}/v1/acquire-lock"
    assert seen.headers["Proxy-Authorization"] == "Basic bWU6cEBzcw=="


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"proxy": "me:secret@proxy:3128"}, "proxy='...@proxy:3128'"),
        ({"proxy": "http://me:secret/x@proxy"}, "http://...@proxy"),
        ({"proxy": {"http": "http://me:secret@proxy"}}, "proxy must be a URL .* not dict"),
        ({"proxy": 3128}, "proxy must be a URL .* not int"),
        ({"proxy": "http://proxy:0"}, "http://proxy:0"),
        ({"servers": "http://me:secret@node"}, "http://...@node"),
        ({"servers": "http://me:secret,x@node"}, "http://...@node"),
        ({"servers": "http://node:port"}, "http://node:port"),
        ({"servers": " , "}, "names no server"),
        ({"credential": "secret\r\nHeader: x"}, "not one word"),
        ({"timeout": float("nan")}, "timeout=nan"),
    ],
)
def test_a_bad_setting_is_named_without_its_secret(settings: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=message) as raised:
        Client(**settings)
    assert "secret" not in str(raised.value)


def test_a_closed_idle_connection_is_no_failure(
    server: Scripted, client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    server.script("release", lambda _: b"")
    client.lock("a").acquire().release()
    assert len(server.seen["release"]) == 2
    assert server.url not in caplog.text


def test_renewals_go_on_with_a_dead_first_address_and_silent_dns(
    server: Scripted, dead_port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    dns_answers = threading.Event()

    def look_up(*_: object, **__: object) -> list[tuple[object, ...]]:
        dns_answers.wait(2 * TIMEOUT)
        ports = (dead_port, server.server_port)
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", port)) for port in ports]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    server.script("acquire", due_soon)
    server.script("renew", *[problem(503, "no_leader")] * 2)
    dns_answers.set()
    with Client("http://locks.invalid").lock("a", ttl=HOUR):
        dns_answers.clear()
        try:
            server.wait_for("renew", 3)
        finally:
            dns_answers.set()


def test_it_works_without_poll_as_on_windows(
    server: Scripted, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(select, "poll")
    server.script("acquire", due_soon)
    server.script("renew", problem(503, "no_leader"))
    with client.lock("a", ttl=HOUR):
        server.wait_for("renew", 2)


def test_a_descriptor_stays_open_while_another_thread_hangs_up(
    dead_port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    connection = Connection(Address(socket.AF_INET, ("127.0.0.1", dead_port)))
    owner = threading.Thread(target=connection.close)

    def shut_down_slowly(*_: object) -> None:
        # The servers of earlier tests may still be closing their sockets.
        if threading.current_thread() is threading.main_thread():
            owner.start()
            owner.join(0.1)
            assert owner.is_alive()

    monkeypatch.setattr(socket.socket, "shutdown", shut_down_slowly)
    connection.hang_up()
    owner.join()


def test_a_proxy_that_is_down_is_named(server: Scripted, dead_port: int) -> None:
    proxy = f"http://me:secret@127.0.0.1:{dead_port}"
    with pytest.raises(Unavailable, match=f"the proxy http://127.0.0.1:{dead_port}"):
        Client(server.url, proxy=proxy, timeout=0.1).lock("a").acquire()


@pytest.mark.parametrize("doubts", [0, 1])
def test_a_refused_proxy_login_needs_no_clean_up_of_its_own(
    server: Scripted, doubts: int, caplog: pytest.LogCaptureFixture
) -> None:
    server.script("acquire", *[reply(502, "")] * doubts, reply(407, ""))
    server.script("withdraw", problem(403, "forbidden"))
    client = Client(server.url, proxy=server.url)
    with pytest.raises(Unavailable, match="the proxy refuses the login"):
        client.lock("a").acquire()
    client.shutdown(TIMEOUT)
    assert len(server.seen["withdraw"]) == doubts
    assert caplog.text.count("cannot withdraw") == doubts
