"""Gives each test an empty store. A server starts when the first test needs it."""

import contextlib
import functools
import tempfile
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import servers
from recipes import S3, MongoDb, Recipe, Sql


@pytest.fixture(scope="session")
def client_of() -> Iterator[Callable[[str], Any]]:
    with contextlib.ExitStack() as running:

        @functools.cache
        def start(name: str) -> Any:
            home = Path(running.enter_context(tempfile.TemporaryDirectory()))
            return running.enter_context(getattr(servers, name)(home))

        yield start


@pytest.fixture
def store(name: str, client_of: Callable[[str], Any]) -> Recipe:
    client = client_of(name)
    if name == "mongodb":
        return MongoDb(client)
    if name == "s3":
        return S3(client, bucket=uuid.uuid4().hex)
    return Sql(client)
