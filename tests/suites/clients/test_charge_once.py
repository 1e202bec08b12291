"""The example of docs/charge-once.md, with workers frozen or killed at each of its lines."""

import contextlib
import itertools
import json
import os
import random
import re
import runpy
import socket
import tempfile
import threading
import unittest
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path
from signal import SIGCONT, SIGKILL, SIGSTOP, Signals
from typing import Any

from local_node import local_node
from local_postgres import local_postgres
from rig import TIMEOUT_S, TOP, full_tier_only, run, start, until

BINARY = os.environ["BINARY"]
PYTHON = Path(os.environ.get("PYTHON_TOOLS", TOP / "target/tools/lint")) / "bin/python"
CLIENT = TOP / "plugins/clients/python"
EXAMPLE = CLIENT / "examples/charge_once"
FULL_CHARGES = 1000
# A charge mostly waits for a TTL to end, so many fit side by side.
LANES = 16
# On a busy machine a worker can lose its short lock without a fault, and has to be run again.
TRIES = 20
TRY_AGAIN = 75
HOUR = timedelta(hours=1)
# That of PayPal's Orders API, the shortest that the page names.
KEY_RETENTION = 6 * HOUR
# Longer than any test lets pass, so that only the key can prevent a second charge.
ENDLESS_LAG = 1000 * HOUR

BEFORE_THE_INTENT = "with fenced(db, guard): #1"
BEFORE_THE_CALL = "return provider.charge(intent.request, idempotency_key=intent.key) #1"
# The second visit of such a line is the end of the first block.
AFTER_THE_CALL = "with fenced(db, guard): #3"


class Worker:
    """A process that has run the example up to a step, or to its end if it never got there."""

    def __init__(self, port: int, argument: str, halt_at: str = "", control: str = "") -> None:
        with socket.create_connection(("127.0.0.1", port), TIMEOUT_S) as connection:
            self._stream = connection.makefile("rw")
        self._ask({"argument": argument, "halt_at": halt_at, "control": control})

    @property
    def is_halted(self) -> bool:
        return "pid" in self.news

    @contextlib.contextmanager
    def struck(self, fault: Signals) -> Iterator[None]:
        """A frozen worker goes on at the end of the block, which waits for it."""
        os.kill(self.news["pid"], fault)
        with self._stream:
            try:
                yield
            finally:
                if fault == SIGSTOP:
                    os.kill(self.news["pid"], SIGCONT)
                    self._ask("go on")

    def _ask(self, order: object) -> None:
        print(json.dumps(order), file=self._stream, flush=True)
        self.news: dict[str, Any] = json.loads(self._stream.readline())
        if not self.is_halted:
            self._stream.close()
            assert self.news["code"] in (0, TRY_AGAIN), self.news["output"]


