//! How the leader reports stale holders to the higher layers. A stale holder is a client that uses
//! a grant after the grant has ended.

use leasehold_core::LeaseId;
use leasehold_core::command::{Caller, EndedHow};
use leasehold_core::outcome::GrantRecord;

/// What a stale holder tried to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StaleUse {
    /// The holder tried to renew a grant or a lease that it had lost.
    Renewal,
    /// The holder tried to release a grant or a lease that it had lost.
    Release,
    /// The holder's token failed a fence check.
    FenceCheck,
}

/// A lease that a client used after it had expired, or had otherwise ended without its owner asking
/// for that.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LostLease {
    /// The lease's id.
    pub id: LeaseId,
    /// How the lease ended.
    pub how: EndedHow,
    /// When the lease ended, by the wall clock of the leader that proposed its end.
    pub ended_at_ms: u64,
    /// Who used the lease after its end. This need not be its owner, which the state no longer
    /// knows.
    pub caller: Caller,
}

/// Is told of each use of a grant or lease that has ended. The methods run on the thread of the
/// request, so they must return quickly.
pub trait StaleObserver: Send + Sync {
    /// Reports that a grant was used `late_ms` after it had ended.
    fn grant_used(&self, kind: StaleUse, record: &GrantRecord, late_ms: u64);

    /// Reports that a lease was used `late_ms` after it had ended. The state no longer knows the
    /// lease's grants, so an observer that needs them must look in the history.
    fn lease_used(&self, kind: StaleUse, lease: LostLease, late_ms: u64);
}
