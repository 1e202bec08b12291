//! Chooses the few locks that the overview and the page of a domain show under "Now": those with
//! the longest waits, and then those that have been held longest.
//!
//! Sorting is costly on a large cluster, and these pages refresh every two seconds. So the locks
//! are first read unsorted. If there are no more than the page shows, they are sorted here, and
//! only otherwise is the API asked to sort.
//!
//! An *election* is a lock with which an application chooses its own leader, and its waiters are
//! *standbys*. Such locks are held and waited for indefinitely by design, so they come last, and
//! standbys are not counted as waiters. A lock is *contended* if it has waiters.

use super::prelude::*;
use api::{LockSummary, Page};

/// How many locks are shown. The page Locks lists the rest.
const ROWS: usize = 5;
/// With more contended locks than this, sorting them by their waits costs too much, and they are
/// taken in the order of their names.
const SORTED_MAX: u64 = 500;
/// The most elections whose standbys are subtracted from the count of waiters.
const ELECTIONS_READ: usize = 100;

type Locks<'a> = Page<'a, LockSummary<'a>>;

pub(super) struct Holders<'a> {
    /// The locks with the oldest waiters, then those held longest, then elections.
    pub(super) locks: Vec<LockSummary<'a>>,
    /// The number of waiters in elections.
    standbys: u64,
    /// Whether `locks` has all locks that there are.
    is_complete: bool,
}

impl<'a> Holders<'a> {
    fn complete(mut locks: Vec<LockSummary<'a>>) -> Self {
        locks.sort_by_key(|lock| {
            let token = lock.holders.first().map(|it| it.token);
            (lock.election, lock.queue_length == 0, lock.waiting_since, token)
        });
        let standbys = queued(locks.iter().filter(|lock| lock.election));
        Self { locks, standbys, is_complete: true }
    }

    /// The number of locks. A complete list is counted, because `stats` was read at another moment,
    /// and could contradict the rows beside the number.
    pub(super) fn lock_count(&self, stats: &api::Stats<'_>) -> u64 {
        if self.is_complete { self.locks.len() as u64 } else { stats.locks }
    }

    /// The number of waiters, without standbys. It is counted in the list if that is complete, so
    /// that it agrees with the rows.
    pub(super) fn waiter_count(&self, stats: &api::Stats<'_>) -> u64 {
        let all = if self.is_complete { queued(self.locks.iter()) } else { stats.waiters };
        all.saturating_sub(self.standbys)
    }
}

/// Reads the locks of one domain, or of all domains if `domain` is empty.
pub(super) async fn read<'a>(cx: &Context<'_>, domain: &str) -> Block<Holders<'a>> {
    let all = || cx.get("/v1/locks").query("domain", domain).query("limit", ROWS);
    // One row is left for the longest hold, which may have no queue.
    let contended = || all().query("state", "contended").query("limit", ROWS - 1);
    let (any, queues) = join!(all().send::<Locks<'a>>(), contended().send::<Locks<'a>>());
    let mut any = any?;
    // There are so few locks that this page has them all. Returning here also avoids the search for
    // the oldest grants, which reads every grant of the cluster if it cannot fill its page.
    if any.next_cursor.is_none() {
        return Ok(Holders::complete(any.items));
    }
    let queues = queues?;

    // The API reads every contended lock to sort them or to find the elections among them, so both
    // are skipped if there are many.
    let is_few = queues.total.is_none_or(|total| total <= SORTED_MAX);
    let order = if is_few { "waiting" } else { "" };
    let elections = async {
        let call = contended().query("kind", "election").query("limit", ELECTIONS_READ);
        if is_few { items(call.send().await) } else { Vec::new() }
    };
    let (awaited, oldest, elections) = join!(
        contended().query("kind", "lock").query("sort", order).send::<Locks<'a>>(),
        all().query("kind", "lock").query("sort", "oldest").send::<Locks<'a>>(),
        elections,
    );
    let standbys = queued(elections.iter());

    any.items.sort_by_key(|lock| (lock.election, lock.holders.first().map(|it| it.token)));
    // Sorting is slow on a large cluster. If it fails, the unsorted lists still fill the rows.
    let candidates = [awaited.unwrap_or(queues).items, items(oldest), any.items];
    let mut locks: Vec<LockSummary<'a>> = Vec::new();
    for lock in candidates.into_iter().flatten() {
        if locks.len() < ROWS && locks.iter().all(|listed| listed.resource != lock.resource) {
            locks.push(lock);
        }
    }
    Ok(Holders { locks, standbys, is_complete: false })
}

fn queued<'a, 'b: 'a>(locks: impl Iterator<Item = &'a LockSummary<'b>>) -> u64 {
    locks.map(|lock| lock.queue_length as u64).sum()
}

fn items(page: Block<Locks<'_>>) -> Vec<LockSummary<'_>> {
    page.map(|page| page.items).unwrap_or_default()
}
