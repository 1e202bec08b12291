//! `GET /v1/health`: which clients, domains and locks have been refused lately, and which locks
//! have been held longest, over all nodes.
//!
//! A request is *denied* if a policy forbids it. It is *shed* if it is refused because of load, and
//! may be retried later. A *binding* applies a policy to a set of resources.
//!
//! An *election* is a lock with which an application chooses its own leader, and has nothing to do
//! with Raft's elections. A *concern* is a problem that needs an operator's attention.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The statistics behind the concerns of `/v1/attention`, within the caller's scope. Each list has
/// at most ten rows, the highest figure first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct HealthReport {
    /// The length of the period that the counts cover, in milliseconds. If there was a flood of
    /// events in its first minute, all of that minute is counted.
    pub window_ms: u64,
    /// The ids of the members that did not report. What they have recorded since they last shared
    /// their statistics is missing. A busy member shares them every 5 s, and an idle one every
    /// minute.
    pub missing_nodes: Vec<u64>,
    /// Whether some refusals were counted without their lock or client, so that rows may be missing
    /// and counts too low.
    pub capped: bool,
    /// The number of requests that policies denied.
    pub denied: u64,
    /// The number of requests that were shed.
    pub shed: u64,
    /// The clients that policies denied.
    pub denials: Vec<DeniedClient>,
    /// The domains whose requests were shed.
    pub shedding: Vec<ShedDomain>,
    /// The oldest grant of each of the locks that have been held longest. The leader reports them.
    /// Elections are left out.
    pub longest_holders: Vec<LongHolder>,
    /// The oldest grant of each election that would otherwise be among `longest_holders`. An elected
    /// leader is meant to hold its lock for long, so elections have their own list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub elections: Vec<LongHolder>,
    /// The locks that were refused most often.
    pub most_refused: Vec<RefusedLock>,
}

/// The policy denials of one client.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct DeniedClient {
    /// The id of the client.
    pub client_id: String,
    /// The number of the client's requests that policies denied.
    pub count: u64,
    /// The lock that the client's last denied request asked for, if known.
    pub resource: Option<String>,
    /// The binding that last denied a request of the client, if known.
    pub binding: Option<String>,
}

/// The load shedding in one domain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ShedDomain {
    /// The name of the domain.
    pub domain: String,
    /// The number of requests that were shed.
    pub shed: u64,
    /// Whether the domain gets no grant at all: its last requests were all shed.
    pub whole: bool,
    /// The reason why the last request was shed, as in `/v1/refusals`.
    pub reason: String,
    /// The binding that shed the last request, if one did.
    pub binding: Option<String>,
}

/// A grant that has been held for long.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LongHolder {
    /// The name of the lock.
    pub resource: String,
    /// The client id of the holder.
    pub client_id: String,
    /// The fencing token of the grant.
    pub token: u64,
    /// The time since the lock was granted, in milliseconds.
    pub held_ms: u64,
    /// The number of waiters in the lock's queue.
    pub waiters: u64,
    /// The number of acquires that were refused because the lock was held.
    pub refused: u64,
}

/// The refusals of one lock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RefusedLock {
    /// The name of the lock.
    pub resource: String,
    /// The number of refused requests: the sum of `held`, `denied` and `shed`.
    pub refused: u64,
    /// The number of acquires that were refused because the lock was held.
    pub held: u64,
    /// The number of requests that policies denied.
    pub denied: u64,
    /// The number of requests that were shed.
    pub shed: u64,
}
