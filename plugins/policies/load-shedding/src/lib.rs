//! The built-in policy `load-shedding`, which *sheds* acquires (tells their clients to retry later)
//! when the lock's queue is long or the node is overloaded. Renewals are never shed, because their
//! holders would lose their locks.

use leasehold_policy::{Key, Load, Outcome, Policy, Request, Settings};

const MAX_DEPTH: Key =
    Key::int("max_queue_depth", "Shed requests with a wait once this many wait.").default_int(100);
const MAX_INFLIGHT: Key =
    Key::int("max_inflight_percent", "Shed once this much of the gate's limit is used.")
        .between(0, 100)
        .default_int(80);
const MAX_P99: Key =
    Key::int("max_p99_ms", "Shed a part of the acquires above this latency.").at_least(1);
const MAX_LAG: Key = Key::int("max_raft_lag", "Shed above this many unapplied log entries.");
const RETRY_AFTER: Key = Key::int("retry_after_ms", "When a shed client should try again.")
    .between(1, 60_000)
    .default_int(1_000);
const EXEMPT: Key =
    Key::int("exempt_priority", "Never shed this priority or a higher one.").between(1, 255);

/// The percentage of acquires that `max_p99_ms` lets pass, however high the latency is.
const KEPT_PERCENT_MIN: u64 = 25;

struct LoadShedding;
leasehold_policy::export_policy!(LoadShedding);

impl Policy for LoadShedding {
    const KEYS: &[Key] = &[MAX_DEPTH, MAX_INFLIGHT, MAX_P99, MAX_LAG, RETRY_AFTER, EXEMPT];

    fn evaluate(request: &Request, load: &Load, settings: &Settings) -> Outcome {
        let priority = u64::from(request.priority);
        let exempt = settings.optional_int(&EXEMPT).is_some_and(|from| priority >= from);
        if exempt || request.is_renewal() {
            return Outcome::allow();
        }
        match overload(request, load, settings) {
            Some(reason) => Outcome::shed(settings.int(&RETRY_AFTER) as u32, reason),
            None => Outcome::allow(),
        }
    }
}

/// Describes the first limit that is reached, or returns `None` if the request may pass.
fn overload(request: &Request, load: &Load, settings: &Settings) -> Option<String> {
    let (depth, max) = (u64::from(load.queue_depth), settings.int(&MAX_DEPTH));
    if request.wait_ms > 0 && depth >= max {
        return Some(format!("the queue depth is {depth}; the limit is {max}"));
    }
    // `node_inflight` is the number of Raft proposals that the node has queued, and `node_limit` is
    // the most that it may queue. The setting's help text calls that the gate's limit.
    let used = (u64::from(load.node_inflight) * 100).checked_div(load.node_limit.into());
    let (used, max) = (used.unwrap_or(0), settings.int(&MAX_INFLIGHT));
    if used >= max {
        return Some(format!("the proposal queue is {used}% full; the limit is {max}%"));
    }
    let p99 = load.p99_us.div_ceil(1_000);
    // Shed only a part of the acquires: a request passes if its `lot` is below the limit as a
    // percentage of the P99. So at twice the latency limit, half of them pass. The P99 covers the
    // last ten seconds, so shedding all acquires would stop the service for that long.
    let is_shed =
        |max: &u64| lot(request) >= (max.saturating_mul(100) / p99.max(1)).max(KEPT_PERCENT_MIN);
    if let Some(max) = settings.optional_int(&MAX_P99).filter(is_shed) {
        return Some(format!("the P99 latency is {p99} ms; the limit is {max} ms"));
    }
    let max = settings.optional_int(&MAX_LAG).filter(|&max| load.raft_lag > max)?;
    Some(format!("the Raft lag is {}; the limit is {max}", load.raft_lag))
}

/// A pseudo-random number below 100. A policy has no source of randomness, so this is a hash of the
/// request's client, resource and time.
fn lot(request: &Request) -> u64 {
    let bytes = request.client_id.bytes().chain(request.resource_name.bytes());
    let mix =
        |hash: u64, more: u64| (hash ^ more).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
    bytes.map(u64::from).fold(mix(0, request.received_ms), mix) % 100
}
