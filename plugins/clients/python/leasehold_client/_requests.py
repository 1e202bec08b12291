"""The requests of the HTTP API. Each knows its body, and checks its answer."""

import base64
import math
import os
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from datetime import datetime
from typing import ClassVar, Generic, Literal, NamedTuple, TypeVar
from urllib.parse import quote

from ._clock import Instant, boot
from ._errors import Json, LeaseholdError

T = TypeVar("T")
Operation = Literal["renew", "release"]

PROBLEM_PREFIX = "urn:leasehold:problem:"
# Proxies cut a request that is silent for 30 s or more.
PART_MAX = 25.0
# By this key in the metadata the service knows a standby, and raises no alert for its wait.
ELECTION_KEY = "leasehold.election"
# The TTL covers `at_least`, and leaves time for the release.
AT_LEAST_MARGIN = 1.04
# A node stores an id of this length without an allocation.
REQUEST_ID_LENGTH = 23
DIGITS = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"


class ForeignAnswer(Exception):
    """The answer does not have the shape that Leasehold gives it."""


class MisdirectedAnswer(ForeignAnswer):
    """The answer is that to another request."""


class GrantId(NamedTuple):
    resource: str
    token: int


@dataclass(frozen=True)
class Validity:
    """A grant is ours for `duration` seconds from `sent`."""

    sent: Instant
    duration: float


@dataclass(frozen=True)
class Grant:
    id: GrantId
    shared: bool
    ttl: float
    validity: Validity
    slot: int | None = None


@dataclass(frozen=True)
class Leader:
    """The exclusive holder of a lock. Its token is its term."""

    client_id: str
    token: int
    metadata: Mapping[str, str]


@dataclass(frozen=True)
class LockOptions:
    resource: str
    ttl: float
    wait: float
    shared: bool
    max_hold: float
    at_least: float
    shed_early: bool
    metadata: Mapping[str, str]
    permits: int | None

    @property
    def mode(self) -> str:
        return "shared" if self.shared else "exclusive"


class Request(ABC, Generic[T]):
    method: ClassVar[str] = "POST"
    path: ClassVar[str]
    #: Whether the caller can do without the route, so that its absence is no server's failure.
    has_fallback: ClassVar[bool] = False
    #: Whether its operations can go alone if a gateway or an older node refuses it.
    is_batch: ClassVar[bool] = False
    #: Whether it is sent again at once if an idle connection turns out to be closed.
    may_redial: ClassVar[bool] = True

    @property
    def target(self) -> str:
        return self.path

    @property
    def waits(self) -> bool:
        return False

    def body(self) -> Json:
        """The body of an attempt that is sent now. A read has none."""
        return {}

    @abstractmethod
    def read(self, answer: object, sent: Instant) -> T:
        """Reads the JSON of a 200, or raises ForeignAnswer."""

    def reword(self, problem: Json) -> Json:
        """Puts a refusal into the terms of the caller's arguments."""
        return problem


