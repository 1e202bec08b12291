//! Searches the history for ended grants by a part of a resource's name or a client id.
//!
//! Such a search has to scan names, and can keep a core of the leader busy. So only a few run at
//! once, and each stops after a fixed time with what it has found.

use super::grants::GrantSeen;
use crate::answer::{AtRevision, Failure};
use crate::node::Node;
use crate::runtime;
use crate::storage::history::{History, NameSearch};
use leasehold_core::Scope;
use std::sync::Arc;
use std::time::Duration;

/// The time limit of a search. It is half of the time that the dashboard waits for a read, so that
/// the page can still show a partial result.
const SEARCH_TIME: Duration = Duration::from_secs(1);

/// What a search of the history has found.
#[derive(Debug)]
#[non_exhaustive]
pub struct GrantMatches {
    /// The grants that match, the highest token first.
    pub grants: Vec<GrantSeen>,
    /// Whether more grants match than the limit allows.
    pub more: bool,
    /// Whether the time ran out, so that older matches may be missing.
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
        // The wait for a permit counts towards the time limit, so that searches cannot pile up.
        let begun = runtime::now();
        let running = Arc::clone(&self.inner.searches).acquire_owned().await;
        let running = running.map_err(|_| Failure::ShuttingDown)?;
        let read = move |history: &History| {
            // The blocking thread holds the permit, because it keeps running if the client hangs
            // up.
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
