//! The released forms of [`crate::api::lock`].

use crate::api::{Metadata, Mode, Time, schema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

pub use crate::api::lock::LockState;

/// One lock with its queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Lock<'a> {
    /// Its name.
    pub resource: Cow<'a, str>,
    /// Whether somebody holds it.
    pub state: LockState,
    /// Who holds it.
    pub holders: Vec<Holder<'a>>,
    /// The waiters, in queue order.
    pub queue: Vec<Waiter<'a>>,
    /// How many wait in the queue; more than `queue` lists if it is long.
    pub queue_length: usize,
    /// The newest token that is still known.
    pub last_token: Option<u64>,
}

/// One lock with its queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Lock")]
pub struct LockWithWait<'a> {
    /// All but the prediction.
    #[serde(flatten)]
    pub lock: Lock<'a>,
    /// How long a new exclusive request would wait. Only the leader knows this, and only after the
    /// lock has had waiters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predicted_wait_ms: Option<u64>,
    /// The recent hold time that the prediction rests on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub typical_hold_ms: Option<u64>,
}

/// One lock in a page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LockSummary<'a> {
    /// Its name.
    pub resource: Cow<'a, str>,
    /// Whether somebody holds it.
    pub state: LockState,
    /// At most eight of those who hold it.
    pub holders: Vec<Holder<'a>>,
    /// How many hold it.
    pub holders_total: usize,
    /// How many wait in the queue.
    pub queue_length: usize,
    /// Since when the oldest of them waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_since: Option<Time>,
}

/// Who holds a lock, as anybody may see it: the lease's id is not in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Holder<'a> {
    /// The id of the client.
    pub client_id: Cow<'a, str>,
    /// The token of the grant.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
    /// Exclusive or shared.
    pub mode: Mode,
    /// Since when.
    pub granted_at: Time,
    /// Milliseconds until its lease may end; absent where the answer came from elsewhere than
    /// the lease clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in_ms: Option<u64>,
    /// An operator is force-releasing it: it is not renewed any more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub draining: bool,
    /// What the client attached; left out in pages of locks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata<'a>>,
    /// What the client attached to its lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_metadata: Option<Metadata<'a>>,
    /// The IP address that the request came from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Cow<'a, str>>,
    /// The last renewal; absent if the present leader has received none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewed_at: Option<Time>,
}

/// A waiter in the queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Waiter<'a> {
    /// The position in the queue, from 1.
    pub position: usize,
    /// The id of the client.
    pub client_id: Cow<'a, str>,
    /// Exclusive or shared.
    pub mode: Mode,
    /// Higher goes first.
    pub priority: u8,
    /// How long it has waited.
    pub waiting_ms: u64,
    /// Whether a live request waits; if not, the place is kept for a while.
    pub attached: bool,
    /// The IP address that the request came from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Cow<'a, str>>,
    /// What the client attached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata<'a>>,
}
