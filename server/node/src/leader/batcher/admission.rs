//! The ways in which a command enters the queue in front of the Raft log.
//!
//! That queue belongs to the *gate*, which is admission control. Requests for new locks and leases
//! are *offered*: they count against the gate's limit, and are refused in an overload. Other
//! commands, such as releases, are *pushed* past that limit. A queued command goes to Raft with the
//! next *kick*, which forms a batch at once. To *gather* is to kick after this thread has served
//! the other requests that have already arrived.
//!
//! A *domain* is the part of a lock's name before the first slash. The gate is *shedding* while it
//! refuses requests for load.

use super::Batcher;
use crate::answer::{ANSWER_WITHIN, Failure};
use crate::leader::hub::cell::{Committed, ReplyTo, Resolution};
use crate::leader::propose::{Class, Proposal};
use crate::runtime;
use crate::storage::state::Shared;
use leasehold_core::command::{Action, GrantRef};
use leasehold_core::{Command, LeaseId};
use leasehold_gate::{Budget, Place, Refusal, Request};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;
use tokio::sync::oneshot;

/// A request's place in the queue of admission control. Dropping this value withdraws the request,
/// unless it has already been handed to Raft.
pub(crate) struct Admission<'a> {
    batcher: &'a Batcher,
    place: Option<Place>,
}

impl Admission<'_> {
    /// Takes the request out of the queue. Returns true if it was still there, and so will never be
    /// proposed.
    pub(crate) fn withdraw(&mut self) -> bool {
        self.place.take().and_then(|place| self.batcher.gate.lock().withdraw(&place)).is_some()
    }

    /// Gives up the right to withdraw the request. It then stays in the queue even if this value is
    /// dropped.
    pub(crate) fn leave(&mut self) {
        self.place = None;
    }

    /// Withdraws a request whose deadline has passed, and returns the failure to report.
    ///
    /// If the request was still queued, it certainly had no effect. Otherwise it may yet be
    /// committed, so its outcome is unknown.
    pub(crate) fn give_up(&mut self) -> Failure {
        if self.withdraw() { Failure::DeadlinePassed } else { Failure::UNKNOWN }
    }
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        self.withdraw();
    }
}

impl Batcher {
    /// Queues a client's command, without handing it to Raft.
    ///
    /// The caller follows up with [`Batcher::gather`], so several related commands can be queued
    /// first and share a log entry. The caller must not hold the table lock.
    pub(crate) fn push(&self, class: Class, proposal: Proposal) -> Result<(), Failure> {
        let now = proposal.queued;
        let proposal = self.prepare(proposal)?;
        let queued = self.gate.lock().push(class, proposal, now);
        queued.map_err(|refusal| self.refused(refusal))
    }

