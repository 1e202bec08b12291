//! Lets the acquires of one client, or of one group that a binding counts, be judged one after another.
//!
//! A turn lasts from reading the client's load until the node counts the acquire. Otherwise
//! concurrent requests would all see the same load, and all pass a quota.

use leasehold_core::Owner;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash};
use std::sync::{Arc, Weak};
use tokio::sync::OwnedMutexGuard;

type Line = tokio::sync::Mutex<()>;
pub(crate) type Turn = OwnedMutexGuard<()>;

/// Those who are counted together.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Counted {
    Client(Owner),
    Group(u64),
}

/// The lines, by a keyed hash of their names.
#[derive(Default)]
pub(crate) struct Turns(Mutex<HashMap<u64, Weak<Line>>>);

impl Turns {
    /// Waits for the turn of each owner. The order is fixed, so two batches cannot deadlock.
    pub(crate) async fn take(&self, owners: &[impl Hash]) -> Vec<Turn> {
        let mut lines: Vec<_> = owners.iter().map(|owner| self.line(owner)).collect();
        lines.sort_by_key(Arc::as_ptr);
        lines.dedup_by(|a, b| Arc::ptr_eq(a, b));
        let mut turns = Vec::with_capacity(lines.len());
        for line in lines {
            turns.push(line.lock_owned().await);
        }
        turns
    }

    fn line(&self, owner: &impl Hash) -> Arc<Line> {
        let mut lines = self.0.lock();
        if lines.len() == lines.capacity() {
            lines.retain(|_, line| line.strong_count() > 0);
            let used = lines.len();
            lines.reserve(used);
        }
        let key = lines.hasher().hash_one(owner);
        let known = lines.entry(key).or_default();
        let line = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&line);
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use leasehold_core::{ClientId, Principal};

    fn owner(n: u32) -> Owner {
        let client = ClientId::parse(&n.to_string()).expect("a name");
        Owner { principal: Principal::parse("p").expect("a name"), client }
    }

    #[test]
    fn a_turn_holds_up_its_own_client_only() {
        let turns = Turns::default();
        let is_free = |n| turns.take(&[&owner(n)]).now_or_never().is_some();
        let taken = turns.take(&[&owner(0), &owner(1), &owner(0)]).now_or_never().expect("free");
        assert!((2..1_000).all(is_free));
        assert!(turns.0.lock().len() < 20, "idle clients are forgotten");
        assert!(!is_free(0) && !is_free(1));
        drop(taken);
        assert!(is_free(0) && is_free(1));
    }
}
