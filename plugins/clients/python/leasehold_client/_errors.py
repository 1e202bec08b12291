"""The four ways in which a lock fails. A wrong argument is a ValueError."""

from typing import Any

Json = dict[str, Any]

NOT_FREE = ("held", "wait_timeout")
# `not_found` ends no grant, because a renewal or a release gets it only at a wrong route.
ENDED = ("grant_ended", "lease_ended", "not_holder")
# A policy has failed on this very request. Repeats would get the caller held back.
POLICY_FAILED = ("trap", "cpu", "memory", "stack", "bad_value", "held_back")


class LeaseholdError(Exception):
    """`code` is the service's, if it has answered, and `problem` its whole answer."""

    def __init__(self, message: str, problem: Json | None = None) -> None:
        super().__init__(message)
        self.problem: Json = problem or {}
        self.code: str | None = self.problem.get("code")
        self.retry_after: float = self.problem.get("retry_after_ms", 0) / 1000


class NotAcquired(LeaseholdError):
    """The lock is held, the wait is over or would never end, or the service shed the request."""

    @property
    def holders(self) -> list[str]:
        """The client ids of the first holders."""
        return [holder["client_id"] for holder in self.problem.get("holders", [])]


class Reentered(NotAcquired):
    """A `Lock` is entered inside its own block."""


class Denied(LeaseholdError):
    """A policy, a role or a missing credential refuses it. A retry does not help."""


class Unavailable(LeaseholdError):
    """No server could serve the call in time, or the client is shut down."""

    #: Whether the client has met nothing but lasting failures, such as a bad certificate.
    _is_misconfigured = False


class LockLost(LeaseholdError):
    """The lock may be somebody else's. Work under it may be half done."""


def is_definite(error: Exception) -> bool:
    """Whether it is Leasehold's last word on a request, so that a repeat would be in vain."""
    if isinstance(error, Unavailable):
        return error.code in ENDED or error.problem.get("reason") in POLICY_FAILED
    return not (isinstance(error, NotAcquired) and error.code == "shed")


def refusal(problem: Json) -> Exception:
    """The error for a problem that the service has answered with."""
    status = problem["status"]
    detail = problem["detail"]
    if status in (401, 403):
        return Denied(detail, problem)
    if status in (409, 410, 429):
        return NotAcquired(detail, problem)
    if status in (400, 413, 422):
        return ValueError(detail)
    return Unavailable(detail, problem)
