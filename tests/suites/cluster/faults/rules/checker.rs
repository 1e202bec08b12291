//! Follows the events, and compares each grant with the rules that were enforced just before it.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use leasehold_client::api::Time;
use leasehold_harness::{About, Value};

use super::{Level, Rule, raised_ttl_ms};
use crate::faults::scene::Scene;

/// After a clock was set back, dates are rounded.
const ROUNDING_MS: u64 = 10;

#[derive(Default)]
struct Log<'a> {
    levels: BTreeMap<Rule, Level>,
    /// The lock of each live grant, by token.
    held: BTreeMap<u64, &'a str>,
    last_ends_ms: BTreeMap<&'a str, u64>,
}

pub(in crate::faults) fn judge(scene: &Scene, events: &[Value]) {
    let denied = scene.denied.lock().expect("no test thread panicked");
    let mut log = Log::default();
    let mut grants = 0;
    for event in events {
        let resource = text(event, "resource");
        let token = event["token"].as_u64().unwrap_or_default();
        let is_ruled = resource.starts_with(Rule::Cap.prefix(Level::Tight));
        match text(event, "event") {
            "policy_changed" => log.levels.extend(change(event)),
            "lease_changed"
                if event["ttl_ms"] == raised_ttl_ms(scene)
                    && log.levels[&Rule::Cap] != Level::Lifted =>
            {
                scene.history.broken(
                    About::event(event),
                    format!("a TTL was raised above an enforced cap: {event}"),
                );
            }
            "granted" if is_ruled => {
                for (rule, level) in log
                    .levels
                    .iter()
                    .filter(|(rule, level)| log.breaks(**rule, **level, event, scene))
                {
                    scene.history.broken(
                        About::event(event),
                        format!("a grant breaks the enforced rule {rule:?} ({level:?}): {event}"),
                    );
                }
                if denied.contains(text(event, "client_id")) {
                    scene.history.broken(
                        About::event(event),
                        format!("a denied acquire got a grant: {event}"),
                    );
                }
                log.held.insert(token, resource);
                grants += 1;
            }
            "released" | "expired" | "passed_on" | "restored" if is_ruled => {
                log.held.remove(&token);
                log.last_ends_ms.insert(resource, date_ms(event));
            }
            _ => {}
        }
    }
    let has_seen_all = log.levels.len() == Rule::ALL.len() && grants > 0 && !denied.is_empty();
    assert!(has_seen_all, "the rules have had no effect: {:?}, {grants} grants", log.levels);
}

impl Log<'_> {
    fn breaks(&self, rule: Rule, level: Level, grant: &Value, scene: &Scene) -> bool {
        let resource = text(grant, "resource");
        let is_covered = |lock: &str| lock.starts_with(rule.prefix(level));
        let limit = rule.limit(level, scene);
        match rule {
            _ if level == Level::Lifted || !is_covered(resource) => false,
            Rule::Freeze => true,
            Rule::Cap => grant["ttl_ms"].as_u64().expect("a TTL") > limit,
            Rule::Quota => {
                self.held.values().filter(|lock| is_covered(lock)).count() as u64 >= limit
            }
            Rule::Spacing | Rule::Pause => {
                // The time in which the cluster's clock was behind is dated at half speed.
                let has_wrong_clock = scene.has_wrong_clock.load(Ordering::Relaxed);
                let limit = if has_wrong_clock { limit / 2 } else { limit };
                // A date before that end is of a clock that was set back after the verdict.
                let is_early = |end_ms: &u64| {
                    (*end_ms..end_ms + limit - ROUNDING_MS).contains(&date_ms(grant))
                };
                self.last_ends_ms.get(resource).is_some_and(is_early)
            }
        }
    }
}

/// Reads a target such as `cap (revision 7: ...)`.
fn change(event: &Value) -> Option<(Rule, Level)> {
    let (name, rest) = text(event, "target").split_once(" (revision ")?;
    let rule = Rule::ALL.into_iter().find(|rule| rule.name() == name)?;
    Some((rule, Level::of(rest.split_once(':')?.0.parse().ok()?)))
}

fn text<'a>(event: &'a Value, field: &str) -> &'a str {
    event[field].as_str().unwrap_or_default()
}

fn date_ms(event: &Value) -> u64 {
    Time::read(text(event, "happened_at")).expect("a time").0
}
