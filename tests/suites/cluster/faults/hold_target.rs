//! Gives the workers' domain a hold target, and takes it away again, for as long as a trial runs.
//!
//! The targets are below most hold times, so the workers meet refusals in every kind of call. The
//! checker takes a refusal as a promise that nothing was done.

use std::time::Duration;

use leasehold_harness::{Roaming, json};

use super::scene::Scene;
use super::workload::{Feature, PREFIX};

/// 0 removes the target.
const TARGETS_MS: [u64; 4] = [50, 0, 120, 0];
const CHANGE_EVERY: Duration = Duration::from_secs(3);

pub(super) fn keep_changing(scene: &Scene) {
    let mut roaming = Roaming::by(scene.book.clone());
    roaming.try_for(Duration::from_secs(4));
    let path = format!("/v1/domains?domain={}", PREFIX.trim_end_matches('/'));
    for target_ms in TARGETS_MS.iter().cycle().take_while(|_| scene.goes_on()) {
        let body = json!({"hold_target_ms": target_ms}).to_string();
        // Of the two conditions, one holds. A cluster with an older member refuses both.
        for condition in ["If-None-Match", "If-Match"] {
            let headers = [(condition, "*")];
            let answer = roaming.attempt(|it| it.try_call("PUT", &path, &headers, body.as_bytes()));
            if answer.is_some_and(|answer| answer.status == 200) {
                scene.count_use(Feature::HoldTarget);
                break;
            }
        }
        std::thread::sleep(CHANGE_EVERY);
    }
}
