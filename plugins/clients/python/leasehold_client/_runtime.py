"""The part of a `Client` that belongs to one process. A forked child gets a new one.

The runtime starts acquires, reads and releases by token, and coordinates the shutdown. It connects
the `Service`, which sends requests, with the `Keeper`, which renews the held locks. A *guard* is
the application's handle of a held lock.

Each operation is written once, as `Steps`: a generator that yields where it would block (see
`_steps.py`). The blocking methods run it on the caller's thread, and the `_async` methods on a
background thread.
"""

import contextlib
import socket
from collections.abc import Iterator, Sequence

from ._acquisition import Acquisition
from ._call import Call
from ._clock import boot
from ._errors import ENDED, NOT_FREE, LeaseholdError, LockLost, NotAcquired, Unavailable
from ._guard import Guard
from ._headers import ExtraHeaders
from ._keeper import Hold, Keeper
from ._process import CLEAN_UP_WAIT, Process
from ._requests import Acquire, GrantId, LockOptions, Release, Request, make_problem
from ._steps import Flag, Steps, Wait, run_blocking
from ._transport import Service

# An acquire lists the locks that its caller holds, so that the service can detect a deadlock. The
# service accepts at most this many.
HOLDING_MAX = 256


class Runtime:
    def __init__(
        self,
        service: Service,
        process: Process,
        headers: ExtraHeaders,
        client_id: str | None,
        timeout: float,
    ) -> None:
        process.start()
        self.process = process
        self.keeper = Keeper(service, process, headers)
        #: Set when the shutdown begins.
        self.stopped = Flag()
        self._service = service
        self._client_id = client_id or f"{socket.gethostname()}/{process.pid}"
        self._timeout = timeout
        self._acquisitions: set[Acquisition] = set()

    def acquire(
        self, options: LockOptions, holding: Sequence[Guard], needed: Sequence[Guard] = ()
    ) -> Guard:
        """Acquires one lock.

        `holding` has the caller's other locks, for deadlock detection. If a lock in `needed` is
        lost meanwhile, the wait ends with LockLost.
        """
        with self._acquiring(options, holding, needed) as acquisition:
            return self._new_guard(run_blocking(acquisition.run()))

    async def acquire_async(
        self, options: LockOptions, holding: Sequence[Guard], needed: Sequence[Guard] = ()
    ) -> Guard:
        with self._acquiring(options, holding, needed) as acquisition:
            return self._new_guard(await self.process.calls.run_async(acquisition.run()))

    def _new_guard(self, hold: Hold) -> Guard:
        """Raises LockLost for a job that is lost already, so that `_acquiring` withdraws it.

        Once the application has the guard, we can no longer be sure that no work has begun.
        """
        guard = Guard(self.keeper, hold)
        if hold.withdrawal:
            guard.check()
        return guard

    @contextlib.contextmanager
    def _acquiring(
        self, options: LockOptions, holding: Sequence[Guard], needed: Sequence[Guard]
    ) -> Iterator[Acquisition]:
        """Sets an acquire up, and handles its failure, for both `acquire` and `acquire_async`.

        It refuses a wait for a lock that the caller holds itself, and lets a shutdown abort the
        acquire. If the caller leaves with an exception, it has the request withdrawn.
        """
        held = [guard for guard in dict.fromkeys(holding) if guard.remaining]
        is_reentry = any(_excludes(guard, options) for guard in held)
        if is_reentry and options.wait:
            message = _reentry_message(options)
            raise NotAcquired(message, make_problem(409, "would_deadlock", message))
        grants = [GrantId(guard.resource, guard.token) for guard in held[:HOLDING_MAX]]
        wait_ends = boot() + options.wait if options.wait else None
        request = Acquire(options, self._client_id, wait_ends, grants)
        acquisition = Acquisition(request, self._service, self.keeper, self._timeout)
        losses = [hold.over for guard in needed for hold in guard._holds]
        for loss in losses:
            loss.listen(acquisition.abort)
        # We register before we check `stopped`, and `shut_down` does the reverse. So a concurrent
        # shutdown either aborts this acquire, or is noticed by it.
        self._acquisitions.add(acquisition)
        try:
            if self.stopped.is_set:
                acquisition.ended.set()
                raise Unavailable("the client is shut down")
            yield acquisition
        except NotAcquired as error:
            if is_reentry and error.code == "held":
                raise NotAcquired(_reentry_message(options), error.problem) from None
            if not options.permits and self._is_own_holder(error, options.resource):
                hint = _reentry_message(options, "this client")
                raise NotAcquired(f"{error}; {hint}", error.problem) from None
            raise
        except BaseException as error:
            acquisition.abandon()
            if isinstance(error, Unavailable) and not self.stopped.is_set:
                # If the loss of a needed lock has aborted the acquire, the caller gets LockLost.
                for guard in needed:
                    guard.check()
            raise
        finally:
            self._acquisitions.discard(acquisition)
            for loss in losses:
                loss.forget(acquisition.abort)

    def _is_own_holder(self, refusal: NotAcquired, resource: str) -> bool:
        """Whether the acquire was refused because this same client is using the lock."""
        is_named = refusal.code in NOT_FREE and self._client_id in refusal.holders
        return is_named and self.keeper.has_work_under(resource)

    def read[T](self, request: Request[T]) -> T:
        """Makes a call that needs no clean-up if it fails: a read, or a release by token."""
        return run_blocking(self._read(request, self._new_call()))

    async def read_async[T](self, request: Request[T]) -> T:
        call = self._new_call()
        try:
            return await self.process.calls.run_async(self._read(request, call))
        finally:
            call.abort()

    def release(self, grant: GrantId) -> bool:
        with self._releasing(grant):
            return self.read(Release(grant))

    async def release_async(self, grant: GrantId) -> bool:
        with self._releasing(grant):
            # Unlike `read_async`, this does not abort the call at a cancellation. The caller may be
            # inside the `async with` block of this very lock, which `_releasing` has just caused to
            # be cancelled.
            steps = self._read(Release(grant), self._new_call())
            return await self.keeper.clean_ups.run_async(steps)

    @contextlib.contextmanager
    def _releasing(self, grant: GrantId) -> Iterator[None]:
        """Surrounds a release by token. Raises LockLost if the grant had ended without a release.

        If this client has a guard for the grant, that guard is marked as lost before the request is
        sent. Otherwise it could still look valid when the next holder has the lock.
        """
        if self.stopped.is_set:
            raise Unavailable("the client is shut down")
        detail = "the grant was released by its token"
        problem = make_problem(410, "grant_ended", detail, how="released")
        self.keeper.revoke(grant.resource, LeaseholdError(detail, problem), grant.token)
        try:
            yield
        except Unavailable as error:
            if error.code not in (*ENDED, "not_found"):
                raise
            raise LockLost(f"the lock {grant.resource} is lost: {error}", error.problem) from None

    def _new_call(self) -> Call:
        return Call(boot() + self._timeout, self.keeper.headers.for_caller())

    def _read[T](self, request: Request[T], call: Call) -> Steps[T]:
        self.stopped.listen(call.abort)
        try:
            return (yield from self._service.call(request, call))
        except NotAcquired as shed:
            # NotAcquired makes no sense for a call that acquires nothing, such as a read that the
            # service has shed because of load.
            raise Unavailable(str(shed), shed.problem) from None
        finally:
            self.stopped.forget(call.abort)

    def close(self) -> None:
        deadline = boot() + CLEAN_UP_WAIT
        run_blocking(self.keeper.clean_ups.wait(deadline))
        run_blocking(self.keeper.leftovers.wait(deadline))
        self._service.close_idle()

    def shut_down(self, timeout: float) -> Steps[bool]:
        """Aborts the acquires, and waits for all releases and withdrawals until the timeout.

        Returns whether nothing was left behind.
        """
        deadline = boot() + timeout
        leftovers = self.keeper.leftovers
        given_up_earlier = leftovers.given_up
        self.stopped.set()
        acquisitions = self._acquisitions.copy()
        for acquisition in acquisitions:
            acquisition.abort()
        is_freed = yield from self.keeper.shut_down(deadline)
        for acquisition in acquisitions:
            yield Wait(deadline, (acquisition.ended,))
        is_clean = yield from self.keeper.clean_ups.wait(deadline)
        is_none_left = yield from leftovers.wait(deadline)
        leftovers.stop()
        self._service.close_idle()
        return is_freed and is_clean and is_none_left and leftovers.given_up == given_up_earlier


def _excludes(guard: Guard, options: LockOptions) -> bool:
    """Whether the held lock conflicts with an acquire that has these options."""
    return guard.resource == options.resource and not (guard.shared and options.shared)


def _reentry_message(options: LockOptions, holder: str = "the caller") -> str:
    return f"{holder} already holds the lock {options.resource!r}, and locks are not reentrant"