    /// Queues a command that counts against the limit of admission control, and may be refused for
    /// load. As with [`Batcher::push`], the caller follows up with [`Batcher::gather`].
    pub(crate) fn offer(
        &self,
        request: &Request<'_>,
        proposal: Proposal,
    ) -> Result<Admission<'_>, Failure> {
        let now = proposal.queued;
        let proposal = self.prepare(proposal)?;
        let queued = self.gate.lock().offer(request, proposal, now);
        Ok(Admission {
            batcher: self,
            place: Some(queued.map_err(|refusal| self.refused(refusal))?),
        })
    }

    /// Fails if [`Batcher::offer`] would refuse this request now. Nothing is queued.
    pub(crate) fn check(&self, request: &Request<'_>) -> Result<(), Failure> {
        let checked = self.gate.lock().check(request, runtime::now());
        checked.map_err(|refusal| self.refused(refusal))
    }

    /// Fails if admission control would now refuse a request in `domain`. Nothing is queued.
    ///
    /// Unlike [`Batcher::check`], this uses the settings that the gate last saw for the domain, so
    /// the caller need not read the lock table. While nothing is being shed, it takes no lock.
    pub(crate) fn check_known(
        &self,
        domain: &str,
        deadline: Option<Instant>,
    ) -> Result<(), Failure> {
        if !self.is_shedding() {
            return Ok(());
        }
        let checked = self.gate.lock().check_known(domain, deadline, runtime::now());
        checked.map_err(|refusal| self.refused(refusal))
    }

    /// Whether `domain` gets only a few requests into each batch, because it floods the gate while
    /// other domains are active.
    pub(crate) fn throttles(&self, domain: &str) -> bool {
        self.gate.lock().throttles(domain)
    }

    pub(crate) fn is_shedding(&self) -> bool {
        self.is_shedding.load(Ordering::Relaxed)
    }

    pub(super) fn refused(&self, refusal: Refusal) -> Failure {
        self.is_shedding.store(true, Ordering::Relaxed);
        // The metric counts refusals at the node's limits, and a deadline is the client's own.
        if refusal.budget != Budget::Deadline {
            self.refusals.inc();
        }
        Failure::Gate(Box::new(refusal))
    }

    /// Proposes a client's command and waits for its outcome.
    pub(crate) async fn commit(
        self: &Arc<Self>,
        class: Class,
        command: Command,
        deadline: Option<Instant>,
    ) -> Result<Committed, Failure> {
        let (reply, resolution) = oneshot::channel();
        let is_handover = match &command {
            Command::Release(grant) | Command::Finish(grant, _) => {
                self.shared.table.read().has_waiters(&grant.resource)
            }
            _ => false,
        };
        self.push(class, Proposal::new(command, ReplyTo::Once(reply)))?;
        // A release that a waiter needs goes to Raft at once, without waiting for other commands.
        // Any delay here would lower the rate at which a contended lock changes hands.
        if is_handover {
            self.kick();
        } else {
            self.gather();
        }
        await_commit(resolution, deadline).await
    }

    /// Proposes a command of the service itself. Returns `None` if it was not queued.
    pub(crate) fn propose(
        self: &Arc<Self>,
        class: Class,
        command: Command,
    ) -> Option<oneshot::Receiver<Resolution>> {
        let (reply, resolution) = oneshot::channel();
        let proposal = self.prepare(Proposal::new(command, ReplyTo::Once(reply))).ok()?;
        self.gate.lock().push(class, proposal, runtime::now()).ok()?;
        self.kick();
        Some(resolution)
    }

    /// Prepares a proposal for the queue, by noting the lease that its command may end.
    ///
    /// Fails if the command needs a higher command version than the cluster's, because older
    /// members could not apply it.
    fn prepare(&self, mut proposal: Proposal) -> Result<Proposal, Failure> {
        if proposal.command.version() > self.command_version.load(Ordering::Relaxed) {
            let command_version = self.shared.table.read().command_version();
            self.command_version.fetch_max(command_version, Ordering::Relaxed);
            // An operator must be able to act during an upgrade, even if the record then says less.
            if command_version < Command::NINTH {
                proposal.command.drop_audit_settings();
            }
            let needs = proposal.command.version();
            if needs > command_version {
                return Err(Failure::CommandVersionTooLow { needs, command_version });
            }
        }
        proposal.lease = affected_lease(&proposal.command, &self.shared);
        Ok(proposal)
    }

    /// Queues the command that raises the command version to `to`.
    ///
    /// This skips the version check, which this command would always fail. The caller must have
    /// made sure that every member supports version `to`.
    pub(crate) fn push_raise(&self, to: u16, reply: ReplyTo) -> Result<(), Failure> {
        let raise = Proposal::new(Command::RaiseCommandVersion { to }, reply);
        self.gate
            .lock()
            .push(Class::Release, raise, runtime::now())
            .map_err(|_| Failure::Overloaded)
    }
}

/// Waits for the outcome of a queued command.
pub(crate) async fn await_commit(
    resolution: oneshot::Receiver<Resolution>,
    deadline: Option<Instant>,
) -> Result<Committed, Failure> {
    let give_up_at = deadline.unwrap_or_else(|| runtime::now() + ANSWER_WITHIN);
    match runtime::timeout_at(give_up_at, resolution).await {
        Some(Ok(Resolution::Outcome(committed))) => Ok(committed),
        Some(Ok(Resolution::Failed(failure))) => Err(failure),
        Some(Ok(Resolution::Granted(_))) => Err(Failure::Internal(
            "a command that requests no lock was answered with a grant".to_owned(),
        )),
        Some(Err(_)) | None => Err(Failure::UNKNOWN),
    }
}

fn affected_lease(command: &Command, shared: &Shared) -> Option<LeaseId> {
    let of_grant = |token| shared.table.read().grant(token).map(|grant| grant.lease);
    match command {
        Command::EndLease { lease, .. } | Command::Continue { lease } => Some(*lease),
        Command::Release(GrantRef { token, .. })
        | Command::Finish(GrantRef { token, .. }, _)
        | Command::EndDrained { token, .. }
        | Command::PassOn { token, .. } => of_grant(*token),
        Command::Administer(order) => match &order.action {
            Action::ForceRelease { token, .. } => of_grant(*token),
            Action::RevokeLease { lease } => Some(*lease),
            _ => None,
        },
        _ => None,
    }
}
