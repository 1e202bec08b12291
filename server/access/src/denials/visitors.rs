//! The addresses that were denied, and those that still come without a credential. They stay in this
//! node's memory, so that a stranger writes no name to a disk. The counts also slow down guessing.

use crate::tls::now_ms;
use leasehold_wire::api::{Access, Denial, Straggler, Time};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;

const MINUTE_MS: u64 = 60_000;
const KEPT_MS: u64 = 60 * MINUTE_MS;
/// The sources that are told apart in the denials of a minute, and among the stragglers.
const DENIED_MAX: usize = 64;
const STRAGGLERS_MAX: usize = 1_024;
/// The newest rows of each kind that a node reports.
const REPORTED_MAX: usize = 200;

/// `None` stands for all others.
type Source = Option<IpAddr>;

#[derive(Debug)]
pub(crate) struct Visitors {
    node: u64,
    /// By minute.
    denials: Mutex<BTreeMap<u64, BTreeMap<Source, Denial>>>,
    stragglers: Mutex<BTreeMap<Source, Straggler>>,
}

impl Visitors {
    pub(crate) fn new(node: u64) -> Self {
        Self { node, denials: Mutex::default(), stragglers: Mutex::default() }
    }

    /// Returns how often the source was denied in this minute.
    pub(crate) fn denied(&self, source: Source, reason: &str, detail: &str) -> u64 {
        let (now, mut minutes) = (now_ms(), self.denials.lock());
        if !minutes.contains_key(&(now / MINUTE_MS)) {
            minutes.retain(|minute, _| (minute * MINUTE_MS).abs_diff(now) < KEPT_MS);
        }
        let minute = minutes.entry(now / MINUTE_MS).or_default();
        let source = source.filter(|_| minute.len() < DENIED_MAX || minute.contains_key(&source));
        let denial = minute.entry(source).or_insert_with(|| Denial {
            at: Time(now),
            node: self.node,
            source: name(source),
            count: 0,
            reason: reason.to_owned(),
            detail: format!("{detail:.300}"),
        });
        denial.count += 1;
        denial.count
    }

    pub(crate) fn straggled(&self, source: Source, anonymous: bool, plain: bool, user_agent: &str) {
        let (now, mut all) = (now_ms(), self.stragglers.lock());
        if all.len() >= STRAGGLERS_MAX
            && all.get(&None).is_none_or(|it| it.at.0 / MINUTE_MS != now / MINUTE_MS)
        {
            all.retain(|_, it| it.at.0 + KEPT_MS > now);
        }
        let source = source.filter(|_| all.len() < STRAGGLERS_MAX || all.contains_key(&source));
        let one = all.entry(source).or_insert_with(|| Straggler {
            at: Time(now),
            node: self.node,
            source: name(source),
            anonymous: 0,
            plain: 0,
            user_agent: String::new(),
        });
        one.at = Time(now);
        one.anonymous += u64::from(anonymous);
        one.plain += u64::from(plain);
        user_agent[..user_agent.floor_char_boundary(100)].clone_into(&mut one.user_agent);
    }

    pub(crate) fn report(&self) -> Access {
        let is_kept = |at: Time| at.0 + KEPT_MS > now_ms();
        let minutes = self.denials.lock();
        let denials = minutes.values().rev().flat_map(BTreeMap::values).filter(|it| is_kept(it.at));
        let denials = denials.take(REPORTED_MAX).cloned().collect();
        drop(minutes);
        let mut stragglers: Vec<_> =
            self.stragglers.lock().values().filter(|it| is_kept(it.at)).cloned().collect();
        stragglers.sort_by_key(|it| std::cmp::Reverse(it.at));
        stragglers.truncate(REPORTED_MAX);
        Access { denials, stragglers, missing_nodes: Vec::new() }
    }
}

fn name(source: Source) -> String {
    source.map_or_else(|| "others".to_owned(), |ip| ip.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_sources_take_bounded_room_and_all_count() {
        let visitors = Visitors::new(1);
        for nth in 0..5_000_u32 {
            let source = Some(IpAddr::from(nth.to_be_bytes()));
            visitors.denied(source, "unknown", "why");
            visitors.straggled(source, true, false, "curl");
        }
        let Access { denials, stragglers, .. } = visitors.report();
        assert_eq!(denials.iter().map(|it| it.count).sum::<u64>(), 5_000);
        // A minute may end in between.
        assert!(denials.len() <= 2 * (DENIED_MAX + 1));
        assert_eq!(
            (stragglers.len(), visitors.stragglers.lock().len()),
            (REPORTED_MAX, STRAGGLERS_MAX + 1)
        );
    }
}
