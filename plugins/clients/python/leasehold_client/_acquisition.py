"""The rules of taking a lock, and of leaving nothing behind if that fails."""

import contextlib
import dataclasses

from ._call import BATCH_WAIT_MAX, Call
from ._clock import boot
from ._errors import LeaseholdError, NotAcquired, Unavailable, is_definite
from ._keeper import Hold, Keeper
from ._leftovers import Leftover, says_no_grant
from ._log import log
from ._renewal import Renewal, is_short_after_wait, time_left
from ._requests import Acquire, CancelWait, Grant, GrantId, Release, Withdraw, new_request_id
from ._steps import Flag, Steps, Wait
from ._transport import NoSuchRoute, Service

# Long enough to pass over a frozen server.
CLEAN_UP = 2.5
# Each takes a connection. Further clean-ups wait among the leftovers.
CLEAN_UPS_MAX = 2048
# Spreads out callers that were turned away together.
JITTER = 0.1
# The advice for a full queue rests on the last holds, and one long hold makes it far too long.
SHED_PAUSE_MAX = 5.0


class Acquisition:
    def __init__(self, request: Acquire, service: Service, keeper: Keeper, timeout: float) -> None:
        #: It is set when the steps of `run` are over.
        self.ended = Flag()
        self._request = request
        self._service = service
        self._keeper = keeper
        self._wait_ends = request.wait_ends or boot()
        is_plain = not request.options.permits and not request.holding
        headers = keeper.headers.for_caller()
        self._call = Call(
            self._wait_ends + timeout, headers, may_combine=is_plain, takes_turns=True
        )
        self._hold: Hold | None = None
        self._is_cleaning_up = False
        # At a wrong address, repeats of the clean-up would be in vain, and hold up the shutdown.
        self._was_misdirected = False
        self._unwanted_grant: GrantId | None = None

    def run(self) -> Steps[Hold]:
        try:
            grant = yield from self._get_grant()
            options = self._request.options
            renewal = Renewal(grant, self._service.now(), options.max_hold, options.at_least)
            self._hold = Hold(grant, renewal)
            self._keeper.keep(self._hold)
            return self._hold
        except BaseException as error:
            self._was_misdirected = isinstance(error, Unavailable) and error._is_misconfigured
            if self._has_left_something():
                self._start_clean_up()
            raise
        finally:
            self.ended.set()

    def abort(self) -> None:
        """Makes `run` fail, unless it has the grant already."""
        self._call.abort()

    def abandon(self) -> None:
        """For a caller that is gone. A grant that has raced its cancellation is released."""
        if not self._keeper.process.is_current:
            return
        self.abort()
        if not self.ended.is_set or self._has_left_something():
            self._start_clean_up()

    def _get_grant(self) -> Steps[Grant]:
        while True:
            try:
                grant = yield from self._service.call(self._request, self._call)
            except NotAcquired as error:
                retry_at = self._prepare_retry(error)
                if retry_at is None:
                    raise
                log.debug("asking again for %r: %r", self._request.options.resource, str(error))
            else:
                now = self._service.now()
                if is_short_after_wait(grant, now):
                    retry_at = boot()
                elif time_left(grant.validity, now) > 0:
                    return grant
                else:
                    # The validity has ended on the way. A repeat renews the grant.
                    retry_at = boot() + self._jitter()
            self._call.may_combine = False
            if retry_at >= self._call.deadline:
                raise Unavailable(
                    "the lock was granted, but the response arrived after the grant's validity "
                    "had run out"
                )
            yield from self._call.sleep_until(retry_at)

    def _prepare_retry(self, refusal: NotAcquired) -> float | None:
        """Returns when to ask again, or None if the refusal is final."""
        request = self._request
        if refusal.code == "grant_ended":
            request.request_id = new_request_id()
            return boot() + self._jitter()
        is_cut_by_policy = "policy" in refusal.problem
        if refusal.code == "wait_timeout" and request.keeps_place and not is_cut_by_policy:
            # The place in line outlives this part of the wait.
            self._call.is_in_doubt = True
            return boot()
        can_wait = boot() < self._wait_ends and not request.options.shed_early
        if refusal.code == "shed" and refusal.retry_after and can_wait:
            pause = min(refusal.retry_after, SHED_PAUSE_MAX) + self._jitter()
            return min(boot() + pause, self._wait_ends)
        return None

    def _jitter(self) -> float:
        return self._keeper.process.random.uniform(0, JITTER)

    def _has_left_something(self) -> bool:
        return self._hold is not None or self._call.is_in_doubt

    def _start_clean_up(self) -> None:
        if not self._is_cleaning_up:
            self._is_cleaning_up = True
            self._keeper.clean_ups.spawn(self._clean_up())

    def _clean_up(self) -> Steps[None]:
        yield Wait(boot() + CLEAN_UP, (self.ended,))
        yield from self._outlast_batch()
        if self._hold:
            self._keeper.end_work(self._hold, keeps_at_least=False)
            yield from self._keeper.release(self._hold, self._call.headers)
        elif self._call.is_in_doubt and self._keeper.clean_ups.count > CLEAN_UPS_MAX:
            self._note_failed_withdrawal(Unavailable("too many clean-ups are under way"))
        elif self._call.is_in_doubt:
            try:
                yield from self._withdraw(Call(boot() + CLEAN_UP, self._call.headers))
            except (LeaseholdError, ValueError) as error:
                self._note_failed_withdrawal(error)

    def _outlast_batch(self) -> Steps[None]:
        """Withdraws a request whose batch is still open, and waits for the end of that batch.

        The batch may arrive after this withdrawal, so only the one that follows is conclusive.
        """
        batch_ended = self._call.batch_ended
        if batch_ended is None or batch_ended.is_set:
            return
        if self._keeper.clean_ups.count <= CLEAN_UPS_MAX:
            with contextlib.suppress(LeaseholdError, ValueError):
                yield from self._withdraw(Call(boot() + CLEAN_UP, self._call.headers))
            self._unwanted_grant = None
        yield Wait(boot() + BATCH_WAIT_MAX, (batch_ended,))

    def _note_failed_withdrawal(self, error: Exception) -> None:
        resource = self._request.options.resource
        if says_no_grant(error):
            log.debug("the request for %r has left no grant", resource)
            return
        leftover = Leftover(resource, self._withdraw)
        is_in_vain = is_definite(error) or self._was_misdirected
        is_repeated = not is_in_vain and self._keeper.leftovers.add(leftover)
        fate = "so that is repeated in the background" if is_repeated else "so it is left to expire"
        log.warning(
            "cannot withdraw the acquire request for %r, %s: %r", resource, fate, str(error)
        )

    def _withdraw(self, call: Call) -> Steps[None]:
        """Each try asks anew, because a gateway's routes may have changed meanwhile."""
        if self._unwanted_grant:
            yield from self._service.call(Release(self._unwanted_grant), call)
            return
        request = self._request
        withdraw = Withdraw(request.client_id, request.request_id, request.options.resource)
        began = boot()
        try:
            yield from self._service.call(withdraw, call)
        except NoSuchRoute:
            # On a slow network, the other steps need all of the time.
            call.deadline += boot() - began
            yield from self._cancel_or_release(call)

    def _cancel_or_release(self, call: Call) -> Steps[None]:
        """Leaves the queue. If the request is not there, a repeat finds its grant, or makes one."""
        cancel = CancelWait(self._request.client_id, self._request.request_id)
        if (yield from self._service.call(cancel, call)):
            return
        repeat = dataclasses.replace(self._request, wait_ends=None, holding=())
        grant = yield from self._service.call(repeat, call)
        self._unwanted_grant = grant.id
        # The repeat has renewed the grant, so its release gets a time of its own.
        call.deadline = boot() + CLEAN_UP
        yield from self._service.call(Release(grant.id), call)
