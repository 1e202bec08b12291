//! A reference lock table, written from the contract. It uses plain lists and full scans, so it is
//! slow but easy to check.

mod acquire;
mod approval;
mod catalog;
mod deadlock;
mod ends;
mod jobs;

use leasehold_core::command::{
    Command, EndedHow, Metadata, Mode, Report, RunRequest, WriteCatalog,
};
use leasehold_core::limits::{DomainSettings, Limits};
use leasehold_core::name::{Owner, RequestId, ResourceName};
use leasehold_core::outcome::{Blockers, Event, EventKind, Grant, Outcome, Refusal};
use leasehold_core::row::{LostGrant, Ticket};
use leasehold_core::{Applied, ClusterId, Header, LeaseId, Revision, TicketId, Token};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Clone)]
struct Lease {
    owner: Owner,
    ttl_ms: u64,
    single: bool,
    ending: Option<EndedHow>,
    metadata: Option<Metadata>,
    lost: Vec<LostGrant>,
}

/// The fields that a repeat must match: resource, mode, permits, lease or TTL, metadata, job.
type Content = (
    ResourceName,
    Mode,
    Option<u16>,
    Option<LeaseId>,
    u64,
    Vec<(Arc<str>, Arc<str>)>,
    Option<Box<RunRequest>>,
);

#[derive(Debug, Clone)]
enum Memory {
    Request { owner: Owner, id: RequestId, content: Option<Content>, token: Option<Token> },
    Lease(LeaseId),
}

#[derive(Debug, Clone)]
struct Ended {
    number: u64,
    what: Memory,
    how: EndedHow,
    at_ms: u64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Naive {
    cluster: Option<ClusterId>,
    command_version: u16,
    limits: Limits,
    domains: BTreeMap<String, DomainSettings>,
    now_ms: u64,
    /// The date of the entry. Unlike `now_ms`, it can go back.
    date_ms: u64,
    term: u64,
    revision: u64,
    last_token: u64,
    last_ticket: u64,
    last_ended: u64,
    grants: Vec<Arc<Grant>>,
    tickets: Vec<Ticket>,
    leases: BTreeMap<LeaseId, Lease>,
    /// Live requests. A scan finds their grants and tickets.
    requests: BTreeMap<(Owner, RequestId), Content>,
    /// Oldest first.
    ended: Vec<Ended>,
    events: Vec<Event>,
    renewals: BTreeMap<LeaseId, u64>,
    /// Every write that was made, oldest first.
    catalog: Vec<WriteCatalog>,
    /// Every change of bindings: its prefix, its version of the catalog, and the last token before it.
    rebindings: Vec<(String, u64, u64)>,
    /// Every grant whose policies have read the previous one.
    spaced: Vec<Arc<Grant>>,
    called: Vec<TicketId>,
    jobs: BTreeMap<ResourceName, jobs::Past>,
}

impl Naive {
    pub(crate) fn new(limits: Limits) -> Self {
        Self { limits, command_version: Command::FIRST, ..Self::default() }
    }

    pub(crate) fn command_version(&self) -> u16 {
        self.command_version
    }

    pub(crate) fn apply(&mut self, header: Header, commands: &[Command]) -> Applied {
        self.now_ms = self.now_ms.max(header.at_ms);
        self.date_ms = header.at_ms;
        self.term = header.term;
        self.renewals.clear();
        let outcomes = commands.iter().map(|command| self.run(command)).collect();
        Applied {
            outcomes,
            events: std::mem::take(&mut self.events),
            called: std::mem::take(&mut self.called),
        }
    }

    pub(crate) fn grants(&self) -> &[Arc<Grant>] {
        &self.grants
    }

    pub(crate) fn tickets(&self) -> &[Ticket] {
        &self.tickets
    }

    /// Each lease's id and owner, and whether it is single.
    pub(crate) fn leases(&self) -> impl Iterator<Item = (LeaseId, &Owner, bool)> {
        self.leases.iter().map(|(id, lease)| (*id, &lease.owner, lease.single))
    }

    /// The number of remembered ended requests and leases.
    pub(crate) fn ended_len(&self) -> usize {
        self.ended.len()
    }

