//! The search of the history by a part of a name.

use super::grants::GrantSeen;
use crate::answer::{AtRevision, Failure};
use crate::node::Node;
use crate::runtime;
use crate::storage::history::{History, NameSearch};
use leasehold_core::Scope;
use std::sync::Arc;
use std::time::Duration;

/// Half of the time that the dashboard waits for a read.
const SEARCH_TIME: Duration = Duration::from_secs(1);

/// What a search of the history has found.
#[derive(Debug)]
#[non_exhaustive]
pub struct GrantMatches {
    /// The highest token first.
    pub grants: Vec<GrantSeen>,
    /// More match than the limit.
    pub more: bool,
    /// Older names were not searched.
    pub timed_out: bool,
}

impl Node {
    /// The last ended grant in `scope` of each resource and client whose name contains `text`.
    pub async fn search_grants(
        &self,
        text: String,
        scope: Scope,
        limit: usize,
    ) -> Result<AtRevision<GrantMatches>, Failure> {
        self.confirm_read(false).await?;
        let revision = self.table().revision();
        let search = NameSearch { text, scope, limit };
        // The wait counts as searching, so that no queue builds up.
        let begun = runtime::now();
        let running = Arc::clone(&self.inner.searches).acquire_owned().await;
        let running = running.map_err(|_| Failure::ShuttingDown)?;
        let read = move |history: &History| {
            // The thread keeps the permit, because it runs on if the client leaves.
            let _running = running;
            history.search_names(&search, || runtime::since(begun) < SEARCH_TIME)
        };
        let found = self.read_history(read).await?;
        let records = found.records.into_values().rev().collect();
        let grants = self.with_orders(records).await?;
        let value = GrantMatches { grants, more: found.more, timed_out: found.timed_out };
        Ok(AtRevision { value, revision })
    }
}
