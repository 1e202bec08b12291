//! A period only filters: it changes neither the times of the cluster's events nor their order.

use leasehold_client::wire::api::Time;
use leasehold_harness::Value;

use super::log::{LATE_MS, Span, items, text, total};
use super::reader::Reading;

/// The journal rounds a period to whole minutes.
pub(super) const MINUTE_MS: u64 = 60_000;
const OF_CLUSTER: [&str; 6] = ["outage", "crash", "start", "stop", "leader", "member"];
/// Each event of these kinds belongs to one minute.
const COUNTED: [&str; 9] =
    ["shed", "denial", "refusal", "access", "wait", "expiry", "stale_holder", "action", "binding"];

pub(super) fn judge(reading: &mut Reading<'_>) -> Option<()> {
    let whole = reading.journal.clone();
    let night = Span::of(&whole);
    // A minute that has only just ended allows for a clock that is ahead, and so takes later events.
    let mut borders: Vec<_> =
        (night.from..night.to - LATE_MS).step_by(MINUTE_MS as usize).collect();
    borders.push(night.to.next_multiple_of(MINUTE_MS));

    let mut minutes = Vec::new();
    for (index, &from) in borders.iter().enumerate() {
        for &to in &borders[index + 1..] {
            let query = format!("from={}&to={}", Time(from), Time(to));
            let part = reading.api(&format!("journal?limit=200&{query}"))?;
            let is_then = |time: Span| time.from < to && (from < time.to || from == time.from);
            let expected = story(&whole, night.to, is_then);
            let told = story(&part, night.to, |_| true);
            if told != expected {
                reading.report(format!("with {query} the story is {told:#?}, not {expected:#?}"));
            }
            if to == borders[index + 1] {
                minutes.push(part);
            }
        }
    }

    // A grant may have expired meanwhile.
    let after = reading.api("journal?limit=200")?;
    for kind in COUNTED {
        let told = minutes.iter().map(|minute| total(minute, kind)).sum();
        let bounds = total(&whole, kind)..=total(&after, kind);
        reading.compare(&format!("the count of {kind}, minute by minute,"), told, bounds);
    }
    Some(())
}

/// The chosen events of the cluster in their order. A crash's latest moment may lie after `now_ms`.
fn story(journal: &Value, now_ms: u64, is_chosen: impl Fn(Span) -> bool) -> Vec<String> {
    let line = |entry: &Value| {
        let (kind, time) = (text(&entry["kind"]), Span::of(entry));
        let known = Span { to: time.to.min(now_ms), ..time };
        let line = format!("{kind} {} at {known:?} {}", entry["node"], text(&entry["reason"]));
        (OF_CLUSTER.contains(&kind) && is_chosen(time)).then_some(line)
    };
    items(&journal["entries"]).iter().chain(items(&journal["actions"])).filter_map(line).collect()
}
