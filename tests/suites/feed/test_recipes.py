"""The recipes of docs/feed.md, with a real node, PostgreSQL and DuckDB."""

import contextlib
import json
import shlex
import textwrap
import urllib.request
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import pytest
from loaders import BINARY, BLOCKS, Archive, Loader, Postgres, Row
from local_node import LocalNode
from local_postgres import Database, local_postgres
from rig import TIMEOUT_S, get, run, until

NAMES = ["007", "7", "a\\b", "\\u0000", "\\\\u0000", "\\.", "it's \"so\", isn't it", "🔒\u2028ü"]
# Names cannot have control characters, but metadata can.
TEXTS = [*NAMES, "\0", "\\\0", "\0\0\\", "\n\\.\r\n", "".join(map(chr, [*range(32), 127, 133]))]
FEED = f'{shlex.quote(BINARY)} "$@"'


class Service:
    def __init__(self, url: str) -> None:
        self.url = url

    def cli(self, *words: object) -> str:
        return run(BINARY, *words, env={"LEASEHOLD_SERVER": self.url})

    def post(self, route: str, **body: object) -> Row:
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(f"{self.url}{route}", json.dumps(body).encode(), headers)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(request, timeout=TIMEOUT_S) as response:
            return json.loads(response.read() or "{}")

    def acquire(self, resource: str, client_id: str = "worker", **more: object) -> int:
        body = {"resource": resource, "client_id": client_id, "ttl_ms": 600_000, **more}
        return self.post("/v1/acquire-lock", **body)["token"]

    def release(self, resource: str, token: int) -> None:
        self.post("/v1/release-lock", resource=resource, token=token)

    def work(self, cycles: int = 3) -> None:
        """Also leaves an audit record."""
        for _ in range(cycles):
            self.release("payments/1", self.acquire("payments/1"))
        self.cli("force-release", "stuck", self.acquire("stuck"), "--now", "--reason", "hangs")

    def records(self, route: str) -> list[Row]:
        """Oldest first."""
        return json.loads(get(f"{self.url}/v1/{route}?limit=1000")[1])["items"][::-1]


@contextlib.contextmanager
def serving(data: Path, *flags: object) -> Iterator[Service]:
    with contextlib.closing(LocalNode(BINARY, data, *flags)) as node:
        yield Service(node.wait_until_ready())


@pytest.fixture(scope="session")
def database() -> Iterator[Database]:
    with local_postgres(BINARY) as database:
        yield database


@pytest.fixture
def service(tmp_path: Path) -> Iterator[Service]:
    # These tokens have 16 digits, which is as many as a node issues.
    with serving(tmp_path / "data", "--token-floor", 9 * 10**15) as service:
        yield service


@pytest.fixture(params=["postgres", "archive"])
def loader(request: pytest.FixtureRequest, tmp_path: Path, service: Service) -> Loader:
    if request.param == "postgres":
        loader = Postgres(tmp_path / "user", request.getfixturevalue("database"))
    else:
        loader = Archive(tmp_path / "user")
    loader.env["LEASEHOLD_SERVER"] = service.url
    loader.load()
    return loader


def assert_complete(loader: Loader, service: Service) -> None:
    items = loader.items()
    for kind, route in [("grant", "grants"), ("audit", "audit")]:
        assert [item[kind] for item in items if item["kind"] == kind] == service.records(route)
    assert items[-1]["kind"] == "mark"
    assert loader.query(BLOCKS["gaps.sql"]) == []


def test_each_record_is_loaded_once(loader: Loader, service: Service) -> None:
    for cycles in [3, 0, 150]:
        service.work(cycles)
        loader.load()
        loader.load()
    assert len(service.records("grants")) == 156
    assert_complete(loader, service)


def test_every_text_survives(loader: Loader, service: Service) -> None:
    for name in NAMES:
        metadata = {f"{index}{text}": text for index, text in enumerate(TEXTS)}
        service.release(name, service.acquire(name, client_id=name, metadata=metadata))
    loader.load()

    stored = {loader.stored(key): loader.stored(text) for key, text in metadata.items()}
    assert loader.query("SELECT resource, client_id, metadata FROM grants ORDER BY token") == [
        {"resource": name, "client_id": name, "metadata": stored} for name in NAMES
    ]
    for grant in service.records("grants"):
        holders = loader.holders(grant["resource"], grant["granted_at"])
        was_valid = grant["granted_at"] < grant["ended_at"]
        assert [holder["token"] for holder in holders] == [grant["token"]] * was_valid


