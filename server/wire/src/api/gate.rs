//! `GET /v1/gate`: how much the leader takes, and whom it holds back.

use crate::api::performance::Window;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Admission control, now and in a window of time. A request here is an acquire or a new lease.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Gate {
    /// The time that `points` covers.
    pub window: Window,
    /// At this moment.
    pub now: GatePoint,
    /// The worst second of each step; `null` where this node did not lead.
    pub points: Vec<Option<GatePoint>>,
    /// What every log entry takes, in microseconds: a sync and a round trip.
    pub batch_cost_us: u64,
    /// What each command adds to it.
    pub command_cost_us: u64,
    /// The requests per second that can be served and released. Absent without a backlog.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity_per_second: Option<u64>,
    /// At most 32 of the domains with requests in the last two seconds, the busiest first.
    pub domains: Vec<GateDomain>,
}

/// Admission control at one moment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GatePoint {
    /// Its state.
    pub state: GateState,
    /// The requests that may be queued or in flight.
    pub limit: u64,
    /// The requests that are queued or in flight.
    pub in_flight: u64,
    /// 1 while requests wait no longer than their log entry takes. It falls as they wait longer.
    pub gradient: f64,
    /// At most four of the domains that are throttled, the busiest first.
    pub held_back: Vec<String>,
}

words! {
    /// The state of admission control, from best to worst.
    GateState {
        /// It takes every request.
        Normal = "normal",
        /// It has refused a request in the last second.
        Shedding = "shedding",
        /// A log entry is overdue: the disk or the quorum does not answer.
        Stalled = "stalled",
    }
}

/// The load from one domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GateDomain {
    /// The domain. Absent for new leases, which have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    /// Its requests per second, refused ones included.
    pub demand_per_second: u64,
    /// Its requests that are queued or in flight.
    pub in_flight: u64,
    /// It asks for more than its share of an overloaded log.
    pub held_back: bool,
}
