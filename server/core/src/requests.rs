//! Makes acquires idempotent, by remembering their request ids.
//!
//! A client that gets no response sends its acquire again with the same request id. Such a *repeat*
//! finds the grant or the *ticket* (place in the queue) of the first attempt, instead of making a
//! second one. The id is still remembered for a while after the request has ended, so that a
//! delayed copy is refused instead of getting a lock that nobody would release.
//!
//! The records of ended requests, and those of ended leases, are numbered in the order of their
//! end. Their number is limited for each client and for the whole cluster, and the oldest are
//! forgotten first. The cluster's newest records are *spared*: the limit per client does not remove
//! them.

use crate::acquire::outdated;
use crate::clients::Client;
use crate::command::{Acquire, Basis, Command, EndedHow, Mode};
use crate::fnv::Fnv;
use crate::ids::Token;
use crate::limits::Limits;
use crate::machine::Step;
use crate::name::{Owner, Period, RequestId};
use crate::outcome::{Outcome, Refusal};
use crate::row::{EndedRow, EndedWhat, Got};
use crate::state::{Request, RequestKey};
use std::sync::Arc;

/// A *fingerprint* is a hash of what an acquire asks for, which tells a repeat from another request
/// with the same id. This one is stored for a request that was withdrawn before it arrived. We
/// never saw its content, so this fingerprint matches any request with that id.
pub(crate) const UNSEEN: u64 = 0;

/// How many of the cluster's newest records of ended requests and leases are exempt from the limit
/// per client.
///
/// A busy client reaches that limit, 64 by default, within milliseconds. Without the exemption, a
/// copy of an acquire that was delayed for longer would count as new, and get a lock that no client
/// is waiting for. This many records take 6 MiB, or twice that while a snapshot or a backup still
/// refers to the records that they have replaced.
const SPARED_MAX: u64 = 12_288;

