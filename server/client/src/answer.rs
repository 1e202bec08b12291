//! [`Answer`], which pairs the body of a successful response with its headers and with the time at
//! which the request was sent.

use crate::clock::BootInstant;
use crate::wire::{DrainingGrant, EndedGrant, Grant, LeaseOpened, Renewed};
use serde::Deserialize;
use std::collections::HashSet;
use std::ops::Deref;
use std::time::Duration;

/// A response of the service. Dereferences to its body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer<T> {
    /// The body.
    pub value: T,
    /// When the request was sent. If the body says for how long a lock is valid (`valid_for_ms`),
    /// that time counts from here.
    pub sent: BootInstant,
    /// The revision (the sequence number of the cluster's state) that a linearizable read saw. A
    /// watch that starts from this revision misses no later change.
    pub revision: Option<String>,
    /// For a stale read, how old its data is, in milliseconds, if the server can tell.
    pub age_ms: Option<u64>,
}

impl<T> Deref for Answer<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> Answer<T> {
    /// Converts the body and keeps the metadata.
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Answer<U> {
        let Self { value, sent, revision, age_ms } = self;
        Answer { value: change(value), sent, revision, age_ms }
    }
}

/// The fields that the responses to a grant's renewal and to a lease's keep-alive share.
#[derive(Debug, Deserialize)]
pub struct Extension {
    pub(crate) valid_for_ms: u64,
    #[serde(default)]
    pub(crate) ended_grants: Vec<EndedGrant<'static>>,
    /// The grants that an operator is freeing, and that were therefore not extended.
    #[serde(default)]
    pub(crate) draining_grants: Vec<DrainingGrant<'static>>,
    /// The tokens of all grants on the lease. The service lists them only for a while after an
    /// election, so that the client notices a grant that the service has lost.
    pub(crate) tokens: Option<HashSet<u64>>,
}

macro_rules! with_validity {
    ($($shape:ty),+) => {$(
        impl Answer<$shape> {
            /// When the stated validity ends.
            #[must_use]
            pub fn valid_until(&self) -> BootInstant {
                self.sent.saturating_add(Duration::from_millis(self.valid_for_ms))
            }

            /// How long the caller may still act. `valid_for_ms` is larger: it counts from sending,
            /// and so includes the wait in the queue.
            #[must_use]
            pub fn remaining(&self) -> Duration {
                self.valid_until().remaining()
            }
        }
    )+};
}

with_validity!(Grant<'_>, Renewed<'_>, LeaseOpened<'_>, Extension);
