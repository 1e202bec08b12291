"""The fenced transaction of each client's page, against a node and PostgreSQL with the kit.

A control plays the scenario of a test without the line that saves it, and finds the damage.
"""

import json
import os
import re
import tempfile
import unittest
from pathlib import Path
from typing import ClassVar

from leasehold_client import Client
from local_node import local_node
from local_postgres import Database, local_postgres
from rig import full_tier_only, get, run, until
from tools import CLIENTS, DJANGO, DRIZZLE, JPA, PGX, SQLALCHEMY, SQLALCHEMY_ASYNC, Edit, Tool
from workers import Place, Worker

BINARY = os.environ["BINARY"]
# No other message holds this number, so it shows where a worker reads the account.
OPENING_BALANCE = 1_234_567_000
SCHEMA = """
    CREATE TABLE account (id serial PRIMARY KEY, balance int NOT NULL);
    CREATE TABLE payment (id serial PRIMARY KEY, account_id int, amount int, paid bool);
    CREATE FUNCTION no_guard(text, bigint) RETURNS int LANGUAGE sql AS 'SELECT 0'
"""
NO_GUARD = ("leasehold.guard", "no_guard")


def before_the_guard(_: bytes) -> bool:
    return True


def at_the_read(message: bytes) -> bool:
    return b"%d" % OPENING_BALANCE in message or OPENING_BALANCE.to_bytes(4) in message


class Pages(unittest.TestCase):
    def test_the_only_guards_on_a_page_are_the_tested_snippets(self) -> None:
        for tools in [[SQLALCHEMY, SQLALCHEMY_ASYNC, DJANGO], [DRIZZLE], [PGX], [JPA]]:
            with self.subTest(tools[0].client):
                page = (CLIENTS / tools[0].client / "README.md").read_text()
                blocks = re.findall(r"(?s)```\w+\n(.*?)```", page)
                guarded = [block for block in blocks if "leasehold.guard" in block]
                self.assertEqual(guarded, [tool.snippet() for tool in tools])


