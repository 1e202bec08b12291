"""Charges each payment once, however often it is run: charge.py PAYMENT... or charge.py --open

docs/charge-once.md explains it. The PG* variables name the database.
"""

# A lock alone cannot prevent a second charge, because a worker may die or pause around its call to
# the payment provider. So the worker first commits an *intent*: the exact request, with a random
# idempotency key. Every later holder of the payment's lock finds that intent and sends the same
# key, and the provider charges only once for a key. An intent is *open* until its result is stored.

import argparse
import contextlib
import json
import sys
import uuid
from collections.abc import Iterator
from datetime import timedelta
from typing import NamedTuple

import provider
import psycopg
from leasehold_client import Client, Guard, LockLost, NotAcquired, Unavailable, is_stale_token

TTL_S = 10
# The wait is longer than the TTL, so that it outlasts the lock of a worker that has died.
WAIT_S = 60
# How long the provider remembers an idempotency key. After that, a repeated request is a new
# charge. Fit this to your provider: PayPal's Orders API keeps a key for 6 hours, and Stripe for 24.
KEY_RETENTION = timedelta(hours=6)
# We repeat a request for only half of that time. The other half is a margin, in case the worker
# pauses between checking an intent's age and calling the provider.
REPEAT_FOR = KEY_RETENTION / 2
# The exit code (EX_TEMPFAIL) if any payment has no final status.
TRY_AGAIN = 75
# Temporary errors. After one, the payment's status is unknown, and a later run finds it out.
PASSING_ERRORS = (
    LockLost,
    NotAcquired,
    Unavailable,
    provider.OutcomeUnknown,
    psycopg.OperationalError,
    psycopg.errors.IdleInTransactionSessionTimeout,
)

# Finds the intent to continue with. A payment gets a new intent, and so a new key, only if its
# earlier intents were declined and the application has raised `attempt` since.
CURRENT_INTENT = """
    SELECT key, request, status, clock_timestamp() - created_at FROM intent
    WHERE payment = %s AND (status <> 'declined' OR attempt = %s)
"""
NEW_INTENT = "INSERT INTO intent (key, payment, attempt, request) VALUES (%s, %s, %s, %s)"
CLOSE_INTENT = "UPDATE intent SET status = %s, charge_id = %s WHERE key = %s"
OPEN_INTENTS = "SELECT payment FROM intent WHERE status = 'open' ORDER BY created_at"
LIMIT_IDLE = "SELECT set_config('idle_in_transaction_session_timeout', %s, true)"


class UnknownPayment(LookupError):
    """The table `payment` has no row with this id."""


class Intent(NamedTuple):
    """A stored request for the provider. `is_new` means that this worker has just stored it."""

    key: str
    request: str
    status: str
    age: timedelta
    is_new: bool = False


def charge(locks: Client, db: psycopg.Connection, payment: str) -> str:
    """Returns "charged" or "declined". After any error it is safe to call it again."""
    with locks.lock(f"payment/{payment}", ttl=TTL_S, wait=WAIT_S) as guard:
        with fenced(db, guard):
            intent = find_or_store_intent(db, payment)
        if intent.status != "open":
            return intent.status
        # The lock may be lost by now. That is harmless, since every holder sends the same key.
        result = ask_provider(intent)
        with fenced(db, guard):
            db.execute(CLOSE_INTENT, (result.status, result.id, intent.key))
        return result.status


@contextlib.contextmanager
def fenced(db: psycopg.Connection, guard: Guard) -> Iterator[None]:
    """A transaction that fails if a newer holder of the lock has shown its token to the database.

    The token is checked before any read. From then on, no earlier holder can change what we read.
    """
    if db.info.transaction_status is psycopg.pq.TransactionStatus.INTRANS:
        raise RuntimeError("an enclosing transaction would commit the intent only after the charge")
    with db.transaction():
        # If this worker freezes inside the transaction, PostgreSQL ends it after the lock's TTL.
        # Otherwise its row locks would block the next worker indefinitely.
        db.execute(LIMIT_IDLE, (f"{TTL_S}s",))
        db.execute("SELECT leasehold.guard(%s, %s)", (guard.resource, guard.token))
        yield


def find_or_store_intent(db: psycopg.Connection, payment: str) -> Intent:
    due = db.execute("SELECT card, cents, attempt FROM payment WHERE id = %s", [payment]).fetchone()
    if due is None:
        raise UnknownPayment(f"there is no payment {payment!r}")
    card, cents, attempt = due
    if stored := db.execute(CURRENT_INTENT, (payment, attempt)).fetchone():
        return Intent(*stored)
    key = str(uuid.uuid4())
    request = json.dumps({"card": card, "cents": cents, "reference": key})
    db.execute(NEW_INTENT, (key, payment, attempt, request))
    return Intent(key, request, "open", timedelta(0), is_new=True)


def ask_provider(intent: Intent) -> provider.Result:
    """Gets the intent's result, from a search for an earlier try or by sending the request."""
    # For an older intent we search first. A provider may have charged the card and answered 500,
    # and would replay that 500 to every repeat for as long as it keeps the key.
    if not intent.is_new and (result := search(intent)):
        return result
    # A search can lag, so finding nothing does not prove that there is no charge. Only the
    # idempotency key makes a repeat safe, and the provider forgets old keys.
    if intent.age >= REPEAT_FOR:
        raise provider.OutcomeUnknown(f"the intent {intent.key} is too old to repeat: reconcile it")
    return provider.charge(intent.request, idempotency_key=intent.key)


def search(intent: Intent) -> provider.Result | None:
    """Looks for the intent's result at the provider. Returns None if there is none to trust.

    A failed search is ignored while the request can still be repeated safely.
    """
    try:
        result = provider.find(reference=intent.key)
    except provider.OutcomeUnknown:
        if intent.age >= REPEAT_FOR:
            raise
        return None
    # We distrust a decline while the provider remembers the key, because a later try with that key
    # may have charged the card, and may not appear in the search yet.
    may_be_outdated = result and result.status == "declined" and intent.age < KEY_RETENTION
    return None if may_be_outdated else result


def try_charge(locks: Client, payment: str) -> bool:
    """Prints the payment's status, and returns whether that is final."""
    try:
        with psycopg.connect(autocommit=True) as db:
            print(f"{payment}: {charge(locks, db, payment)}")
        return True
    except UnknownPayment as error:
        print(f"{payment}: not charged ({error})")
    except PASSING_ERRORS as error:
        print(f"{payment}: unknown ({error})")
    except psycopg.Error as error:
        if not is_stale_token(error):
            raise
        print(f"{payment}: unknown (a newer holder has taken over)")
    return False


def open_payments() -> list[str]:
    with psycopg.connect() as db:
        return [payment for (payment,) in db.execute(OPEN_INTENTS)]


def main(words: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    which = parser.add_mutually_exclusive_group(required=True)
    which.add_argument("payments", nargs="*", default=[], metavar="PAYMENT")
    which.add_argument("--open", action="store_true", help="finish the intents without a result")
    arguments = parser.parse_args(words)
    payments = open_payments() if arguments.open else arguments.payments
    with Client() as locks:
        are_final = [try_charge(locks, payment) for payment in payments]
    return 0 if all(are_final) else TRY_AGAIN


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
