//! `GET /v1/metrics/resources`: the longest queues and the oldest grants, for Prometheus.

use crate::answer::Answered;
use crate::app::App;
use crate::handlers::probes;
use crate::request::Request;
use leasehold_convert::ApiError;
use leasehold_core::search::LockOrder;
use leasehold_node::{LockState, LockSummary, LocksFilter, Node};
use leasehold_util::metrics::Maker;
use prometheus::{GaugeVec, Registry};

pub(crate) const LIMIT_DEFAULT: u64 = 20;
pub(crate) const LIMIT_MAX: u64 = 100;

pub(crate) async fn get(app: &App, request: &Request<'_>) -> Answered {
    let limit = request.query()?.number("limit", 1..=LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT) as usize;
    let mut locks = Vec::new();
    for (state, sort) in
        [(LockState::Contended, LockOrder::Waiters), (LockState::Held, LockOrder::Oldest)]
    {
        let filter = LocksFilter {
            scope: request.caller.read_scope.clone(),
            state: Some(state),
            // The locks of leader elections always have old grants and waiters. They would push a
            // lock that is really stuck out of the list.
            election: Some(false),
            sort: Some(sort),
            limit,
            ..LocksFilter::default()
        };
        locks.extend(app.node.locks(filter, false).await?.value.items);
    }
    let registry = measure(&app.node, &locks);
    probes::render(&registry.map_err(|cause| ApiError::internal(cause.to_string()))?)
}

/// Builds a new registry for this one response. In a lasting registry, the series of a lock would
/// stay after the lock was gone.
fn measure(node: &Node, locks: &[LockSummary]) -> prometheus::Result<Registry> {
    let registry = Registry::new();
    let gauges = |name, help| Maker(&registry).gauges(name, help, &["resource"]);
    let waiters: GaugeVec = gauges("leasehold_resource_waiters", "Waiters in the queue.")?;
    let held = gauges("leasehold_resource_held_seconds", "Age of the oldest grant.")?;
    for lock in locks {
        let label = [lock.resource.as_str()];
        waiters.with_label_values(&label).set(lock.queue_length as f64);
        if let Some(age) = lock.holders.iter().find_map(|it| node.grant_age(it.grant.token)) {
            held.with_label_values(&label).set(age.as_secs_f64());
        }
    }
    Ok(registry)
}