class Scenarios(unittest.TestCase):
    """In each, a worker pays 10 and another holder 100, into a new account."""

    tool: ClassVar[Tool]
    no_fresh_read: ClassVar[Edit]
    # Patterns of outcomes, as the pages describe them.
    after_its_session_ended: ClassVar[str]
    after_a_late_guard = "^stale"
    # These keep a worker from noticing its loss, so that only the fence can stop it.
    unaware: ClassVar[list[Edit]] = []

    db: ClassVar[Database]
    node: ClassVar[str]
    locks: ClassVar[Client]
    worker: ClassVar[Worker]
    successor: ClassVar[Worker]

    @classmethod
    def setUpClass(cls) -> None:
        cls.db = cls.enterClassContext(local_postgres(BINARY))
        cls.db.sql(SCHEMA)
        cls.node = cls.enterClassContext(local_node(BINARY, cls.new_home()))
        run(BINARY, "health", "--wait", "1m", "--server", cls.node)
        cls.locks = cls.enterClassContext(Client(cls.node))
        cls.worker = cls.start()
        cls.successor = cls.start()

    @classmethod
    def new_home(cls) -> Path:
        return Path(cls.enterClassContext(tempfile.TemporaryDirectory()))

    @classmethod
    def start(cls, *edits: Edit) -> Worker:
        home = cls.new_home()
        worker = Worker(cls.tool.build(home, *edits), home, cls.node, cls.db.port)
        cls.addClassCleanup(worker.close)
        # A slow start must not use up the time of a scenario.
        outcome = worker.pay()
        assert outcome == "paid", outcome
        return worker

    def setUp(self) -> None:
        self.account = self.insert(f"account VALUES (DEFAULT, {OPENING_BALANCE})")
        self.resource = f"account/{self.account}"
        self.payment = self.new_payment(10)

    def insert(self, row: str) -> int:
        return int(self.db.sql(f"INSERT INTO {row} RETURNING id").split()[0])

    def new_payment(self, amount: int) -> int:
        return self.insert(f"payment VALUES (DEFAULT, {self.account}, {amount}, false)")

    def booked(self) -> int:
        balance = self.db.sql(f"SELECT balance FROM account WHERE id = {self.account}")
        return int(balance) - OPENING_BALANCE

    def load_and_wait(self, worker: Worker) -> None:
        def waits() -> bool:
            self.assertEqual(worker.outcome_so_far(), "")
            _, lock = get(f"{self.node}/v1/lock?resource={self.resource}")
            return bool(json.loads(lock)["queue"])

        worker.order(self.payment)
        until("the worker waits for the lock", waits)

    def stop(self, worker: Worker, place: Place) -> None:
        """Only the messages under the lock count."""
        with self.locks.lock(self.resource):
            self.load_and_wait(worker)
            worker.stop_at(place)
        self.addCleanup(worker.resume)
        worker.wait_until_stopped()

    def change_the_loaded_row(self, worker: Worker) -> None:
        with self.locks.lock(self.resource):
            self.load_and_wait(worker)
            self.db.sql(f"UPDATE account SET balance = balance + 100 WHERE id = {self.account}")
        self.assertEqual(worker.outcome(), "paid")

    def overtake(self, worker: Worker, place: Place) -> str:
        """Stops it until its successor has paid, and returns its outcome."""
        self.stop(worker, place)
        self.assertEqual(self.successor.pay(self.new_payment(100)), "paid")
        worker.resume()
        return worker.outcome()

    def assert_a_retry_completes_it(self) -> None:
        self.assertEqual(self.worker.pay(self.payment), "paid")
        self.assertEqual(self.booked(), 110)

    def second_test_with_a_fake(self, tokens: str) -> str:
        first_test = self.worker.pay(self.new_payment(50), self.new_payment(50), tokens=tokens)
        self.assertEqual(first_test, "paid")
        return self.worker.pay(self.payment, tokens=tokens)

    def test_a_row_loaded_before_the_lock_is_read_again(self) -> None:
        self.change_the_loaded_row(self.worker)
        self.assertEqual(self.booked(), 110)
        self.assert_a_retry_completes_it()

    @full_tier_only
    def test_control_without_a_fresh_read_a_payment_is_lost(self) -> None:
        self.change_the_loaded_row(self.start(self.no_fresh_read))
        self.assertEqual(self.booked(), 10)

    @full_tier_only
    def test_a_worker_stopped_before_the_guard_writes_nothing(self) -> None:
        self.assertRegex(self.overtake(self.worker, before_the_guard), self.after_a_late_guard)
        self.assertEqual(self.booked(), 100)
        self.assert_a_retry_completes_it()

    @full_tier_only
    def test_control_without_the_guard_it_writes_without_the_lock(self) -> None:
        self.overtake(self.start(NO_GUARD, *self.unaware), before_the_guard)
        self.assertEqual(self.booked(), 110)

    @full_tier_only
    def test_a_worker_stopped_in_the_transaction_outlives_its_session(self) -> None:
        self.assertRegex(self.overtake(self.worker, at_the_read), self.after_its_session_ended)
        self.assertEqual(self.booked(), 100)
        self.assert_a_retry_completes_it()

    @full_tier_only
    def test_a_worker_that_wakes_within_the_limit_goes_before_its_successor(self) -> None:
        self.stop(self.worker, at_the_read)
        self.successor.order(self.new_payment(100))
        blocked = "SELECT pid FROM pg_locks WHERE NOT granted"
        until("the successor waits in its guard", lambda: self.db.sql(blocked))
        self.worker.resume()
        self.assertRegex(self.worker.outcome(), "^lost")
        self.assertEqual(self.successor.outcome(), "paid")
        self.assert_a_retry_completes_it()

    @full_tier_only
    def test_control_without_the_guard_it_overwrites_its_successor(self) -> None:
        self.overtake(self.start(NO_GUARD, *self.unaware), at_the_read)
        self.assertEqual(self.booked(), 10)

    def test_clock_tokens_pass_in_test_after_test_and_make_real_ones_stale(self) -> None:
        self.assertEqual(self.second_test_with_a_fake("clock"), "paid")
        in_another_process = self.successor.pay(self.new_payment(1), tokens="clock")
        self.assertEqual(in_another_process, "paid")
        self.assertRegex(self.worker.pay(self.new_payment(1)), "^stale")
        self.assertEqual(self.booked(), 111)

    def test_control_counting_tokens_are_stale_in_the_second_test(self) -> None:
        self.assertRegex(self.second_test_with_a_fake("counting"), "^stale")


