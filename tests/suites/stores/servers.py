"""Starts each store on loopback, with its files in a given directory."""

import contextlib
import functools
import os
import secrets
import socket
import sqlite3
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

import boto3
import botocore.config
import pymongo
import pymysql
from pymysql.constants import CLIENT
from recipes import TOP

TOOLS = TOP / "target/tools"
HOST = "127.0.0.1"
# MySQL can take a minute to make its files on a busy machine.
TIMEOUT_S = 300
POLL_S = 0.1
# The SDK must not look for the user's credentials, nor for a cloud's metadata service.
SDK_ENVIRONMENT = {
    "AWS_CONFIG_FILE": os.devnull,
    "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    "AWS_EC2_METADATA_DISABLED": "true",
    "BOTO_CONFIG": os.devnull,
}


def free_port() -> int:
    with socket.create_server((HOST, 0)) as listener:
        return int(listener.getsockname()[1])


class Server:
    def __init__(self, home: Path, *command: str | Path, **variables: str) -> None:
        # The user's settings stay out. tests/run finds leftover processes by their TMPDIR.
        variables.update(PATH=os.environ["PATH"], HOME=str(home), TMPDIR=tempfile.gettempdir())
        self._log = home / "log"
        with self._log.open("w") as log:
            self._process = subprocess.Popen(command, env=variables, stdout=log, stderr=log)

    def __enter__(self) -> Server:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.wait()

    def shut_down(self) -> None:
        self._process.terminate()
        self._process.wait(TIMEOUT_S)

    def wait_for(self, probe: Callable[[], object]) -> None:
        """Repeats a call until it raises no error."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            try:
                probe()
                return
            except Exception as error:
                if self._process.poll() is not None or time.monotonic() > deadline:
                    raise RuntimeError(f"it did not start:\n{self._log.read_text()}") from error
            time.sleep(POLL_S)


def mysql_command(program: str | Path, home: Path) -> list[str | Path]:
    # Both servers refuse to run as root unless they are told to.
    user = ["--user=root"] if os.geteuid() == 0 else []
    return [program, "--no-defaults", *user, f"--datadir={home}/data", f"--secure-file-priv={home}"]


@contextlib.contextmanager
def serve_mysql_protocol(home: Path, *command: str | Path) -> Iterator[Callable[..., Any]]:
    port = free_port()
    connect = functools.partial(
        pymysql.connect,
        host=HOST,
        port=port,
        user="root",
        autocommit=True,
        client_flag=CLIENT.FOUND_ROWS,
        read_timeout=TIMEOUT_S,
        ssl_disabled=True,
    )
    addresses = [f"--bind-address={HOST}", f"--port={port}", f"--socket={home}/socket"]
    with Server(home, *command, *addresses, f"--pid-file={home}/pid") as server:
        server.wait_for(lambda: connect().close())
        with connect() as connection:
            connection.cursor().execute("CREATE DATABASE IF NOT EXISTS shop")
        yield functools.partial(connect, database="shop")
        # A new data directory is complete only after this, and a test may start it again.
        server.shut_down()


def mysql(home: Path) -> contextlib.AbstractContextManager[Callable[..., Any]]:
    command = mysql_command(TOOLS / "mysql/bin/mysqld", home)
    subprocess.run([*command, "--initialize-insecure"], check=True, timeout=TIMEOUT_S)
    # The X plugin would listen on every interface.
    return serve_mysql_protocol(home, *command, "--mysqlx=OFF")


def mariadb(home: Path, *settings: str) -> contextlib.AbstractContextManager[Callable[..., Any]]:
    # Without accounts it needs no system tables, and starts in an empty directory.
    (home / "data").mkdir(exist_ok=True)
    command = mysql_command("mariadbd", home)
    return serve_mysql_protocol(home, *command, "--skip-grant-tables", *settings)


@contextlib.contextmanager
def sqlite(home: Path) -> Iterator[Callable[..., Any]]:
    file = home / "shop.db"
    connect = functools.partial(sqlite3.connect, file, isolation_level=None, timeout=TIMEOUT_S)
    with contextlib.closing(connect()) as connection:
        connection.execute("PRAGMA journal_mode=WAL")
        yield connect


@contextlib.contextmanager
def mongodb(home: Path) -> Iterator[Any]:
    port = free_port()
    flags = [f"--dbpath={home}", f"--bind_ip={HOST}", f"--port={port}", "--nounixsocket"]
    replica_set = {"_id": "shop", "members": [{"_id": 0, "host": f"{HOST}:{port}"}]}
    with Server(home, TOOLS / "mongodb/bin/mongod", *flags, "--replSet=shop") as server:
        server.wait_for(lambda: socket.create_connection((HOST, port)).close())
        client = pymongo.MongoClient(HOST, port, directConnection=True, timeoutMS=TIMEOUT_S * 1000)
        with client:
            client.admin.command("replSetInitiate", replica_set)
            server.wait_for(lambda: client.shop.elected.insert_one({}))
            yield client.shop


@contextlib.contextmanager
def s3(home: Path) -> Iterator[Any]:
    address = f"{HOST}:{free_port()}"
    password = secrets.token_hex()
    settings = {
        "MINIO_ROOT_USER": "tests",
        "MINIO_ROOT_PASSWORD": password,
        # It would ask its maker for a new release, and serve a console on every interface.
        "MINIO_UPDATE": "off",
        "MINIO_BROWSER": "off",
    }
    flags = ["--quiet", "--address", address, f"{home}/data"]
    with patch.dict(os.environ, SDK_ENVIRONMENT, HOME=str(home), clear=True):
        client = boto3.Session("tests", password, region_name="us-east-1").client(
            "s3",
            endpoint_url=f"http://{address}",
            config=botocore.config.Config(proxies={}, read_timeout=TIMEOUT_S),
        )
    with Server(home, TOOLS / "minio/bin/minio", "server", *flags, **settings) as server:
        server.wait_for(client.list_buckets)
        yield client
