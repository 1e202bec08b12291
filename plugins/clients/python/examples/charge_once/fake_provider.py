"""A payment provider in memory: fake_provider.py [PORT]

POST /charges charges a card, once for each Idempotency-Key. A card whose name starts with "empty"
is declined. One that starts with "flaky" is charged, but the first answer is an error.
GET /charges[?reference=] lists the charges and declines. DELETE /keys forgets all keys.
"""

import json
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

Json = dict[str, Any]


class FakeProvider(ThreadingHTTPServer):
    # The default of 5 would drop the connections of workers that start together.
    request_queue_size = 128

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.charges: list[Json] = []
        self.by_key: dict[str, Json] = {}
        self._mutex = threading.Lock()

    def charge(self, request: Json, key: str) -> tuple[int, Json]:
        with self._mutex:
            if earlier := self.by_key.get(key):
                if not request.items() <= earlier.items():
                    return 422, {"error": "the key was used for another request"}
                return 200, earlier
            status = "declined" if request["card"].startswith("empty") else "charged"
            charge = request | {"id": f"ch_{len(self.charges) + 1}", "status": status}
            self.charges.append(charge)
            if key:
                self.by_key[key] = charge
        if request["card"].startswith("flaky"):
            return 504, {"error": "timed out"}
        return 200, charge


class Handler(BaseHTTPRequestHandler):
    server: FakeProvider

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self._answer(*self.server.charge(request, self.headers.get("Idempotency-Key", "")))

    def do_GET(self) -> None:
        charges = self.server.charges
        if references := parse_qs(urlsplit(self.path).query).get("reference"):
            charges = [charge for charge in charges if charge["reference"] in references]
        self._answer(200, charges)

    def do_DELETE(self) -> None:
        self.server.by_key.clear()
        self._answer(200, {})

    def log_message(self, format: str, *args: object) -> None:
        """It shares its terminal with the worker, and so stays quiet."""

    def _answer(self, status: int, body: object) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode() + b"\n")


if __name__ == "__main__":
    FakeProvider(int(sys.argv[1]) if sys.argv[1:] else 8090).serve_forever()
