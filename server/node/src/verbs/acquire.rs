//! Acquires a lock: try once, or wait in the queue.

use crate::answer::{ANSWER_WITHIN, Call, Failure, Granted, Validity, Wait, WaitTimeout};
use crate::leader::batcher::Seat;
use crate::leader::hub::cell::{Acquirer, Cell, Phase, ReplyTo, Resolution};
use crate::leader::hub::due::Due;
use crate::leader::propose::{Class, Proposal};
use crate::leader::quota::{Demand, QuotaCheck};
use crate::node::Node;
use crate::node::predict::fits_after;
use crate::runtime;
use leasehold_core::command::{Acquire, LeftHow};
use leasehold_core::outcome::{Blockers, Outcome, Refusal};
use leasehold_core::row::Ticket;
use leasehold_core::{Command, LockTable, TicketId, Token};
use leasehold_gate::Request;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Watches whether a request may go on waiting. `()` never stops one.
pub trait Warden: Send {
    /// Ends when there is something to review. It may be dropped at any time.
    fn alerted(&mut self) -> impl Future<Output = ()> + Send;

    /// No grant is taken while this runs.
    fn review(&mut self) -> impl Future<Output = Option<Stop>> + Send;
}

impl Warden for () {
    async fn alerted(&mut self) {
        std::future::pending().await
    }

    async fn review(&mut self) -> Option<Stop> {
        None
    }
}

/// Why a [`Warden`] ends a wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// The wait was shortened, and is over. A grant that came first wins.
    TimedOut,
    /// The request leaves the queue, and gets no grant.
    Denied,
    /// The request gets no grant, but one with an id keeps its place for the claim window.
    Unjudged,
}

impl Node {
    /// Acquires a lock, waiting up to `wait_ms` for it; 0 tries once.
    ///
    /// Dropping the future means that the client is gone. Its ticket leaves the queue, or stays for
    /// the claim window if the request has an id.
    pub async fn acquire(
        &self,
        call: Call,
        request: Acquire,
        wait_ms: u64,
    ) -> Result<Granted, Failure> {
        let wait = Wait { ms: wait_ms, shed_early: false };
        self.acquire_in_turn(call, request, wait, (), &mut ()).await
    }

    /// As [`Node::acquire`]. It drops `turn` as soon as [`Node::load`] counts the request.
    pub async fn acquire_in_turn(
        &self,
        call: Call,
        mut request: Acquire,
        wait: Wait,
        turn: impl Send,
        warden: &mut impl Warden,
    ) -> Result<Granted, Failure> {
        self.inner.replica.check_open()?;
        self.check_storage_for(&request)?;
        // The rare paths are boxed: their size would be copied with every request.
        if !request.holding.is_empty() {
            Box::pin(self.check_holding(&request)).await?;
        }
        request.wait = wait.ms > 0;
        let (request_id, keep_place) = (request.request_id.clone(), request.keep_place);
        let resource = request.resource.clone();
        let queued = self.queue_acquire(call, request, resource.domain(), Some(wait)).await;
        drop(turn);
        let granted = match (queued, Duration::from_millis(wait.ms)) {
            (Ok(pending), Duration::ZERO) => self.try_once(call, pending).await,
            (Ok(pending), wait) => {
                self.wait_in_queue(call, pending, wait, keep_place, warden).await
            }
            (Err(failure), _) => Err(failure),
        };
        granted.map_err(|failure| failure.of_request(request_id.as_ref()))
    }

    /// If the log grants after the time-out, the grant finds no client and passes on.
    async fn try_once(
        &self,
        call: Call,
        mut pending: PendingAcquire<'_>,
    ) -> Result<Granted, Failure> {
        self.batcher().kick();
        let resolution = pending.resolve_by(call.give_up_at()).await?;
        pending.mark_answered();
        self.finish_acquire(call, resolution)
    }

