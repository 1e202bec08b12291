//! Acquires a lock: tries once, or waits in the lock's queue. The checks before the log are in
//! `admit`.
//!
//! # Terms
//!
//! - A *ticket* is a waiter's place in the queue. It is *attached* while a connected request waits
//!   on it. A *detached* ticket keeps its place, but gets no grant.
//! - A ticket is *called* when its turn has come, but the policies must evaluate the request again
//!   first. The lock is kept free for it meanwhile. To *answer the call* is to run that evaluation.
//!   A *review* is an evaluation during the wait, before the ticket's turn.
//! - A *repeat* is a retry with the same request id, and each try is an *attempt*. After a hang-up,
//!   a repeat can take over the ticket or grant for a short time, the *claim window*.
//! - A grant *passes on* if it has not reached its client: the leader ends it, and the next waiter
//!   gets the lock.
//! - The *hub* is the leader's memory. It sends each request its *resolution*, the final outcome
//!   from the log.
//!
//! # How a wait ends
//!
//! A grant, a timeout, a denial and the client's hang-up can all come at once. The grant comes from
//! somebody else's log entry, such as a release, and the request cannot stop that entry. So a
//! request that has a ticket does not just leave: it proposes a command, and the order of the log
//! decides.
//!
//! A denial comes from a [`WaitReviewer`], when a binding (which applies a policy to some locks)
//! has changed, or the ticket is called.
//!
//! 1. The acquire is applied and gets a ticket. The request sleeps in [`Node::sleep_in_queue`].
//! 2. When it wakes, it first answers a call or runs a review, then looks for a resolution from the
//!    log, and then at the clock. If the request takes a resolution here, the wait is over. That is
//!    a grant, or a refusal because the ticket has left or the leader's term is over.
//! 3. Otherwise the request has a [`WaitEnd`]. If the acquire itself is not applied yet,
//!    [`find_ticket`] waits for that, or withdraws an acquire that has not been proposed. A call
//!    still beats a timeout. Then the request proposes `Leave`, or `Detach` if it keeps its place.
//! 4. If that command is applied **before** a grant, the ticket has left or is detached, and gets
//!    no grant. Only now does the client hear of the timeout (409) or the denial (403).
//! 5. If the command is applied **after** a grant or another end of the ticket, it is refused with
//!    `NotWaiting`, and the client is told of what came first. A grant also beats a denial, because
//!    the log grants only while the policies' earlier approval is still valid.
//! 6. If the command cannot be committed, nobody knows which came first. The client gets a 503, and
//!    the request ends like one whose client has hung up.
//!
//! A grant is *handed out* when it goes into a response, and until then it can pass on.
//! [`PendingAcquire::mark_answered`] records that, or [`Granted::hand_out`] if several independent
//! operations share the response.
//!
//! A hang-up drops the future at any of these steps, and with it the [`PendingAcquire`]. Its `Drop`
//! changes the request's `Cell`, the shared record of its progress, and so does the hub when an
//! entry is applied. Whichever comes second sees what the first has done. A ticket then leaves its
//! queue, and a grant that was not handed out passes on. If the request has an id, its ticket or
//! grant first stays for the claim window, in which a repeat can take it over.
//!
//! A repeat may attach to the ticket while the first attempt is still ending. Each attachment has a
//! number, which `Leave`, `Detach` and `PassOn` carry. So a late command of an earlier attempt is
//! void. That attempt is told of its timeout, and ends nothing that the newer one has. Only a
//! denial ends both. If the ticket has been granted in the meantime, step 5 holds for both
//! attempts. If the newer attempt ends first, the earlier one gets a 503, so that its client
//! repeats it.
//!
//! Three rules protect a client that may have the grant after all. First, a request may give
//! `claim_ms`, the time within which its client will renew or release a grant. A grant that has
//! reached such a request does not pass on before that time is over, and a repeat can take it until
//! then. Second, a repeat that hangs up ends no grant that an earlier attempt may have handed out.
//! Third, a grant for a ticket with several waiting attempts counts as handed out at once, because
//! none of them knows what the others have answered.

