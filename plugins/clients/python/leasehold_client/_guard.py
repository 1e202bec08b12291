"""A held lock, and the one thread that renews all locks of a client."""

import contextlib
import os
import random
import threading
import time
from collections.abc import Callable
from typing import Literal
from urllib.parse import quote

from ._clock import Instant, now
from ._errors import Json, LeaseholdError, LockLost
from ._transport import ATTEMPT_MAX, Cancel, Transport

TICK = 0.02
# The validity ends this much early, so that the tick that reports it is not late.
LEAD = 0.05
BATCH_MAX = 256
SENDERS_MAX = 4
ENDED = {"grant_ended", "lease_ended", "not_holder", "not_found"}


class Guard:
    """A lock that is renewed until it is released or lost. Any thread may use it."""

    def __init__(self, keeper: "Keeper", grant: Json, sent: Instant, max_hold: float) -> None:
        self.resource: str = grant["resource"]
        #: Give it to the storage before the first read and with every write.
        self.token: int = grant["token"]
        self.shared: bool = grant["mode"] == "shared"
        self._keeper, self._ttl, self._max_hold = keeper, grant["ttl_ms"] / 1000, max_hold
        self._began = now()
        self._sent, self._valid = sent, grant["valid_for_ms"] / 1000 - LEAD
        # Like `_valid`, in seconds from `_sent`.
        self._due = self._valid - self._ttl * 2 / 3
        self._doubt: str | None = None
        self._loss: LockLost | None = None
        self._is_closed = False
        # After its task, `run_if_free` leaves the grant to the keeper until this age.
        self._at_least = 0.0
        self._over = threading.Event()
        self._callbacks: list[Callable[[LockLost], object]] = []

    @property
    def headers(self) -> dict[str, str]:
        """The headers for HTTP storage behind a fence."""
        return {
            "Fencing-Resource": quote(self.resource),
            "Fencing-Token": str(self.token),
            "Fencing-Mode": "shared" if self.shared else "exclusive",
        }

    @property
    def remaining(self) -> float:
        """How long the lock is certain to last from now; 0 once it is lost or released."""
        with self._keeper.mutex:
            left = self._settle(now())
            return 0 if self._is_closed else left

    @property
    def state(self) -> Literal["held", "uncertain", "lost"]:
        """It is uncertain while it is valid and its last renewal has failed. Lost is final."""
        return "lost" if not self.remaining else "uncertain" if self._doubt else "held"

    def check(self) -> None:
        """Raises LockLost unless the lock is valid now."""
        if not self.remaining:
            loss = self._loss or LockLost(f"{self.resource} was released")
            raise LockLost(str(loss), loss.problem)

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Sleeps until the lock is lost or released. Returns whether it is."""
        self._keeper.notice_fork()
        self._over.wait(timeout)
        return not self.remaining

    def on_lost(self, callback: Callable[[LockLost], object]) -> None:
        """Calls back once, on a new thread, if the lock is lost before its release."""
        with self._keeper.mutex:
            self._callbacks.append(callback)
            self._notify()

    def release(self) -> None:
        """Frees the lock, and raises LockLost if it was lost first. A second call does nothing.

        If the service cannot be reached, the lock ends with its TTL.
        """
        self._close(at_least=0)

    def _close(self, at_least: float) -> None:
        with self._keeper.mutex:
            if self._is_closed:
                return
            self._settle(at := now())
            self._is_closed, self._at_least = True, at_least
            self._over.set()
            if is_over := at.since(self._began) >= at_least:
                self._keeper.guards.discard(self)
        if is_over and not (self._loss and self._loss.code in ENDED):
            body = {"resource": self.resource, "token": self.token}
            deadline = time.monotonic() + min(self._ttl, ATTEMPT_MAX)
            try:
                self._keeper.transport.call("/v1/release-lock", lambda: body, deadline)
            except LeaseholdError as error:
                # An expiry after the validity has come after the work too.
                is_late = error.problem.get("how") == "expired" and not self._settle(now())
                if error.code in ENDED and not is_late:
                    self._loss = self._loss or LockLost(f"{self.resource}: {error}", error.problem)
        if self._loss:
            raise LockLost(str(self._loss), self._loss.problem)

    # The keeper's mutex is held for all below.

    def _settle(self, at: Instant) -> float:
        """Returns the time left. None left is final, whatever the clocks and answers say later."""
        left = self._valid - at.since(self._sent)
        hold = float("inf") if self._is_closed else self._max_hold - at.since(self._began)
        if hold <= 0:
            self._lose("it was held for max_hold")
        elif left <= 0:
            self._lose(f"no renewal was confirmed in time ({self._doubt or 'none could be sent'})")
        return max(0, min(left, hold)) if self._valid else 0

    def _lose(self, why: str, problem: Json | None = None) -> None:
        self._valid = 0
        if not self._is_closed and not self._loss:
            self._loss = LockLost(f"{self.resource} is lost: {why}", problem)
            self._over.set()
            self._notify()

    def _notify(self) -> None:
        while self._loss and self._callbacks:
            threading.Thread(target=self._callbacks.pop(0), args=(self._loss,), daemon=True).start()

    def _confirm(self, renewed: Json, sent: Instant) -> None:
        at, valid = now(), renewed.get("valid_for_ms", 0) / 1000 - LEAD
        if self._settle(at) and valid - at.since(sent) > self._valid - at.since(self._sent):
            self._sent, self._valid, self._doubt = sent, valid, None
        soonest = at.since(self._sent) + self._ttl / 10
        self._due = max(self._valid - self._ttl * 2 / 3, soonest)

    def _fail(self, problem: Json) -> None:
        self._doubt = problem["detail"]
        if problem.get("code") in ENDED:
            self._lose(problem["detail"], problem)
        elif problem.get("reason") != "draining":
            pause = random.uniform(0.5, 1) * min(self._ttl / 20, 0.3)
            pause += min(problem.get("retry_after_ms", 0) / 1000, self._ttl / 3)
            self._due = now().since(self._sent) + pause

    def _next(self, at: Instant, early: float) -> str | None:
        """The operation that is due, or will be within this share of the TTL."""
        age, rest = at.since(self._sent), self._at_least - at.since(self._began)
        if self._is_closed and rest <= 0:
            return "release" if self._due < (age if self._doubt else float("inf")) else None
        if self._is_closed and self._valid - age > rest:
            return None
        return "renew" if age + (0 if self._doubt else early * self._ttl) >= self._due else None


class Keeper:
    """Its thread never waits for the network, so a loss is reported on time."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        # Reentrant, since a signal handler may release a lock.
        self._mutex = threading.RLock()
        self._pid = os.getpid()
        # By process, since a child may inherit a mutex that is held.
        self._fork_mutexes: dict[int, threading.RLock] = {}
        self.guards: set[Guard] = set()
        self._is_running, self._senders = False, 0

    @property
    def transport(self) -> Transport:
        self.notice_fork()
        return self._transport

    @property
    def mutex(self) -> "threading.RLock":
        self.notice_fork()
        return self._mutex

    def notice_fork(self) -> None:
        """uWSGI forks without Python's hooks. Its workers would read each other's answers."""
        pid = os.getpid()
        if pid == self._pid:
            return
        with self._fork_mutexes.setdefault(pid, threading.RLock()):
            if pid != self._pid:
                self.after_fork()

    def keep(self, guard: Guard) -> None:
        with self.mutex:
            self.guards.add(guard)
            if not self._is_running:
                threading.Thread(target=self._run, name="leasehold", daemon=True).start()
                self._is_running = True

    def after_fork(self) -> None:
        """The locks and the connections are the parent's."""
        self._transport = self._transport.copy()
        self._mutex = threading.RLock()
        for guard in self.guards:
            guard._loss = LockLost(f"{guard.resource} belongs to the parent process")
            guard._is_closed, guard._callbacks, guard._over = True, [], threading.Event()
            guard._over.set()
        self.guards, self._is_running, self._senders = set(), False, 0
        # Last, so that no other thread goes on with a part of the parent's state.
        self._pid = os.getpid()

    def _run(self) -> None:
        while True:
            time.sleep(TICK)
            # If no thread can be started now, the next tick tries again.
            with self.mutex, contextlib.suppress(RuntimeError):
                at = now()
                self.guards = {guard for guard in self.guards if guard._settle(at)}
                if not self.guards:
                    self._is_running = False
                    return
                if self._senders < SENDERS_MAX and any(it._next(at, 0) for it in self.guards):
                    due = [(it, op) for it in self.guards if (op := it._next(at, 0.1))]
                    due.sort(key=lambda it: it[0]._settle(at))
                    del due[BATCH_MAX:]
                    threading.Thread(target=self._send, args=(due,), daemon=True).start()
                    for guard, _ in due:
                        guard._due = float("inf")
                    self._senders += 1

    def _send(self, due: list[tuple[Guard, str]]) -> None:
        body = {
            "operations": [{"op": op, "resource": it.resource, "token": it.token} for it, op in due]
        }
        patience = min(ATTEMPT_MAX, *(guard._ttl / 5 for guard, _ in due))
        try:
            answer, sent = self.transport.attempt("/v1/batch", body, patience, Cancel())
            results = [answer["results"][at] for at in range(len(due))]
        except Exception as error:
            # A refusal of the whole request says nothing about a grant.
            after = getattr(error, "retry_after", 0) * 1000
            results = [{"problem": {"detail": str(error), "retry_after_ms": after}}] * len(due)
        with self.mutex:
            self._senders -= 1
            for (guard, _), result in zip(due, results, strict=True):
                if "renewed" in result:
                    guard._confirm(result["renewed"], sent)
                elif "problem" in result:
                    guard._fail(result["problem"])
                else:
                    self.guards.discard(guard)
