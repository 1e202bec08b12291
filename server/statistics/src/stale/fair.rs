//! Chooses which stale holders stay when there are too many.

use leasehold_core::ResourceName;
use leasehold_wire::api::StaleHolder;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Keeps `max` of them, newest first, and returns the rest.
///
/// Domains take turns, within them clients, and within those resources. So a noisy one pushes out
/// its own entries, even if it has a new client id for each run, as `exec` does.
pub(super) fn trim(holders: &mut Vec<StaleHolder>, max: usize) -> Vec<StaleHolder> {
    sort_newest_first(holders);
    if holders.len() <= max {
        return Vec::new();
    }
    take_turns(holders, |it| it.resource.as_str());
    take_turns(holders, |it| it.client_id.as_str());
    take_turns(holders, |it| ResourceName::domain_of(&it.resource));
    let rest = holders.split_off(max);
    sort_newest_first(holders);
    rest
}

fn sort_newest_first(holders: &mut [StaleHolder]) {
    holders.sort_by_key(|it| Reverse((it.at, it.token)));
}

/// Puts the first of each group before the second of any, and otherwise keeps the order.
fn take_turns(holders: &mut [StaleHolder], group: fn(&StaleHolder) -> &str) {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let mut turns: BTreeMap<u64, usize> = BTreeMap::new();
    for holder in holders.iter() {
        let count = counts.entry(group(holder)).or_default();
        turns.insert(holder.token, *count);
        *count += 1;
    }
    drop(counts);
    holders.sort_by_cached_key(|it| turns.get(&it.token).copied());
}
