"""LibreOffice reads the dashboard's workbooks, and must find what the API says.

`tests/run --tier full spreadsheets` builds the node and installs LibreOffice.
"""

import csv
import json
import os
import subprocess
import tempfile
import urllib.request
from pathlib import Path
from typing import Any

from local_node import HANG_S, local_node

BINARY = os.environ.get("LEASEHOLD_BIN", "target/debug/leasehold")
NUMBERS = ["7", "07", "007", "1.1", "1.10", "1e5", "100000", "12345678901234567890", "(5)", "5%"]
OTHER_TYPES = ["1/2", "12:30", "2027-01-08", "TRUE", "#N/A", "=1+1", "+1", "-1", "@a", "'7", "{=1}"]
ESCAPES = ["_x0041_", "_x005F_x0041_", "shard_x1_a", "_xD_", " _x _x ", "_x0041\uffff", "<&amp;>"]
SPACES = [" 7", "7 ", "a  b", "\u00a0a\u2028b", 'a,"b";c', "👩\u200d💻", "שלום\u202e"]
NAMES = [*NUMBERS, *OTHER_TYPES, *ESCAPES, *SPACES]
# Names cannot have control characters, but metadata can.
METADATA = {"note": "".join(map(chr, [*range(32), 127, 133])) + "\r\n_x0000_"}
# The tokens are then about as high as they can be, and differ only in their 16th digit.
TOKEN_FLOOR = 2**52
# Commas, double quotes, UTF-8, and quotes around every text cell.
AS_CSV = "csv:Text - txt - csv (StarCalc):44,34,76,1,,0,true"

type Row = dict[str, Any]


def call(url: str, **body: object) -> bytes:
    data = json.dumps(body).encode() if body else None
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(request, timeout=HANG_S) as response:
        return response.read()


def convert(file: Path, to: str, folder: Path) -> Path:
    profile = f"-env:UserInstallation={(folder.parent / 'profile').as_uri()}"
    command = ["soffice", profile, "--headless", "--convert-to", to, "--outdir", folder, file]
    subprocess.run(command, check=True, capture_output=True, timeout=HANG_S)
    return folder / f"{file.stem}.{to.partition(':')[0]}"


def read_back(workbook: Path) -> list[Row]:
    """A cell that is not text has no quotes, and so is read as a float or fails."""
    with convert(workbook, AS_CSV, workbook.parent / "read").open(newline="") as file:
        return list(csv.DictReader(file, quoting=csv.QUOTE_NONNUMERIC))


def assert_rows(rows: list[Row], items: list[Row], *columns: str) -> None:
    assert len(rows) == len(items) >= len(NAMES), (len(rows), len(items))
    for row, item in zip(rows, items, strict=True):
        for column in columns:
            assert row[column] == str(item.get(column, "")), (column, row, item)


def check(url: str, home: Path) -> None:
    def listed(route: str) -> list[Row]:
        return json.loads(call(f"{url}/v1/{route}?limit=1000"))["items"]

    def download(page: str) -> Path:
        file = home / f"{page}.xlsx"
        file.write_bytes(call(f"{url}/ui/{file.name}"))
        return file

    for name in NAMES:
        asked = {"resource": name, "client_id": name, "ttl_ms": 600_000, "metadata": METADATA}
        call(f"{url}/v1/acquire-lock", **asked)
    locks = [{**lock, **lock["holders"][0]} for lock in listed("locks")]
    assert sorted(lock["resource"] for lock in locks) == sorted(NAMES)
    locks = [{**lock, "first_holder": lock["client_id"]} for lock in locks]
    assert_rows(read_back(download("locks")), locks, "resource", "first_holder", "token")

    for lock in locks:
        name, token = lock["resource"], lock["token"]
        assert token > TOKEN_FLOOR
        call(f"{url}/v1/lock/force-release", resource=name, token=token, when="now", reason=name)
    columns = ("happened_at", "target", "token", "reason")
    assert_rows(read_back(download("audit")), listed("audit"), *columns)

    history = download("history")
    rows = read_back(history)
    assert_rows(rows, listed("grants"), "token", "resource", "client_id", "granted_at")
    assert all(json.loads(row["metadata"]) == METADATA for row in rows), rows

    # Saving rounds a number to 15 digits, even if it was read correctly.
    saved = read_back(convert(history, "xlsx", home / "saved"))
    assert [row["token"] for row in saved] == [row["token"] for row in rows]


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        home = Path(folder)
        with local_node(BINARY, home, "--token-floor", TOKEN_FLOOR) as url:
            subprocess.run([BINARY, "health", "--wait", f"{HANG_S}s", "--server", url], check=True)
            check(url, home)
    print(f"LibreOffice has read {len(NAMES)} names back from each of the three exports.")


if __name__ == "__main__":
    main()
