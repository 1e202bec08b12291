"""The client's exceptions, and how the service's refusals map to them.

The service refuses a request with a *problem*: a JSON object with a `status`, a `code`, a `detail`
and sometimes a `reason`. A wrong argument raises ValueError, whether the client or the service
finds it. Other failures are subclasses of `LeaseholdError`.
"""

from typing import Any

Json = dict[str, Any]

# The codes which say that the acquire has not got the lock because it is taken.
NOT_FREE = ("held", "wait_timeout")
# The codes which say that a grant is over. `not_found` is not among them, because a renewal or a
# release gets that code only at a wrong route, and the lock may still be held.
ENDED = ("grant_ended", "lease_ended", "not_holder")
# The reasons which say that a policy, a program that the service runs on each acquire, has failed
# on this request. We do not retry, because the service blocks a caller whose requests keep making a
# policy fail. `held_back` says that it has done so.
POLICY_FAILED = ("trap", "cpu", "memory", "stack", "bad_value", "held_back")


class LeaseholdError(Exception):
    """The base class of the client's errors.

    If the service has refused the request, `problem` is its JSON response, `code` the error code in
    it, and `retry_after` the pause that it advises, in seconds. Otherwise they are empty.
    """

    def __init__(self, message: str, problem: Json | None = None) -> None:
        super().__init__(message)
        self.problem: Json = problem or {}
        self.code: str | None = self.problem.get("code")
        self.retry_after: float = self.problem.get("retry_after_ms", 0) / 1000


class NotAcquired(LeaseholdError):
    """The lock is held, the wait has timed out or would deadlock, or the request was shed.

    The service *sheds* a request, which means refusing it for now, when it is overloaded or a
    policy says so.
    """

    @property
    def holders(self) -> list[str]:
        """The client ids of the first holders."""
        return [holder["client_id"] for holder in self.problem.get("holders", [])]


class Reentered(NotAcquired):
    """A `Lock` is entered inside its own block."""


class Denied(LeaseholdError):
    """A policy or the caller's role forbids the request, or the credential is not accepted."""


class Unavailable(LeaseholdError):
    """No server could serve the call in time, or the client is shut down."""

    #: Whether all of the client's attempts so far have failed in ways that point to a wrong
    #: setting, such as a bad certificate. Loops that would wait out an outage give up then.
    _is_misconfigured = False


class LockLost(LeaseholdError):
    """The lock is lost, and somebody else may hold it. The work under it may be half done."""


def is_definite(error: Exception) -> bool:
    """Whether the error is final, so that a retry of the request would get the same error."""
    if isinstance(error, Unavailable):
        return error.code in ENDED or error.problem.get("reason") in POLICY_FAILED
    return not (isinstance(error, NotAcquired) and error.code == "shed")


def refusal(problem: Json) -> Exception:
    """The error for a problem that the service has answered with."""
    status = problem["status"]
    detail = problem["detail"]
    if status in (401, 403):
        return Denied(detail, problem)
    # A cluster that has no jobs yet answers 409. A caller would take NotAcquired for a held lock,
    # and skip its job without a word.
    if status in (400, 413, 422) or problem.get("field") == "job":
        return ValueError(detail)
    if status in (409, 410, 429):
        return NotAcquired(detail, problem)
    return Unavailable(detail, problem)
