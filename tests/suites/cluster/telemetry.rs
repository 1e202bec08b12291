//! The merged figures of all nodes agree with what clients saw.

use std::collections::BTreeMap;

use leasehold_harness::process::text;
use leasehold_harness::{Cluster, Value, ask, eventually, guest, json, with};

use crate::nodes;
use crate::policies::await_ready;

const PERFORMANCE: &str = "/v1/performance?window_ms=3600000&stage=quorum";
const REFUSALS: &str = "/v1/refusals?window_ms=3600000";

/// Sends 14 requests and operations through one node, and checks each answer.
fn round(cluster: &Cluster, id: u64) {
    let mut client = cluster.client(id);
    eventually("it knows the leader", || client.get("/v1/locks").status == 200);
    let wait = |who, ms: u64| with(ask("pay/1", who, 600_000), json!({"wait_ms": ms}));
    let first = client.acquire(&wait("a", 0)).token();
    client.renew("pay/1", first).ok();
    client.acquire(&wait("b", 0)).problem(409, "held");
    let mut waiter = cluster.node(id).enqueue(&wait("c", 60_000), 1);
    client.acquire(&wait("d", 20)).problem(409, "wait_timeout");
    client.acquire(&wait("c", 60_000)).problem(429, "shed");
    client.let_go("pay/1", first);
    let second = waiter.finish().token();
    client.acquire(&ask("shut/1", "z", 600_000)).problem(403, "policy_denied");
    client.acquire(&json!({"resource": "pay/1"})).problem(400, "invalid_request");

    let acquire = |who| with(ask(&format!("job/{first}"), who, 600_000), json!({"op": "acquire"}));
    let release = json!({"op": "release", "resource": "pay/1", "token": second});
    let results = client.batch(&[acquire("a"), acquire("b"), release]);
    assert_eq!(results.iter().map(|it| it["status"].clone()).collect::<Vec<_>>(), [200, 409, 200]);
    let lease = client.open_lease("a", 600_000);
    client.keep_alive(&lease).ok();
}

fn rows(list: &Value) -> &[Value] {
    list.as_array().expect("a list")
}

#[test]
fn every_request_counts_once_on_every_node_across_a_change_of_leader() {
    let mut cluster = nodes().flag("--client-waiters-max", 1).start(3);
    let mut operator = cluster.client(cluster.leader());
    operator.upload("gate", &guest("required-metadata")).ok();
    await_ready(&mut operator, "gate", 3);
    operator.enforce("gate", "gate", "shut/**", json!({"keys": ["secret"]}));
    (1..=3).for_each(|id| round(&cluster, id));
    cluster.hand_over(Some(cluster.follower()));
    cluster.leader();
    (1..=3).for_each(|id| round(&cluster, id));

    for id in 1..=3 {
        let mut client = cluster.client(id);
        let (timed, refused) = (client.get(PERFORMANCE).ok(), client.get(REFUSALS).ok());
        assert_eq!(timed["window"]["nodes"], json!([1, 2, 3]));
        for (name, count) in [("acquire", 18), ("release", 12), ("renew", 12), ("wait", 12)] {
            let points = rows(&timed[name]["points"]).iter().flat_map(|it| it["count"].as_u64());
            assert_eq!(timed[name]["total"]["count"], count, "{name}");
            assert_eq!(points.sum::<u64>(), count, "{name}");
        }
        assert_eq!(timed["stages"][0]["total"]["count"], 6, "only shut/** has a policy");
        for stage in rows(&timed["stages"]) {
            assert!(stage["total"]["p50_us"].is_u64(), "{stage}");
            assert_eq!(stage["points"].is_array(), stage["stage"] == "quorum");
        }

        assert_eq!(refused["requests"], 6 * 14);
        let key = |row: &Value| {
            ["domain", "kind", "reason"].map(|name| row[name].as_str().unwrap_or("-")).join(" ")
        };
        let counts: BTreeMap<_, _> =
            rows(&refused["domains"]).iter().map(|row| (key(row), &row["count"])).collect();
        let expected = json!({
            "pay contention held": 6, "job contention held": 6, "pay contention wait_timeout": 6,
            "pay shed client": 6, "shut policy policy_denied": 6, "pay client invalid_request": 6,
        });
        assert_eq!(json!(counts), expected);
        for filter in
            ["client_id=z", "resource=shut/1", "policy=gate", "kind=policy", "domain=shut"]
        {
            let recent = &client.get(&format!("{REFUSALS}&{filter}")).ok()["recent"];
            assert_eq!((rows(recent).len(), &recent[0]["version"]), (6, &json!("1")), "{filter}");
        }
        let jobs = client.get(&format!("{PERFORMANCE}&domain=job")).ok();
        assert_eq!(jobs["acquire"]["total"]["count"], 6);
    }

    let (mut client, away) = (cluster.client(cluster.leader()), cluster.follower());
    eventually("the held locks are sampled", || {
        rows(&client.get("/v1/performance?window_ms=10000").ok()["locks"]).contains(&json!(6))
    });
    let mut misses = |ids: Value| client.get(REFUSALS).ok()["window"]["missing_nodes"] == ids;
    cluster.node(away).freeze();
    eventually("a frozen node is named", || misses(json!([away])));
    cluster.node(away).thaw();
    eventually("it is back", || misses(json!([])));
    cluster.kill9(away);
    eventually("a dead node is named", || misses(json!([away])));
}

#[test]
fn the_change_of_a_binding_and_its_author_outlive_the_leader() {
    let mut cluster = nodes().start(3);
    let leader = cluster.leader();
    let rule = json!({"policy": "ttl-limits", "pattern": "pay/**"});
    cluster.client(leader).push("ttl-limits");
    cluster.client(leader).bind("short", &rule).ok();
    cluster.kill9(leader);

    let mut client = cluster.client(cluster.leader());
    eventually("the overview says who saved it", || {
        let page = text(&client.get("/ui/").body);
        page.split("<tr").any(|row| row.contains("binding?name=short") && row.contains("anonymous"))
    });
    let figures = client.get(PERFORMANCE).ok();
    let changes = rows(&figures["window"]["changes"]);
    assert_eq!(changes.iter().filter(|it| it["name"] == "short").count(), 1, "{changes:?}");
}
