//! Keeps a scheduled job from running again because its try was delayed.
//!
//! An outage on one machine can hold up a try until another machine has run the job, and has kept the
//! lock for its time. The lock is free then, so only the history can tell.

use crate::client::Client;
use crate::encode::ms;
use crate::error::Error;
use leasehold_wire::api::{GrantRecord, Page};
use std::time::Duration;

/// A try that took less has met no outage, and is spared the read.
const LATE_AFTER: Duration = Duration::from_secs(1);

impl Client {
    /// Whether the holder before `token` was within its `at_least` when this client began to ask, `delay` ago.
    #[doc(hidden)]
    pub async fn has_run_meanwhile(
        &self,
        resource: &str,
        token: u64,
        at_least: Duration,
        delay: Duration,
    ) -> Result<bool, Error> {
        if at_least.is_zero() || delay < LATE_AFTER {
            return Ok(false);
        }
        let query = [("resource", resource), ("limit", "2")];
        let newest = self.get::<Page<'_, GrantRecord<'_>>>("/v1/grants", &query).await?.value.items;
        Ok(match newest.as_slice() {
            [own, before] if own.token == token => {
                let apart_ms = own.granted_at.0.saturating_sub(before.granted_at.0);
                apart_ms < ms(at_least.saturating_add(delay))
            }
            [own] if own.token == token => false,
            // Its own grant has ended, and somebody else has had the lock since.
            _ => true,
        })
    }
}
