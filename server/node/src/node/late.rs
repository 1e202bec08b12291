//! Tells the requests of stale holders from other refused ones, and passes them to the observer.

use super::Node;
use crate::answer::{Failure, Gone};
use crate::runtime::dates::date_of;
use crate::stale::{LostLease, StaleUse};
use leasehold_core::command::{Caller, EndedHow};
use leasehold_core::outcome::Refusal;
use leasehold_core::{LeaseId, ResourceName, Token};

impl Node {
    /// A holder that released its grant is not stale: a retry or a renewal may cross the release.
    pub(crate) fn note_lost_grant(&self, kind: StaleUse, failure: &Failure) {
        if let Failure::Gone(Gone::Known(record)) = failure
            && record.how != EndedHow::Released
            && let Some(observer) = self.inner.stale_observer.get()
        {
            observer.grant_used(kind, record, self.ms_since(record.ended_at_ms));
        }
    }

    pub(crate) fn note_lost_lease(
        &self,
        kind: StaleUse,
        id: LeaseId,
        caller: &Caller,
        failure: &Failure,
    ) {
        if let Failure::Refused(Refusal::LeaseEnded { how: Some(how), ended_at_ms: Some(at_ms) }) =
            failure
            && *how != EndedHow::Released
            && let Some(observer) = self.inner.stale_observer.get()
        {
            let lease = LostLease { id, how: *how, ended_at_ms: *at_ms, caller: caller.clone() };
            observer.lease_used(kind, lease, self.ms_since(*at_ms));
        }
    }

    /// A write after a release is stale too. An unreadable history does not fail the check.
    pub(crate) async fn note_failed_check(&self, resource: &ResourceName, token: Token) {
        let Some(observer) = self.inner.stale_observer.get() else { return };
        if let Ok(Some(record)) = self.record(token).await
            && record.grant.resource == *resource
        {
            observer.grant_used(StaleUse::FenceCheck, &record, self.ms_since(record.ended_at_ms));
        }
    }

    /// For display only: an earlier leader's wall clock may have dated the end.
    fn ms_since(&self, ended_at_ms: u64) -> u64 {
        self.wall_clock_ms().saturating_sub(date_of(ended_at_ms))
    }
}
