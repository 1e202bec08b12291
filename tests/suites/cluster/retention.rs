//! Every member deletes what a lower retention has deleted.

use leasehold_harness::{Client, Cluster, Value, ask, eventually, json, with};

use crate::nodes;

fn is_on_record(client: &mut Client, token: u64) -> bool {
    let grants = client.get(&format!("/v1/grants?resource=r&token={token}")).json();
    grants["items"].as_array().is_some_and(|items| !items.is_empty())
}

fn cycle(client: &mut Client) -> u64 {
    let token = client.acquire(&ask("r", "a", 60_000)).token();
    client.let_go("r", token);
    token
}

fn set_retention(cluster: &Cluster, limit: Value) {
    let request = with(limit, json!({"delete_history": true}));
    cluster.client(cluster.leader()).post("/v1/retention", &request).ok();
}

#[test]
fn a_member_that_is_down_while_a_limit_falls_and_rises_deletes_too() {
    for (field, low, high) in [("history_max", 2, 1_000_000), ("history_ms", 1_000, 86_400_000)] {
        let mut cluster = nodes().start(3);
        let away = cluster.follower();
        let mut client = cluster.client(cluster.leader());
        let deleted = cycle(&mut client);
        // Makes that grant older than the lower limit, by the leader's clock.
        client.acquire(&ask("timer", "a", 60_000)).token();
        client.acquire(&with(ask("timer", "b", 60_000), json!({"wait_ms": 1_100})));
        for _ in 0..10 {
            cycle(&mut client);
        }
        cluster.kill9(away);

        set_retention(&cluster, json!({field: low}));
        eventually("the others have deleted it", || !is_on_record(&mut client, deleted));
        set_retention(&cluster, json!({field: high}));
        let kept: Vec<u64> = (0..10).map(|_| cycle(&mut client)).collect();

        cluster.restart(away);
        cluster.hand_over(Some(away));
        let mut client = cluster.client(away);
        eventually(field, || !is_on_record(&mut client, deleted));
        assert!(kept.iter().all(|token| is_on_record(&mut client, *token)), "{field}");
    }
}
