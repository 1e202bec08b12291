//! Approvals: a verdict holds only for the state that its policies have seen.
//!
//! Policies run on the leader, some time before their verdict reaches the log. So an acquire says
//! what they saw, and the state machine grants nothing if that has changed. It knows no policy: it
//! only remembers the changes that outdate an approval.
//!
//! Source: the validation phase of optimistic concurrency control (Kung and Robinson 1981).

use crate::command::Mode;
use crate::fnv::Fnv;
use crate::ids::Token;
use crate::name::ResourceName;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::Arc;

/// The prefixes whose last change is remembered. An older change counts as one of all locks, which
/// costs a waiter from before it one more evaluation.
const REBINDINGS_MAX: usize = 64;
/// More grants than are usually made while one acquire is on its way to the log. If there were more,
/// that acquire is evaluated again.
const GRANTS_MAX: usize = 1_024;

/// What the policies of a request have seen. The default is that of an empty catalog.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Approval {
    /// They were bound as in this version of the catalog, or in a later one.
    pub catalog_version: u64,
    /// What their verdict is good for, while the lock's bindings stay as they were.
    pub covers: Covers,
}

/// What a verdict is good for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Covers {
    /// It depends on the request alone, so it also holds after a wait.
    #[default]
    AnyGrant,
    /// It depends on the time or the load, so it does not hold after a wait.
    GrantNow,
    /// It also depends on the previous grant, as of this newest token of the service. For an
    /// exclusive request, a later grant of the lock outdates it.
    GrantAfter(Token),
    /// What it depends on will have changed by the time that the lock is free.
    PlaceOnly,
}

impl Approval {
    /// An approval of these parts.
    #[must_use]
    pub fn new(catalog_version: u64, covers: Covers) -> Self {
        Self { catalog_version, covers }
    }

    /// Whether it needs no room in a command or a row.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A change of the bindings that are enforced on some locks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rebinding {
    /// The names of those locks start with it.
    pub(crate) prefix: Arc<str>,
    /// The first version that has the change.
    pub(crate) catalog_version: u64,
    /// The last token before the change.
    pub(crate) last_token: Token,
}

/// The recent changes that outdate approvals, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outdating {
    pub(crate) rebindings: VecDeque<Rebinding>,
    /// The grants under [`Covers::GrantAfter`], each with a hash of its lock's name. The locks
    /// themselves cannot tell, because an idle one has no entry.
    pub(crate) grants: VecDeque<(Token, u64)>,
}

impl Outdating {
    /// Whether a command with this approval may make a grant itself.
    pub(crate) fn allows_grant(
        &self,
        approval: Approval,
        resource: &ResourceName,
        mode: Mode,
    ) -> bool {
        let is_covered = match approval.covers {
            Covers::AnyGrant | Covers::GrantNow => true,
            // The requests for a busy semaphore would keep outdating each other.
            Covers::GrantAfter(_) if mode == Mode::Shared => true,
            Covers::GrantAfter(token) => !self.is_granted_after(resource, token),
            Covers::PlaceOnly => false,
        };
        is_covered && !self.is_rebound_after_version(resource, approval.catalog_version)
    }

    /// Whether a waiter with this approval may be handed the lock.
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

    fn is_granted_after(&self, resource: &ResourceName, seen: Token) -> bool {
        let first_later = self.grants.partition_point(|(token, _)| *token <= seen);
        let may_have_forgotten = first_later == 0 && self.grants.len() >= GRANTS_MAX;
        let own = hash(resource);
        may_have_forgotten || self.grants.range(first_later..).any(|(_, lock)| *lock == own)
    }

    pub(crate) fn note_rebinding(&mut self, change: Rebinding) {
        self.rebindings.retain(|earlier| !earlier.prefix.starts_with(&*change.prefix));
        self.rebindings.push_back(change);
        if self.rebindings.len() > REBINDINGS_MAX {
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