@full_tier_only
class ChargeOnce(unittest.TestCase):
    numbers = itertools.count()

    @classmethod
    def setUpClass(cls) -> None:
        home = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        node = cls.enterClassContext(local_node(BINARY, home))
        cls.db = cls.enterClassContext(local_postgres(BINARY))
        cls.db.sql((EXAMPLE / "schema.sql").read_text())
        run(BINARY, "health", "--wait", "1m", "--server", node)
        fake = runpy.run_path(str(EXAMPLE / "fake_provider.py"))["FakeProvider"]
        cls.provider = cls.enterClassContext(fake(0))
        threading.Thread(target=cls.provider.serve_forever, daemon=True).start()
        cls.addClassCleanup(cls.provider.shutdown)
        cls.env = {
            "LEASEHOLD_SERVER": node,
            "PROVIDER_URL": f"http://127.0.0.1:{cls.provider.server_port}",
            "PGHOST": "127.0.0.1",
            "PGPORT": str(cls.db.port),
            "PGUSER": "postgres",
            "PYTHONPATH": f"{CLIENT}:{EXAMPLE}",
            "PYTHONDONTWRITEBYTECODE": "1",
        }
        cls.port = cls.start_workers(home / "workers.log")

    @classmethod
    def start_workers(cls, log: Path) -> int:
        workers = start(log, PYTHON, TOP / "tests/suites/clients/charge_worker.py", env=cls.env)
        cls.addClassCleanup(workers.wait)
        cls.addClassCleanup(workers.kill)

        def announcement() -> re.Match[str] | None:
            assert workers.poll() is None, log.read_text()
            return re.search(r"listening on port (\d+)\.", log.read_text())

        return int(until("the workers listen", announcement)[1])

    def setUp(self) -> None:
        self.db.sql("DELETE FROM intent")
        self.provider.key_retention = KEY_RETENTION
        self.provider.search_lag = timedelta(0)

    def new_payment(self, kind: str = "good") -> str:
        """Its card has the same name."""
        payment = f"{kind}-{next(self.numbers)}"
        self.db.sql(f"INSERT INTO payment VALUES ('{payment}', '{payment}', 100)")
        return payment

    def halt(self, step: str, kind: str = "good", control: str = "") -> tuple[str, Worker]:
        for _ in range(TRIES):
            payment = self.new_payment(kind)
            worker = Worker(self.port, payment, step, control)
            if worker.is_halted:
                return payment, worker
            self.finish(payment)
        self.fail(f"no worker reaches {step!r}: {worker.news}")

    def finish(self, argument: str, control: str = "") -> str:
        """It needs the lock, so a frozen holder has lost that when this returns."""
        for _ in range(TRIES):
            news = Worker(self.port, argument, control=control).news
            if news["code"] == 0:
                return news["output"]
        self.fail(news["output"])

    def steps(self) -> list[str]:
        for _ in range(TRIES):
            news = Worker(self.port, self.new_payment()).news
            if news["code"] == 0:
                self.assertIn(BEFORE_THE_CALL, news["steps"])
                return news["steps"]
        self.fail(news["output"])

    def charges(self, card: str) -> list[str]:
        charges = self.provider.charges
        return [f"{it['status']}|{it['id']}" for it in charges if it["card"] == card]

    def assert_charged_once(self, payment: str) -> None:
        stored = self.db.sql(f"SELECT status, charge_id FROM intent WHERE payment = '{payment}'")
        self.assertRegex(stored, "^charged")
        self.assertEqual(self.charges(payment), [stored])

    def side_by_side(self, play: Callable[..., None], cases: list[tuple[Any, ...]]) -> None:
        with ThreadPoolExecutor(LANES) as pool:
            outcomes = [(case, pool.submit(play, *case)) for case in cases]
        for case, outcome in outcomes:
            with self.subTest(case):
                outcome.result()

    def let_pass(self, time: timedelta) -> None:
        self.provider.skipped_time += time
        interval = f"interval '{time.total_seconds()} seconds'"
        self.db.sql(f"UPDATE intent SET created_at = created_at - {interval}")

    def leave_open(self, argument: str) -> str:
        """Runs a worker that must end without a final status, and returns what it says."""
        return run(PYTHON, EXAMPLE / "charge.py", argument, env=self.env, code=TRY_AGAIN)

    def test_a_fault_at_any_step_charges_once(self) -> None:
        def play(step: str, fault: Signals) -> None:
            payment, worker = self.halt(step)
            with worker.struck(fault):
                self.assertEqual(self.finish(payment), f"{payment}: charged\n")
            self.assert_charged_once(payment)
            if fault == SIGSTOP and step in (BEFORE_THE_INTENT, BEFORE_THE_CALL, AFTER_THE_CALL):
                self.assertIn("a newer holder has taken over", worker.news["output"])

        faults = list(itertools.product(self.steps(), (SIGSTOP, SIGKILL)))
        for lag in (timedelta(0), ENDLESS_LAG):
            self.provider.search_lag = lag
            with self.subTest(search_lag=lag):
                self.side_by_side(play, faults)

    def test_faults_of_two_workers_charge_once(self) -> None:
        def play(step: str, fault: Signals, next_step: str, next_fault: Signals) -> None:
            """A frozen first worker goes on while the second is down, and before the third."""
            payment, first = self.halt(step)
            with contextlib.ExitStack() as second_fault:
                with first.struck(fault):
                    second = Worker(self.port, payment, next_step)
                    if second.is_halted:
                        second_fault.enter_context(second.struck(next_fault))
                self.finish(payment)
            self.assert_charged_once(payment)

        self.provider.search_lag = ENDLESS_LAG
        faults = list(itertools.product(self.steps(), (SIGSTOP, SIGKILL)))
        in_turn = itertools.islice(itertools.cycle(faults), FULL_CHARGES)
        self.side_by_side(play, [(*first, *random.choice(faults)) for first in in_turn])

    def test_the_controls_charge_twice(self) -> None:
        def play(control: str, step: str, fault: Signals) -> None:
            payment, worker = self.halt(step, control=control)
            with worker.struck(fault):
                self.finish(payment, control)
            self.assertGreaterEqual(len(self.charges(payment)), 2)

        self.provider.search_lag = ENDLESS_LAG
        faults = [(BEFORE_THE_CALL, SIGSTOP), (AFTER_THE_CALL, SIGKILL)]
        controls = ["fence alone", "token as key"]
        self.side_by_side(play, [(control, *fault) for control in controls for fault in faults])

    def test_a_decline_gets_a_new_key_only_with_a_new_attempt(self) -> None:
        payment, worker = self.halt(BEFORE_THE_CALL, "empty")
        with worker.struck(SIGSTOP):
            for _ in range(2):
                self.assertEqual(self.finish(payment), f"{payment}: declined\n")
            for attempt in (2, 3):
                change = f"card = 'second', attempt = {attempt}"
                self.db.sql(f"UPDATE payment SET {change} WHERE id = '{payment}'")
                self.assertEqual(self.finish(payment), f"{payment}: charged\n")
        self.assertEqual((len(self.charges(payment)), len(self.charges("second"))), (1, 1))

    def test_an_open_intent_is_repeated_as_it_was_stored(self) -> None:
        self.provider.search_lag = ENDLESS_LAG
        payment = self.new_payment("flaky")
        self.assertIn("504", self.leave_open(payment))
        self.db.sql(f"UPDATE payment SET cents = 200, attempt = 2 WHERE id = '{payment}'")
        self.finish("--open")
        self.assert_charged_once(payment)

    def test_a_forgotten_key_is_looked_up_and_never_repeated(self) -> None:
        sent, first = self.halt(AFTER_THE_CALL)
        unsent, second = self.halt(BEFORE_THE_CALL)
        with first.struck(SIGKILL), second.struck(SIGKILL):
            self.let_pass(KEY_RETENTION + HOUR)
        self.assertRegex(self.leave_open("--open"), f"{unsent}: unknown .* reconcile")
        self.assertEqual(self.charges(unsent), [])
        self.assert_charged_once(sent)

    def test_a_forgotten_key_is_not_repeated_while_the_search_lags(self) -> None:
        self.provider.search_lag = ENDLESS_LAG
        payment = self.new_payment("flaky")
        self.leave_open(payment)
        self.let_pass(KEY_RETENTION + HOUR)
        said = self.leave_open(payment)
        self.assertEqual(len(self.charges(payment)), 1)
        self.assertIn("reconcile", said)

    def test_the_search_saves_a_key_that_is_forgotten_too_early(self) -> None:
        self.provider.key_retention = HOUR
        payment = self.new_payment("flaky")
        self.leave_open(payment)
        self.let_pass(2 * HOUR)
        self.finish(payment)
        self.assert_charged_once(payment)

    def test_a_replayed_500_ends_once_the_search_has_the_charge(self) -> None:
        self.provider.search_lag = HOUR
        payment = self.new_payment("broken")
        for _ in range(2):
            self.assertIn("Error 500", self.leave_open(payment))
        self.let_pass(HOUR)
        self.finish(payment)
        self.assert_charged_once(payment)

    def test_a_replayed_500_without_a_charge_is_no_decline(self) -> None:
        payment = self.new_payment("void")
        for _ in range(2):
            self.assertIn("Error 500", self.leave_open(payment))
        self.let_pass(KEY_RETENTION + HOUR)
        self.assertIn("reconcile", self.leave_open(payment))
        self.assertEqual(self.db.sql("SELECT status FROM intent"), "open")

    def test_a_charge_outweighs_a_decline_of_the_same_reference(self) -> None:
        payment, worker = self.halt(BEFORE_THE_CALL)
        with worker.struck(SIGKILL):
            request = json.loads(self.db.sql("SELECT request FROM intent WHERE status = 'open'"))
            # As from a provider that keeps no key of a decline, and tries the card again.
            self.provider.charge(request | {"card": "empty"}, key="")
            self.provider.charge(request, key="")
            self.let_pass(KEY_RETENTION + HOUR)
        self.finish(payment)
        self.assert_charged_once(payment)

    def test_a_decline_is_not_taken_from_a_search_that_lacks_the_later_charge(self) -> None:
        self.provider.search_lag = HOUR
        payment, worker = self.halt(BEFORE_THE_CALL)
        with worker.struck(SIGKILL):
            request = json.loads(self.db.sql("SELECT request FROM intent WHERE status = 'open'"))
            self.provider.charge(request | {"card": "empty"}, key="")
            self.let_pass(HOUR)
            self.provider.charge(request, key=request["reference"])
        self.finish(payment)
        self.assert_charged_once(payment)

    def test_a_pause_that_outlasts_the_key_charges_twice_as_the_page_warns(self) -> None:
        payment, worker = self.halt(BEFORE_THE_CALL)
        with worker.struck(SIGSTOP):
            self.finish(payment)
            self.let_pass(KEY_RETENTION)
        self.assertEqual(len(self.charges(payment)), 2)


class Page(unittest.TestCase):
    def test_the_page_shows_the_code_of_the_example(self) -> None:
        (shown,) = re.findall(r"(?s)```python\n(.*?)```", (TOP / "docs/charge-once.md").read_text())
        self.assertIn(shown, (EXAMPLE / "charge.py").read_text())