impl Step<'_> {
    /// Answers an acquire whose request id is already known, so that it has no second effect.
    /// Returns `None` for a new request.
    ///
    /// If an operator has ordered the request's grant to end at its deadline, the repeat still gets
    /// that grant, and the node must not renew it.
    pub(crate) fn repeat(
        &mut self,
        key: &RequestKey,
        fingerprint: u64,
        request: &Acquire,
    ) -> Option<Outcome> {
        match *self.state.requests.get(key)? {
            Request::Ended(seq) => Some(Outcome::Refused(self.ended_refusal(seq, fingerprint))),
            Request::Live { fingerprint: first, .. } if first != fingerprint => {
                Some(Outcome::Refused(Refusal::RequestReused))
            }
            Request::Live { got: Got::Grant(token), .. } => Some(self.repeat_grant(token)?),
            Request::Live { got: Got::Ticket(id), .. } => {
                let ticket = self.state.tickets.get(&id)?.clone();
                Some(if let Err(refusal) = self.state.live_lease(ticket.lease) {
                    Outcome::Refused(refusal)
                } else if request.wait {
                    self.attach_again(&ticket)
                } else if !self.would_be_next(&ticket) {
                    // This repeat does not wait, and it is not the ticket's turn. Refuse it without
                    // making it the request that waits on the ticket, or it would displace the
                    // earlier attempt that is still waiting.
                    Outcome::Refused(Refusal::Held(self.blockers(&ticket.resource)))
                } else if self.needs_call(&ticket) {
                    // It is the ticket's turn, but the policies must evaluate it again first. The
                    // leader does that only for a request that waits, so refuse this repeat as
                    // outdated.
                    outdated(request)
                } else {
                    self.attach_again(&ticket)
                })
            }
        }
    }

    /// Gives a repeat the grant of its first attempt, unless the grant's lease is ending.
    ///
    /// The grant's attempt number rises. So if the leader has already proposed to end the grant
    /// because the first attempt never received it, that command has no effect.
    fn repeat_grant(&mut self, token: Token) -> Option<Outcome> {
        let lease = self.state.leases.get(&self.state.grants.get(&token)?.lease)?;
        let (ttl_ms, ending) = (lease.ttl_ms, lease.ending());
        if let Some(how) = ending {
            let ended_at_ms = self.now_ms();
            return Some(Outcome::Refused(Refusal::RequestEnded {
                token: Some(token),
                how,
                ended_at_ms,
            }));
        }
        let slot = self.state.grants.get_mut(&token)?;
        let grant = Arc::make_mut(slot);
        grant.attachment = grant.attachment.saturating_add(1);
        Some(Outcome::Granted { grant: slot.clone(), ttl_ms, repeat: true })
    }

    fn ended_refusal(&self, seq: u64, fingerprint: u64) -> Refusal {
        match self.state.ended.get(&seq).map(|row| &**row) {
            Some(EndedRow {
                how,
                ended_at_ms,
                what: EndedWhat::Request { token, fingerprint: first, .. },
                ..
            }) if *first == fingerprint || *first == UNSEEN => {
                Refusal::RequestEnded { token: *token, how: *how, ended_at_ms: *ended_at_ms }
            }
            _ => Refusal::RequestReused,
        }
    }

    pub(crate) fn remember_live(
        &mut self,
        owner: &Arc<Owner>,
        id: Option<&RequestId>,
        fingerprint: u64,
        got: Got,
    ) {
        let Some(id) = id else { return };
        let key = RequestKey::new(owner.clone(), id.clone());
        self.state.requests.insert(key, Request::Live { fingerprint, got });
        self.state.change_client(owner, |client| client.requests += 1);
    }

    /// Makes a request id refer to the grant that its ticket has become, so that a repeat finds the
    /// grant.
    pub(crate) fn update_request(&mut self, owner: &Arc<Owner>, id: Option<&RequestId>, now: Got) {
        let Some(id) = id else { return };
        let key = RequestKey::new(owner.clone(), id.clone());
        if let Some(Request::Live { got, .. }) = self.state.requests.get_mut(&key) {
            *got = now;
        }
    }

    /// Forgets the id of a waiting or granted request, if there is one.
    pub(crate) fn forget_live(&mut self, owner: &Arc<Owner>, id: &RequestId) {
        let key = RequestKey::new(owner.clone(), id.clone());
        let is_live = |request: &Request| matches!(request, Request::Live { .. });
        if self.state.requests.remove_if(&key, is_live).is_some() {
            self.state.change_client(owner, |client| client.requests -= 1);
        }
    }

    /// Remembers an ended request or lease, and forgets the oldest ones if a limit is exceeded.
    ///
    /// Each insertion evicts up to twice per limit. So after a limit was lowered, the excess
    /// shrinks gradually, and no single log entry has to remove a million records.
    pub(crate) fn remember_ended(&mut self, how: EndedHow, what: EndedWhat) {
        self.state.head.last_ended += 1;
        let seq = self.state.head.last_ended;
        match &what {
            EndedWhat::Request { owner, id, .. } => {
                let key = RequestKey::new(owner.clone(), id.clone());
                let before = self.state.requests.insert(key, Request::Ended(seq));
                self.state.change_client(owner, |client| {
                    client.requests -= u32::from(matches!(before, Some(Request::Live { .. })));
                    client.ended.push_back(seq);
                });
            }
            EndedWhat::Lease { id } => {
                self.state.ended_leases.insert(*id, seq);
            }
        }
        let row = EndedRow { seq, how, ended_at_ms: self.now_ms(), what };
        self.state.ended.insert(seq, Arc::new(row));

        // With this insertion, the record numbered `unspared` stops being one of the spared newest
        // ones. Enforce the limit per client on the owner of that record. If we enforced it on the
        // owner of the new record, the excess of a client that sends a burst and never returns
        // would stay.
        let unspared = seq.saturating_sub(self.spared());
        let owner = self.state.ended.get(&unspared).and_then(|row| match &row.what {
            EndedWhat::Request { owner, .. } => Some(owner.clone()),
            EndedWhat::Lease { .. } => None,
        });
        for _ in 0..2 {
            self.evict_oldest(owner.as_ref(), unspared);
        }
    }

    /// How many of the newest records are exempt from the limit per client; none before command
    /// version 8. They take at most half of the cluster's limit, so that one busy client cannot
    /// crowd out the records of quiet clients.
    fn spared(&self) -> u64 {
        match self.state.head.command_version {
            Command::EIGHTH.. => SPARED_MAX.min(self.state.limits.ended_max / 2),
            _ => 0,
        }
    }

    /// Forgets the oldest record of `owner` if the owner has too many, unless that record is
    /// spared, which means that its number is above `unspared`. Then forgets the cluster's oldest
    /// record if the cluster has too many.
    fn evict_oldest(&mut self, owner: Option<&Arc<Owner>>, unspared: u64) {
        let Limits { client_ended_max, ended_max, .. } = *self.state.limits;
        let of_client = owner.and_then(|owner| self.state.clients.get(owner));
        let too_many = of_client.filter(|client| client.ended.len() > client_ended_max as usize);
        if let Some(oldest) = too_many.and_then(|client| client.ended.front().copied())
            && oldest <= unspared
        {
            self.forget_ended(oldest);
        }
        if self.state.ended.len() as u64 > ended_max
            && let Some(oldest) = self.state.ended.first().map(|(seq, _)| *seq)
        {
            self.forget_ended(oldest);
        }
    }

    pub(crate) fn forget_ended(&mut self, seq: u64) {
        let Some(row) = self.state.ended.remove(&seq) else { return };
        match &row.what {
            EndedWhat::Request { owner, id, .. } => {
                self.state.requests.remove(&RequestKey::new(owner.clone(), id.clone()));
                self.state.change_client(owner, |Client { ended, .. }| {
                    // The record is nearly always the client's oldest, so this search ends at the
                    // first element.
                    if let Some(at) = ended.iter().position(|other| *other == seq) {
                        ended.remove(at);
                    }
                });
            }
            EndedWhat::Lease { id } => {
                self.state.ended_leases.remove(id);
            }
        }
    }
}

/// A hash of what an acquire asks for. It tells a true repeat from a different request that reuses
/// the request id.
///
/// The hash need not be cryptographic. Request ids are kept per owner, so a collision affects only
/// the owner that causes it.
pub(crate) fn fingerprint(request: &Acquire) -> u64 {
    let mut hash = Fnv::new();
    hash.text(request.resource.as_str());
    match request.basis {
        Basis::Single { ttl_ms, .. } => hash.number(1).number(ttl_ms),
        Basis::Explicit { lease } => {
            hash.number(2).number(lease.0 as u64).number((lease.0 >> 64) as u64)
        }
    };
    hash.number(match request.mode {
        Mode::Exclusive => 1,
        Mode::Shared => 2,
    });
    for (key, value) in request.metadata.iter().flat_map(|pairs| pairs.iter()) {
        hash.text(key);
        hash.text(value);
    }
    // Hash `permits` and `job` only if they are set. A request that was stored by an earlier release
    // must keep its fingerprint, or its repeat would be refused after an upgrade.
    if let Some(permits) = request.permits {
        hash.number(permits.into());
    }
    if let Some(job) = &request.job {
        hash.text(job.period.as_ref().map_or("", Period::as_str));
        hash.number(job.due_at_ms.unwrap_or(0)).number(job.at_least_ms);
        hash.number(job.until_success.into()).number(job.alert_after_ms.unwrap_or(0));
    }
    hash.0
}
