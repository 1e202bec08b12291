"""The two calls that charge.py makes to the payment provider: a charge, and a search for one.

They are written for fake_provider.py at PROVIDER_URL. Replace them with your provider's calls.
"""

import json
import os
from http.client import HTTPException
from typing import Any, NamedTuple
from urllib.parse import quote
from urllib.request import Request, urlopen

URL = os.environ.get("PROVIDER_URL", "http://127.0.0.1:8090")
# The payment's lock is renewed in the background, so this timeout may be longer than its TTL.
TIMEOUT_S = 30


class OutcomeUnknown(Exception):
    """The card may have been charged. This must never be taken for a decline."""


class Result(NamedTuple):
    id: str
    status: str


def charge(request: str, idempotency_key: str) -> Result:
    headers = {"Content-Type": "application/json", "Idempotency-Key": idempotency_key}
    return _result(_send(Request(f"{URL}/charges", request.encode(), headers)))


def find(reference: str) -> Result | None:
    """Searches for the charge with this reference.

    Returns None if the search has found nothing yet, and raises OutcomeUnknown if it fails.
    """
    found = _send(Request(f"{URL}/charges?reference={quote(reference)}"))
    if not found:
        return None
    # After a decline, the application may charge again with a new idempotency key. So we report a
    # decline only if no other try with this reference may have charged the card.
    not_declined = [charge for charge in found if charge.get("status") != "declined"]
    return _result(not_declined[0] if not_declined else found[0])


def _send(request: Request) -> Any:
    try:
        with urlopen(request, timeout=TIMEOUT_S) as answer:
            return json.load(answer)
    except (OSError, HTTPException, ValueError) as error:
        raise OutcomeUnknown(f"the provider has failed: {error}") from error


def _result(answer: dict[str, str]) -> Result:
    if answer.get("status") not in ("charged", "declined"):
        raise OutcomeUnknown(f"the provider's answer is not final: {answer}")
    return Result(answer["id"], answer["status"])
