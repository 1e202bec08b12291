//! The journal of a whole node.

use crate::Statistics;
use crate::journal::testing::Member;
use crate::journal::{Filter, Period};
use leasehold_core::Scope;
use leasehold_node::{Metrics, Node, NodeConfig};
use prometheus::Registry;
use std::path::Path;
use std::time::{Duration, Instant};

const HOUR_MS: u64 = 3_600_000;
const TIMEOUT: Duration = Duration::from_secs(20);

async fn until(what: &str, is_met: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_met().await {
        assert!(Instant::now() < deadline, "not within {TIMEOUT:?}: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn leading(dir: &Path) -> Node {
    let config = NodeConfig { reserve_bytes: 0, ..NodeConfig::new(1, dir.to_owned()) };
    let metrics = Metrics::new(&Registry::new()).expect("new names");
    let node = Node::start(config, metrics).await.expect("the node starts");
    until("it leads", async || node.is_leading() && node.copy_of_table().at_ms() > 0).await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn unsaved_time_is_a_gap_also_if_the_node_leads_before_its_journal_opens() {
    let dir = tempfile::tempdir().expect("a directory");
    let first = leading(dir.path()).await;
    first.shutdown().await;
    // The first node may still have its files open.
    let copy = tempfile::tempdir().expect("a directory");
    for entry in std::fs::read_dir(dir.path()).expect("the directory is there") {
        let entry = entry.expect("it can be listed");
        std::fs::copy(entry.path(), copy.path().join(entry.file_name())).expect("a copy");
    }
    // The journal ends an hour before the last command.
    let saved_ms = first.wall_clock_ms() - HOUR_MS;
    let mut earlier = Member::start(1, copy.path(), 16 << 20, saved_ms - 1_000);
    earlier.recorder.stop(saved_ms);
    earlier.writer.save().expect("it is saved");
    drop(earlier);

    let node = leading(copy.path()).await;
    let statistics = Statistics::new(node.clone(), &Registry::new()).expect("new names");
    let is_listed = until("the hour is a leader's gap", async || {
        let all = Filter::new(Scope::default(), 100);
        let journal = statistics.journal(Period::Last(2 * HOUR_MS), all, Vec::new()).await;
        let gaps = journal.expect("it is kept").gaps;
        gaps.iter().any(|gap| gap.leader && gap.to.0 - gap.from.0 > HOUR_MS / 2)
    });
    tokio::select! {
        () = statistics.run() => {}
        () = is_listed => {}
    }
    node.shutdown().await;
}