def new_request_id() -> str:
    """Begins with the time, so that consecutive ids lie together in the node's sorted map."""
    now_ms = int(time.time() * 1000)
    letters = bytes([DIGITS[now_ms // unit % 62] for unit in (62**3, 62**2, 62, 1)])
    while len(letters) < REQUEST_ID_LENGTH:
        letters += base64.b64encode(os.urandom(24)).translate(None, b"+/")
    return letters[:REQUEST_ID_LENGTH].decode()


@dataclass
class Acquire(Request[Grant]):
    path = "/v1/acquire-lock"

    options: LockOptions
    client_id: str
    #: It is None for a request that does not join the queue.
    wait_ends: float | None
    holding: Sequence[GrantId] = ()
    request_id: str = field(default_factory=new_request_id)
    #: Whether the last body asked only for a part of the wait.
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
        if self.options.metadata:
            body["metadata"] = self.options.metadata
        if self.holding:
            body["holding"] = [grant._asdict() for grant in self.holding]
        if self.wait_ends is not None:
            left = self.wait_ends - boot()
            self.keeps_place = left > PART_MAX
            body["wait_ms"] = max(1, round(min(left, PART_MAX) * 1000))
            body["keep_place"] = self.keeps_place
            # The service would take a part for the whole wait.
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
        bounds = re.fullmatch("([0-9]{1,20}) to ([0-9]{1,20})", str(problem.get("allowed")))
        if problem.get("field") != "ttl_ms" or not bounds:
            return problem
        least, most = (int(ms) / 1000 for ms in bounds.groups())
        ttl = self.options.ttl
        at_least = self.options.at_least
        given = f"ttl is {ttl:.10g} s"
        if ttl == at_least * AT_LEAST_MARGIN:
            given = f"at_least is {at_least:.10g} s, which needs a TTL of {ttl:.10g} s"
        allowed = f"the service allows a TTL of {least:.10g} to {most:.10g} s"
        return problem | {"detail": f"{given}, but {allowed}"}

    def _slot(self, answer: object) -> int | None:
        """A permit without a slot would be a shared lock without a limit."""
        if self.options.permits is None:
            return None
        slot = _number(answer, "slot")
        if slot >= self.options.permits:
            raise ForeignAnswer
        return slot


@dataclass
class ReadLeader(Request[Leader | None]):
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
class ReadGap(Request[float]):
    """The seconds between a grant and the one before it, by the service's clock.

    It is infinite for the first grant, and 0 if somebody else has had the lock since.
    """

    method = "GET"
    path = "/v1/grants"

    grant: GrantId

    @property
    def target(self) -> str:
        return f"{self.path}?resource={quote(self.grant.resource, safe='')}&limit=2"

    def read(self, answer: object, sent: Instant) -> float:
        newest_first = _field(answer, "items", list)
        if any(_field(item, "resource", str) != self.grant.resource for item in newest_first):
            raise MisdirectedAnswer
        times = [_time(item, "granted_at") for item in newest_first]
        if not newest_first or _number(newest_first[0], "token") != self.grant.token:
            return 0
        return times[0] - times[1] if len(times) > 1 else math.inf


@dataclass
class Withdraw(Request[None]):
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
        # A gateway's own answer may have a request id too, or mirror the request.
        _field(answer, "was", str)


@dataclass
class CancelWait(Request[bool]):
    path = "/v1/cancel-wait"

    client_id: str
    request_id: str

    def body(self) -> Json:
        return {"client_id": self.client_id, "request_id": self.request_id}

    def read(self, answer: object, sent: Instant) -> bool:
        return _field(answer, "cancelled", bool)


@dataclass
class Release(Request[bool]):
    path = "/v1/release-lock"

    grant: GrantId

    def body(self) -> Json:
        return self.grant._asdict()

    def read(self, answer: object, sent: Instant) -> bool:
        return _field(answer, "released", bool)


@dataclass
class Renew(Request[Validity]):
    path = "/v1/renew-lock"

    grant: GrantId

    def body(self) -> Json:
        return self.grant._asdict()

    def read(self, answer: object, sent: Instant) -> Validity:
        # The answer to an acquire has a validity too, and must not pass for a renewal.
        if isinstance(answer, dict) and answer.get("token") not in (None, self.grant.token):
            raise MisdirectedAnswer
        return _validity(answer, sent)


#: A renewal gives a validity, a release says whether it has freed the lock, and either may fail.
Outcome = Validity | bool | LeaseholdError


@dataclass
class Batch(Request[list[Outcome]]):
    path = "/v1/batch"
    is_batch = True

    operations: Sequence[tuple[Operation, GrantId]]

    def body(self) -> Json:
        return {"operations": [{"op": op, **grant._asdict()} for op, grant in self.operations]}

    def read(self, answer: object, sent: Instant) -> list[Outcome]:
        results = read_results(answer, len(self.operations))
        pairs = zip(self.operations, results, strict=True)
        return [_outcome(operation, result, sent) for (operation, _), result in pairs]


def read_results(answer: object, count: int) -> list[Json]:
    """The results of a batch, each with its status."""
    results = _field(answer, "results", list)
    if len(results) != count:
        raise ForeignAnswer
    for result in results:
        _number(result, "status")
    return results


def _outcome(operation: Operation, result: Json, sent: Instant) -> Outcome:
    status = result["status"]
    if status != 200:
        problem = read_problem(_field(result, "problem", dict), status)
        return LeaseholdError(problem["detail"], problem)
    if operation == "renew":
        return _validity(_field(result, "renewed", dict), sent)
    return _field(_field(result, "released", dict), "released", bool)


def read_problem(answer: object, status: int) -> Json:
    if not isinstance(answer, dict) or not _field(answer, "type", str).startswith(PROBLEM_PREFIX):
        raise ForeignAnswer
    if "retry_after_ms" in answer:
        _number(answer, "retry_after_ms")
    return {"detail": _field(answer, "code", str), **answer, "status": status}


def make_problem(status: int, code: str, detail: str, **more: object) -> Json:
    """A problem in the service's shape, for a refusal that needs no request."""
    return {"type": PROBLEM_PREFIX + code, "status": status, "code": code, "detail": detail, **more}


def _validity(answer: object, sent: Instant) -> Validity:
    return Validity(sent, _number(answer, "valid_for_ms") / 1000)


def _time(answer: object, name: str) -> float:
    # Python 3.10 does not read the Z.
    text = _field(answer, name, str).removesuffix("Z") + "+00:00"
    try:
        return datetime.fromisoformat(text).timestamp()
    except ValueError:
        raise ForeignAnswer from None


def _number(answer: object, name: str, least: int = 0) -> int:
    number = _field(answer, name, int)
    if not least <= number < 2**64:
        raise ForeignAnswer
    return number


def _field(answer: object, name: str, kind: type[T]) -> T:
    value = answer.get(name) if isinstance(answer, dict) else None
    # For `isinstance`, True would be a token.
    if type(value) is not kind:
        raise ForeignAnswer
    return value
