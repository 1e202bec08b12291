"""Requires a ticket, sheds on a long queue and caps the TTL.

This is a Leasehold policy: the server calls `evaluate` for each request for a lock.
To shed a request is to tell its client to retry later.
"""

from leasehold import (
    Facts,
    Int,
    Load,
    Policy,
    Request,
    Settings,
    Verdict,
    adjust,
    allow,
    deny,
    shed,
)

MAX_TTL = Int("max_ttl_ms", "The longest TTL.", min=1, default=30_000)
MAX_DEPTH = Int("max_queue_depth", "Shed once this many wait.", default=100)


def evaluate(request: Request, load: Load, facts: Facts, settings: Settings) -> Verdict:
    if request.is_renewal:
        return allow()
    if not request.metadata.get("ticket"):
        return deny("missing_ticket", "add a ticket to the metadata")
    if load.queue_depth >= settings[MAX_DEPTH]:
        return shed(1_000, "the queue is full")
    # This is an upper limit: a shorter TTL stays, and renewals cannot exceed it.
    return adjust(ttl_ms=settings[MAX_TTL])


POLICY = Policy(
    name="example-python",
    version="0.1.0",
    summary="Requires a ticket, sheds on a long queue and caps the TTL",
    settings=[MAX_TTL, MAX_DEPTH],
    # The optional inputs to read from `facts`: "holding", "previous" or "held".
    needs=[],
    evaluate=evaluate,
)
