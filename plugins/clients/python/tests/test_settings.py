"""A setting means what the table that all clients share says."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from leasehold_client import Client, Unavailable
from scripted import Json, Scripted, problem

TABLE = json.loads((Path(__file__).parents[2] / "conformance/settings.json").read_text())
BLANKS = TABLE["left_out"]["values"]


def servers(client: Client) -> list[str]:
    return [str(url) for url in client._settings.servers]


def expect_refusal(row: Json, make_client: Callable[[], Client]) -> None:
    with pytest.raises(ValueError) as raised:
        make_client()
    assert row["refused"].lower() in str(raised.value).lower()
    assert "hidden" not in row or row["hidden"] not in str(raised.value)


@pytest.mark.parametrize("row", TABLE["servers"], ids=lambda row: row["value"])
def test_servers(row: Json, monkeypatch: pytest.MonkeyPatch) -> None:
    def from_the_variable() -> Client:
        monkeypatch.setenv("LEASEHOLD_SERVER", row["value"])
        return Client()

    for make_client in (lambda: Client(row["value"]), from_the_variable):
        if "refused" in row:
            expect_refusal(row, make_client)
        else:
            assert servers(make_client()) == row["means"]


@pytest.mark.parametrize("value", TABLE["no_servers"]["values"])
def test_no_servers(value: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LEASEHOLD_SERVER", value)
    assert servers(Client()) == [TABLE["no_servers"]["default"]]
    with pytest.raises(ValueError, match="names no server"):
        Client(value)


@pytest.mark.parametrize("row", TABLE["credentials"])
def test_credentials(row: Json, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "credential"
    file.write_text(row["value"], "utf-8")
    clients = [Client(credential=row["value"]), Client(credential_file=file)]
    monkeypatch.setenv("LEASEHOLD_CREDENTIAL", row["value"])
    assert {each._settings.credential.get() for each in (*clients, Client())} == {row["means"]}


@pytest.mark.parametrize("blank", BLANKS)
def test_a_blank_option_is_left_out(blank: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LEASEHOLD_CREDENTIAL", "sesame")
    names = ("credential", "credential_file", "ca_file", "proxy", "client_id")
    options: dict[str, Any] = dict.fromkeys(names, blank)
    client = Client(**options)
    assert client._settings.credential.get() == "sesame"
    assert (client._settings.ca, client._settings.proxy, client._client_id) == (None, None, None)


@pytest.mark.parametrize("blank", BLANKS)
def test_a_blank_variable_is_left_out(
    blank: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("CREDENTIAL", "CREDENTIAL_FILE", "SERVER_CA"):
        monkeypatch.setenv(f"LEASEHOLD_{name}", blank)
    assert (Client()._settings.credential.get(), Client()._settings.ca) == ("", None)
    (tmp_path / "credential").write_text("sesame")
    monkeypatch.setenv("LEASEHOLD_CREDENTIAL_FILE", str(tmp_path / "credential"))
    assert Client()._settings.credential.get() == "sesame"


@pytest.mark.parametrize("row", TABLE["headers"])
def test_headers(row: Json, server: Scripted) -> None:
    def make_client() -> Client:
        options = {name: row[name] for name in ("credential", "proxy") if name in row}
        return Client(server.url, headers={row["name"]: row["value"]}, **options)

    if "refused" in row:
        expect_refusal(row, make_client)
    else:
        make_client().release("a", 1)
        assert server.seen["release"][0].headers[row["name"]] == row["means"]


@pytest.mark.parametrize("value", ["x", " "])
def test_reserved_headers(value: str) -> None:
    for name in TABLE["reserved_headers"]:
        with pytest.raises(ValueError, match=name):
            Client(headers={name: value})


def test_the_advice_in_a_404_reaches_the_caller(server: Scripted) -> None:
    server.script("acquire", problem(404, "not_found", detail="remove /v1 from the address"))
    with Client(f"{server.url}/v1") as client, pytest.raises(Unavailable, match="remove /v1"):
        client.lock("a").acquire()
