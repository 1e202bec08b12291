//! Bounds the connections of acquires and renewals that *go alone*, which means as a request of
//! their own and not in a batch. A burst of calls could otherwise use up the application's file
//! descriptors.
//!
//! An acquire that goes alone takes a *turn*, one of `TURNS_MAX` permits, for each attempt. A
//! *waiter*, an acquire that waits for a held lock, takes no turn, because it would keep the turn
//! for as long as the lock is held, and block acquires of free locks.
//!
//! But only the service knows whether a lock is held. So when more than `WAITING_TURNS_MAX` turns
//! are taken, an acquire is first sent with a wait of zero. If that is refused, it gives its turn
//! back, and is sent again as a waiter. The client also remembers for a moment which locks were
//! *found held*, so that other acquires of those locks become waiters at once.
//!
//! No other call takes one of these turns, so a renewal, a release or a withdrawal never queues
//! behind acquires. `docs/client-design.md` has the rules, which all clients share.

use crate::call::{Call, LockCall, Reader};
use crate::client::Client;
use crate::failure::Failure;
use crate::servers::Choice;
use leasehold_wire::api::Code;
use leasehold_wire::api::batch::Verb;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

const TURNS_MAX: usize = 64;
/// An acquire with a turn is sent with its wait only while at most this many turns are taken. So
/// acquires that turn out to wait leave the other turns free.
const WAITING_TURNS_MAX: usize = 32;
/// The number of permits in each semaphore for renewals or releases that go alone.
const CONNECTIONS_MAX: usize = 64;
/// How long the client remembers that a lock was found held.
const HELD_FOR: Duration = Duration::from_secs(1);
/// The most locks that are remembered as held.
const HELD_LOCKS_MAX: usize = 1_024;

/// The permits for requests that go alone, and the locks that were recently found held.
pub(crate) struct Turns {
    /// The turns of acquires.
    free: Semaphore,
    /// Permits for the retries of renewals, and for hedges (copies of an unanswered renewal).
    /// Nobody waits for these permits: without one, a retry goes in a batch, and a hedge is not
    /// sent.
    pub(crate) repeated_renewals: Semaphore,
    /// Permits for the first attempts of renewals that go alone, for example because a gateway or a
    /// policy keeps them out of batches. Such a renewal waits for its permit.
    pub(crate) first_renewals: Semaphore,
    /// Permits for releases with an outcome, which always go alone. A shutdown or a pause can make
    /// the work under thousands of locks fail at once.
    outcomes: Semaphore,
    /// When each lock was found held, by the hash of its name.
    held: Mutex<HashMap<u64, Instant>>,
}

impl Default for Turns {
    fn default() -> Self {
        Self {
            free: Semaphore::new(TURNS_MAX),
            repeated_renewals: Semaphore::new(CONNECTIONS_MAX),
            first_renewals: Semaphore::new(CONNECTIONS_MAX),
            outcomes: Semaphore::new(CONNECTIONS_MAX),
            held: Mutex::default(),
        }
    }
}

impl Turns {
    pub(crate) fn mark_held(&self, lock: u64) {
        let held = &mut self.held.lock();
        // Simply forget all locks when the map is full. A forgotten lock costs only a round trip.
        if held.len() >= HELD_LOCKS_MAX {
            held.clear();
        }
        held.insert(lock, Instant::now());
    }

    pub(crate) fn was_found_held(&self, lock: u64) -> bool {
        self.held.lock().get(&lock).is_some_and(|at| at.elapsed() < HELD_FOR)
    }

    /// Remembers the call's lock as held, if the failure says that it is.
    pub(crate) fn learn_from(&self, call: &Call, failure: &Failure) {
        if let (Some(lock_call), Failure::Refused(problem)) = (call.lock_call, failure)
            && matches!(problem.code, Code::Held | Code::WaitTimeout)
        {
            self.mark_held(lock_call.lock);
        }
    }

    /// Waits for a turn. Returns `None` if the call needs no turn, or if its deadline has passed.
    /// Dropping the turn gives it back.
    async fn take(&self, call: &Call, deadline: Instant) -> Option<SemaphorePermit<'_>> {
        let LockCall { verb, lock, may_share } = call.lock_call?;
        match verb {
            Verb::Acquire => {}
            Verb::Release if !may_share => {
                return timeout_at(deadline, self.outcomes.acquire()).await.ok()?.ok();
            }
            _ => return None,
        }
        let is_waiter = || {
            call.has_wait()
                && (call.sent.is_waiter.load(Ordering::Relaxed) || self.was_found_held(lock))
        };
        if is_waiter() {
            return None;
        }
        let turn = timeout_at(deadline, self.free.acquire()).await.ok()?.ok()?;
        // While this acquire waited for its turn, another may have found the lock held.
        (!is_waiter()).then_some(turn)
    }

    fn are_scarce(&self) -> bool {
        TURNS_MAX - self.free.available_permits() > WAITING_TURNS_MAX
    }
}

impl Client {
    /// Makes one attempt as a request of its own. Returns the server that was asked, and the
    /// outcome.
    pub(crate) async fn go_alone<T>(
        &self,
        call: &Call,
        attempt_limit: Duration,
        deadline: Instant,
        read: Reader<'_, T>,
    ) -> (Choice, Result<T, Failure>) {
        let turns = &self.inner.turns;
        let left = || deadline.saturating_duration_since(Instant::now());
        let mut turn = turns.take(call, deadline).await;
        let choice = self.inner.servers.choice();
        if turn.is_some()
            && turns.are_scarce()
            && let Some(try_once) = call.without_wait()
        {
            // Boxed, so that the future of an ordinary call stays small.
            match Box::pin(self.once(&try_once, choice, attempt_limit, left(), read)).await {
                Err(refusal @ Failure::Refused(_)) if !refusal.is_transient() => {
                    turns.learn_from(call, &refusal);
                    drop(turn.take());
                }
                outcome => return (choice, outcome),
            }
        }
        // Once the acquire is sent with its wait, it may have a place in the lock's queue. Its
        // later attempts must then keep the wait, because an attempt without it would not resume
        // that place.
        call.sent.is_waiter.store(call.has_wait(), Ordering::Relaxed);
        (choice, self.once(call, choice, attempt_limit, left(), read).await)
    }
}
