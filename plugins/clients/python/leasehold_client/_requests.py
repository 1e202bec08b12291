"""The requests of Leasehold's HTTP API. Each builds its JSON body, and reads its response.

Nothing is sent here. Responses are checked strictly, because a gateway or a cache may answer in
Leasehold's place, or deliver the response to another request. Trusting such a response could make a
caller believe that it holds a lock.

A *grant* is a lock that the service has given to a client, identified by its resource and its
fencing token. A *problem* is the JSON object with which the service refuses a request. Times are
seconds here, and milliseconds in the fields whose names end in `_ms`.
"""

import binascii
import os
import re
import time
from abc import abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from typing import ClassVar, Literal, NamedTuple
from urllib.parse import quote

from ._clock import Instant, boot, wall
from ._errors import Json, LeaseholdError

PROBLEM_PREFIX = "urn:leasehold:problem:"
# A longer wait for a lock is sent as several requests, called *parts*, of at most this length.
# Proxies cut a request that is silent for 30 s or more.
PART_MAX = 25.0
# This metadata key marks a candidate in a leader election. Candidates wait for a long time by
# design, so the service raises no alert for their waits.
ELECTION_KEY = "leasehold.election"
UPGRADE_FOR_JOBS = (
    "the service cannot run jobs yet: upgrade every node, and wait until "
    "`leasehold cluster status` shows command version 9"
)
# A node stores an id of this length without an allocation.
REQUEST_ID_LENGTH = 23
DIGITS = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
# Both read the system's secure randomness. `getrandom`, which only Linux has, keeps the GIL.
_random_bytes = getattr(os, "getrandom", os.urandom)


class ForeignAnswer(Exception):
    """The answer does not have the shape that Leasehold gives it."""


class MisdirectedAnswer(ForeignAnswer):
    """The answer comes from Leasehold, but belongs to another request."""


class GrantId(NamedTuple):
    resource: str
    token: int


@dataclass(slots=True)
class Validity:
    """A grant is certain to be ours for `duration` seconds from when its request was `sent`."""

    sent: Instant
    duration: float


@dataclass(slots=True)
class Grant:
    id: GrantId
    shared: bool
    ttl: float
    validity: Validity
    #: The number of a semaphore's permit. None for other locks.
    slot: int | None = None


@dataclass(frozen=True)
class Leader:
    """The exclusive holder of a lock. Each new leader has a higher token than the last."""

    client_id: str
    token: int
    metadata: Mapping[str, str]


class Job(NamedTuple):
    """The arguments of `Client.lock` that make the lock a job, whose runs the service remembers."""

    at_least: float = 0
    period: str | None = None
    until_success: bool = False
    alert_after: float | None = None

    def body(self, due_at: float) -> Json:
        date = datetime.fromtimestamp(due_at, UTC).isoformat(timespec="milliseconds")
        body: Json = {"due_at": date, "at_least_ms": round(self.at_least * 1000)}
        if self.period is not None:
            body["period"] = self.period
        if self.until_success:
            body["until_success"] = True
        if self.alert_after:
            body["alert_after_ms"] = round(self.alert_after * 1000)
        return body


@dataclass(slots=True)
class LockOptions:
    """The checked arguments of `Client.lock`, which explains them."""

    resource: str
    ttl: float
    wait: float
    shared: bool
    max_hold: float
    hold_target: float | None
    job: Job | None
    shed_early: bool
    metadata: Mapping[str, str]
    permits: int | None

    @property
    def mode(self) -> str:
        return "shared" if self.shared else "exclusive"


class Request[T]:
    """One kind of request to the service. `T` is the result of a successful one."""

    method: ClassVar[str] = "POST"
    path: ClassVar[str]
    #: Whether the caller has another way if a gateway lacks this route. The transport then raises
    #: NoSuchRoute, instead of counting the server as failed.
    has_fallback: ClassVar[bool] = False
    #: Whether it carries several operations, which can be sent singly if the batch is refused.
    is_batch: ClassVar[bool] = False
    #: Whether it is sent again on a new connection if the pooled one turns out to be closed.
    may_redial: ClassVar[bool] = True

    @property
    def target(self) -> str:
        return self.path

    @property
    def waits(self) -> bool:
        """Whether the service may delay its response until a lock is free."""
        return False

    def body(self) -> Json:
        """The JSON body for an attempt that is sent now. It is empty for a GET."""
        return {}

    @abstractmethod
    def read(self, answer: object, sent: Instant) -> T:
        """Reads the JSON of a 200, or raises ForeignAnswer."""

    def reword(self, problem: Json) -> Json:
        """Rewrites a problem's message so that it names the caller's arguments, not JSON fields."""
        return problem


