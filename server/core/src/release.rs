//! Release, and the steps common to every end of a grant.

use crate::command::{Command, EndedHow, GrantRef};
use crate::ids::Token;
use crate::machine::Step;
use crate::name::ResourceName;
use crate::outcome::{EventKind, Grant, GrantRecord, Outcome, Refusal};
use crate::principals::{Used, metadata_bytes};
use crate::row::{EndedWhat, LostGrant};
use crate::state::{Item, Lease};
use std::sync::Arc;

impl Step<'_> {
    /// Ends a grant and grants to the next waiters in the same entry.
    pub(crate) fn release(&mut self, request: &GrantRef) -> Outcome {
        match self.live_grant(request) {
            Ok(grant) => {
                self.end_grant(&grant, EndedHow::Released);
                self.grant_waiters(&grant.resource);
                Outcome::Released
            }
            Err(refusal) => Outcome::Refused(refusal),
        }
    }

    /// The live grant that the caller names, if it may act for it.
    pub(crate) fn live_grant(&self, request: &GrantRef) -> Result<Arc<Grant>, Refusal> {
        let grant = self.grant_of(&request.resource, request.token)?;
        if !request.caller.is(&grant.owner) {
            return Err(Refusal::NotHolder);
        }
        match self.state.leases.get(&grant.lease).and_then(|lease| lease.ending()) {
            // The lease is partly ended, and a later step will remove this grant.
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

    /// Ends a grant. The caller must call `grant_waiters`.
    pub(crate) fn end_grant(&mut self, grant: &Arc<Grant>, how: EndedHow) {
        self.state.grants.remove(&grant.token);
        self.state.name_bytes -= grant.name_bytes();
        self.state.metadata_bytes -= metadata_bytes(grant.metadata.as_ref());
        self.state.principals.uncount(&grant.owner, Used::grant(grant.metadata.as_ref()));
        if let Some(lock) = self.state.locks.get_mut(&grant.resource) {
            lock.holders.remove(grant.token);
        }
        self.state.slots.free(grant);
        self.take_off_lease(grant.lease, Item::Grant(grant.token));
        self.note_loss(grant, how);
        self.end_request(&grant.owner, grant.request_id.as_ref(), Some(grant.token), how);
        // Members exchange records, and an older release cannot read lease metadata in them.
        let with_lease = !grant.single && self.state.head.command_version >= Command::SECOND;
        let lease = with_lease.then(|| self.state.leases.get(&grant.lease)).flatten();
        let record = GrantRecord {
            grant: grant.clone(),
            how,
            ended_at_ms: self.now_ms(),
            renewed_at_ms: self.renewals.get(&grant.lease).copied(),
            lease_metadata: lease.and_then(Lease::metadata),
        };
        self.emit(EventKind::Ended(Arc::new(record)));
    }

    /// Records a grant that ended while its lease lives on. Renewals still succeed, so they must
    /// report the loss. The other involuntary ends take the whole lease.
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
        let Some(fingerprint) = self.forget_live(owner, id) else { return };
        let what = EndedWhat::Request { owner: owner.clone(), id: id.clone(), fingerprint, token };
        self.remember_ended(how, what);
    }
}
