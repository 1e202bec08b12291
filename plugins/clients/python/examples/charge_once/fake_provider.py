"""A payment provider in memory: fake_provider.py [PORT]

POST /charges charges a card, and replays the answer for as long as it keeps the Idempotency-Key.
GET /charges lists the charges and declines. GET /charges?reference= searches them, and can lag.

The start of a card's name decides what happens:

    empty    It is declined.
    flaky    It is charged, but the first answer is lost in a 504.
    broken   It is charged, and the answer is a 500, which is replayed like any other.
    void     It is not charged, and the answer is such a 500 too.
"""

import json
import sys
import threading
import time
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple
from urllib.parse import parse_qs, urlsplit

Json = dict[str, Any]
Answer = tuple[int, Json]

# How long an idempotency key is remembered, as in PayPal's Orders API.
KEY_RETENTION = timedelta(hours=6)
INTERNAL_ERROR: Answer = (500, {"error": "internal error"})


class KeptKey(NamedTuple):
    """The first request with an idempotency key, and the answer to replay for its repeats."""

    request: Json
    answer: Answer
    since: timedelta


class FakeProvider(ThreadingHTTPServer):
    # The default of 5 would drop the connections of workers that start together.
    request_queue_size = 128

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.charges: list[Json] = []
        self.key_retention = KEY_RETENTION
        # A charge appears in searches only once it is this old.
        self.search_lag = timedelta(0)
        # Tests add to this to move the provider's clock ahead, instead of waiting for hours.
        self.skipped_time = timedelta(0)
        self._keys: dict[str, KeptKey] = {}
        self._made_at: dict[str, timedelta] = {}
        self._mutex = threading.Lock()

    def charge(self, request: Json, key: str) -> Answer:
        with self._mutex:
            kept = self._keys.get(key)
            if kept and self._now() - kept.since < self.key_retention:
                if request != kept.request:
                    return 422, {"error": "the key was used for another request"}
                return kept.answer
            answer = self._try_card(request)
            if key:
                self._keys[key] = KeptKey(request, answer, self._now())
        if request["card"].startswith("flaky"):
            return 504, {"error": "timed out"}
        return answer

    def search(self, reference: str) -> list[Json]:
        with self._mutex:
            indexed_until = self._now() - self.search_lag
            matches = [charge for charge in self.charges if charge["reference"] == reference]
            return [charge for charge in matches if self._made_at[charge["id"]] <= indexed_until]

    def _try_card(self, request: Json) -> Answer:
        card = request["card"]
        if card.startswith("void"):
            return INTERNAL_ERROR
        status = "declined" if card.startswith("empty") else "charged"
        charge = request | {"id": f"ch_{len(self.charges) + 1}", "status": status}
        self.charges.append(charge)
        self._made_at[charge["id"]] = self._now()
        if card.startswith("broken"):
            return INTERNAL_ERROR
        return 200, charge

    def _now(self) -> timedelta:
        return timedelta(seconds=time.monotonic()) + self.skipped_time


class Handler(BaseHTTPRequestHandler):
    server: FakeProvider

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self._answer(*self.server.charge(request, self.headers.get("Idempotency-Key", "")))

    def do_GET(self) -> None:
        if references := parse_qs(urlsplit(self.path).query).get("reference"):
            self._answer(200, self.server.search(references[0]))
        else:
            self._answer(200, self.server.charges)

    def log_message(self, format: str, *args: object) -> None:
        """Logs nothing, because the provider shares its terminal with charge.py."""

    def _answer(self, status: int, body: object) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode() + b"\n")


if __name__ == "__main__":
    FakeProvider(int(sys.argv[1]) if sys.argv[1:] else 8090).serve_forever()
