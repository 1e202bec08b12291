//! Mutexes that make the acquires of one client, or of one group of clients, be evaluated one at a
//! time.
//!
//! A policy can enforce a quota by reading the *count* of locks that a client or group has. An
//! acquire holds the mutex of that count from reading it until the count includes that acquire.
//! Otherwise concurrent requests would all see the same count, and all pass the quota.

use leasehold_core::{Owner, RequestId};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash};
use std::sync::{Arc, Weak};
use tokio::sync::OwnedMutexGuard;

type CountMutex = tokio::sync::Mutex<()>;
pub(crate) type QuotaMutexGuard = OwnedMutexGuard<()>;

/// What a mutex is for.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum QuotaKey {
    Client(Owner),
    /// A group by which a binding counts locks, identified by its hash.
    Group(u64),
    /// The attempts of one request. They are evaluated one at a time, so that an attempt that is
    /// denied knows if another was allowed.
    Request(Owner, RequestId),
}

/// The mutexes, by a randomly keyed hash of their keys. The references are weak, so a mutex is
/// freed when nobody holds it or waits for it.
#[derive(Default)]
pub(crate) struct QuotaMutexes(Mutex<HashMap<u64, Weak<CountMutex>>>);

impl QuotaMutexes {
    /// Locks the mutex of each of the `owners`. They are locked in the order of their addresses, so
    /// two callers cannot deadlock.
    pub(crate) async fn take(&self, owners: &[impl Hash]) -> Vec<QuotaMutexGuard> {
        let mut mutexes: Vec<_> = owners.iter().map(|owner| self.mutex(owner)).collect();
        mutexes.sort_by_key(Arc::as_ptr);
        mutexes.dedup_by(|a, b| Arc::ptr_eq(a, b));
        let mut quota_mutexes = Vec::with_capacity(mutexes.len());
        for mutex in mutexes {
            quota_mutexes.push(mutex.lock_owned().await);
        }
        quota_mutexes
    }

    /// As [`Self::take`], for a request that has just arrived.
    ///
    /// New requests first queue among themselves on a second set of mutexes. A waiter whose turn
    /// for its lock has come is evaluated again. It calls `take` directly, and so waits for at most
    /// one new request. That matters because its lock stands idle until the waiter has been
    /// evaluated.
    pub(crate) async fn take_on_arrival(&self, owners: &[impl Hash]) -> Vec<QuotaMutexGuard> {
        let arrival_keys: Vec<_> = owners.iter().map(|owner| ("arrivals", owner)).collect();
        let mut guards = self.take(&arrival_keys).await;
        guards.extend(self.take(owners).await);
        guards
    }

    fn mutex(&self, owner: &impl Hash) -> Arc<CountMutex> {
        let mut mutexes = self.0.lock();
        // Before the map would grow, drop the entries of freed mutexes. Then leave as much room as
        // is in use, so that this scan stays rare.
        if mutexes.len() == mutexes.capacity() {
            mutexes.retain(|_, mutex| mutex.strong_count() > 0);
            let used = mutexes.len();
            mutexes.reserve(used);
        }
        let key = mutexes.hasher().hash_one(owner);
        let known = mutexes.entry(key).or_default();
        let mutex = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&mutex);
        mutex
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
    fn a_turn_goes_before_the_arrivals_that_wait() {
        let quota_mutexes = QuotaMutexes::default();
        let counted = [owner(0)];
        let first = quota_mutexes.take_on_arrival(&counted).now_or_never().expect("free");
        let mut second = Box::pin(quota_mutexes.take_on_arrival(&counted));
        let mut turn = Box::pin(quota_mutexes.take(&counted));
        assert!((&mut second).now_or_never().is_none() && (&mut turn).now_or_never().is_none());
        drop(first);
        assert!((&mut second).now_or_never().is_none());
        assert!(turn.now_or_never().is_some());
        assert!(second.now_or_never().is_some());
    }

    #[test]
    fn a_locked_count_holds_up_its_own_client_only() {
        let quota_mutexes = QuotaMutexes::default();
        let is_free = |n| quota_mutexes.take(&[&owner(n)]).now_or_never().is_some();
        let taken =
            quota_mutexes.take(&[&owner(0), &owner(1), &owner(0)]).now_or_never().expect("free");
        assert!((2..1_000).all(is_free));
        assert!(quota_mutexes.0.lock().len() < 20, "idle clients are forgotten");
        assert!(!is_free(0) && !is_free(1));
        drop(taken);
        assert!(is_free(0) && is_free(1));
    }
}
