//! Every member deletes what a lower retention has deleted, and keeps what the reserve keeps.

use leasehold_harness::{Client, Cluster, Value, ask, eventually, json, with};

use crate::membership::{join, promote};
use crate::nodes;
use crate::reserve::{self, HISTORY_MAX, JOB, QUIET, run_job, tokens_on_record};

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

#[test]
fn a_lagging_and_a_new_member_have_the_previous_grant_and_never_an_older_one() {
    /// The log keeps up to 1,500 entries behind a snapshot, and a cycle has two.
    const CYCLES: usize = 800;
    const NEW: u64 = 4;
    let nodes = nodes().flag("--history-max", HISTORY_MAX).flag("--snapshot-log-bytes", 1 << 20);
    let mut cluster = nodes.start(3);
    let away = cluster.follower();
    // One for each member, because asking for it leaves a record.
    let forgotten = [(away, "jobs/forgotten-a"), (NEW, "jobs/forgotten-b")];
    for (_, lock) in forgotten {
        run_job(&cluster, lock, "older");
    }
    eventually("the older records are in its file", || {
        cluster.client(away).metric("leasehold_history_records") == 2
    });
    cluster.kill9(away);

    for (_, lock) in forgotten {
        run_job(&cluster, lock, "newer");
    }
    let mut client = cluster.client(cluster.leader());
    for _ in 0..CYCLES {
        cycle(&mut client);
    }
    reserve::flood(&cluster);
    reserve::claim_shares(&cluster, "24h");
    let quiet = format!("{QUIET}/lock");
    let kept = [JOB, &quiet].map(|lock| (lock, run_job(&cluster, lock, "first")));
    reserve::flood(&cluster);

    // With the default threshold, neither writes a snapshot of its own.
    cluster.node_mut(away).unset_flag("--snapshot-log-bytes");
    cluster.restart(away);
    let new = join(NEW, cluster.node(cluster.leader()));
    cluster.insert(NEW, new);
    promote(&mut cluster.client(cluster.leader()), NEW);

    for (id, forgotten) in forgotten {
        let mut client = cluster.client(id);
        eventually("it got a snapshot", || client.metric("leasehold_snapshot_bytes") > 0);
        cluster.hand_over(Some(id));
        reserve::acquire(&cluster, JOB, &id.to_string()).problem(403, "policy_denied");
        for (lock, token) in kept {
            assert_eq!(tokens_on_record(&mut client, lock), [token], "node {id}");
        }
        let answer = reserve::acquire(&cluster, forgotten, "bound");
        assert_eq!(answer.status, 200, "node {id} has an older `previous`: {answer}");
    }
}