    async fn wait_in_queue(
        &self,
        call: Call,
        mut pending: PendingAcquire<'_>,
        wait: Duration,
        keep_place: bool,
        warden: &mut impl Warden,
    ) -> Result<Granted, Failure> {
        self.batcher().kick();
        let wait_ends = call.received + wait;
        let wait_ends = call.deadline.map_or(wait_ends, |deadline| deadline.min(wait_ends));
        let mut stop = None;
        let in_time = loop {
            tokio::select! {
                biased;
                () = warden.alerted() => {}
                resolution = runtime::timeout_at(wait_ends, &mut pending.resolution) => break resolution,
                () = self.inner.replica.refusing.wait() => break None,
            }
            stop = Box::pin(warden.review()).await;
            if stop.is_some() {
                break None;
            }
        };
        let resolution = match in_time {
            Some(resolution) => resolution.map_err(|_| Failure::UNKNOWN)?,
            None => {
                let how = match stop {
                    Some(Stop::Denied) => Some(LeftHow::Denied),
                    Some(Stop::Unjudged) => None,
                    None if keep_place => None,
                    Some(Stop::TimedOut) | None => Some(LeftHow::TimedOut),
                };
                let how = (how, stop.is_some());
                Box::pin(self.stop_waiting(call, &mut pending, how, wait_ends)).await?
            }
        };
        if stop.is_some_and(|it| it != Stop::TimedOut)
            && matches!(resolution, Resolution::Granted(_))
        {
            // The grant came first. It passes on at once: no repeat may claim it.
            pending.has_request_id = false;
            return Err(Failure::Refused(Refusal::NotWaiting));
        }
        pending.mark_answered();
        self.finish_acquire(call, resolution)
    }

    /// Commits the end of the wait before the client learns of it. A grant that comes first wins.
    /// After an `Err` the request counts as abandoned, not as answered.
    async fn stop_waiting(
        &self,
        call: Call,
        pending: &mut PendingAcquire<'_>,
        (how, stopped): (Option<LeftHow>, bool),
        wait_ends: Instant,
    ) -> Result<Resolution, Failure> {
        let draining = self.inner.replica.refusing.is_set() && !stopped;
        let keep_place = pending.has_request_id && (how.is_none() || draining);
        let give_up_at = wait_ends.max(call.received + ANSWER_WITHIN);
        let mut withdraw_at = Some(call.give_up_at());
        let (ticket, attachment) = loop {
            if let Phase::Queued { ticket, attachment } = pending.cell.phase() {
                break (ticket, attachment);
            }
            // The command has no outcome yet, or the resolution is about to arrive.
            tokio::select! {
                biased;
                sent = &mut pending.resolution => return sent.map_err(|_| Failure::UNKNOWN),
                () = pending.cell.changed() => {}
                () = runtime::sleep_until(withdraw_at.unwrap_or(give_up_at)) => match withdraw_at.take() {
                    Some(_) if pending.seat.withdraw() => return Err(Failure::DeadlinePassed),
                    Some(_) => {}
                    None => return Err(Failure::UNKNOWN),
                },
            }
        };
        let timeout =
            self.wait_timeout(call, ticket, (!keep_place).then(|| wait_ends - call.received));
        let how = (!keep_place).then(|| how.unwrap_or(LeftHow::TimedOut));
        match self.leave(ticket, attachment, how).await {
            Ok(Outcome::Refused(Refusal::NotWaiting)) => {
                (&mut pending.resolution).await.map_err(|_| Failure::UNKNOWN)
            }
            Ok(_) if draining => Ok(Resolution::Failed(Failure::ShuttingDown)),
            Ok(_) => Ok(Resolution::Failed(Failure::WaitTimeout(Box::new(timeout)))),
            // In both cases the ticket is still in the queue.
            Err(Failure::NoLeader) => Err(self.hub().failure_at_end()),
            Err(Failure::Gate(_)) => Err(Failure::UNKNOWN),
            Err(failure) => Err(failure),
        }
    }

    /// While the gate sheds, refuses a request that cannot be a repeat, before any work is done for it.
    pub fn check_gate_early(&self, call: Call, domain: &str) -> Result<(), Failure> {
        self.batcher().check_known(domain, call.deadline)
    }

    /// Refuses what the gate would refuse now, so that no policy is asked about it.
    pub fn check_gate(&self, call: Call, request: &Acquire) -> Result<(), Failure> {
        let table = self.table();
        let exempt = is_repeat(&table, request);
        let asked = Request { exempt, ..gate_request(&table, request.resource.domain(), call) };
        drop(table);
        self.batcher().check(&asked)
    }

