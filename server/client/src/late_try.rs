//! Keeps a scheduled job from running twice because one machine's acquire was delayed.
//!
//! Several machines try to take the job's lock at about the same time. The winner runs the job, and
//! keeps the lock for a minimum time, `at_least`, so that the others find it held and skip the job.
//! But an outage can delay one machine's acquire until that time is over. That machine then gets
//! the lock, and only the lock's history shows that the job has already run.

use crate::client::Client;
use crate::encode::ms;
use crate::error::Error;
use leasehold_wire::api::{GrantRecord, Page};
use std::time::Duration;

/// An acquire that took less time than this has met no outage, so the history is not read.
const LATE_AFTER: Duration = Duration::from_secs(1);

impl Client {
    /// Whether the job must be skipped although the lock was granted with `token`. `delay` is how
    /// long the acquire took. The job is skipped if the previous holder was still within its
    /// `at_least` when that acquire began.
    ///
    /// Say `at_least` is 30 s, and the previous holder got the lock at 0 s. Our acquire began at 1
    /// s and was granted at 41 s. Without the delay it would have found the lock held, so we skip
    /// the job.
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
            // Our grant is not the newest, so it has ended and another client has had the lock
            // since.
            _ => true,
        })
    }
}
