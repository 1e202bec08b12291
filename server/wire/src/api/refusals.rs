//! `GET /v1/refusals`: which requests for locks and leases were refused, over all nodes. The
//! response has counts by reason and by domain, and a sample of single refusals. To *shed* a
//! request is to refuse it because of load, so that the client can retry later.
//!
//! In a policy's *pause*, the policy denies a request for now and tells the client when to come
//! back. A *bound* is a limit on a count, such as that of waiters. A *domain* is the part of a
//! lock's name before the first slash.

use crate::api::code::Code;
use crate::api::performance::Window;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The refusals in a window of time. Each operation of a batch counts as a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Refusals {
    /// The period and the nodes that the statistics cover.
    pub window: Window,
    /// The number of answered requests to acquire, renew, release, open a lease or cancel a wait.
    pub requests: u64,
    /// The number of answered requests in each time step, counted like `requests`.
    pub request_points: Vec<u64>,
    /// The refusals by reason, most frequent first.
    pub reasons: Vec<RefusalReason>,
    /// The refusals of all domains by reason, most frequent first.
    pub domains: Vec<DomainRefusals>,
    /// A sample of the period's refusals, newest first. A flood adds only a few, and displaces no
    /// others. The filters `resource`, `client_id`, `policy` and `kind` apply only to this list.
    pub recent: Vec<Refusal>,
}

words! {
    /// The category of a refusal.
    RefusalKind {
        /// Load shedding: a bound was reached, or a policy shed the request.
        Shed = "shed",
        /// A policy denied the request, or could not be evaluated.
        Policy = "policy",
        /// Ordinary contention: another client held the lock.
        Contention = "contention",
        /// The service had no leader, no disk space or no answer in time.
        Unavailable = "unavailable",
        /// The request was not valid, or its grant or lease had ended.
        Client = "client",
    }
}

/// The number of requests that were refused for one reason, in total and over time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RefusalReason {
    /// The category of a refusal.
    pub kind: RefusalKind,
    /// The reason for the refusals: usually the error code. For shedding it is `queue_full`,
    /// `client`, `capacity`, `connections`, `policy`, `overloaded`, `domain`, `timeout`, `wait` or
    /// `holders`. For a policy's pause it is `not_yet`, and for a job that has already run
    /// it is `already_ran`.
    pub reason: String,
    /// The number of refusals in the whole period.
    pub count: u64,
    /// The number of refusals in each time step.
    pub points: Vec<u64>,
}

/// The refusals of one domain for one reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DomainRefusals {
    /// The name of the domain. Absent in the rows that sum up requests without a domain and the
    /// domains beyond the limit of 32.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    /// The category of a refusal.
    pub kind: RefusalKind,
    /// The reason for the refusal: an error code or a cause of load shedding, as in `reasons`.
    pub reason: String,
    /// The number of refusals in the whole period.
    pub count: u64,
}

/// One refused request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Refusal {
    /// The time of the refusal.
    pub at: Time,
    /// The category of a refusal.
    pub kind: RefusalKind,
    /// The reason for the refusal: an error code or a cause of load shedding, as in `reasons`.
    pub reason: String,
    /// The error code that the client received.
    pub code: Code,
    /// The policy's message, or else the error's `detail`, cut to 256 bytes.
    pub detail: String,
    /// The resource, if the request named one and its body was read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// The client, if the request named one and its body was read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The name of the policy that refused the request, if one did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// The version of the policy that refused the request, if one did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}