    /// Queues the command for `domain`, unless the table, the token floor, the quota or the gate
    /// refuses it. `wait` is `None` in a batch, whose earlier operations may free the lock.
    pub(crate) async fn queue_acquire(
        &self,
        call: Call,
        request: Acquire,
        domain: &str,
        wait: Option<Wait>,
    ) -> Result<PendingAcquire<'_>, Failure> {
        let (leader, mut asked) = (&self.inner.leader, Request::of(domain));
        let check = || {
            let table = self.table();
            let exempt = is_repeat(&table, &request);
            let patient = request.wait && table.is_held(&request.resource);
            asked = Request {
                exempt,
                patient,
                after_ends: wait.is_none(),
                ..gate_request(&table, domain, call)
            };
            // A refusal promises nothing, so it needs no log entry, and contention costs the log
            // nothing. An earlier operation of a batch may free the lock. A repeat may own it, or must learn
            // that its grant ended.
            let in_batch = wait.is_none();
            let is_new_contender = !in_batch && !table.remembers(&request);
            if is_new_contender && let Some(refusal) = table.sure_refusal(&request) {
                drop(table);
                return Err(self.explain(refusal));
            }
            leader.token_floor.check(&table)?;
            let contender = is_new_contender.then_some(&request);
            let quota =
                leader.quota.try_count(&table, Demand::Grant(&request), contender, call.team);
            if let (QuotaCheck::Room(counted), Some(wait)) = (&quota, wait)
                && is_new_contender
                && wait.shed_early
                && request.wait
            {
                self.shed_early(&table, (call, wait), &request, counted.ahead)?;
            }
            Ok(quota)
        };
        let counted = self.count_in(call, check).await;
        let counted =
            counted.map_err(|it| self.add_retry(it, &request, wait.unwrap_or_default()))?;
        let cell = Cell::new(Some(counted));
        let (answer, resolution) = oneshot::channel();
        let has_request_id = request.request_id.is_some();
        let reply = ReplyTo::Acquire(Acquirer { cell: cell.clone(), answer, has_request_id });
        let proposal = Proposal::new(Command::Acquire(Box::new(request)), reply);
        let seat = leader.batcher.offer(&asked, proposal)?;
        Ok(PendingAcquire { node: self, seat, cell, resolution, has_request_id })
    }

    /// Refuses a `holding` entry that deadlock detection would ignore. An ended grant of the caller
    /// passes: the caller may not know of the end yet.
    pub(crate) async fn check_holding(&self, request: &Acquire) -> Result<(), Failure> {
        let highest = request.holding.iter().map(|named| named.token).max();
        self.confirm_if_unknown(highest).await?;
        self.check_confirmed_holding(request).await
    }

    /// A deposed leader does not know the newest tokens, and must not call one of them unissued.
    pub(crate) async fn confirm_if_unknown(&self, token: Option<Token>) -> Result<(), Failure> {
        if token.is_some_and(|token| token > self.table().last_token()) {
            self.inner.leader.confirmer.confirm().await?;
        }
        Ok(())
    }

    /// [`Node::check_holding`], for a caller that has called [`Node::confirm_if_unknown`].
    pub(crate) async fn check_confirmed_holding(&self, request: &Acquire) -> Result<(), Failure> {
        for named in &request.holding {
            let (mut grant, issued) = {
                let table = self.table();
                (table.grant(named.token).cloned(), named.token <= table.last_token())
            };
            if grant.is_none() {
                grant = self.record(named.token).await?.map(|record| record.grant.clone());
            }
            if grant.as_ref().map_or(!issued, |grant| {
                grant.resource != named.resource || *grant.owner != request.owner
            }) {
                return Err(Failure::NotHolding { named: named.clone(), grant });
            }
        }
        Ok(())
    }

    /// A repeat of a live request needs no more disk space.
    pub(crate) fn check_storage_for(&self, request: &Acquire) -> Result<(), Failure> {
        let lives = |id| self.table().request(&request.owner, id).is_some();
        if !self.inner.leader.reserve.refuses() || request.request_id.as_ref().is_some_and(lives) {
            return Ok(());
        }
        self.check_storage()
    }

    /// Removes a waiter that a policy has denied, unless a newer request waits for its ticket.
    pub async fn dismiss(&self, ticket: &Ticket) -> Result<(), Failure> {
        self.leave(ticket.id, ticket.attachment, Some(LeftHow::Denied)).await.map(drop)
    }

    /// Without a reason to leave, the ticket keeps its place for the claim window.
    async fn leave(
        &self,
        ticket: TicketId,
        attachment: u32,
        how: Option<LeftHow>,
    ) -> Result<Outcome, Failure> {
        let term = self.hub().term().ok_or(Failure::NoLeader)?;
        let Some(how) = how else {
            let command = Command::Detach { ticket, attachment, term };
            let outcome = self.batcher().commit(Class::End, command, None).await?.outcome;
            if matches!(outcome, Outcome::Done { .. }) {
                let window = Duration::from_millis(self.limits().claim_window_ms);
                let at = runtime::now() + window;
                self.hub().add_due(term, at, Due::Leave { ticket, attachment });
            }
            return Ok(outcome);
        };
        let command = Command::Leave { ticket, attachment, how, term };
        Ok(self.batcher().commit(Class::End, command, None).await?.outcome)
    }

    /// `again` is the wait that the client may try later. One that keeps its place must repeat at once.
    fn wait_timeout(&self, call: Call, id: TicketId, again: Option<Duration>) -> WaitTimeout {
        let table = self.table();
        let ticket = table.ticket(id).cloned();
        let position = ticket.as_ref().and_then(|ticket| table.position(ticket)).unwrap_or(1);
        let prediction =
            ticket.as_ref().and_then(|ticket| self.predict(&table, &ticket.resource, None));
        let view = ticket.and_then(|ticket| table.lock_view(&ticket.resource, Blockers::SHOWN));
        drop(table);
        let grants = view.as_ref().map(|view| view.holders.as_slice()).unwrap_or_default();
        WaitTimeout {
            waited_ms: runtime::ms(runtime::now() - call.received),
            position,
            holders: grants.iter().take(Blockers::SHOWN).map(|grant| self.holder(grant)).collect(),
            holders_total: view.as_ref().map_or(0, |view| view.holders_total),
            queue_length: view.as_ref().map_or(0, |view| view.queue_length),
            retry_after_ms: prediction
                .zip(again)
                .map(|(it, wait)| runtime::ms(fits_after(it, wait))),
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
                // Rounded down: the client may count only time that surely lay before the anchor.
                waited_ms: runtime::ms(at.handed.saturating_duration_since(call.received)),
                waited: at.handed.saturating_duration_since(call.received),
                revision: at.revision,
            }),
            Resolution::Outcome(entry) => Err(self.explain_outcome("an acquire", entry.outcome)),
            Resolution::Failed(failure) => Err(failure),
        }
    }
}