def new_request_id() -> str:
    """A new id by which the service recognises the retries of one acquire.

    It begins with four base-62 digits of the time, so that consecutive ids lie together in the
    node's sorted map. The rest is random, because a counter would repeat in a forked process.
    """
    now_ms = int(time.time() * 1000)
    letters = bytes([DIGITS[now_ms // unit % 62] for unit in (62**3, 62**2, 62, 1)])
    while len(letters) < REQUEST_ID_LENGTH:
        letters += binascii.b2a_base64(_random_bytes(24)).translate(None, b"+/\n")
    return letters[:REQUEST_ID_LENGTH].decode()


@dataclass
class Acquire(Request[Grant]):
    """Asks for a lock. A repeat with the same `request_id` finds the same grant or queue place."""

    path = "/v1/acquire-lock"

    options: LockOptions
    client_id: str
    #: When the wait for the lock ends, on the clock `boot`. None if the request does not wait.
    wait_ends: float | None
    #: The grants that the caller holds, with which the service detects deadlocks.
    holding: Sequence[GrantId] = ()
    request_id: str = field(default_factory=new_request_id)
    #: When a job's run was due, on the wall clock. Every attempt sends the same time, by which the
    #: service recognises a delayed request for a run that another machine has made meanwhile.
    due_at: float = field(default_factory=wall)
    #: Whether the last `body()` asked for a part of the wait that is not the last. The service then
    #: keeps our place in the queue after it has answered `wait_timeout`.
    keeps_place: bool = False

    @property
    def waits(self) -> bool:
        return self.wait_ends is not None

    def body(self) -> Json:
        body: Json = {
            "resource": self.options.resource,
            "client_id": self.client_id,
            "request_id": self.request_id,
            "ttl_ms": round(self.options.ttl * 1000),
            "mode": self.options.mode,
        }
        if self.options.permits:
            body["permits"] = self.options.permits
        if self.options.job:
            body["job"] = self.options.job.body(self.due_at)
        elif self.options.hold_target:
            body["hold_target_ms"] = round(self.options.hold_target * 1000)
        if self.options.metadata:
            body["metadata"] = self.options.metadata
        if self.holding:
            body["holding"] = [grant._asdict() for grant in self.holding]
        if self.wait_ends is not None:
            left = self.wait_ends - boot()
            self.keeps_place = left > PART_MAX
            body["wait_ms"] = max(1, round(min(left, PART_MAX) * 1000))
            body["keep_place"] = self.keeps_place
            # `shed_early` asks for a refusal if the wait would probably time out. Only the last
            # part has it, because the service would mistake an earlier part for the whole wait.
            if self.options.shed_early and not self.keeps_place:
                body["shed_early"] = True
        return body

    def read(self, answer: object, sent: Instant) -> Grant:
        grant = GrantId(_field(answer, "resource", str), _number(answer, "token", least=1))
        ttl = _number(answer, "ttl_ms", least=1) / 1000
        validity = _validity(answer, sent)
        granted = (grant.resource, _field(answer, "client_id", str), _field(answer, "mode", str))
        if granted != (self.options.resource, self.client_id, self.options.mode):
            raise MisdirectedAnswer
        return Grant(grant, self.options.shared, ttl, validity, self._slot(answer))

    def reword(self, problem: Json) -> Json:
        """Explains a refused TTL in seconds, and what to do if the service has no jobs yet."""
        if problem.get("field") == "job":
            return problem | {"detail": UPGRADE_FOR_JOBS}
        bounds = re.fullmatch("([0-9]{1,20}) to ([0-9]{1,20})", str(problem.get("allowed")))
        if problem.get("field") != "ttl_ms" or not bounds:
            return problem
        least, most = (int(ms) / 1000 for ms in bounds.groups())
        allowed = f"the service allows a TTL of {least:.10g} to {most:.10g} s"
        return problem | {"detail": f"ttl is {self.options.ttl:.10g} s, but {allowed}"}

    def _slot(self, answer: object) -> int | None:
        """The slot of a semaphore's permit, or None for other locks.

        A grant without a valid slot is refused. It would be a plain shared lock, which does not
        limit the number of holders.
        """
        if self.options.permits is None:
            return None
        slot = _number(answer, "slot")
        if slot >= self.options.permits:
            raise ForeignAnswer
        return slot


@dataclass
class ReadLeader(Request[Leader | None]):
    """Reads who holds a lock exclusively."""

    method = "GET"
    path = "/v1/lock"

    resource: str

    @property
    def target(self) -> str:
        return f"{self.path}?resource={quote(self.resource, safe='')}"

    def read(self, answer: object, sent: Instant) -> Leader | None:
        if _field(answer, "resource", str) != self.resource:
            raise MisdirectedAnswer
        for holder in _field(answer, "holders", list):
            if _field(holder, "mode", str) == "exclusive":
                return _leader(holder)
        return None


def _leader(holder: Json) -> Leader:
    pairs = _field(holder, "metadata", dict) if "metadata" in holder else {}
    metadata = {key: _field(pairs, key, str) for key in pairs if key != ELECTION_KEY}
    return Leader(_field(holder, "client_id", str), _number(holder, "token", least=1), metadata)


@dataclass
class Withdraw(Request[None]):
    """Undoes an acquire whose outcome is unknown, whether it is waiting, granted or yet to come."""

    path = "/v1/withdraw"
    has_fallback = True

    client_id: str
    request_id: str
    resource: str

    def body(self) -> Json:
        return asdict(self)

    def read(self, answer: object, sent: Instant) -> None:
        if _field(answer, "request_id", str) != self.request_id:
            raise MisdirectedAnswer
        # A gateway's own response may have a request id too, or mirror the request. Only
        # Leasehold's has the field `was`.
        _field(answer, "was", str)


@dataclass
class CancelWait(Request[bool]):
    """Takes an acquire out of its lock's queue. The result says whether it was waiting there."""

    path = "/v1/cancel-wait"

    client_id: str
    request_id: str

    def body(self) -> Json:
        return {"client_id": self.client_id, "request_id": self.request_id}

    def read(self, answer: object, sent: Instant) -> bool:
        return _field(answer, "cancelled", bool)


@dataclass
class Release(Request[bool]):
    """Releases a grant. The result is False if it had been released before."""

    path = "/v1/release-lock"

    grant: GrantId
    #: How the run of a job has ended. None for other grants, because a node of 0.8.0 refuses it.
    outcome: Literal["succeeded", "failed"] | None = None
    #: If False, the run no longer blocks others for the rest of its `at_least`.
    keeps_at_least: bool = True

    def body(self) -> Json:
        body = self.grant._asdict()
        if self.outcome:
            body["outcome"] = self.outcome
        if not self.keeps_at_least:
            body["at_least_ms"] = 0
        return body

    def read(self, answer: object, sent: Instant) -> bool:
        return _field(answer, "released", bool)


@dataclass
class Renew(Request[Validity]):
    path = "/v1/renew-lock"

    grant: GrantId

    def body(self) -> Json:
        return self.grant._asdict()

    def read(self, answer: object, sent: Instant) -> Validity:
        # The response to an acquire has a validity too. If a faulty proxy delivered that here, the
        # lock would count as renewed although it is not.
        if isinstance(answer, dict) and answer.get("token") not in (None, self.grant.token):
            raise MisdirectedAnswer
        return _validity(answer, sent)


#: The result of one renewal in a `Batch`.
Outcome = Validity | LeaseholdError


@dataclass
class Batch(Request[list[Outcome]]):
    """Renews several grants in one request, with an outcome for each."""

    path = "/v1/batch"
    is_batch = True

    grants: Sequence[GrantId]

    def body(self) -> Json:
        return {"operations": [{"op": "renew", **grant._asdict()} for grant in self.grants]}

    def read(self, answer: object, sent: Instant) -> list[Outcome]:
        return [_outcome(result, sent) for result in read_results(answer, len(self.grants))]


def read_results(answer: object, count: int) -> list[Json]:
    """Returns the results of a batch, after checking their number and that each has a status."""
    results = _field(answer, "results", list)
    if len(results) != count:
        raise ForeignAnswer
    for result in results:
        _number(result, "status")
    return results


def _outcome(result: Json, sent: Instant) -> Outcome:
    status = result["status"]
    if status != 200:
        problem = read_problem(_field(result, "problem", dict), status)
        return LeaseholdError(problem["detail"], problem)
    return _validity(_field(result, "renewed", dict), sent)


def read_problem(answer: object, status: int) -> Json:
    """Returns the problem with its `status` and a `detail`, or raises ForeignAnswer."""
    if not isinstance(answer, dict) or not _field(answer, "type", str).startswith(PROBLEM_PREFIX):
        raise ForeignAnswer
    if "retry_after_ms" in answer:
        _number(answer, "retry_after_ms")
    return {"detail": _field(answer, "code", str), **answer, "status": status}


def make_problem(status: int, code: str, detail: str, **more: object) -> Json:
    """Builds a problem like the service's, for a refusal that the client decides itself."""
    return {"type": PROBLEM_PREFIX + code, "status": status, "code": code, "detail": detail, **more}


def _validity(answer: object, sent: Instant) -> Validity:
    return Validity(sent, _number(answer, "valid_for_ms") / 1000)


def _number(answer: object, name: str, least: int = 0) -> int:
    number = _field(answer, name, int)
    if not least <= number < 2**64:
        raise ForeignAnswer
    return number


def _field[T](answer: object, name: str, kind: type[T]) -> T:
    value = answer.get(name) if isinstance(answer, dict) else None
    # `isinstance` would accept True as an int, and so as a token.
    if type(value) is not kind:
        raise ForeignAnswer
    return value
