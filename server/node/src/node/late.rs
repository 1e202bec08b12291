//! Recognises the requests of stale holders, and reports them to the observer that keeps statistics
//! on them.
//!
//! A *stale holder* is a client that uses a grant or lease after it has ended, for example after a
//! long pause. Its renewal, release or *fence check* (the question whether a token is still valid)
//! has failed already. These functions only decide whether that failure shows a stale holder.

use super::Node;
use crate::answer::{Failure, Gone};
use crate::runtime::dates::date_of;
use crate::stale::{LostLease, StaleUse};
use leasehold_core::command::{Caller, EndedHow};
use leasehold_core::outcome::Refusal;
use leasehold_core::{LeaseId, ResourceName, Token};

impl Node {
    /// Reports a renewal or release that failed because its grant had ended.
    ///
    /// A grant that its holder has released does not count. A retry of the release, or a renewal
    /// that was already on its way, can arrive after it without any fault of the client.
    pub(crate) fn note_lost_grant(&self, kind: StaleUse, failure: &Failure) {
        if let Failure::Gone(Gone::Known(record)) = failure
            && record.how != EndedHow::Released
            && let Some(observer) = self.inner.stale_observer.get()
        {
            observer.grant_used(kind, record, self.ms_since(record.ended_at_ms));
        }
    }

    /// Reports a request that failed because its lease had ended, unless the owner had ended the
    /// lease itself.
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

    /// Reports a fence check with the token of an ended grant. Here a released grant counts too,
    /// because a holder must not write after its release.
    ///
    /// If the history cannot be read, nothing is reported, and the fence check is still answered.
    pub(crate) async fn note_failed_check(&self, resource: &ResourceName, token: Token) {
        let Some(observer) = self.inner.stale_observer.get() else { return };
        if let Ok(Some(record)) = self.record(token).await
            && record.grant.resource == *resource
        {
            observer.grant_used(StaleUse::FenceCheck, &record, self.ms_since(record.ended_at_ms));
        }
    }

    /// The time since the end of a grant or lease. It is for display only, because the end may have
    /// been dated by the wall clock of an earlier leader.
    fn ms_since(&self, ended_at_ms: u64) -> u64 {
        self.wall_clock_ms().saturating_sub(date_of(ended_at_ms))
    }
}