use crate::answer::{ANSWER_WITHIN, Call, Failure, Granted, Validity, Wait, WaitTimeout};
use crate::leader::hub::cell::Resolution;
use crate::leader::hub::due::Due;
use crate::leader::propose::Class;
use crate::node::Node;
use crate::node::predict::fits_after;
use crate::runtime;
use crate::verbs::admit::Sent;
use crate::verbs::pending::{Applied, PendingAcquire};
use crate::verbs::review::{WaitEnd, WaitReviewer, Woken};
use leasehold_core::ahead::Place;
use leasehold_core::command::{Acquire, LeftHow};
use leasehold_core::outcome::{Blockers, Outcome, Refusal};
use leasehold_core::row::Ticket;
use leasehold_core::{Command, TicketId};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// What becomes of a ticket when its request stops waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TicketFate {
    Leaves(LeftHow),
    /// The ticket is detached, and a repeat can attach to it during the claim window.
    KeepsPlace,
}

impl WaitEnd {
    /// Only a request with an id can be repeated, so only its ticket can keep its place.
    fn ticket_fate(self, has_request_id: bool) -> TicketFate {
        match self {
            Self::Denied => TicketFate::Leaves(LeftHow::Denied),
            Self::TimedOut => TicketFate::Leaves(LeftHow::TimedOut),
            Self::PartOver | Self::ShuttingDown | Self::NotEvaluated => match has_request_id {
                true => TicketFate::KeepsPlace,
                false => TicketFate::Leaves(LeftHow::TimedOut),
            },
        }
    }
}

/// When a wait ends, and whether its ticket then keeps its place for a repeat.
#[derive(Debug, Clone, Copy)]
struct WaitTerms {
    call: Call,
    /// The end of `wait_ms`, or the client's deadline if that is earlier.
    until: Instant,
    keep_place: bool,
}

impl Node {
    /// Acquires a lock, waiting up to `wait_ms` for it; 0 tries once.
    ///
    /// Dropping the future means that the client is gone. Its ticket leaves the queue, or stays for
    /// the claim window if the request has an id.
    pub async fn acquire(
        &self,
        call: Call,
        mut request: Acquire,
        wait_ms: u64,
    ) -> Result<Granted, Failure> {
        request.approval.catalog_version = self.catalog_version();
        let wait = Wait::of(wait_ms);
        self.acquire_reviewed(call, Box::new(request), wait, (), &mut ()).await
    }

    /// As [`Node::acquire`], for a request that the policies have allowed. `reviewer` evaluates
    /// them again during the wait.
    ///
    /// `until_counted` is a guard of the caller, which is dropped as soon as [`Node::client_load`]
    /// counts this request. With it, a policy that limits a client's locks cannot miss a concurrent
    /// request.
    pub async fn acquire_reviewed(
        &self,
        call: Call,
        mut request: Box<Acquire>,
        wait: Wait,
        until_counted: impl Send,
        reviewer: &mut impl WaitReviewer,
    ) -> Result<Granted, Failure> {
        self.inner.replica.check_open()?;
        self.check_storage_for(&request)?;
        // This check and the wait are boxed. Otherwise they would enlarge the future that is copied
        // with every request.
        if !request.holding.is_empty() {
            Box::pin(self.check_holding(&request)).await?;
        }
        let may_queue = wait.ms > 0 && !call.shares_answer;
        request.wait = may_queue;
        let request_id = request.request_id.clone();
        let keep_place = request.keep_place;
        let resource = request.resource.clone();

        let queued = self.queue_acquire(call, request, resource.domain(), Sent::Alone(wait)).await;
        drop(until_counted);
        let granted = match queued {
            Ok(pending) if !may_queue => self.try_once(call, pending).await,
            Ok(pending) => {
                let until = call.received + Duration::from_millis(wait.ms);
                let until = call.deadline.map_or(until, |deadline| deadline.min(until));
                let terms = WaitTerms { call, until, keep_place };
                Box::pin(self.wait_in_queue(pending, terms, reviewer)).await
            }
            Err(failure) => Err(failure),
        };
        granted.map_err(|failure| match failure {
            Failure::Held { .. } | Failure::Refused(Refusal::AlreadyRan { .. })
                if wait.ms > 0 && !may_queue =>
            {
                Failure::ContinueAlone { is_held: true }
            }
            failure => failure.of_request(request_id.as_ref()),
        })
    }

    /// Waits for the outcome of an acquire that does not queue. If the log grants the lock only
    /// after this has timed out, the grant finds no client and passes on.
    async fn try_once(
        &self,
        call: Call,
        mut pending: PendingAcquire<'_>,
    ) -> Result<Granted, Failure> {
        self.batcher().gather();
        let resolution = pending.resolve_by(call.give_up_at()).await?;
        let mut granted = self.finish_acquire(call, resolution);
        match &mut granted {
            Ok(grant) if call.shares_answer => grant.unanswered = Some(pending.into_unanswered()),
            _ => pending.mark_answered(),
        }
        granted
    }

