//! Small trouble is found whichever node its clients use, and outlives the leader.

use crate::nodes;
use crate::policies::await_ready;
use leasehold_harness::{ask, eventually, guest, json, with};
use std::time::Duration;

const TTL_MS: u64 = 600_000;

#[test]
fn trouble_is_added_up_over_the_nodes_and_survives_a_crash_of_the_leader() {
    let mut cluster = nodes().start(3);
    let leader = cluster.leader();
    let mut operator = cluster.client(leader);
    for policy in ["required-metadata", "load-shedding"] {
        operator.upload(policy, &guest(policy)).ok();
        await_ready(&mut operator, policy, 3);
    }
    operator.enforce("tickets", "required-metadata", "pay/**", json!({"keys": ["ticket"]}));
    operator.enforce("brake", "load-shedding", "mail/**", json!({"max_inflight_percent": 0}));
    operator.acquire(&ask("jobs/stuck", "sleeper", TTL_MS)).token();
    let with_ticket = |resource: &str, who: &str| {
        with(ask(resource, who, TTL_MS), json!({"metadata": {"ticket": "OPS-1"}}))
    };
    for id in 1..=3 {
        let mut client = cluster.client(id);
        eventually("it knows the leader", || client.get("/v1/locks").status == 200);
        for nth in 0..4 {
            let denied = client.acquire(&ask("pay/salaries", "payroll", TTL_MS));
            assert_eq!(denied.problem(403, "policy_denied")["binding"], "tickets");
            client.acquire(&ask("jobs/stuck", "cron", TTL_MS)).problem(409, "held");
            client.acquire(&with_ticket(&format!("pay/{id}{nth}"), "shop")).token();
        }
        for _ in 0..40 {
            client.acquire(&ask("mail/out", "mailer", TTL_MS)).problem(429, "shed");
        }
    }

    let mut client = cluster.client(cluster.follower());
    let health = client.get("/v1/health").ok();
    assert_eq!(health["denied"], 12);
    assert_eq!(health["denials"][0]["binding"], "tickets");
    assert_eq!(health["shedding"][0]["shed"], 120);
    assert_eq!(health["shedding"][0]["whole"], true);
    assert_eq!(health["longest_holders"][0]["client_id"], "sleeper");
    assert_eq!(health["longest_holders"][0]["refused"], 12);
    assert_eq!(health["most_refused"][0]["resource"], "mail/out");
    assert_eq!(client.concern("shedding").expect("it is reported")["value"], 120);
    assert_eq!(client.concern("always_shed").expect("it is reported")["about"]["domain"], "mail");

    // Meanwhile, the leader copies its streaks to the others.
    for run in 0..3 {
        let job = ask("jobs/nightly", &format!("host/{run}"), 2_000);
        client.acquire(&with(job, json!({"wait_ms": 20_000}))).token();
    }
    eventually("the job is named", || client.concern("grants_lost").is_some());

    cluster.kill9(leader);
    eventually("the next leader knows the denials", || {
        client.concern("policy_denies").is_some_and(|it| it["value"] == 12)
    });
    assert_eq!(client.get("/v1/health").ok()["missing_nodes"], json!([leader]));
    eventually("it grants", || {
        client.acquire(&with_ticket("pay/salaries", "payroll")).status == 200
    });
    assert_eq!(client.concern("policy_denies"), None);
}

#[test]
fn a_flood_keeps_its_count_across_a_restart_and_the_silent_member_is_named() {
    let mut cluster = nodes().start(3);
    let follower = cluster.follower();
    let mut operator = cluster.client(follower % 3 + 1);
    eventually("it knows the leader", || operator.get("/v1/locks").status == 200);
    operator.upload("load-shedding", &guest("load-shedding")).ok();
    await_ready(&mut operator, "load-shedding", 3);
    operator.enforce("brake", "load-shedding", "mail/**", json!({"max_inflight_percent": 0}));
    let mut client = cluster.client(follower);
    for nth in 0..150 {
        let request = ask(&format!("mail/{nth}"), "mailer", TTL_MS);
        eventually("it is shed", || client.acquire(&request).status == 429);
    }

    cluster.stop(follower, Duration::from_secs(60));
    let words = format!("Node {follower} does not answer this node.");
    eventually("the silent member is named", || {
        operator.concern("members_unreachable").is_some_and(|it| it["message"] == words)
    });
    cluster.restart(follower);
    eventually("the concern and the report have the whole flood", || {
        let concern = operator.concern("shedding").unwrap_or_default();
        concern["value"] == 150 && operator.get("/v1/health").ok()["shed"] == 150
    });

    // A removed node is no longer missed, even before the next status request.
    let (dead, mut leader) = (cluster.follower(), cluster.client(cluster.leader()));
    eventually("all answer", || leader.concern("members_unreachable").is_none());
    cluster.kill9(dead);
    eventually("it is missed", || leader.concern("members_unreachable").is_some());
    leader.post("/v1/cluster/remove", &json!({"id": dead})).ok();
    assert_eq!(leader.concern("members_unreachable"), None);
}
