//! The entry point of the state machine: applies the commands of one log entry to the lock table,
//! and returns their outcomes and the events that they have caused.
//!
//! Every node applies the same entries, and must reach the same state. So the rules use no clock,
//! randomness or I/O, and take the time from the entry's header.

use crate::command::{Command, Header, Report};
use crate::ids::{LeaseId, Revision, TicketId};
use crate::limits::Limits;
use crate::outcome::{Applied, Event, EventKind, Outcome, Refusal};
use crate::state::State;
use std::collections::BTreeMap;
use std::sync::Arc;

/// All locks, leases, queues and remembered requests.
///
/// Source: the replicated state machine approach (Schneider 1990); leases after Gray and Cheriton
/// 1989; tokens as Chubby's sequencers (Burrows 2006).
#[derive(Debug, Clone, Default)]
pub struct LockTable {
    pub(crate) state: State,
}

impl LockTable {
    /// An empty table with these limits.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Self { state: State { limits: Arc::new(limits), ..State::default() } }
    }

    /// Applies one log entry. Commands take effect in order, and a refusal does not affect the
    /// others. Returns one outcome per command and one event per change.
    pub fn apply(&mut self, header: Header, commands: &[Command]) -> Applied {
        self.state.head.advance(header.at_ms);
        let mut events = Vec::with_capacity(commands.len() * 2);
        let mut step = Step::new(&mut self.state, header, &mut events);
        let outcomes = commands.iter().map(|command| step.run(command)).collect();
        let called = step.called;
        Applied { outcomes, events, called }
    }
}

/// The context in which the commands of one log entry are applied. The lock rules are its methods.
pub(crate) struct Step<'a> {
    pub(crate) state: &'a mut State,
    term: u64,
    /// The proposer's wall clock. Unlike the state's stamp, it can go back.
    pub(crate) date_ms: u64,
    events: &'a mut Vec<Event>,
    /// When each lease was last renewed, as this entry's [`Command::NoteRenewals`] has told. The
    /// times go into the history records of the grants that end in this entry.
    pub(crate) renewals: BTreeMap<LeaseId, u64>,
    /// The waiters whose turn has come in this entry, but whose policies the leader must evaluate
    /// again before they get the lock. Until then, nobody else can take their turn.
    pub(crate) called: Vec<TicketId>,
}

impl<'a> Step<'a> {
    pub(crate) fn new(state: &'a mut State, header: Header, events: &'a mut Vec<Event>) -> Self {
        let Header { term, at_ms: date_ms } = header;
        Self { state, term, date_ms, events, renewals: BTreeMap::new(), called: Vec::new() }
    }

    fn run(&mut self, command: &Command) -> Outcome {
        if decided_in(command).is_some_and(|term| term != self.term) {
            return Outcome::Refused(Refusal::Void);
        }
        match command {
            Command::Acquire(acquire) => self.acquire(acquire),
            Command::Release(grant) => self.release(grant, Report::default()),
            Command::Finish(grant, report) => self.release(grant, *report),
            Command::SweepJobs { quiet_max } => self.sweep_jobs(*quiet_max),
            Command::OpenLease(open) => self.open_lease(open),
            Command::Renew { grant, ttl_ms, approved_in } => {
                self.renew(grant, *ttl_ms, *approved_in)
            }
            Command::Approve(order) => self.approve(order),
            Command::EndLease { lease, caller } => self.end_lease(*lease, caller),
            Command::CancelWait { owner, request_id } => self.cancel_wait(owner, request_id),
            Command::Withdraw(order) => self.withdraw(order),
            Command::Administer(order) => self.administer(order),
            Command::Expire { leases, .. } => self.expire(leases),
            Command::EndDrained { token, .. } => self.end_drained(*token),
            Command::PassOn { token, attachment, .. } => self.pass_on(*token, *attachment),
            Command::Detach { ticket, attachment, .. } => self.detach(*ticket, *attachment),
            Command::Leave { ticket, attachment, how, .. } => {
                self.leave(*ticket, *attachment, *how)
            }
            Command::Continue { lease } => self.continue_ending(*lease),
            Command::Trim { ended_before_ms, history_before_ms } => {
                self.trim(*ended_before_ms, *history_before_ms)
            }
            Command::Bootstrap { cluster, limits } => self.bootstrap(*cluster, limits),
            Command::SetLimits(limits) => self.set_limits(limits),
            Command::ConfirmEnded { lease, tokens } => self.confirm_ended(*lease, tokens),
            Command::RaiseCommandVersion { to } => self.raise_command_version(*to),
            Command::EndGrantPause { .. } => self.end_grant_pause(),
            Command::RaiseTokenFloor { floor } => self.raise_token_floor(*floor),
            Command::WriteCatalog(write) => self.write_catalog(write),
            Command::NoteRenewals(renewals) => {
                self.renewals.extend(renewals.iter().copied());
                Outcome::Done { more: false }
            }
        }
    }

    /// Records a change as an event, and numbers it with the next revision.
    pub(crate) fn emit(&mut self, kind: EventKind) {
        self.state.head.revision += 1;
        let revision = Revision(self.state.head.revision);
        self.events.push(Event { revision, at_ms: self.state.head.at_ms, kind });
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.state.head.at_ms
    }
}

/// The Raft term in which a leader decided this command from its own memory, or `None` for commands
/// that do not depend on that memory.
///
/// Such a command has no effect in an entry of another term. Say a leader decides to expire a
/// lease, and is deposed before the command is logged. Its successor renews the lease, and then the
/// first node leads again. Its old decision would now end a lease that the client relies on.
fn decided_in(command: &Command) -> Option<u64> {
    match command {
        Command::Expire { term, .. }
        | Command::EndDrained { term, .. }
        | Command::PassOn { term, .. }
        | Command::Detach { term, .. }
        | Command::Leave { term, .. }
        | Command::EndGrantPause { term } => Some(*term),
        Command::Approve(order) => Some(order.term),
        _ => None,
    }
}
