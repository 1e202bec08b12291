//! Replicated limits. A node's own settings only seed them.
//!
//! The order of fields is the stored format: see [`crate::stored`].

use crate::ids::Revision;
use serde::{Deserialize, Serialize};

/// Bounds and windows of the whole service.
///
/// Durations in milliseconds, counts in items, sizes in bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// The shortest TTL of a new lease.
    pub ttl_min_ms: u64,
    /// The longest TTL of a new lease.
    pub ttl_max_ms: u64,
    /// Tickets per resource, unless its domain overrides this.
    pub queue_max: u32,
    /// Tickets of one client.
    pub client_tickets_max: u32,
    /// Total tickets.
    pub tickets_max: u64,
    /// Total grants.
    pub grants_max: u64,
    /// Total leases.
    pub leases_max: u64,
    /// Grants and tickets on one lease.
    pub lease_items_max: u32,
    /// Total bytes of metadata.
    pub metadata_bytes_max: u64,
    /// Ended requests remembered for one client.
    pub client_ended_max: u32,
    /// Total ended requests and leases remembered.
    pub ended_max: u64,
    /// Grants and tickets that one step may end.
    pub piece_max: u32,
    /// Edges that one deadlock search may visit.
    pub walk_max: u32,
    /// A waiter overtaken this often rises one step of priority.
    pub overtaken_max: u32,
    /// How long a detached ticket keeps its place.
    pub claim_window_ms: u64,
    /// How long an ended request is remembered.
    pub remember_ms: u64,
    /// History records kept.
    pub history_max: u64,
    /// How long history records are kept.
    pub history_ms: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            ttl_min_ms: 500,
            ttl_max_ms: 24 * 3_600_000,
            queue_max: 256,
            client_tickets_max: 10_000,
            tickets_max: 200_000,
            grants_max: 2_000_000,
            leases_max: 2_500_000,
            lease_items_max: 10_000,
            metadata_bytes_max: 256 << 20,
            client_ended_max: 64,
            ended_max: 1_000_000,
            // Small enough not to delay live traffic, large enough to end 10,000 grants in 40
            // steps.
            piece_max: 256,
            walk_max: 10_000,
            overtaken_max: 64,
            claim_window_ms: 2_000,
            remember_ms: 600_000,
            history_max: 1_000_000,
            history_ms: 90 * 24 * 3_600_000,
        }
    }
}

/// How many domains may have settings of their own.
pub const DOMAINS_MAX: usize = 4_096;

/// A domain's limits and their version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DomainSettings {
    /// Its limits.
    pub limits: DomainLimits,
    /// The revision that set them, for compare-and-set.
    pub version: Revision,
}

/// Limits that a domain may override.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DomainLimits {
    /// Tickets per resource.
    pub queue_max: Option<u32>,
    /// From command version 4 on. No rule reads it.
    #[serde(skip)]
    pub share: Share,
}

/// What a domain gets from the leader's gate while more is asked than the log can do, and from its concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Share {
    /// Its weight among the domains.
    pub weight: Option<u32>,
    /// A flatter latency beside a flood, at the flood's cost.
    pub strict: bool,
    /// A long wait is no concern.
    pub long_waits: bool,
}

impl Share {
    /// Whether it differs from that of a domain without settings.
    #[must_use]
    pub fn is_set(self) -> bool {
        self != Self::default()
    }
}
