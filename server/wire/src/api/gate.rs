//! `GET /v1/gate`: the state of admission control, which the API calls the *gate*.
//!
//! The gate limits how many acquires and new leases may be on their way through the leader's Raft
//! log, and refuses (*sheds*) the rest. In an overload it throttles each *domain* (the part of a
//! lock's name before the first slash) that exceeds its share of the log's throughput. The field
//! `held_back` means throttled.

use crate::api::performance::Window;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Admission control, now and in a window of time. A request here is an acquire or a new lease.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Gate {
    /// The period that `points` covers.
    pub window: Window,
    /// The current state of admission control.
    pub now: GatePoint,
    /// The state in the worst second of each time step; `null` where this node was not the leader.
    pub points: Vec<Option<GatePoint>>,
    /// The fixed cost of a log entry (a disk sync and a round trip), in microseconds.
    pub batch_cost_us: u64,
    /// The additional cost of each command in a log entry, in microseconds.
    pub command_cost_us: u64,
    /// The number of acquires per second that the log can take, together with their releases.
    /// Absent without a backlog.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity_per_second: Option<u64>,
    /// The domains with requests in the last two seconds: at most 32, the busiest first.
    pub domains: Vec<GateDomain>,
}

/// Admission control at one moment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GatePoint {
    /// The state of admission control.
    pub state: GateState,
    /// The maximum number of requests that may be queued or in flight.
    pub limit: u64,
    /// The number of requests that are queued or in flight.
    pub in_flight: u64,
    /// The congestion signal: 1 while requests wait no longer than their log entry takes, and lower
    /// as they wait longer.
    pub gradient: f64,
    /// The throttled domains: at most four, the busiest first.
    pub held_back: Vec<String>,
}

words! {
    /// The state of admission control, from best to worst.
    GateState {
        /// Every request is admitted.
        Normal = "normal",
        /// A request was refused in the last second.
        Shedding = "shedding",
        /// A log entry is overdue: the disk or the quorum does not answer.
        Stalled = "stalled",
    }
}

/// The load from one domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GateDomain {
    /// The name of the domain. Absent for new leases, which have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    /// The domain's requests per second, including refused ones.
    pub demand_per_second: u64,
    /// The number of the domain's requests that are queued or in flight.
    pub in_flight: u64,
    /// Whether the domain is throttled, because it exceeds its share of an overloaded log.
    pub held_back: bool,
}
