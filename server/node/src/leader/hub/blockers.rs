//! Records who held a lock while others waited for it, so that a report of a long wait can name the
//! client that caused it. Every node keeps this record, so a new leader has it too.

use foldhash::{HashMap, HashSet};
use leasehold_core::outcome::{Event, EventKind};
use leasehold_core::{ClientId, LockTable, ResourceName, Token};
use std::time::Duration;

/// The most holds that are remembered for one lock. A hold that is not among the 16 most
/// significant explains little of any wait.
const HOLDS_MAX: usize = 16;
/// How many locks that no longer have waiters may stay in the record. This slack makes the sweep
/// that removes them rare.
const IDLE_MAX: usize = 256;
/// The largest gap between log indexes that is taken for Raft's own blank and membership entries,
/// which are not reported here.
///
/// A larger gap means that a snapshot has replaced the entries. Holds may then have been missed, so
/// the record starts afresh.
const SKIPPED_MAX: u64 = 8;

/// The past holds of each lock that has waiters. All times are time stamps from the log.
#[derive(Debug, Default)]
pub(crate) struct Blockers {
    holds: HashMap<ResourceName, Vec<Hold>>,
    /// The time from which this record has seen every log entry. Holds that ended earlier are
    /// unknown.
    since_ms: Option<u64>,
    last_index: u64,
}

/// A period in which one client held a lock.
#[derive(Debug)]
struct Hold {
    client: ClientId,
    from_ms: u64,
    to_ms: u64,
}

impl Blockers {
    /// Records the grants that an applied entry has ended, for locks that have or just had waiters.
    pub(crate) fn record(&mut self, index: u64, table: &LockTable, events: &[Event]) {
        if index > self.last_index + SKIPPED_MAX {
            *self = Self::default();
        }
        self.last_index = index;
        self.since_ms.get_or_insert(table.at_ms());
        let waiters = table.counts().tickets;
        let dequeued = events.iter().filter_map(|event| match &event.kind {
            EventKind::Granted { grant, .. } => grant.ticket.map(|_| &grant.resource),
            EventKind::Left { resource, .. } => Some(resource),
            _ => None,
        });
        let dequeued: HashSet<_> = dequeued.collect();
        let is_awaited = |name: &ResourceName| {
            dequeued.contains(name) || (waiters > 0 && table.queue_len(name) > 0)
        };
        if self.holds.len() > 2 * (waiters + dequeued.len()) + IDLE_MAX {
            self.holds.retain(|name, _| is_awaited(name));
        }
        for event in events {
            let EventKind::Ended(record) = &event.kind else { continue };
            let grant = &record.grant;
            if is_awaited(&grant.resource) {
                let client = grant.owner.client.clone();
                let hold = Hold { client, from_ms: grant.granted_at_ms, to_ms: record.ended_at_ms };
                add(self.holds.entry(grant.resource.clone()).or_default(), hold);
            }
        }
    }

    /// The client that held `resource` longest during a wait that lasted `waited` and ends now.
    ///
    /// `granted` is the waiter's own token, if it got the lock. That grant and later ones did not
    /// delay the waiter, and are left out. Returns `None` if so much of the wait lies before this
    /// record began that an unknown holder may have held the lock longer.
    pub(crate) fn longest<'a>(
        &'a self,
        table: &'a LockTable,
        resource: &ResourceName,
        waited: Duration,
        granted: Option<Token>,
    ) -> Option<&'a ClientId> {
        let now_ms = table.at_ms();
        let asked_ms = now_ms.saturating_sub(waited.as_millis() as u64);
        let live = table.holders(resource).take(HOLDS_MAX);
        let live = live.filter(|grant| granted.is_none_or(|own| grant.token < own));
        let live = live.map(|grant| (&grant.owner.client, grant.granted_at_ms, now_ms));
        let ended = self.holds.get(resource).into_iter().flatten();
        let ended = ended.map(|hold| (&hold.client, hold.from_ms, hold.to_ms));

        let mut known_from_ms = self.since_ms?;
        let mut sums: Vec<(&ClientId, u64)> = Vec::new();
        for (client, from_ms, to_ms) in live.chain(ended) {
            let Some(held_ms) = to_ms.checked_sub(from_ms.max(asked_ms)) else { continue };
            known_from_ms = known_from_ms.min(from_ms);
            match sums.iter_mut().find(|(other, _)| *other == client) {
                Some((_, sum_ms)) => *sum_ms += held_ms,
                None => sums.push((client, held_ms)),
            }
        }
        let (client, held_ms) = sums.into_iter().max_by_key(|(_, held_ms)| *held_ms)?;
        let unknown_ms = known_from_ms.saturating_sub(asked_ms);
        (held_ms >= unknown_ms).then_some(client)
    }
}

/// Appends `hold`, or merges it into the last hold if the same client held the lock without a
/// break.
///
/// If the list is full, the least significant hold is dropped: the one whose length is the smallest
/// fraction of the time since it began. That hold can explain the least of any wait that is still
/// going on.
fn add(holds: &mut Vec<Hold>, hold: Hold) {
    let now_ms = hold.to_ms;
    if let Some(last) = holds.last_mut()
        && last.client == hold.client
        && hold.from_ms <= last.to_ms
    {
        last.from_ms = last.from_ms.min(hold.from_ms);
        last.to_ms = now_ms;
        return;
    }
    if holds.len() >= HOLDS_MAX {
        let per_mille = |hold: &Hold| {
            let age_ms = now_ms.saturating_sub(hold.from_ms).max(1);
            hold.to_ms.saturating_sub(hold.from_ms).saturating_mul(1_000) / age_ms
        };
        let least = (0..holds.len()).min_by_key(|index| per_mille(&holds[*index]));
        holds.remove(least.unwrap_or_default());
    }
    holds.push(hold);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_hold_outlasts_older_and_shorter_ones() {
        let lengths_ms = [vec![60_000; 50], vec![6_000], vec![5; 1_000]].concat();
        let mut holds = Vec::new();
        let mut from_ms = 0;
        for (number, length_ms) in lengths_ms.into_iter().enumerate() {
            let client = ClientId::parse(&format!("job-{number}")).expect("a name");
            add(&mut holds, Hold { client, from_ms, to_ms: from_ms + length_ms });
            from_ms += length_ms;
        }
        assert_eq!(holds.len(), HOLDS_MAX);
        assert!(holds.iter().any(|hold| hold.client.as_str() == "job-50"), "{holds:?}");
    }
}