/// Whether the request has a ticket or a grant already. It would lose that if it were refused.
fn is_repeat(table: &LockTable, request: &Acquire) -> bool {
    request.request_id.as_ref().is_some_and(|id| table.request(&request.owner, id).is_some())
}

/// A request of a domain, with the domain's settings.
pub(crate) fn gate_request<'a>(table: &LockTable, domain: &'a str, call: Call) -> Request<'a> {
    let share = table.domain(domain).map(|settings| settings.limits.share).unwrap_or_default();
    let (strict, share) = (share.strict, share.weight.unwrap_or(1));
    Request { share, strict, deadline: call.deadline, ..Request::of(domain) }
}

/// A proposed acquire. Dropping it before it is answered reports the client as gone.
pub(crate) struct PendingAcquire<'a> {
    resolution: oneshot::Receiver<Resolution>,
    node: &'a Node,
    seat: Seat<'a>,
    cell: Arc<Cell>,
    has_request_id: bool,
}

impl PendingAcquire<'_> {
    pub(crate) async fn resolve_by(&mut self, deadline: Instant) -> Result<Resolution, Failure> {
        let resolution = runtime::timeout_at(deadline, &mut self.resolution).await;
        resolution.ok_or_else(|| self.seat.give_up())?.map_err(|_| Failure::UNKNOWN)
    }

    /// From here on a grant counts as delivered.
    pub(crate) fn mark_answered(&mut self) {
        self.cell.advance(Phase::Over);
        self.seat.leave();
    }
}

impl Drop for PendingAcquire<'_> {
    fn drop(&mut self) {
        let now = runtime::now();
        let abandoned = self.cell.abandon(now);
        if matches!(abandoned, Phase::Over | Phase::Proposed | Phase::Abandoned { .. }) {
            // The request is over, or its seat withdraws it, or the apply step will see that the client
            // is gone.
            return;
        }
        let window_ms = self.node.limits().claim_window_ms;
        let mut memory = self.node.hub().memory();
        match abandoned {
            Phase::Queued { ticket, attachment } => {
                memory.disconnect(ticket, attachment, self.has_request_id, window_ms);
            }
            Phase::Granted(pass_on) => {
                let window = if self.has_request_id { window_ms } else { 0 };
                let at = now + Duration::from_millis(window);
                // Never before the end of an earlier promise.
                let at =
                    memory.due.cancel_pass_on(pass_on.token).map_or(at, |before| before.max(at));
                memory.due.add(at, Due::PassOn(pass_on));
            }
            Phase::Over | Phase::Proposed | Phase::Abandoned { .. } => {}
        }
        drop(memory);
        self.node.hub().changed.notify_one();
    }
}