    fn run(&mut self, command: &Command) -> Outcome {
        let result = match command {
            Command::Acquire(asked) => self.acquire(asked),
            Command::Release(asked) => self.release(asked, Report::default()),
            Command::Finish(asked, report) => self.release(asked, *report),
            Command::SweepJobs { quiet_max } => self.sweep(*quiet_max),
            Command::OpenLease(open) => {
                self.open(open.lease, &open.owner, open.ttl_ms, open.metadata.as_ref())
            }
            Command::Renew { grant, ttl_ms, approved_in } => {
                self.renew(grant, *ttl_ms, *approved_in)
            }
            Command::Approve(order) => self.in_term(order.term).and_then(|()| self.approve(order)),
            Command::EndLease { lease, caller } => self.end_lease(*lease, caller),
            Command::CancelWait { owner, request_id } => self.cancel(owner, request_id),
            Command::Withdraw(order) => self.withdraw(order).map(Outcome::Withdrawn),
            Command::Administer(order) => Ok(self.administer(order)),
            Command::Expire { leases, term } => self.in_term(*term).map(|()| self.expire(leases)),
            Command::EndDrained { token, term } => {
                self.in_term(*term).and_then(|()| self.drained(*token))
            }
            Command::PassOn { token, attachment, term } => {
                self.in_term(*term).and_then(|()| self.pass_on(*token, *attachment))
            }
            Command::Detach { ticket, attachment, term } => {
                self.in_term(*term).and_then(|()| self.detach(*ticket, *attachment))
            }
            Command::Leave { ticket, attachment, how, term } => {
                self.in_term(*term).and_then(|()| self.leave(*ticket, *attachment, *how))
            }
            Command::Continue { lease } => {
                match self.leases.get(lease).and_then(|lease| lease.ending) {
                    Some(how) => Ok(self.end_pieces(&[*lease], how)),
                    None => Err(Refusal::Void),
                }
            }
            Command::Trim { ended_before_ms, history_before_ms } => {
                let above = self.ended.len().saturating_sub(self.limits.ended_max as usize);
                let young = self.ended.iter().position(|row| row.at_ms >= *ended_before_ms);
                self.ended.drain(..young.unwrap_or(self.ended.len()).max(above));
                if *history_before_ms > 0 {
                    self.emit(EventKind::HistoryTrimmed { before_ms: *history_before_ms });
                }
                DONE
            }
            Command::Bootstrap { cluster, limits } => {
                let mut fresh = false;
                let bootstrapped = *self.cluster.get_or_insert_with(|| {
                    fresh = true;
                    *cluster
                });
                if fresh {
                    self.limits = (**limits).clone();
                    self.emit(EventKind::LimitsChanged);
                }
                if bootstrapped == *cluster { DONE } else { Err(Refusal::Void) }
            }
            Command::SetLimits(limits) => {
                if self.limits != **limits {
                    self.limits = (**limits).clone();
                    self.emit(EventKind::LimitsChanged);
                }
                DONE
            }
            // Histories are not restored, so nothing is paused.
            Command::EndGrantPause { .. } => Err(Refusal::Void),
            Command::ConfirmEnded { lease, tokens } => {
                self.living(*lease).map(|_| ()).and_then(|()| {
                    let lease = self.leases.get_mut(lease).ok_or(Refusal::LeaseUnknown)?;
                    lease.lost.retain(|lost| !tokens.contains(&lost.token));
                    DONE
                })
            }
            Command::RaiseTokenFloor { floor } => {
                self.last_token = self.last_token.max(*floor);
                DONE
            }
            Command::NoteRenewals(all) => {
                self.renewals.extend(all.iter().copied());
                DONE
            }
            Command::WriteCatalog(write) => self.write_catalog(write),
            Command::RaiseCommandVersion { to } => {
                let leaves_sixth = self.command_version == 6 && *to > 6;
                let had_no_approvals = self.command_version < 7;
                self.command_version = self.command_version.max(*to);
                if had_no_approvals {
                    self.rebind("");
                }
                if leaves_sixth {
                    let mut resources: Vec<_> =
                        self.tickets.iter().map(|it| it.resource.clone()).collect();
                    resources.sort();
                    resources.iter().for_each(|resource| self.pump(resource));
                }
                DONE
            }
        };
        result.unwrap_or_else(Outcome::Refused)
    }

    fn emit(&mut self, kind: EventKind) {
        self.revision += 1;
        self.events.push(Event { revision: Revision(self.revision), at_ms: self.now_ms, kind });
    }

