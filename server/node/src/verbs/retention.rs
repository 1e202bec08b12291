//! Shows and changes how much of the history of ended grants is kept.
//!
//! The limits on the number and the age of records are replicated, and so are the same on every
//! node. Each node also has a *budget* of disk space, and drops records early to stay within it.

use crate::answer::{AtRevision, Call, Failure};
use crate::leader::propose::Class;
use crate::node::Node;
use crate::previous_reader::PreviousReader;
use crate::runtime;
use crate::runtime::dates::{date_of, stamp_of};
use crate::verbs::administer::Operator;
use leasehold_core::command::Action;
use leasehold_core::{Catalog, Command, Limits};
use serde_json::json;
use std::time::Duration;
use tokio::sync::oneshot;

/// The cluster's limits for the history, and what this node has of it.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Retention {
    /// How many ended grants are kept.
    pub history_max: u64,
    /// For how long they are kept.
    pub history_ms: u64,
    /// The most bytes that this node's history may take; `None` without such a limit.
    pub max_bytes: Option<u64>,
    /// From when on the history is complete; `None` if nothing is missing.
    pub complete_since_ms: Option<u64>,
    /// The time since this process last dropped ended grants to stay within its budget.
    pub dropped_early_ago: Option<Duration>,
}

impl Node {
    /// The retention as this node has applied it.
    #[must_use]
    pub fn retention(&self) -> Retention {
        let Limits { history_max, history_ms, .. } = self.limits();
        let history = &self.inner.history;
        Retention {
            history_max,
            history_ms,
            max_bytes: history.max_bytes(),
            complete_since_ms: Some(date_of(history.complete_since_ms())).filter(|ms| *ms > 0),
            dropped_early_ago: history.dropped_early_at().map(runtime::since),
        }
    }

    /// The retention with every change that was acknowledged before this call.
    pub async fn read_retention(&self) -> Result<AtRevision<Retention>, Failure> {
        self.confirm_read(false).await?;
        Ok(AtRevision { value: self.retention(), revision: self.revision() })
    }

    /// Whether ended grants are missing that the cluster's limits would keep.
    pub async fn is_history_short(&self) -> Result<bool, Failure> {
        if !self.inner.history.lacks_young_records() {
            return Ok(false);
        }
        let records = self.read_history(|history| history.len()).await?;
        // The `reserved` records are old ones that are kept beyond the limits, for example for a
        // quiet domain. So they do not count towards `history_max`.
        Ok(records.saturating_sub(self.inner.history.reserved()) < self.limits().history_max)
    }

    /// Whether an age limit of `age_ms` would delete any ended grant that the history has now.
    pub async fn has_history_older_than(&self, age_ms: u64) -> Result<bool, Failure> {
        // The clock's `cutoff` would find nothing in the first hour, while deletions only wait.
        let now_ms = runtime::record_clock().now();
        let stamp = stamp_of(now_ms.saturating_sub(age_ms));
        self.read_history(move |history| history.has_records_before(stamp)).await
    }

    /// Replaces [`NodeConfig::find_readers`](crate::NodeConfig::find_readers), the function that
    /// finds the bindings whose policies read a lock's previous grant. That function is used from
    /// the node's start, and runs no policy, so it has to guess. Call this once the policy engine
    /// runs, with a `find` that leaves out the policies which say that they do not read the
    /// previous grant.
    pub fn find_readers_with(
        &self,
        find: impl Fn(&Catalog) -> Vec<PreviousReader> + Send + Sync + 'static,
    ) {
        self.inner.history.find_readers_with(find);
    }

    /// The bindings whose policies may have missed a lock's previous grant. A binding is listed if
    /// this process has dropped the newest record of one of its locks, at most `time` ago.
    #[must_use]
    pub fn previous_dropped_within(&self, time: Duration) -> Vec<String> {
        let losses = self.inner.history.previous_dropped_at().into_iter();
        losses.filter(|(_, at)| runtime::since(*at) < time).map(|(binding, _)| binding).collect()
    }

    /// Changes the limits that are not `None`. If they have these values already, nothing is
    /// written. This works on a full disk too.
    pub async fn set_retention(
        &self,
        operator: Operator,
        history_max: Option<u64>,
        history_ms: Option<u64>,
    ) -> Result<AtRevision<Retention>, Failure> {
        self.inner.replica.check_leading()?;
        let node = self.clone();
        let (reply, changed) = oneshot::channel();
        // Run the change in a task of its own. Otherwise a hang-up between its two commands would
        // leave an audit record of a change that was never made.
        runtime::spawn(async move {
            let _ = reply.send(node.change_retention(operator, history_max, history_ms).await);
        });
        changed.await.map_err(|_| Failure::UNKNOWN)??;
        Ok(AtRevision { value: self.retention(), revision: self.revision() })
    }

    /// Proposes the audit record before the new limits, so that a leader which dies between
    /// the two commands has deleted nothing without a trace.
    async fn change_retention(
        &self,
        operator: Operator,
        history_max: Option<u64>,
        history_ms: Option<u64>,
    ) -> Result<(), Failure> {
        let _turn = self.inner.replica.limits_turn.lock().await;
        self.confirm_read(false).await?;
        let old = self.limits();
        let history_max = history_max.unwrap_or(old.history_max);
        let history_ms = history_ms.unwrap_or(old.history_ms);
        if history_max == old.history_max && history_ms == old.history_ms {
            return Ok(());
        }
        let target = format!(
            "{history_max} grants {} (was {} {})",
            exact_age(history_ms),
            old.history_max,
            exact_age(old.history_ms)
        );
        let audit = Action::ChangeCatalog { action: "set_retention".into(), target: target.into() };
        let settings = json!({ "history_max": history_max, "history_ms": history_ms });
        self.administer(Call::now(), operator.with_settings(&settings), audit).await?;
        let limits = Box::new(Limits { history_max, history_ms, ..self.limits() });
        self.batcher().commit(Class::Release, Command::SetLimits(limits), None).await.map(drop)
    }
}

/// Writes an age limit in the largest unit that divides it, because an audit record must not round.
fn exact_age(ms: u64) -> String {
    if ms >= Limits::NO_AGE_LIMIT_MS {
        return "with no age limit".to_owned();
    }
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")];
    let fitting = units.into_iter().find(|(unit_ms, _)| ms.is_multiple_of(*unit_ms));
    let (unit_ms, name) = fitting.unwrap_or((1, "ms"));
    format!("for {}{name}", ms / unit_ms)
}
