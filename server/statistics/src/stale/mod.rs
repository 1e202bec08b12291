//! The stale holders of the last hour. The node that leads notes them in its memory, and a reader
//! merges the notes of all nodes by age.

mod fair;
mod leases;
mod merge;
mod notes;
#[cfg(test)]
mod tests;

pub use merge::StaleFilter;

use leasehold_node::{Node, Topic};
use leasehold_wire::api::{self, Time};
use merge::Collected;
use notes::{Notes, Report};
use prometheus::Registry;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Mutex;

pub(crate) struct StaleHolders {
    node: Node,
    notes: Arc<Notes>,
    /// The last collection and when it began. Locked during a collection, so that only one runs.
    last: Mutex<Option<(Instant, Arc<Collected>)>>,
}

impl StaleHolders {
    /// Subscribes to the node, and reports to the other members.
    pub(crate) fn new(node: Node, registry: &Registry) -> prometheus::Result<Self> {
        let notes = Arc::new(Notes::new(registry)?);
        node.observe_stale_holders(notes.clone());
        let source = Arc::clone(&notes);
        node.report_with(Topic::StaleHolders, move |_| source.report().encode());
        Ok(Self { node, notes, last: Mutex::default() })
    }

    /// Finds the grants of the lost leases that were used. It never returns.
    pub(crate) async fn run(&self) {
        leases::look_up(&self.node, &self.notes).await;
    }

    pub(crate) async fn list(&self, filter: &StaleFilter<'_>) -> api::StaleHolders {
        self.collect().await.select(filter)
    }

    /// Readers share a collection that began after they had asked.
    async fn collect(&self) -> Arc<Collected> {
        let asked = Instant::now();
        let mut last = self.last.lock().await;
        if let Some((began, collected)) = &*last
            && *began > asked
        {
            return Arc::clone(collected);
        }
        let began = Instant::now();
        let now = Time(self.node.wall_clock_ms());
        let mut reports = Vec::new();
        for (id, bytes) in self.node.reports(Topic::StaleHolders, Vec::new()).await {
            reports.push((id, bytes.as_deref().and_then(Report::decode)));
        }
        let collected = Arc::new(Collected { now, reports });
        *last = Some((began, Arc::clone(&collected)));
        collected
    }
}