class SqlAlchemy(Scenarios):
    tool = SQLALCHEMY
    no_fresh_read = ("session.expire_all()", "session.scalars(select(Account)).all()")
    after_its_session_ended = "^failed (Internal|Operational)Error"


class AsyncSqlAlchemy(Scenarios):
    tool = SQLALCHEMY_ASYNC
    no_fresh_read = ("session.expire_all()", "")
    # The cancellation of the block races with the database's answer.
    after_its_session_ended = "^(lost|failed (Internal|Operational)Error)"
    after_a_late_guard = "^(stale|lost)"
    # A plain `with` is not cancelled. The odd indentation leaves the body as it is.
    unaware = [
        (
            "async with locks.lock(resource, wait=60) as guard, ",
            "with await locks.lock(resource, wait=60).acquire_async() as guard:\n      async with ",
        )
    ]

    @full_tier_only
    def test_the_guard_stops_a_worker_whose_block_is_not_cancelled(self) -> None:
        self.assertRegex(self.overtake(self.start(*self.unaware), before_the_guard), "^stale")
        self.assertEqual(self.booked(), 100)

    @full_tier_only
    def test_control_without_the_query_an_expired_object_cannot_be_read(self) -> None:
        worker = self.start(("payment = (await session.scalars(read_again)).one()", ""))
        self.assertRegex(worker.pay(self.payment), "^failed .*MissingGreenlet")


@full_tier_only
class Django(Scenarios):
    tool = DJANGO
    no_fresh_read = ("payment = Payment.objects", "Payment.objects")
    after_its_session_ended = "^failed (Internal|Operational)Error"

    def test_control_a_bare_guard_overwrites_the_successor(self) -> None:
        self.overtake(self.start(("transaction.atomic(durable=True), ", "")), at_the_read)
        self.assertEqual(self.booked(), 10)


@full_tier_only
class Drizzle(Scenarios):
    tool = DRIZZLE
    no_fresh_read = ("payment.account.balance", "loaded.account.balance")
    after_its_session_ended = "^failed Error: Failed query: rollback"

    def test_control_a_guard_beside_the_transaction_overwrites_the_successor(self) -> None:
        self.overtake(self.start(("tx.execute", "db.execute")), at_the_read)
        self.assertEqual(self.booked(), 10)

    def test_control_without_the_listener_the_process_crashes(self) -> None:
        outcome = self.overtake(self.start(('pool.on("connect"', "//")), at_the_read)
        self.assertRegex(outcome, "(?s)^crashed.*Unhandled 'error' event")


@full_tier_only
class Pgx(Scenarios):
    tool = PGX
    no_fresh_read = ("&p.balance", "nil")
    after_its_session_ended = "^lost"
    # The end of the context races with the guard.
    after_a_late_guard = "^(stale|lost)"
    unaware = [("return pgx.BeginFunc", "ctx = context.WithoutCancel(ctx)\nreturn pgx.BeginFunc")]

    def test_the_guard_stops_a_worker_whose_context_has_not_ended(self) -> None:
        self.assertRegex(self.overtake(self.start(*self.unaware), before_the_guard), "^stale")
        self.assertEqual(self.booked(), 100)


@full_tier_only
class Jpa(Scenarios):
    tool = JPA
    no_fresh_read = ("entities.clear();", "")
    after_its_session_ended = "^failed .*(JpaSystem|DataAccessResourceFailure)Exception"
