//! The figures of the dashboard agree with what the clients saw.
//!
//! A seed draws the `steps` of a bad `night`. Its `callers` and its operator keep a `log`. Then each
//! `reader` asks a node, and the answers about `figures`, `events`, `nodes`, `periods` and `lists`
//! are compared with that log. The `scenes` are short nights whose steps are fixed.
//! The load of the other trials is a flood, of which the journal would keep only examples.

#![allow(clippy::print_stderr, reason = "the steps and the verdict are what a run shows")]

mod callers;
mod events;
mod figures;
mod lists;
mod log;
mod night;
mod nodes;
mod periods;
mod reader;
mod scenes;
mod steps;

use leasehold_harness::{Random, by_tier};

use super::trial::for_each_seed;
use night::Night;
use reader::{Reader, Reading};
use steps::Step;

/// The ids of a lock's clients contain its last word, so that one search finds any leak.
const LOCKS: [&str; 3] = ["payments/eu/lisbon", "payments/us/denver", "reports/quito"];
/// The lock of the mistakes. It has so few attempts that one page lists them all.
const QUIET_LOCK: &str = "ledger/oslo";
/// The word in all that an unknown caller sends.
const STRANGER: &str = "intruder";
/// The period of all readings. No night is longer.
const PERIOD: &str = "window_ms=3600000";

fn last_word(lock: &str) -> &str {
    lock.rsplit('/').next().unwrap_or(lock)
}

#[test]
fn the_dashboard_tells_what_the_clients_saw() {
    for_each_seed(1, |seed| {
        let mut random = Random::new(seed);
        let size = by_tier(3, random.pick(&[1, 3, 3, 3]));
        let mut night = Night::begin(size, random.fork());
        let readers = Reader::all(&night);
        let mut findings = Vec::new();
        for _ in 0..by_tier(1, 2) {
            for step in Step::draw(size, &mut random) {
                night.play(step);
            }
            night.make_up_for_crashes();
            if by_tier(false, true) {
                findings.extend(judge(&night, &readers));
            }
        }
        // What was only in memory is gone in the morning.
        night.play(Step::StopAll);
        findings.extend(judge(&night, &readers));
        conclude(night, &findings);
    });
}

fn conclude(night: Night, findings: &[String]) {
    // During a panic, each node would print its whole log.
    drop(night);
    assert!(findings.is_empty(), "{} findings:\n{}", findings.len(), findings.join("\n"));
}

fn judge(night: &Night, readers: &[Reader]) -> Vec<String> {
    night.outlast_shared_answers();
    let metrics = night.metrics();
    let log = night.callers.log();
    let mut findings = figures::judge_metrics(&metrics, &log);
    findings.extend(figures::judge_growth(&log));
    for (reader, id) in readers.iter().zip(night.cluster.up().into_iter().cycle()) {
        let found = Reading::judge(reader, night.cluster.node(id), |reading| {
            figures::judge(reading, &log)?;
            events::judge(reading, &log)?;
            nodes::judge(reading, &log)?;
            if reader.role == "admin" {
                periods::judge(reading)?;
                lists::judge(reading, &log)?;
            }
            Some(())
        });
        findings.extend(found.iter().map(|it| format!("{} at node {id}: {it}", reader.name)));
    }
    eprintln!("{} requests are compared, with {} findings", log.calls.len(), findings.len());
    // A long night may be cut short before its verdict.
    for finding in &findings {
        eprintln!("  {finding}");
    }
    findings
}
