//! Every node lists the stale holders that any leader has seen.

use leasehold_harness::{ask, eventually, json};

use crate::nodes;

#[test]
fn late_renewals_at_two_leaders_merge_and_a_dead_node_is_named() {
    let mut cluster = nodes().start(3);
    let mut client = cluster.client(cluster.leader());
    let token = client.acquire(&ask("pay/1", "sleeper", 600_000)).token();
    let order = json!({"resource": "pay/1", "token": token, "reason": "stuck", "when": "now"});
    client.post("/v1/lock/force-release", &order).ok();
    client.renew("pay/1", token).problem(410, "grant_ended");
    cluster.hand_over(Some(cluster.follower()));
    let mut client = cluster.client(cluster.leader());
    eventually("the new leader answers", || client.renew("pay/1", token).status == 410);

    for id in 1..=3 {
        eventually("it has both", || {
            let answer = cluster.client(id).get("/v1/stale-holders").ok();
            answer["total"] == 1 && answer["items"][0]["renewals"] == 2
        });
    }
    let dead = cluster.follower();
    cluster.kill9(dead);
    eventually("the dead node is named", || {
        client.get("/v1/stale-holders").ok()["missing_nodes"] == json!([dead])
    });
}
