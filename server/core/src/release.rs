//! Applies a holder's release, and has the steps that every end of a grant shares, be it a release,
//! an expiry or an operator's action.
//!
//! The grant is removed from its lock and its lease, its request id is remembered as ended, and its
//! record is emitted for the history.

use crate::command::{Command, EndedHow, GrantRef, Report};
use crate::ids::Token;
use crate::machine::Step;
use crate::name::ResourceName;
use crate::outcome::{EventKind, Grant, GrantRecord, Outcome, Refusal};
use crate::principals::Used;
use crate::row::{EndedWhat, LostGrant};
use crate::state::{Item, Lease, Request, RequestKey};
use std::sync::Arc;

impl Step<'_> {
    /// Ends a grant at its holder's request, and passes the lock to the next waiters in the same
    /// log entry.
    pub(crate) fn release(&mut self, request: &GrantRef, report: Report) -> Outcome {
        match self.live_grant(request) {
            Ok(grant) => {
                self.end_reported(&grant, EndedHow::Released, report);
                self.grant_waiters(&grant.resource);
                Outcome::Released
            }
            Err(refusal) => Outcome::Refused(refusal),
        }
    }

    /// Returns the grant that `request` names, if the grant is live and the caller may act for its
    /// owner.
    pub(crate) fn live_grant(&self, request: &GrantRef) -> Result<Arc<Grant>, Refusal> {
        let grant = self.grant_of(&request.resource, request.token)?;
        if !request.caller.is(&grant.owner) {
            return Err(Refusal::NotHolder);
        }
        match self.state.leases.get(&grant.lease).and_then(|lease| lease.ending()) {
            // The grant's lease is being ended in steps, and a later step will remove this grant.
            // Treat the grant as ended already.
            Some(how) => Err(Refusal::RequestEnded {
                token: Some(grant.token),
                how,
                ended_at_ms: self.now_ms(),
            }),
            None => Ok(grant),
        }
    }

    pub(crate) fn grant_of(
        &self,
        resource: &ResourceName,
        token: Token,
    ) -> Result<Arc<Grant>, Refusal> {
        match self.state.grants.get(&token) {
            Some(grant) if grant.resource == *resource => Ok(grant.clone()),
            _ => Err(Refusal::NotLive),
        }
    }

    /// Ends a grant for any reason, and emits its record for the history. The caller must then call
    /// `grant_waiters`, so that the next waiter gets the lock.
    pub(crate) fn end_grant(&mut self, grant: &Arc<Grant>, how: EndedHow) {
        self.end_reported(grant, how, Report::default());
    }

    fn end_reported(&mut self, grant: &Arc<Grant>, how: EndedHow, report: Report) {
        self.state.grants.remove(&grant.token);
        self.end_run(grant, how, report);
        self.state.index.take_grant(grant);
        self.state.name_bytes -= grant.name_bytes();
        self.state.metadata.remove(grant.metadata.as_ref());
        self.state.principals.uncount(&grant.owner, Used::grant(grant.metadata.as_ref()));
        if let Some(lock) = self.state.locks.get_mut(&grant.resource) {
            lock.holders.remove(grant.token);
        }
        self.state.slots.free(grant);
        self.take_off_lease(grant.lease, Item::Grant(grant.token));
        self.note_loss(grant, how);
        self.end_request(&grant.owner, grant.request_id.as_ref(), Some(grant.token), how);
        // Include the lease's metadata only from command version 2 on, which the cluster reaches
        // once all members support it. Members send history records to each other, and an older
        // release could not read a record that has it.
        let with_lease = !grant.single && self.state.head.command_version >= Command::SECOND;
        let lease = with_lease.then(|| self.state.leases.get(&grant.lease)).flatten();
        let record = GrantRecord {
            grant: grant.clone(),
            how,
            ended_at_ms: self.now_ms(),
            renewed_at_ms: self.renewals.get(&grant.lease).copied(),
            lease_metadata: lease.and_then(Lease::metadata),
            outcome: report.outcome,
        };
        self.emit(EventKind::Ended(Arc::new(record)));
    }

    /// Adds a grant to its lease's list of lost grants, if the grant was taken away while the lease
    /// lives on. An operator has then `Forced` it to end, or it was `PassedOn` because its client
    /// withdrew the request or did not take up the grant in time.
    ///
    /// Renewals of that lease still succeed, so the client would believe that it holds the lock
    /// unless they report the loss. The other ways to lose a grant, such as an expiry, end the
    /// whole lease, which the client learns at its next renewal.
    fn note_loss(&mut self, grant: &Grant, how: EndedHow) {
        if !matches!(how, EndedHow::Forced | EndedHow::PassedOn) {
            return;
        }
        let ended_at_ms = self.now_ms();
        let lease =
            self.state.leases.get_mut(&grant.lease).filter(|lease| lease.ending().is_none());
        if let Some(lease) = lease {
            let lost = LostGrant {
                resource: grant.resource.clone(),
                token: grant.token,
                how,
                ended_at_ms,
            };
            lease.extra_mut().lost.push(lost);
        }
    }

    /// Remembers how a request ended, so that a late repeat is refused instead of granted again.
    pub(crate) fn end_request(
        &mut self,
        owner: &Arc<crate::name::Owner>,
        id: Option<&crate::name::RequestId>,
        token: Option<Token>,
        how: EndedHow,
    ) {
        let Some(id) = id else { return };
        let request = self.state.requests.get(&RequestKey::new(owner.clone(), id.clone()));
        let Some(&Request::Live { fingerprint, .. }) = request else { return };
        let what = EndedWhat::Request { owner: owner.clone(), id: id.clone(), fingerprint, token };
        self.remember_ended(how, what);
    }
}
