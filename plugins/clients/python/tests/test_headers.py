"""Each call carries the headers of its caller, and of nobody else."""

import asyncio
import functools
import threading
from contextvars import ContextVar
from typing import Any

import pytest
from leasehold_client import Client, Unavailable
from scripted import HOUR, TIMEOUT, Scripted, due_soon, problem, reply, silence

pytestmark = pytest.mark.usefixtures("long_limits")
trace: ContextVar[str] = ContextVar("trace")


def add_trace(headers: dict[str, str]) -> None:
    headers["Trace"] = trace.get("nobody")


def traces(server: Scripted, verb: str) -> list[str | None]:
    return [seen.headers["Trace"] for seen in server.seen[verb]]


def test_a_mapping_goes_with_every_request(server: Scripted) -> None:
    server.script("acquire", due_soon)
    server.script("release", reply(404, ""))
    server.script("lock", reply(200, {"resource": "a", "holders": []}))
    with Client(server.url, headers={"Trace": "fixed"}) as client, client.lock("a", ttl=HOUR):
        client.leader("a")
        server.wait_for("renew")
    for verb in ("acquire", "lock", "renew", "release"):
        assert set(traces(server, verb)) == {"fixed"}


def test_the_probe_of_a_wait_has_the_headers_but_not_its_trace(
    server: Scripted, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("leasehold_client._server.QUIET_AFTER", 0.05)

    async def main() -> None:
        trace.set("caller")
        async with Client([server.url, server.url], headers=add_trace) as client:
            waiter = asyncio.create_task(client.lock("a", wait=HOUR).acquire_async())
            await asyncio.to_thread(server.wait_for, "livez")
            waiter.cancel()

    server.script("acquire", *[silence] * 100)
    asyncio.run(main())
    assert set(traces(server, "livez")) == {"nobody"}


def test_the_function_runs_once_for_all_attempts_of_a_call(server: Scripted) -> None:
    numbers = iter("12")
    client = Client(server.url, headers=lambda headers: headers.update(Trace=next(numbers)))
    server.script("acquire", reply(502, ""), problem(409, "wait_timeout"))
    server.script("release", reply(502, ""))
    client.lock("a", ttl=HOUR, wait=HOUR).acquire().release()
    client.close()
    assert traces(server, "acquire") == ["1"] * 3
    assert traces(server, "release") == ["2"] * 2


def test_each_task_has_its_own_and_the_client_has_none(server: Scripted) -> None:
    client = Client(server.url, headers=add_trace)

    async def work(name: str) -> None:
        trace.set(name)
        async with client.lock_all([f"{name}/1", f"{name}/2"], ttl=HOUR):
            await asyncio.to_thread(server.wait_for, "renew")

    async def main() -> None:
        await asyncio.gather(work("first"), work("second"))

    server.script("acquire", due_soon)
    asyncio.run(main())
    for seen in server.seen["acquire"] + server.seen["release"]:
        assert seen.body["resource"].startswith(seen.headers["Trace"])
    assert set(traces(server, "renew")) == {"nobody"}


def test_a_clean_up_is_the_callers_and_its_repeat_is_not(server: Scripted) -> None:
    async def main() -> None:
        trace.set("caller")
        async with Client(server.url, headers=add_trace) as client:
            await client.lock("a").acquire_async()

    server.script("acquire", reply(502, ""), reply(404, ""))
    server.script("withdraw", reply(400, ""))
    with pytest.raises(Unavailable):
        asyncio.run(main())
    assert traces(server, "withdraw") == ["caller", "nobody"]


def test_a_function_that_fails_stops_an_acquire_but_no_renewal_or_release(
    server: Scripted, caplog: pytest.LogCaptureFixture
) -> None:
    values = ["first"]
    client = Client(server.url, headers=lambda headers: headers.update(Trace=values.pop()))
    server.script("acquire", due_soon)
    with client.lock("a", ttl=HOUR):
        server.wait_for("renew")
    with pytest.raises(IndexError):
        client.lock("a").acquire()
    assert traces(server, "acquire") == ["first"]
    assert traces(server, "release") == [None]
    assert caplog.text.count("the function in headers has raised IndexError") == 1


def test_a_function_that_blocks_delays_no_report_of_a_loss(server: Scripted) -> None:
    is_lost = threading.Event()
    caller = threading.current_thread()

    def block_in_the_background(_: dict[str, str]) -> None:
        if threading.current_thread() is not caller:
            is_lost.wait(2 * TIMEOUT)

    server.script("acquire", due_soon)
    client = Client(server.url, headers=block_in_the_background)
    guard = client.lock("a", ttl=HOUR, max_hold=0.5).acquire()
    guard.on_lost(lambda _: is_lost.set())
    assert is_lost.wait(TIMEOUT)
    client.shutdown(timeout=0)


BAD_HEADERS = [
    ({"Key": "secret\r\nOther: x"}, "the value of the header 'Key'"),
    ({"Key": "secret ü"}, "the value of the header 'Key'"),
    ({"Key": b"secret"}, "the value of the header 'Key'"),
    ({"Key\r\nOther": "secret"}, r"'Key\\r\\nOther', which is not the name"),
    ({"Key: secret": ""}, "'Key:...', which is not the name"),
    ({"": "secret"}, "'', which is not the name"),
    ({7: "secret"}, "7, which is not the name"),
    ({"Baggage": "secret" * 3000}, "18007 bytes, and may have at most 16384"),
    ({"content-LENGTH": "secret"}, "'content-LENGTH', which only the client"),
]


@pytest.mark.parametrize(("headers", "message"), BAD_HEADERS)
def test_a_bad_header_is_named_without_its_value(
    server: Scripted, headers: Any, message: str
) -> None:
    with pytest.raises(ValueError, match=message) as at_the_start:
        Client(server.url, headers=headers)
    with pytest.raises(ValueError, match=message) as at_a_call:
        Client(server.url, headers=lambda own: own.update(headers)).lock("a").acquire()
    assert "secret" not in f"{at_the_start.value} {at_a_call.value}"
    assert not server.seen


def test_no_header_of_the_client_can_be_set(server: Scripted) -> None:
    proxy = server.url.replace("//", "//me:password@")
    options = {"credential": "word", "proxy": proxy}
    Client(server.url, **options).lock("a").acquire().release()
    for name in server.seen["acquire"][0].headers:
        with pytest.raises(ValueError, match=name):
            Client(server.url, headers={name: "x"}, **options)


@pytest.mark.parametrize(
    ("headers", "message"),
    [
        ("Key: secret", "a mapping or a function, not str"),
        (lambda: {"Key": "x"}, "must take one argument"),
        (lambda _: {"Key": "x"}, "has returned a dict"),
        (asyncio.sleep, "must be a plain function"),
        (functools.partial(asyncio.sleep, result="secret"), "must be a plain function"),
        (functools.partial(lambda key: None, "secret"), "must take one argument"),
    ],
)
def test_a_wrong_kind_of_source_is_explained(server: Scripted, headers: Any, message: str) -> None:
    with pytest.raises(ValueError, match=message) as raised:
        Client(server.url, headers=headers).lock("a").acquire()
    assert "secret" not in str(raised.value)
