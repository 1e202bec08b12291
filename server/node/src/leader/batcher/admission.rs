//! The ways in which a command enters the gate's queue.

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

/// A request's place in the gate. Dropping it withdraws the request, if that is still possible.
pub(crate) struct Admission<'a> {
    batcher: &'a Batcher,
    place: Option<Place>,
}

impl Admission<'_> {
    /// Returns true if the request was still queued, and so will never be proposed.
    pub(crate) fn withdraw(&mut self) -> bool {
        self.place.take().and_then(|place| self.batcher.gate.lock().withdraw(&place)).is_some()
    }

    /// The request goes its way from here on, whatever its client does.
    pub(crate) fn leave(&mut self) {
        self.place = None;
    }

    /// The failure of a request whose time is over.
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
    /// Queues a client's command. Nothing moves before [`Batcher::gather`], so related commands can
    /// share an entry. The caller must not hold the table lock.
    pub(crate) fn push(&self, class: Class, proposal: Proposal) -> Result<(), Failure> {
        let now = proposal.queued;
        let proposal = self.prepare(proposal)?;
        let queued = self.gate.lock().push(class, proposal, now);
        queued.map_err(|refusal| self.refused(refusal))
    }

    /// As [`Batcher::push`], for a request that counts against the limit.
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

    /// Refuses what [`Batcher::offer`] would refuse now.
    pub(crate) fn check(&self, request: &Request<'_>) -> Result<(), Failure> {
        let checked = self.gate.lock().check(request, runtime::now());
        checked.map_err(|refusal| self.refused(refusal))
    }

    /// The same without the table, and free of cost while the gate sheds nothing.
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

    pub(crate) fn throttles(&self, domain: &str) -> bool {
        self.gate.lock().throttles(domain)
    }

    pub(crate) fn is_shedding(&self) -> bool {
        self.is_shedding.load(Ordering::Relaxed)
    }

    pub(super) fn refused(&self, refusal: Refusal) -> Failure {
        self.is_shedding.store(true, Ordering::Relaxed);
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
            Command::Release(grant) => self.shared.table.read().queue_len(&grant.resource) > 0,
            _ => false,
        };
        self.push(class, Proposal::new(command, ReplyTo::Once(reply)))?;
        // The rate of a hot lock is that of its handovers, so they wait for nothing.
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

    /// Fits the command to the command version and finds the lease whose grant it may end.
    fn prepare(&self, mut proposal: Proposal) -> Result<Proposal, Failure> {
        if proposal.command.version().max(Command::SECOND)
            > self.command_version.load(Ordering::Relaxed)
        {
            let command_version = self.shared.table.read().command_version();
            self.command_version.fetch_max(command_version, Ordering::Relaxed);
            proposal.command.fit_to_version(command_version);
            let needs = proposal.command.version();
            if needs > command_version {
                return Err(Failure::CommandVersionTooLow { needs, command_version });
            }
        }
        proposal.lease = affected_lease(&proposal.command, &self.shared);
        Ok(proposal)
    }

    /// Queues the only command that may exceed the command version. Every member must know version `to`.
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
