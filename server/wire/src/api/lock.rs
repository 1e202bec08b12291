//! `GET /v1/lock` and `GET /v1/locks`: what readers see of a lock.

use crate::api::metadata::Metadata;
use crate::api::mode::Mode;
use crate::api::schema;
use crate::api::semaphore::Semaphore;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// Whether somebody holds it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LockState {
    /// Nobody.
    Free,
    /// One or several.
    Held,
}

impl LockState {
    fn of(holders: &[Holder<'_>]) -> Self {
        if holders.is_empty() { Self::Free } else { Self::Held }
    }
}

/// One lock with its queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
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
    /// How long a new exclusive request would wait. Only the leader knows this, and only after the
    /// lock has had waiters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predicted_wait_ms: Option<u64>,
    /// The recent hold time that the prediction rests on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub typical_hold_ms: Option<u64>,
    /// The `principal` of each of `holders`, in their order, for programs of release 0.4.0. Absent
    /// if all are anonymous.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holder_principals: Vec<String>,
    /// Present while a holder has a permit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub semaphore: Option<Semaphore>,
    /// Its holder is an elected leader, and its waiters are standbys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub election: bool,
}

impl<'a> Lock<'a> {
    /// A lock with these holders, and without waiters.
    #[must_use]
    pub fn new(resource: impl Into<Cow<'a, str>>, holders: Vec<Holder<'a>>) -> Self {
        Self {
            resource: resource.into(),
            state: LockState::of(&holders),
            holders,
            queue: Vec::new(),
            queue_length: 0,
            last_token: None,
            predicted_wait_ms: None,
            typical_hold_ms: None,
            holder_principals: Vec::new(),
            semaphore: None,
            election: false,
        }
    }
}

/// One lock in a page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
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
    /// The `principal` of each of `holders`, in their order, for programs of release 0.4.0. Absent
    /// if all are anonymous.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holder_principals: Vec<String>,
    /// Present while a holder has a permit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub semaphore: Option<Semaphore>,
    /// Its holder is an elected leader, and its waiters are standbys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub election: bool,
}

impl<'a> LockSummary<'a> {
    /// A lock with only these holders, and without waiters.
    #[must_use]
    pub fn new(resource: impl Into<Cow<'a, str>>, holders: Vec<Holder<'a>>) -> Self {
        Self {
            resource: resource.into(),
            state: LockState::of(&holders),
            holders_total: holders.len(),
            holders,
            queue_length: 0,
            waiting_since: None,
            holder_principals: Vec::new(),
            semaphore: None,
            election: false,
        }
    }
}

/// Who holds a lock, as anybody may see it: the lease's id is not in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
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
    /// The client's authenticated identity. Absent if that is anonymous, and from a leader of
    /// release 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<Cow<'a, str>>,
}

impl<'a> Holder<'a> {
    /// A holder without any of the optional fields.
    #[must_use]
    pub fn new(
        client_id: impl Into<Cow<'a, str>>,
        token: u64,
        mode: Mode,
        granted_at: Time,
    ) -> Self {
        Self {
            client_id: client_id.into(),
            token,
            mode,
            granted_at,
            expires_in_ms: None,
            draining: false,
            metadata: None,
            lease_metadata: None,
            address: None,
            renewed_at: None,
            principal: None,
        }
    }
}

/// A waiter in the queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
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
    /// Its turn has come, and the lock is reserved for it while its policies evaluate it again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub called: bool,
    /// The IP address that the request came from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Cow<'a, str>>,
    /// What the client attached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata<'a>>,
    /// The client's authenticated identity. Absent if that is anonymous, and from a leader of
    /// release 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<Cow<'a, str>>,
    /// The `permits` of its request, if it waits for a semaphore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permits: Option<u16>,
}

impl<'a> Waiter<'a> {
    /// A live request that has just begun to wait.
    #[must_use]
    pub fn new(position: usize, client_id: impl Into<Cow<'a, str>>, mode: Mode) -> Self {
        Self {
            position,
            client_id: client_id.into(),
            mode,
            priority: 0,
            waiting_ms: 0,
            attached: true,
            called: false,
            address: None,
            metadata: None,
            principal: None,
            permits: None,
        }
    }
}
