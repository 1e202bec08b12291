"""The code of docs/fencing-recipes.md, behind one interface for all stores."""

import contextlib
import re
import sqlite3
from collections.abc import Callable
from pathlib import Path
from typing import Any, Protocol

TOP = Path(__file__).resolve().parents[3]
PAGE = (TOP / "docs/fencing-recipes.md").read_text()
# Each statement follows a comment that names it.
STATEMENTS = dict(re.findall(r"^-- (.+)\n([^;]+);", PAGE, re.MULTILINE))


def load_python(heading: str, **names: Any) -> dict[str, Any]:
    """Runs the Python block of a section with the given globals, and returns what it defines."""
    section = PAGE.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    (source,) = re.findall(r"```python\n(.*?)```", section, re.DOTALL)
    exec(compile(source, f"the recipe for {heading}", "exec"), names)
    return names


class Recipe(Protocol):
    """Accounts in a store that starts empty. Threads may share it."""

    stale: type[Exception]

    def create(self, key: int) -> None: ...

    def seal(self, key: int, token: int) -> int:
        """Seals, and returns the balance."""

    def write(self, key: int, token: int, balance: int) -> None: ...

    def balance(self, key: int) -> int: ...

    def highest_token(self) -> int: ...


class NoRowMatched(Exception):
    pass


def execute(connection: Any, statement: str, **values: int) -> Any:
    if not isinstance(connection, sqlite3.Connection):
        statement = re.sub(r":(\w+)", r"%(\1)s", statement)
    cursor = connection.cursor()
    cursor.execute(statement, values)
    return cursor


class Sql:
    stale: type[Exception] = NoRowMatched

    def __init__(self, connect: Callable[..., Any]) -> None:
        self.connect = connect
        with contextlib.closing(connect()) as connection:
            execute(connection, "DROP TABLE IF EXISTS account")
            execute(connection, "CREATE TABLE account (id INT PRIMARY KEY, balance INT NOT NULL)")
            execute(connection, STATEMENTS["Set up"])

    def update(self, statement: str, **values: int) -> None:
        with contextlib.closing(self.connect()) as connection:
            if execute(connection, statement, **values).rowcount == 0:
                raise NoRowMatched(values)

    def select(self, statement: str, **values: int) -> int:
        with contextlib.closing(self.connect()) as connection:
            return int(execute(connection, statement, **values).fetchone()[0])

    def create(self, key: int) -> None:
        self.update("INSERT INTO account (id, balance) VALUES (:id, 0)", id=key)

    def seal(self, key: int, token: int) -> int:
        self.update(STATEMENTS["Seal"], id=key, token=token)
        return self.balance(key)

    def write(self, key: int, token: int, balance: int) -> None:
        self.update(STATEMENTS["Write"], id=key, token=token, balance=balance)

    def balance(self, key: int) -> int:
        return self.select(STATEMENTS["Read"], id=key)

    def highest_token(self) -> int:
        return self.select(STATEMENTS["Highest token"])


class MongoDb:
    def __init__(self, db: Any) -> None:
        page = load_python("MongoDB", db=db)
        self.stale = page["StaleToken"]
        self.create = page["create"]
        self.seal = page["seal"]
        self.write = page["write"]
        self.highest_token = page["highest_token"]
        self._accounts = page["accounts"]
        self._accounts.drop()

    def balance(self, key: int) -> int:
        return int(self._accounts.find_one(key)["balance"])


class S3:
    def __init__(self, client: Any, bucket: str) -> None:
        client.create_bucket(Bucket=bucket)
        self.client = client
        self.bucket = bucket
        self.page = load_python("S3", s3=client, BUCKET=bucket)
        self.stale = self.page["StaleToken"]
        self.highest_token = self.page["highest_token"]
        self._etags: dict[tuple[int, int], str] = {}

    def create(self, key: int) -> None:
        self.page["create"](f"account/{key}")

    def seal(self, key: int, token: int) -> int:
        account, self._etags[key, token] = self.page["seal"](f"account/{key}", token)
        return int(account["balance"])

    def write(self, key: int, token: int, balance: int) -> None:
        etag = self._etags[key, token]
        account = {"balance": balance}
        self._etags[key, token] = self.page["write"](f"account/{key}", token, account, etag)

    def balance(self, key: int) -> int:
        account, _ = self.page["read"](f"account/{key}")
        return int(account["balance"])
