//! One linearizable read of a lock: its holders and its queue.
//!
//! The holders are those that the service knows of, because an acquire without an answer may hold.

use std::fmt;
use std::time::Instant;

use serde_json::Value;

use super::requests::{RequestKey, key_of};
use crate::Response;

/// A request, as an acquire, a holder and a waiter all describe it.
#[derive(Debug, Clone)]
pub(super) struct Party {
    /// `None` if its metadata does not name the request.
    pub(super) key: Option<RequestKey>,
    client: String,
    pub(super) is_shared: bool,
    permits: Option<u64>,
    /// The service shows only that of a waiter, so a caller notes its own in the metadata `priority`.
    pub(super) priority: u64,
    /// The service knows of no connection for this waiter.
    pub(super) is_absent: bool,
    /// The lock is reserved for this waiter, so it counts as a holder.
    pub(super) is_called: bool,
}

impl Party {
    pub(super) fn of(json: &Value) -> Self {
        let noted_priority = json["metadata"]["priority"].as_str().and_then(|it| it.parse().ok());
        Self {
            key: key_of(json),
            client: json["client_id"].as_str().unwrap_or_default().to_owned(),
            is_shared: json["mode"] == "shared",
            permits: json["permits"].as_u64(),
            priority: json["priority"].as_u64().or(noted_priority).unwrap_or_default(),
            is_absent: json["attached"] == false,
            is_called: json["called"] == true,
        }
    }

    pub(super) fn is(&self, other: &Self) -> bool {
        self.key.is_some() && self.key == other.key
    }
}

#[derive(Debug)]
pub(super) struct View {
    pub(super) resource: String,
    pub(super) holders: Vec<Party>,
    pub(super) queue: Vec<Party>,
    /// The lock was in this state at some instant between these two.
    pub(super) sent: Instant,
    pub(super) received: Instant,
}

impl View {
    pub(super) fn of(answer: &Response) -> Self {
        let lock = answer.ok();
        let parties = |list: &str| lock[list].as_array().into_iter().flatten().map(Party::of);
        Self {
            resource: lock["resource"].as_str().unwrap_or_default().to_owned(),
            holders: parties("holders").chain(parties("queue").filter(|it| it.is_called)).collect(),
            queue: parties("queue").filter(|it| !it.is_called).collect(),
            sent: answer.sent,
            received: answer.received,
        }
    }

    pub(super) fn is_held_by(&self, party: &Party) -> bool {
        self.holders.iter().any(|holder| holder.is(party))
    }

    /// Whether the service counts this request as a present waiter.
    pub(super) fn has_present(&self, party: &Party) -> bool {
        self.queue.iter().any(|waiter| waiter.is(party) && !waiter.is_absent)
    }

    /// Whether the lock has room for a request, and nobody ahead of it conflicts with the holders.
    /// One that is not in the queue has the whole queue ahead.
    pub(super) fn is_turn_of(&self, party: &Party) -> bool {
        let mut ahead = self.queue.iter().take_while(|waiter| !waiter.is(party));
        self.has_room_for(party) && ahead.all(|waiter| self.has_room_for(waiter))
    }

    /// A present waiter whose turn it is. The log entry that made room should have granted to it.
    pub(super) fn needless_waiter(&self) -> Option<&Party> {
        let mut admitted = self.queue.iter().take_while(|waiter| self.has_room_for(waiter));
        admitted.find(|waiter| !waiter.is_absent)
    }

    fn has_room_for(&self, party: &Party) -> bool {
        let is_compatible = self.holders.iter().all(|holder| holder.is_shared && party.is_shared);
        let called = self.holders.iter().filter(|holder| holder.is_called);
        let has_permit = called
            .chain([party])
            .filter_map(|it| it.permits)
            .all(|permits| (self.holders.len() as u64) < permits);
        is_compatible && has_permit
    }
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.key {
            Some((client, request)) => write!(f, "{client}/{request}")?,
            None => write!(f, "{}", self.client)?,
        }
        match (self.permits, self.is_shared) {
            (Some(permits), _) => write!(f, " for 1 of {permits} permits")?,
            (None, true) => write!(f, " shared")?,
            (None, false) => write!(f, " exclusive")?,
        }
        if self.is_called {
            write!(f, " (called)")?;
        }
        if self.is_absent {
            write!(f, " (absent)")?;
        }
        Ok(())
    }
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |all: &[Party]| all.iter().map(Party::to_string).collect::<Vec<_>>().join(", ");
        write!(f, "holders [{}], queue [{}]", list(&self.holders), list(&self.queue))
    }
}