    /// Waits for the outcome of an acquire that may queue. Each `?` drops `pending` without an
    /// answer, which counts as a hang-up.
    async fn wait_in_queue(
        &self,
        mut pending: PendingAcquire<'_>,
        terms: WaitTerms,
        reviewer: &mut impl WaitReviewer,
    ) -> Result<Granted, Failure> {
        self.batcher().gather();
        let resolution = match self.sleep_in_queue(&mut pending, terms, reviewer).await? {
            Woken::Resolved(resolution) => resolution,
            Woken::Ended(end) => {
                Box::pin(self.end_wait(&mut pending, terms, end, reviewer)).await?
            }
        };
        if let Resolution::Granted(at) = &resolution
            && at.grant.ticket.is_some()
        {
            reviewer.granted(&at.grant).await;
        }
        pending.mark_answered();
        self.finish_acquire(terms.call, resolution)
    }

    /// Sleeps until the log resolves the request or its wait must end, and meanwhile answers calls
    /// and runs reviews. These are steps 1 and 2 at the top of this file.
    async fn sleep_in_queue(
        &self,
        pending: &mut PendingAcquire<'_>,
        terms: WaitTerms,
        reviewer: &mut impl WaitReviewer,
    ) -> Result<Woken, Failure> {
        let shutdown = &self.inner.replica.refusing;
        let cell = Arc::clone(&pending.client.cell);
        loop {
            let woken = tokio::select! {
                biased;
                () = cell.call.notified() => Box::pin(self.answer_call(pending, reviewer)).await?,
                () = reviewer.review_due() => {
                    let ticket = self.ticket_of_pending(pending);
                    Box::pin(reviewer.review(ticket.as_deref())).await.map(Woken::Ended)
                }
                in_time = runtime::timeout_at(terms.until, pending.resolved()) => match in_time {
                    Some(resolution) => return resolution.map(Woken::Resolved),
                    None => break,
                },
                () = shutdown.wait() => break,
            };
            if let Some(woken) = woken {
                return Ok(woken);
            }
        }
        let end = if shutdown.is_set() {
            WaitEnd::ShuttingDown
        } else if terms.keep_place {
            WaitEnd::PartOver
        } else {
            WaitEnd::TimedOut
        };
        Ok(Woken::Ended(end))
    }

    /// Ends a wait for the reason `end`, by steps 3 to 6 at the top of this file. Returns the
    /// failure that reports `end`, or else the grant or refusal that came first in the log.
    async fn end_wait(
        &self,
        pending: &mut PendingAcquire<'_>,
        terms: WaitTerms,
        mut end: WaitEnd,
        reviewer: &mut impl WaitReviewer,
    ) -> Result<Resolution, Failure> {
        let (ticket, attachment) = match find_ticket(pending, terms).await? {
            Applied::Queued { ticket, attachment } => (ticket, attachment),
            Applied::Resolved(resolution) => return Ok(resolution),
        };
        if matches!(end, WaitEnd::TimedOut | WaitEnd::PartOver) {
            match self.answer_call(pending, reviewer).await? {
                Some(Woken::Resolved(resolution)) => return Ok(resolution),
                Some(Woken::Ended(at_turn)) => end = at_turn,
                None => {}
            }
        }
        let fate = end.ticket_fate(pending.client.has_request_id);
        let answer = match end {
            WaitEnd::ShuttingDown => Failure::ShuttingDown,
            WaitEnd::Denied => Failure::Denied,
            WaitEnd::NotEvaluated => Failure::NotEvaluated,
            // Describe the timeout now, because it names the ticket's position, which is gone once
            // the ticket has left.
            WaitEnd::TimedOut | WaitEnd::PartOver => {
                Failure::WaitTimeout(Box::new(self.describe_timeout(terms, ticket, fate)))
            }
        };
        match self.end_attachment(ticket, attachment, fate).await? {
            // An earlier entry has granted or removed the ticket, and has sent its resolution.
            Outcome::Refused(Refusal::NotWaiting) => pending.resolved().await,
            // The ticket may yet be granted, so the denial is not final.
            Outcome::Refused(_) if end == WaitEnd::Denied => Err(Failure::UNKNOWN),
            // The command has taken effect, or it was void because a newer attempt has the ticket.
            _ => Ok(Resolution::Failed(answer)),
        }
    }