    fn in_term(&self, term: u64) -> Result<(), Refusal> {
        if term == self.term { Ok(()) } else { Err(Refusal::Void) }
    }
}

const DONE: Result<Outcome, Refusal> = Ok(Outcome::Done { more: false });

// Look-ups.
impl Naive {
    pub(crate) fn holders(&self, resource: &ResourceName) -> Vec<&Arc<Grant>> {
        self.grants.iter().filter(|grant| grant.resource == *resource).collect()
    }

    fn admitted(&self, resource: &ResourceName, mode: Mode, permits: Option<u16>) -> bool {
        let called: Vec<_> = self.line(resource).into_iter().filter(|it| it.called).collect();
        let taken = self.holders(resource).len() + called.len();
        let mut all_permits = called.iter().filter_map(|it| it.permits).chain(permits);
        if all_permits.any(|permits| taken >= permits.into())
            || called.iter().any(|it| deadlock::clash(it.mode, mode))
        {
            return false;
        }
        self.holders(resource)
            .iter()
            .all(|grant| grant.mode == Mode::Shared && mode == Mode::Shared)
    }

    /// The whole queue, in order.
    pub(crate) fn line(&self, resource: &ResourceName) -> Vec<&Ticket> {
        let mut line: Vec<&Ticket> =
            self.tickets.iter().filter(|ticket| ticket.resource == *resource).collect();
        line.sort_by_key(|ticket| place(ticket));
        line
    }

    /// Whether others have to reckon with this ticket.
    fn counts(&self, ticket: &Ticket) -> bool {
        ticket.attached || self.command_version >= 6
    }

    /// Whether those behind this ticket have to wait for it.
    fn holds_back(&self, ticket: &Ticket) -> bool {
        let is_held = !self.holders(&ticket.resource).is_empty();
        let has_room = self.admitted(&ticket.resource, ticket.mode, ticket.permits);
        let keeps_its_turn = if self.command_version >= 7 { !has_room } else { is_held };
        !ticket.called && (ticket.attached || (keeps_its_turn && self.counts(ticket)))
    }

    fn first(&self, resource: &ResourceName) -> Option<&Ticket> {
        self.line(resource).into_iter().find(|ticket| self.holds_back(ticket))
    }

    fn ticket(&self, id: TicketId) -> Option<Ticket> {
        self.tickets.iter().find(|ticket| ticket.id == id).cloned()
    }

    fn live(&self, resource: &ResourceName, token: Token) -> Result<Arc<Grant>, Refusal> {
        self.holders(resource)
            .into_iter()
            .find(|grant| grant.token == token)
            .cloned()
            .ok_or(Refusal::NotLive)
    }

    fn living(&self, id: LeaseId) -> Result<&Lease, Refusal> {
        if let Some(lease) = self.leases.get(&id) {
            return match lease.ending {
                Some(how) => {
                    Err(Refusal::LeaseEnded { how: Some(how), ended_at_ms: Some(self.now_ms) })
                }
                None => Ok(lease),
            };
        }
        let remembered =
            self.ended.iter().find(|row| matches!(row.what, Memory::Lease(ended) if ended == id));
        Err(remembered.map_or(Refusal::LeaseUnknown, |row| Refusal::LeaseEnded {
            how: Some(row.how),
            ended_at_ms: Some(row.at_ms),
        }))
    }

    fn on_lease(&self, id: LeaseId) -> usize {
        self.grants.iter().filter(|grant| grant.lease == id).count()
            + self.tickets.iter().filter(|ticket| ticket.lease == id).count()
    }

    fn metadata_bytes(&self) -> u64 {
        let grants = self.grants.iter().map(|grant| bytes(grant.metadata.as_ref()));
        let tickets = self.tickets.iter().map(|ticket| bytes(ticket.metadata.as_ref()));
        let leases = self.leases.values().map(|lease| bytes(lease.metadata.as_ref()));
        grants.chain(tickets).chain(leases).sum()
    }

    fn blockers(&self, resource: &ResourceName) -> Refusal {
        let holders = self.holders(resource);
        Refusal::Held(Blockers {
            holders: holders.iter().take(Blockers::SHOWN).map(|grant| (*grant).clone()).collect(),
            holders_total: holders.len(),
            queue_length: self.line(resource).len(),
        })
    }
}

fn place(ticket: &Ticket) -> (Reverse<u8>, TicketId) {
    (Reverse(if ticket.called { u8::MAX } else { ticket.priority }), ticket.id)
}

fn bytes(metadata: Option<&Metadata>) -> u64 {
    metadata
        .map_or(0, |pairs| pairs.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum())
}