def test_the_questions_have_exact_answers(loader: Loader) -> None:
    """A node cannot be made to write these times, nor tokens that a float would round."""
    token = 2**53 + 1
    grants = [
        ("payments/7", "2026-01-01T00:00:00.000Z", "2026-01-01T00:00:01.250Z"),
        ("payments/7", "2026-01-01T00:00:01.250Z", "2026-02-10T00:00:01.250Z"),
        ("payments/7/x", "2026-01-01T00:00:00.000Z", "2026-01-01T00:00:02.000Z"),
        ("mail/1", "2026-01-01T00:00:00.000Z", "2026-01-01T00:01:00.000Z"),
        ("nightly", "2026-01-01T00:00:00.000Z", "2026-01-01T00:00:00.500Z"),
        ("/a/b", "2026-01-01T00:00:00.000Z", "2026-01-01T00:00:00.250Z"),
    ]
    who = {"principal": "p", "client_id": "c", "how": "released"}
    with (loader.home / "lines").open("w") as lines:
        for index, (resource, start, end) in enumerate(grants):
            grant = {"resource": resource, "granted_at": start, "ended_at": end, **who}
            item = {"kind": "grant", "grant": {"token": token + 2 * index, **grant}}
            print(json.dumps({"cursor": f"9-{index}", **item}), file=lines)
    with loader.replaced("leasehold", "cat ~/lines"):
        loader.load()

    assert loader.holders("payments/7", "2025-12-31 23:59:59.999Z") == []
    assert loader.holders("payments/7", "2026-01-01 00:00:01.249Z") == [{"token": token, **who}]
    assert loader.holders("payments/7", "2026-01-01 01:00:01.250+01") == [
        {"token": token + 2, **who}
    ]
    assert loader.query(BLOCKS["teams.sql"]) == [
        {"team": "payments", "grants": 3, "seconds": 40 * 86_400 + 3.25},
        {"team": "mail", "grants": 1, "seconds": 60},
        {"team": "default", "grants": 2, "seconds": 0.75},
    ]


@pytest.mark.parametrize("cut", ["-n 0", "-n 2", "-c -30", "-c -1"])
def test_a_killed_feed_fails_the_run(loader: Loader, service: Service, cut: str) -> None:
    service.work()
    with loader.replaced("leasehold", f"{FEED} | head {cut}; kill -KILL $$"):
        loader.fail()
    loader.load()
    assert_complete(loader, service)


def test_a_failed_write_fails_the_run(loader: Loader, service: Service) -> None:
    service.work()
    if isinstance(loader, Postgres):
        rule = "CHECK (item->>'kind' <> 'audit') NOT VALID"
        loader.database.sql(f"ALTER TABLE feed ADD CONSTRAINT no_audit {rule}")
        assert "no_audit" in loader.fail()
        loader.database.sql("ALTER TABLE feed DROP CONSTRAINT no_audit")
    else:
        for program in ["flock", "jq", "gzip", "cp", "sync", "mv"]:
            with loader.replaced(program, "exit 1"):
                loader.fail()
    loader.load()
    assert_complete(loader, service)


@contextlib.contextmanager
def pausing_within_a_line(loader: Loader) -> Iterator[None]:
    """The first run creates the file `paused`, and goes on when the file `resume` exists."""
    script = f"""
        [ ! -e ~/paused ] || exec {FEED}
        {FEED} >~/lines
        head -c -30 ~/lines
        touch ~/paused
        until [ -e ~/resume ]; do sleep 0.05; done
        tail -c 30 ~/lines
    """
    with loader.replaced("leasehold", script):
        yield


def test_a_killed_loader_stores_nothing(loader: Loader, service: Service) -> None:
    # With this much, the loader has written some of it when it is killed.
    service.work(600)
    before = loader.items()
    with pausing_within_a_line(loader), loader.started():
        until("the loader pauses", (loader.home / "paused").exists)
    assert loader.items() == before
    loader.load()
    assert_complete(loader, service)


def test_two_loaders_take_turns(loader: Loader, service: Service) -> None:
    service.work()
    with pausing_within_a_line(loader), loader.started() as first:
        until("the first loader pauses", (loader.home / "paused").exists)
        service.work()
        with loader.started() as second:
            until("the second loader waits", loader.has_a_waiting_run)
            (loader.home / "resume").touch()
            assert (first.wait(TIMEOUT_S), second.wait(TIMEOUT_S)) == (0, 0)
    assert_complete(loader, service)


