//! The callers that only read: one views the queues, and one follows the events.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use leasehold_harness::{About, Roaming, Value, WatchItem, Watcher, encode};

use super::worker::SLACK;
use crate::faults::scene::Scene;
use crate::faults::workload::{END, Feature, PREFIX};

/// After this silence the watcher suspects a partition and switches nodes.
const SILENCE: Duration = Duration::from_secs(1);
/// Far shorter than most waits, so that a waiter is in several views in a row.
const VIEW_EVERY: Duration = Duration::from_millis(25);
/// The order of the waiters shows only in two views of one lock that are close to each other.
/// With many more, a calm would be over before each lock has had its turn.
const VIEWS_IN_A_ROW: usize = 4;

/// Shows the contended locks to the checker in turn, and first any that owes a waiter its answer.
pub(in crate::faults) fn view_locks(scene: &Scene) {
    let mut contended: Vec<_> =
        scene.workload.kinds.iter().flat_map(|kind| kind.resources()).collect();
    if scene.workload.has(Feature::Rules) {
        contended.extend(crate::faults::rules::POOLS.map(String::from));
    }
    let mut roaming = Roaming::by(scene.book.clone());
    roaming.try_for(SLACK);
    let turns = contended.iter().flat_map(|lock| std::iter::repeat_n(lock, VIEWS_IN_A_ROW));
    for next in turns.cycle().take_while(|_| scene.goes_on()) {
        std::thread::sleep(VIEW_EVERY);
        if !scene.has_todays_rules.load(Ordering::Relaxed) {
            continue;
        }
        let owing = scene.history.owing_since(Instant::now());
        let path = format!("/v1/lock?resource={}", encode(owing.as_ref().unwrap_or(next)));
        if let Some(view) = roaming.attempt(|client| client.try_call("GET", &path, &[], b"")) {
            scene.history.viewed(&view);
        }
    }
}

/// Collects all events of the trial, switching nodes when one is silent.
pub(in crate::faults) fn watch(scene: &Scene) -> Vec<Value> {
    let first = scene.book.nth(0).expect("all nodes run in the beginning");
    // The changes of bindings and of TTLs are about no lock.
    let query =
        if scene.workload.has(Feature::Rules) { String::new() } else { format!("prefix={PREFIX}") };
    let mut watcher = Watcher::new(first, &query, Some(0));
    let mut events = Vec::new();
    let mut at = 0;
    loop {
        match watcher.next_within(SILENCE) {
            Some(WatchItem::Event(event)) => {
                let is_last = event["resource"] == END && event["event"] == "released";
                scene.history.watched(&event);
                events.push(event);
                if is_last {
                    return events;
                }
            }
            Some(WatchItem::Gap(from, to)) => {
                scene.history.broken(
                    About::default(),
                    format!("a watcher missed what is from {from} to {to}"),
                );
            }
            None if scene.is_given_up() => {
                scene.history.broken(About::default(), "a watcher was not told of the end");
                return events;
            }
            None => {
                at += 1;
                if let Some(address) = scene.book.nth(at) {
                    watcher.moved_to(address);
                }
            }
        }
    }
}