    /// Removes a waiter from its queue because a policy has denied its repeat. Returns false if the
    /// ticket was granted, removed or taken over first.
    pub async fn dismiss(&self, ticket: &Ticket) -> Result<bool, Failure> {
        let fate = TicketFate::Leaves(LeftHow::Denied);
        let outcome = self.end_attachment(ticket.id, ticket.attachment, fate).await?;
        Ok(matches!(outcome, Outcome::Done { .. }))
    }

    /// Commits the command that removes or detaches a ticket. A detached ticket also gets a timer,
    /// which removes it at the end of the claim window.
    async fn end_attachment(
        &self,
        ticket: TicketId,
        attachment: u32,
        fate: TicketFate,
    ) -> Result<Outcome, Failure> {
        let term = self.hub().term().ok_or_else(|| self.hub().failure_at_end())?;
        let command = match fate {
            TicketFate::Leaves(how) => Command::Leave { ticket, attachment, how, term },
            TicketFate::KeepsPlace => Command::Detach { ticket, attachment, term },
        };
        let committed = self.batcher().commit(Class::Release, command, None).await;
        let outcome = committed.map_err(|failure| self.while_queued(failure))?.outcome;
        let is_detached = fate == TicketFate::KeepsPlace && matches!(outcome, Outcome::Done { .. });
        if is_detached {
            let window = Duration::from_millis(self.limits().claim_window_ms);
            self.hub().add_due(term, runtime::now() + window, Due::Leave { ticket, attachment });
        }
        Ok(outcome)
    }

    fn describe_timeout(&self, terms: WaitTerms, id: TicketId, fate: TicketFate) -> WaitTimeout {
        let table = self.table();
        let ticket = table.ticket(id).cloned();
        let position = ticket.as_ref().and_then(|ticket| table.position(ticket)).unwrap_or(1);
        let prediction = ticket.as_ref().and_then(|ticket| {
            self.predict(&table, &ticket.resource, Place::last(ticket.mode, ticket.permits))
        });
        let view = ticket.and_then(|ticket| table.lock_view(&ticket.resource, Blockers::SHOWN));
        drop(table);
        let whole_wait = self.hub().memory().ages.of_ticket(id).unwrap_or_default();

        let received = terms.call.received;
        let retry_after = match fate {
            // Suggest no delay, because the client must repeat the request at once to keep its
            // place.
            TicketFate::KeepsPlace => None,
            TicketFate::Leaves(_) => prediction.map(|it| fits_after(it, terms.until - received)),
        };
        let grants = view.as_ref().map(|view| view.holders.as_slice()).unwrap_or_default();
        WaitTimeout {
            waited_ms: runtime::ms(whole_wait.max(runtime::since(received))),
            position,
            holders: grants.iter().take(Blockers::SHOWN).map(|grant| self.holder(grant)).collect(),
            holders_total: view.as_ref().map_or(0, |view| view.holders_total),
            queue_length: view.as_ref().map_or(0, |view| view.queue_length),
            retry_after_ms: retry_after.map(runtime::ms),
        }
    }

    pub(crate) fn finish_acquire(
        &self,
        call: Call,
        resolution: Resolution,
    ) -> Result<Granted, Failure> {
        match resolution {
            Resolution::Granted(at) => Ok(Granted {
                validity: Validity::new(call, at.promised, at.deadline),
                grant: at.grant,
                ttl_ms: at.ttl_ms,
                // Round down. The lease counts from `handed`, so a client that adds this wait to
                // its sending time must not arrive at a later moment than that.
                waited_ms: runtime::ms(at.handed.saturating_duration_since(call.received)),
                waited: at.handed.saturating_duration_since(call.received),
                revision: at.revision,
                unanswered: None,
            }),
            Resolution::Outcome(entry) => Err(self.explain_outcome("an acquire", entry.outcome)),
            Resolution::Failed(failure) => Err(failure),
        }
    }
}

/// Waits until the acquire is applied, and so has a ticket or a resolution. This is needed because
/// a short wait can end before that.
async fn find_ticket(
    pending: &mut PendingAcquire<'_>,
    terms: WaitTerms,
) -> Result<Applied, Failure> {
    let WaitTerms { call, until, .. } = terms;
    if let Some(applied) = pending.applied_by(call.give_up_at()).await? {
        return Ok(applied);
    }
    // If the acquire is still in the leader's queue, withdraw it. The client can then be told that
    // nothing was done.
    if pending.admission.withdraw() {
        return Err(Failure::DeadlinePassed);
    }
    let give_up_at = until.max(call.received + ANSWER_WITHIN);
    pending.applied_by(give_up_at).await?.ok_or(Failure::UNKNOWN)
}