@pytest.mark.parametrize("loader", ["archive"], indirect=True)
def test_only_the_newest_file_changes_or_is_needed(loader: Loader, service: Service) -> None:
    folder = loader.home / "feed"
    closed: dict[Path, bytes] = {}
    # The clock goes back once.
    for day in ["2101-01-01", "2101-01-03", "2101-01-02", "2101-01-03", "2101-01-04"]:
        closed |= {file: file.read_bytes() for file in sorted(folder.glob("*.gz"))[:-1]}
        for file in closed:
            file.unlink(missing_ok=True)
        service.work()
        with loader.replaced("date", f"echo {day}"):
            loader.load()
    for file, content in closed.items():
        assert not file.exists()
        file.write_bytes(content)
    days = sorted(file.name for file in folder.glob("2101-*"))
    assert days == [f"2101-01-0{day}.jsonl.gz" for day in [1, 3, 4]]
    assert_complete(loader, service)


def test_deleted_records_show_as_a_gap(loader: Loader, service: Service) -> None:
    service.work(200)
    ended = service.records("grants")
    service.cli("retention", "set", "--max", 100, "--delete-history")
    until("records are deleted", lambda: len(service.records("grants")) <= 100)
    loader.load()

    loaded = {row["token"] for row in loader.query("SELECT token FROM grants")}
    missing = [grant["ended_at"] for grant in ended if grant["token"] not in loaded]
    (gap,) = loader.query(BLOCKS["gaps.sql"])
    assert gap["gap_from"] <= min(missing) <= max(missing) <= gap["gap_to"]


def test_a_restore_shows_as_a_gap_and_doubles_no_grant(
    loader: Loader, service: Service, tmp_path: Path
) -> None:
    token = service.acquire("payments/1")
    service.cli("backup", tmp_path / "backup")
    service.release("payments/1", token)
    loader.load()
    before = loader.query("SELECT * FROM grants")
    assert [(row["token"], row["how"]) for row in before] == [(token, "released")]

    flags = ["--data-dir", tmp_path / "restored", "--token-floor", "auto", "--no-wait"]
    run(BINARY, "restore", tmp_path / "backup", *flags)
    with serving(tmp_path / "restored") as restored:
        loader.env["LEASEHOLD_SERVER"] = restored.url
        loader.load()
    ends = [item["grant"] for item in loader.items() if item["kind"] == "grant"]
    assert [grant["how"] for grant in ends] == ["released", "restored"]
    assert loader.query("SELECT * FROM grants") == before
    assert loader.holders("payments/1", ends[0]["ended_at"]) == []
    assert len(loader.query(BLOCKS["gaps.sql"])) == 1


def test_a_cluster_that_is_behind_fails_the_run(
    loader: Loader, service: Service, tmp_path: Path
) -> None:
    service.work()
    loader.load()
    with serving(tmp_path / "other") as other:
        loader.env["LEASEHOLD_SERVER"] = other.url
        assert "ahead" in loader.fail()


def test_the_crontab_loads_and_reports_a_failure(loader: Loader, service: Service) -> None:
    service.work()
    loader.load(loader.cron_command)
    assert len(loader.query("SELECT token FROM grants")) == 4
    with loader.replaced("leasehold", f'[ "$1" = exec ] && exec {FEED}'):
        assert loader.shell(loader.cron_command).returncode != 0
    jobs = json.loads(service.cli("jobs", "--output", "json"))["items"]
    assert [(job["resource"], job["state"]) for job in jobs] == [(loader.job, "failed")]


def test_the_alert_fires_while_the_history_is_short(service: Service, tmp_path: Path) -> None:
    gauge = "leasehold_history_complete_since_timestamp_seconds"

    def read_gauge() -> float:
        lines = get(f"{service.url}/metrics")[1].splitlines()
        return sum(float(line.split()[1]) for line in lines if line.startswith(f"{gauge} "))

    assert read_gauge() == 0
    service.work(200)
    ends = [datetime.fromisoformat(grant["ended_at"]) for grant in service.records("grants")]
    service.cli("retention", "set", "--max", 100, "--delete-history")
    since = until("the gauge rises", read_gauge)
    assert int(ends[0].timestamp()) <= since <= ends[-1].timestamp()

    # Prometheus's tests begin at the time 0. Here the history begins a day later.
    rule = textwrap.indent(BLOCKS["rule.yml"], "    ")
    (tmp_path / "rules.yml").write_text(f"groups:\n- name: feed\n  rules:\n{rule}")
    firing = [{"exp_labels": {"job": "leasehold", "severity": "warning"}}]
    test = {
        "interval": "1h",
        "input_series": [{"series": f'{gauge}{{job="leasehold"}}', "values": "0x24 86400x24"}],
        "alert_rule_test": [
            {"alertname": "LeaseholdHistoryShort", "eval_time": time, "exp_alerts": alerts}
            for time, alerts in [("24h", []), ("35h", firing), ("37h", [])]
        ],
    }
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": [test]}))
    run("promtool", "test", "rules", tmp_path / "test.yml")
