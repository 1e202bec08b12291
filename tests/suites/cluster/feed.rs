//! A cursor of the feed belongs to the cluster, and not to a node or a leader.

use leasehold_harness::feed::{cursor_of, gaps, last_cursor, records, sorted};
use leasehold_harness::{churn, eventually};

use crate::nodes;

#[test]
fn a_cursor_resumes_on_every_node_after_a_failover() {
    let mut cluster = nodes().start(3);
    churn::bulk(&cluster.addresses(), "before", 200);
    let before = cluster.client(cluster.follower()).feed("", 30);
    cluster.kill9(cluster.leader());
    for id in cluster.up() {
        eventually("it serves", || cluster.client(id).get("/v1/feed").status == 200);
    }
    churn::bulk(&cluster.addresses(), "after", 200);

    for id in cluster.up() {
        let mut client = cluster.client(id);
        let listed = client.listed_records();
        assert_eq!(listed.iter().filter(|record| record["state"] == "ended").count(), 200);
        // A batch ends 25 grants at once, so the first of these cursors lies within a millisecond.
        for (cursor, stored) in [(cursor_of(&before[9]), 10), (last_cursor(&before), before.len())]
        {
            let loaded = [&before[..stored], &client.feed(cursor, 30)].concat();
            assert!(gaps(&loaded).is_empty(), "{:?}", gaps(&loaded));
            assert_eq!(sorted(records(&loaded)), listed, "node {id}, after {cursor}");
        }
    }
}
