"""Acquires one lock, and cleans up if the acquire fails or its caller gives up.

The transport already retries after network failures. This module repeats the acquire after a
response that is not yet final: a long wait has to continue, the service has shed the request
because of load, or the grant has too little time left. A good grant goes to the keeper, which
renews the client's locks.

An acquire is *in doubt* if the service may have queued or granted it without our knowledge, as
after a timeout or a cancellation. The lock could then be held for nobody until its TTL ends. So a
*clean-up* runs in the background: it withdraws the request id, or has the keeper free the grant if
we have one. A clean-up that fails joins the *leftovers*, which are retried until the service
answers.

Functions that return `Steps` are generators that yield where they would block (see `_steps.py`).
"""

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

# The timeout of a withdrawal, in seconds. It leaves time to try another server if one is frozen.
CLEAN_UP = 2.5
# Each running clean-up needs a connection. Beyond this many, withdrawals go straight to the
# leftovers, which send one at a time, so mass cancellations cannot open connections without limit.
CLEAN_UPS_MAX = 2048
# The longest random delay before a repeat, so that callers that were refused together do not all
# come back together.
JITTER = 0.1
# The longest pause after the service has shed a request. For a full queue, the service estimates
# `retry_after` from recent hold times. One long hold makes that far too long, and the caller would
# sleep while the lock is free.
SHED_PAUSE_MAX = 5.0


