//! Approvals: a verdict of the policies holds only while the state that they saw is unchanged.
//!
//! Policies run on the leader, some time before their verdict reaches the log, and a waiter may get
//! the lock much later still. Meanwhile an operator may bind a stricter policy, or another client
//! may get the lock. So each acquire carries an *approval*, which says what its policies saw, and
//! the state machine grants nothing if that has changed. The request is then evaluated again.
//!
//! A *binding* applies a policy to the locks that match a pattern. Bindings are stored in the
//! *catalog*, whose version rises with each write.
//!
//! The state machine runs no policy. It only remembers the recent changes that make an approval
//! outdated.
//!
//! Source: the validation phase of optimistic concurrency control (Kung and Robinson 1981).

use crate::command::Mode;
use crate::fnv::Fnv;
use crate::ids::Token;
use crate::name::ResourceName;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::Arc;

/// The most name prefixes for which the last change of bindings is remembered.
///
/// When the list overflows, its oldest entry is widened to all locks, so a forgotten change is
/// never missed. The only cost is that a waiter from before that change is evaluated once more.
const REBINDINGS_MAX: usize = 64;
/// How many of the newest grants are remembered, for policies that read a lock's previous grant.
///
/// Usually far fewer grants are made between an acquire's evaluation and its log entry. If more
/// were made, we cannot tell whether one was of the same lock, so the acquire is evaluated again.
const GRANTS_MAX: usize = 1_024;

/// Says what the policies saw when they allowed a request, so that the state machine can tell
/// whether their verdict still holds.
///
/// The default stands for an empty catalog, in which no policy is bound.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Approval {
    /// The request was evaluated with the bindings of this version of the catalog, or of a later
    /// one. A change of the lock's bindings after this version outdates the approval.
    pub catalog_version: u64,
    /// Which grants the verdict permits, as long as the lock's bindings do not change.
    pub covers: Covers,
}

/// Which grants a verdict of the policies permits. That depends on what the policies have read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Covers {
    /// The verdict depends on the request alone, so it permits a grant at once or after a wait.
    #[default]
    AnyGrant,
    /// The verdict depends on the time or the load, so it permits only a grant at once. After a
    /// wait, the request must be evaluated again.
    GrantNow,
    /// The verdict permits only a grant at once, and also depends on the lock's previous grant.
    ///
    /// The token is the newest one that the service had issued when the policies ran. If the lock
    /// has been granted since, an exclusive request must be evaluated again.
    GrantAfter(Token),
    /// The verdict permits only a place in the queue, and no grant. The lock was taken when the
    /// policies ran, so what they read will have changed by the time that it is free.
    PlaceOnly,
}

impl Approval {
    /// Creates an approval.
    #[must_use]
    pub fn new(catalog_version: u64, covers: Covers) -> Self {
        Self { catalog_version, covers }
    }

    /// Whether this is the default approval, which is left out when a command or a row is encoded.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A change of the bindings that are enforced on some locks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rebinding {
    /// The change affects the locks whose names start with this prefix.
    pub(crate) prefix: Arc<str>,
    /// The first version of the catalog that contains the change.
    pub(crate) catalog_version: u64,
    /// The newest token at the time of the change. Grants up to this token were made under the
    /// earlier bindings.
    pub(crate) last_token: Token,
}

/// The recent changes of bindings and the recent grants that can make an approval outdated. Both
/// lists have their oldest entry first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outdating {
    pub(crate) rebindings: VecDeque<Rebinding>,
    /// The recent grants whose policies read the previous grant ([`Covers::GrantAfter`]), each as
    /// its token and a hash of its lock's name.
    ///
    /// We cannot look up a lock's last grant in the lock table, because a lock that has been
    /// released again has no entry there.
    pub(crate) grants: VecDeque<(Token, u64)>,
}

