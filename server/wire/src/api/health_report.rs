//! `GET /v1/health`: who is refused, and who holds a lock for long, over all nodes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The statistics behind the concerns of `/v1/attention`, within the caller's scope. Each list has
/// at most ten rows, the highest figure first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct HealthReport {
    /// How far back the counts reach. A flood at its start counts with its whole minute.
    pub window_ms: u64,
    /// The members that did not report. Their last minute is missing.
    pub missing_nodes: Vec<u64>,
    /// Some refusals were counted without their names, so rows may be missing and counts too low.
    pub capped: bool,
    /// The requests that policies denied.
    pub denied: u64,
    /// The requests that were shed.
    pub shed: u64,
    /// The clients that policies denied.
    pub denials: Vec<DeniedClient>,
    /// The domains whose requests were shed.
    pub shedding: Vec<ShedDomain>,
    /// The oldest grant of each of the locks that have been held longest. The leader reports them.
    /// Elections are left out.
    pub longest_holders: Vec<LongHolder>,
    /// The elected leaders whose grants are older than the last of `longest_holders`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub elections: Vec<LongHolder>,
    /// The locks that were refused most often.
    pub most_refused: Vec<RefusedLock>,
}

/// The denials of one client.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct DeniedClient {
    /// The client.
    pub client_id: String,
    /// How often it was denied.
    pub count: u64,
    /// The lock of its last denial.
    pub resource: Option<String>,
    /// The binding of its last denial.
    pub binding: Option<String>,
}

/// The shedding in one domain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ShedDomain {
    /// The domain.
    pub domain: String,
    /// The requests that were shed.
    pub shed: u64,
    /// Whether the domain gets no grant at all: its last requests were all shed.
    pub whole: bool,
    /// The reason for the last of them, as in `/v1/refusals`.
    pub reason: String,
    /// The binding that shed the last of them, if one did.
    pub binding: Option<String>,
}

/// A grant that has been held for long.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LongHolder {
    /// The lock.
    pub resource: String,
    /// Its holder.
    pub client_id: String,
    /// The grant's token.
    pub token: u64,
    /// The grant's age.
    pub held_ms: u64,
    /// The waiters in the lock's queue.
    pub waiters: u64,
    /// The acquires that were refused because the lock was held.
    pub refused: u64,
}

/// The refusals of one lock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RefusedLock {
    /// The lock.
    pub resource: String,
    /// The sum of `held`, `denied` and `shed`.
    pub refused: u64,
    /// The refusals because another client held it.
    pub held: u64,
    /// The denials by policies.
    pub denied: u64,
    /// The requests that were shed.
    pub shed: u64,
}
