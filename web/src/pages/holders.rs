//! Who holds and waits now: the few locks that a summary has room for.

use super::prelude::*;
use api::{LockSummary, Page};

/// The page Locks has the rest.
const ROWS: usize = 5;
/// Above this many contended locks, they come in the order of names.
const SORTED_MAX: u64 = 500;
/// The standbys of so many elections are told apart from the waiters.
const ELECTIONS_READ: usize = 100;

type Locks<'a> = Page<'a, LockSummary<'a>>;

pub(super) struct Holders<'a> {
    /// Those with the oldest waiters, then those held longest, then elections.
    pub(super) locks: Vec<LockSummary<'a>>,
    /// The waiters in elections, who wait for as long as they run.
    standbys: u64,
    /// Whether there are no other locks.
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

    /// Prefers the list, because `stats` is from another moment.
    pub(super) fn lock_count(&self, stats: &api::Stats<'_>) -> u64 {
        if self.is_complete { self.locks.len() as u64 } else { stats.locks }
    }

    /// Prefers the list too, and leaves out the standbys.
    pub(super) fn waiter_count(&self, stats: &api::Stats<'_>) -> u64 {
        let all = if self.is_complete { queued(self.locks.iter()) } else { stats.waiters };
        all.saturating_sub(self.standbys)
    }
}

/// An empty `domain` means all.
pub(super) async fn read<'a>(cx: &Context<'_>, domain: &str) -> Block<Holders<'a>> {
    let all = || cx.get("/v1/locks").query("domain", domain).query("limit", ROWS);
    // One row is left for the longest hold, which may have no queue.
    let contended = || all().query("state", "contended").query("limit", ROWS - 1);
    let (any, queues) = join!(all().send::<Locks<'a>>(), contended().send::<Locks<'a>>());
    let mut any = any?;
    // Unless it can fill its page, the search for the oldest reads every grant of the cluster.
    if any.next_cursor.is_none() {
        return Ok(Holders::complete(any.items));
    }
    let queues = queues?;

    // Sorting reads every contended lock, and so does a search for elections.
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
