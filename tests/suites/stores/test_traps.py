"""The controls that lose an update, and the cases that only some stores have."""

import contextlib
import sqlite3
from typing import Any

import pymysql
import pytest
from botocore.exceptions import ClientError
from recipes import S3, STATEMENTS, Recipe, Sql, execute

SQL = ["mysql", "mariadb", "sqlite"]


@pytest.fixture(autouse=True)
def account(store: Recipe) -> None:
    store.create(1)


@pytest.mark.parametrize("name", SQL)
def test_the_bare_update_loses_an_update_and_refuses_a_second_write(store: Sql) -> None:
    read_by_33 = store.balance(1)
    read_by_34 = store.balance(1)
    store.update(STATEMENTS["Wrong"], id=1, token=33, balance=read_by_33 + 100)
    store.update(STATEMENTS["Wrong"], id=1, token=34, balance=read_by_34 + 10)
    assert store.balance(1) == 10
    with pytest.raises(store.stale):
        store.update(STATEMENTS["Wrong"], id=1, token=34, balance=20)


@pytest.mark.parametrize("name", [*SQL, "mongodb"])
def test_a_write_without_a_seal_is_refused(store: Recipe) -> None:
    with pytest.raises(store.stale):
        store.write(1, 33, 100)


@pytest.mark.parametrize("name", ["mysql", "mariadb"])
def test_a_repeated_seal_looks_stale_without_found_rows(store: Sql) -> None:
    store.seal(1, 33)
    with store.connect(client_flag=0) as connection:
        assert execute(connection, STATEMENTS["Seal"], id=1, token=33).rowcount == 0


@pytest.mark.parametrize("name", SQL)
def test_a_pause_in_a_transaction_blocks_the_next_seal(store: Sql, name: str) -> None:
    short_wait = "PRAGMA busy_timeout=1" if name == "sqlite" else "SET innodb_lock_wait_timeout=1"
    store.seal(1, 33)
    with contextlib.closing(store.connect()) as old, contextlib.closing(store.connect()) as new:
        execute(old, "BEGIN")
        execute(old, STATEMENTS["Write"], id=1, token=33, balance=100)
        execute(new, short_wait)
        with pytest.raises((sqlite3.Error, pymysql.Error), match="is locked|Lock wait timeout"):
            execute(new, STATEMENTS["Seal"], id=1, token=34)
        execute(old, "COMMIT")
    assert store.seal(1, 34) == 100


@pytest.mark.parametrize("name", ["s3"])
class TestObjects:
    @staticmethod
    def deposit_after_the_next_read(store: S3, token: int) -> None:
        read = store.page["read"]

        def read_and_pause(key: str) -> Any:
            store.page["read"] = read
            answer = read(key)
            store.write(1, token, store.seal(1, token) + 100)
            return answer

        store.page["read"] = read_and_pause

    def test_a_paused_seal_sees_the_write_of_an_older_holder(self, store: S3) -> None:
        self.deposit_after_the_next_read(store, token=33)
        assert store.seal(1, 34) == 100

    def test_a_paused_seal_yields_to_a_newer_holder(self, store: S3) -> None:
        self.deposit_after_the_next_read(store, token=35)
        with pytest.raises(store.stale):
            store.seal(1, 34)
        assert store.balance(1) == 100

    def test_a_second_creation_keeps_the_token(self, store: S3) -> None:
        store.seal(1, 33)
        with pytest.raises(ClientError, match="PreconditionFailed"):
            store.create(1)
        assert store.highest_token() == 33

    def test_a_token_in_the_metadata_lets_a_stale_write_pass(self, store: S3) -> None:
        def put(token: int, balance: int, etag: str) -> Any:
            return store.client.put_object(
                Bucket=store.bucket,
                Key="account/1",
                Body=f'{{"balance": {balance}}}',
                Metadata={"token": str(token)},
                IfMatch=etag,
            )["ETag"]

        _, created = store.page["read"]("account/1")
        sealed_by_33 = put(33, 0, created)
        put(34, 0, sealed_by_33)
        put(33, 100, sealed_by_33)
        assert store.balance(1) == 100
