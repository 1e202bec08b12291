//! The last hour's statistics, by source address, on two kinds of clients: those that were denied,
//! and *stragglers*, which send requests without a credential or without TLS under
//! `--auth transitional`.
//!
//! Anybody who reaches the port can cause these records. So they are bounded, and kept only in this
//! node's memory, where an unauthenticated client cannot get its own text written to disk.

use crate::tls::now_ms;
use leasehold_wire::api::{Access, Denial, Straggler, Time};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;

const MINUTE_MS: u64 = 60_000;
const KEPT_MS: u64 = 60 * MINUTE_MS;
/// How many addresses get a row of their own among the denials of one minute. All further addresses
/// share one row.
const DENIED_MAX: usize = 64;
/// How many stragglers get a row of their own. All further addresses share one row.
const STRAGGLERS_MAX: usize = 1_024;
/// A node's report has at most this many denials and this many stragglers, the newest of each.
const REPORTED_MAX: usize = 200;

/// A client's address. `None` is the row "others", for unknown addresses and those beyond the
/// limit.
type Source = Option<IpAddr>;

#[derive(Debug)]
pub(crate) struct Visitors {
    node: u64,
    /// The denials, by the minute since the Unix epoch and then by source.
    denials: Mutex<BTreeMap<u64, BTreeMap<Source, Denial>>>,
    stragglers: Mutex<BTreeMap<Source, Straggler>>,
}

impl Visitors {
    pub(crate) fn new(node: u64) -> Self {
        Self { node, denials: Mutex::default(), stragglers: Mutex::default() }
    }

    /// Records a denial, and returns how often its source has been denied in this minute. The row
    /// keeps the reason and the detail of the first denial.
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

    /// Records a request that had no credential (`anonymous`), no TLS (`plain`), or neither.
    pub(crate) fn straggled(&self, source: Source, anonymous: bool, plain: bool, user_agent: &str) {
        let (now, mut all) = (now_ms(), self.stragglers.lock());
        // When the table is full, evict the expired rows. The scan is skipped if the row "others"
        // was already used in this minute, so that a flood of new addresses does not cause a scan
        // for each request.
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