impl Outdating {
    /// Whether `approval` still permits a grant at once, in the command that carries it.
    pub(crate) fn allows_grant(
        &self,
        approval: Approval,
        resource: &ResourceName,
        mode: Mode,
    ) -> bool {
        let is_covered = match approval.covers {
            Covers::AnyGrant | Covers::GrantNow => true,
            // A later grant does not outdate a shared request. Otherwise the concurrent requests
            // for a busy semaphore would keep outdating each other.
            Covers::GrantAfter(_) if mode == Mode::Shared => true,
            Covers::GrantAfter(token) => !self.is_granted_after(resource, token),
            Covers::PlaceOnly => false,
        };
        is_covered && !self.is_rebound_after_version(resource, approval.catalog_version)
    }

    /// Whether a waiter that joined the queue with `approval` may get the lock at its turn without
    /// being evaluated again.
    pub(crate) fn allows_hand_over(&self, approval: Approval, resource: &ResourceName) -> bool {
        approval.covers == Covers::AnyGrant
            && !self.is_rebound_after_version(resource, approval.catalog_version)
    }

    pub(crate) fn is_rebound_after_version(&self, resource: &ResourceName, version: u64) -> bool {
        self.is_rebound(resource, |change| change.catalog_version > version)
    }

    pub(crate) fn is_rebound_after_grant(&self, resource: &ResourceName, token: Token) -> bool {
        self.is_rebound(resource, |change| change.last_token >= token)
    }

    fn is_rebound(&self, resource: &ResourceName, is_later: impl Fn(&Rebinding) -> bool) -> bool {
        let mut later = self.rebindings.iter().rev().take_while(|change| is_later(change));
        later.any(|change| resource.as_str().starts_with(&*change.prefix))
    }

    /// Whether `resource` may have been granted with a token above `seen`.
    ///
    /// Also true if the list no longer reaches back to `seen`, or if two names have the same hash.
    /// Such an error costs only another evaluation.
    fn is_granted_after(&self, resource: &ResourceName, seen: Token) -> bool {
        let first_later = self.grants.partition_point(|(token, _)| *token <= seen);
        let may_have_forgotten = first_later == 0 && self.grants.len() >= GRANTS_MAX;
        let own = hash(resource);
        may_have_forgotten || self.grants.range(first_later..).any(|(_, lock)| *lock == own)
    }

    /// Records a change of bindings, and drops the earlier changes whose locks it covers.
    pub(crate) fn note_rebinding(&mut self, change: Rebinding) {
        self.rebindings.retain(|earlier| !earlier.prefix.starts_with(&*change.prefix));
        self.rebindings.push_back(change);
        if self.rebindings.len() > REBINDINGS_MAX {
            // Forget the oldest change, and widen the next one to all locks. The next one is at
            // least as new, so it outdates every approval that the forgotten one did.
            self.rebindings.pop_front();
            self.rebindings[0].prefix = "".into();
        }
    }

    pub(crate) fn note_grant(&mut self, resource: &ResourceName, token: Token) {
        if self.grants.len() >= GRANTS_MAX {
            self.grants.pop_front();
        }
        self.grants.push_back((token, hash(resource)));
    }
}

fn hash(resource: &ResourceName) -> u64 {
    Fnv::new().text(resource.as_str()).0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(number: u64) -> ResourceName {
        ResourceName::parse(&format!("{number}/lock")).expect("a name")
    }

    #[test]
    fn a_forgotten_change_still_outdates_and_a_fresh_approval_holds() {
        let mut outdating = Outdating::default();
        let last = 2 * GRANTS_MAX as u64;
        for number in 1..=last {
            let prefix = format!("{number}/").into();
            let last_token = Token(number);
            outdating.note_rebinding(Rebinding { prefix, catalog_version: number, last_token });
            outdating.note_grant(&name(number), last_token);
        }
        assert_eq!(outdating.rebindings.len(), REBINDINGS_MAX);
        assert_eq!(outdating.grants.len(), GRANTS_MAX);
        for number in 1..=last {
            assert!(outdating.is_rebound_after_version(&name(number), number - 1));
            assert!(outdating.is_granted_after(&name(number), Token(number - 1)));
        }
        let recent = Approval::new(last - 9, Covers::GrantAfter(Token(last - 9)));
        assert!(outdating.allows_grant(recent, &name(1), Mode::Exclusive));
    }
}