class Acquisition:
    """One acquire by the application, with its repeats and its clean-up."""

    def __init__(self, request: Acquire, service: Service, keeper: Keeper, timeout: float) -> None:
        #: Set when `run` has ended, with or without a grant.
        self.ended = Flag()
        self._request = request
        self._service = service
        self._keeper = keeper
        self._wait_ends = request.wait_ends or boot()
        # Concurrent calls may share one request, a *batch*. The service would probably not decide
        # an acquire with `permits` or `holding` there, so that always gets a request of its own.
        is_plain = not request.options.permits and not request.holding
        headers = keeper.headers.for_caller()
        self._call = Call(
            self._wait_ends + timeout, headers, may_combine=is_plain, takes_turns=True
        )
        self._hold: Hold | None = None
        self._is_cleaning_up = False
        # Whether the acquire has failed because of a wrong setting, such as the server's address.
        # Retries of the clean-up would then fail too, and would only delay the shutdown.
        self._was_misdirected = False
        # The grant that `_cancel_or_release` has obtained, and that must still be released.
        self._unwanted_grant: GrantId | None = None

    def run(self) -> Steps[Hold]:
        """Acquires the lock and hands it to the keeper. Returns the keeper's record of the lock."""
        try:
            grant = yield from self._get_grant()
            options = self._request.options
            renewal = Renewal(grant, self._service.now(), options.max_hold)
            self._hold = Hold(grant, renewal, self._withdrawal() if options.job else None)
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
        """Aborts and cleans up for a caller that will not take the result, as after a cancellation.

        If the grant has arrived at the same moment, the clean-up releases it. A forked child does
        nothing, because the acquire belongs to its parent.
        """
        if not self._keeper.process.is_current:
            return
        self.abort()
        if not self.ended.is_set or self._has_left_something():
            self._start_clean_up()

    def _get_grant(self) -> Steps[Grant]:
        """Repeats the acquire until it has a grant with enough time left, or a final refusal."""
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
                    # The wait has used up much of the grant's validity. A repeat renews the grant.
                    retry_at = boot()
                elif time_left(grant.validity, now) > 0:
                    return grant
                else:
                    # The grant's validity ended before the response arrived. A repeat renews it.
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
            # This request id had a grant that ended before it reached us. The service would give
            # the same answer to every repeat with that id.
            request.request_id = new_request_id()
            return boot() + self._jitter()
        # If a policy of the service has shortened the wait, asking again would evade its limit.
        is_cut_by_policy = "policy" in refusal.problem
        if refusal.code == "wait_timeout" and request.keeps_place and not is_cut_by_policy:
            # A long wait is sent in parts, and only this part is over. The service keeps our place
            # in its queue for the next part, so a clean-up would have to withdraw the request.
            self._call.is_in_doubt = True
            return boot()
        if refusal.code == "shed" and refusal.problem.get("reason") == "holders_stalled":
            # The service has only delayed the request, so this is never the caller's result. The
            # pause leaves half of the remaining wait for the retry.
            wait_left = max(0, self._wait_ends - boot())
            return boot() + min(refusal.retry_after + self._jitter(), wait_left / 2)
        can_wait = boot() < self._wait_ends and not request.options.shed_early
        if refusal.code == "shed" and refusal.retry_after and can_wait:
            pause = min(refusal.retry_after, SHED_PAUSE_MAX) + self._jitter()
            return min(boot() + pause, self._wait_ends)
        return None

    def _jitter(self) -> float:
        return self._keeper.process.random.uniform(0, JITTER)

    def _has_left_something(self) -> bool:
        """Whether the service has, or may have, a grant or a queued request from this acquire."""
        return self._hold is not None or self._call.is_in_doubt

    def _start_clean_up(self) -> None:
        if not self._is_cleaning_up:
            self._is_cleaning_up = True
            self._keeper.clean_ups.spawn(self._clean_up())

    def _clean_up(self) -> Steps[None]:
        """Waits for `run` to end, and then releases its grant or withdraws its request."""
        yield Wait(boot() + CLEAN_UP, (self.ended,))
        yield from self._outlast_batch()
        if self._hold:
            self._keeper.end_work(self._hold, "unused")
            yield from self._keeper.release(self._hold, self._call.headers)
        elif self._call.is_in_doubt and self._keeper.clean_ups.count > CLEAN_UPS_MAX:
            self._note_failed_withdrawal(Unavailable("too many clean-ups are under way"))
        elif self._call.is_in_doubt:
            try:
                yield from self._withdraw(Call(boot() + CLEAN_UP, self._call.headers))
            except (LeaseholdError, ValueError) as error:
                self._note_failed_withdrawal(error)

    def _outlast_batch(self) -> Steps[None]:
        """If the acquire is in a batch that is in flight, withdraws it and waits for the batch.

        A batch is a request that several calls share, so one caller cannot cancel it. This early
        withdrawal keeps the lock from being held while a slow batch is awaited. But the batch may
        reach the service later, so `_clean_up` withdraws again once the batch has ended.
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
        """Hands the withdrawal to the leftovers if a retry can help, and logs the outcome."""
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
        """Makes one try to undo the acquire, through `/v1/withdraw` or else `_cancel_or_release`.

        We do not remember that the route was missing, because a gateway's routes can change.
        """
        if self._unwanted_grant:
            yield from self._service.call(Release(self._unwanted_grant), call)
            return
        began = boot()
        try:
            yield from self._service.call(self._withdrawal(), call)
        except NoSuchRoute as refusal:
            if self._request.options.job:
                # If the acquire has never arrived, the fallback's repeat would use up the run.
                raise LeaseholdError(f"a job needs the route /v1/withdraw: {refusal}") from None
            # The fallback needs up to three requests. On a slow network it could not spare the time
            # that the refused request has taken.
            call.deadline += boot() - began
            yield from self._cancel_or_release(call)

    def _withdrawal(self) -> Withdraw:
        request = self._request
        return Withdraw(request.client_id, request.request_id, request.options.resource)

    def _cancel_or_release(self, call: Call) -> Steps[None]:
        """Undoes the acquire where a gateway does not pass `/v1/withdraw`.

        It first takes the request out of the lock's queue. If the request was not there, it may
        have been granted, and only a repeat of the acquire tells us the token to release. If there
        was no grant and the lock is free, that repeat holds the lock for a moment.
        """
        cancel = CancelWait(self._request.client_id, self._request.request_id)
        if (yield from self._service.call(cancel, call)):
            return
        repeat = dataclasses.replace(self._request, wait_ends=None, holding=())
        grant = yield from self._service.call(repeat, call)
        self._unwanted_grant = grant.id
        # The repeat has given the grant a whole TTL, so the release gets a fresh timeout.
        call.deadline = boot() + CLEAN_UP
        yield from self._service.call(Release(grant.id), call)
