//! Every node tells what happened, also after restarts and the loss of a node.

use leasehold_client::wire::Time;
use leasehold_harness::process::clean_command;
use leasehold_harness::{
    Client, Cluster, Roaming, Server, Value, ask, eventually, json, leasehold_bin, with,
};
use std::time::Duration;

use crate::{TIMEOUT, nodes};

const HOUR_MS: u64 = 3_600_000;
/// Longer than the shortest outage, and the shortest wait, that the journal lists.
const NOTABLE: Duration = Duration::from_millis(1_600);

fn entries(client: &mut Client, query: &str) -> Vec<Value> {
    let journal = client.get(&format!("/v1/journal?window_ms={HOUR_MS}&{query}")).ok();
    let lists = ["entries", "actions"].into_iter().filter_map(|list| journal[list].as_array());
    lists.flatten().cloned().collect()
}

/// One grant, and one refusal that this node sends.
fn contend(cluster: &Cluster, id: u64, job: &str) {
    let mut client = cluster.client(id);
    eventually("it knows the leader", || client.get("/v1/locks").status == 200);
    let resource = format!("pay/{job}");
    client.acquire(&ask(&resource, "holder", 600_000)).token();
    client.acquire(&ask(&resource, job, 600_000)).problem(409, "held");
}

#[test]
fn figures_and_events_survive_a_restart_of_all_nodes_and_the_loss_of_a_file() {
    let mut cluster = nodes().start(3);
    for id in 1..=3 {
        contend(&cluster, id, &format!("job-{id}"));
        // A read fetches what was offered before this node could listen.
        entries(&mut cluster.client(id), "kind=start");
    }
    for id in 1..=3 {
        assert!(cluster.stop(id, TIMEOUT).success());
    }
    // The other two have a copy of its record, because it has stopped first.
    std::fs::remove_file(cluster.node(1).data_dir().join("journal-2.redb")).expect("it is there");
    std::thread::sleep(NOTABLE);
    cluster.restart_all();
    cluster.leader();

    for id in 1..=3 {
        let mut client = cluster.client(id);
        eventually("it has all three refusals", || entries(&mut client, "kind=refusal").len() == 3);
        assert_eq!(entries(&mut client, "client_id=job-1&kind=refusal")[0]["behind"], "holder");
        assert_eq!(entries(&mut client, "kind=stop").len(), 3);
        let figures = client.get("/v1/performance").ok();
        assert_eq!(figures["acquire"]["total"]["count"], 3);
        assert_eq!(figures["window"]["lost_ms"], Value::Null);
        for filter in ["domain=other", "resource=other", "client_id=other"] {
            assert_eq!(entries(&mut client, filter)[0]["kind"], "outage");
        }
    }
}

#[test]
fn the_time_that_a_lone_node_has_served_and_not_saved_is_a_gap_and_no_outage() {
    let mut server = Server::builder(leasehold_bin()).start();
    let file = server.data_dir().join("journal-2.redb");
    server.begin_stop();
    assert!(server.finish_stop(TIMEOUT).success());
    let older = std::fs::read(&file).expect("it is there");
    server.restart();
    // A command within three seconds of a stop counts as a part of it.
    std::thread::sleep(2 * NOTABLE);
    server.client().acquire(&ask("pay/1", "holder", HOUR_MS)).token();
    server.begin_stop();
    assert!(server.finish_stop(TIMEOUT).success());
    std::fs::write(&file, older).expect("it is writable");
    std::thread::sleep(NOTABLE);
    server.restart();

    let mut client = server.client();
    eventually("the true outage is listed", || !entries(&mut client, "kind=outage").is_empty());
    let journal = client.get("/v1/journal?kind=outage").ok();
    let time = |date: &Value| date.as_str().unwrap_or_else(|| panic!("{journal}")).to_owned();
    assert_eq!(journal["gaps"][0]["leader"], true, "{journal}");
    assert!(time(&journal["gaps"][0]["to"]) <= time(&journal["entries"][0]["at"]), "{journal}");
}

#[test]
fn the_time_before_a_recovery_is_an_outage_and_no_gap() {
    let mut server = Server::builder(leasehold_bin()).start();
    server.client().acquire(&ask("pay/1", "holder", 60_000)).token();
    // No outage lies before the first leader on record.
    eventually("it has led", || !entries(&mut server.client(), "kind=leader").is_empty());
    server.begin_stop();
    assert!(server.finish_stop(TIMEOUT).success());
    // A stamp within three seconds of a stop counts as a part of it.
    std::thread::sleep(2 * NOTABLE);
    let mut recover = clean_command(leasehold_bin());
    recover.args(["recover", "--unsafe-from-one", "--token-floor", "auto", "--no-wait"]);
    let recovered = recover.arg("--data-dir").arg(server.data_dir()).output().expect("it runs");
    assert!(recovered.status.success(), "{recovered:?}");
    server.restart();

    let mut client = server.client();
    eventually("the outage is listed", || !entries(&mut client, "kind=outage").is_empty());
    let journal = client.get("/v1/journal").ok();
    assert_eq!(journal["gaps"], json!([]), "{journal}");
}

#[test]
fn a_crash_of_the_leader_loses_only_what_it_had_not_shared_and_says_so() {
    let mut cluster = nodes().start(3);
    let first = cluster.leader();
    contend(&cluster, first, "shared");
    // A change of leader seals a segment, as the end of a minute does.
    cluster.hand_over(Some(cluster.follower()));
    cluster.hand_over(Some(first));
    let mut survivor = cluster.client(cluster.follower());
    eventually("it has led again", || {
        let leaders = entries(&mut survivor, "kind=leader");
        leaders.first().is_some_and(|it| it["node"] == first) && cluster.leader() == first
    });
    // A read fetches whatever is sealed.
    entries(&mut survivor, "kind=leader");
    cluster.kill9(first);
    cluster.leader();

    assert_eq!(entries(&mut survivor, "client_id=shared&kind=refusal").len(), 1);
    let journal = survivor.get("/v1/journal").ok();
    assert_eq!(journal["missing_nodes"], json!([first]));
    assert_eq!(
        (&journal["gaps"][0]["node"], &journal["gaps"][0]["leader"]),
        (&json!(first), &json!(true))
    );
    assert_eq!(survivor.get("/v1/performance").ok()["acquire"]["total"]["count"], 1);
}

#[test]
fn a_lost_quorum_is_one_outage_that_an_election_ends() {
    let mut cluster = nodes().start(3);
    let leader = cluster.leader();
    contend(&cluster, leader, "before");
    let mut client = cluster.client(leader);
    let earlier = entries(&mut client, "kind=outage").len();
    let followers = cluster.others(leader);
    for &id in &followers {
        cluster.kill9(id);
    }
    eventually("the outage is listed", || entries(&mut client, "kind=outage").len() > earlier);
    eventually("the node cannot tell that from being cut off", || {
        entries(&mut client, "kind=outage")[0]["reason"] == "unconfirmed"
    });
    for id in followers {
        cluster.restart(id);
    }
    cluster.leader();
    for id in 1..=3 {
        let mut client = cluster.client(id);
        eventually("every node lists it once", || {
            entries(&mut client, "kind=outage").len() == earlier + 1
        });
        // The old leader is the likely winner, because the others have only just started.
        eventually("the election is listed", || {
            let newest = entries(&mut client, "kind=outage,leader");
            newest[0]["kind"] == "leader"
        });
    }
}

#[test]
fn waits_that_end_without_a_grant_are_told_with_their_holder() {
    let cluster = nodes().start(3);
    let follower = cluster.follower();
    contend(&cluster, follower, "etl");
    let mut client = cluster.client(follower);
    let waiting = |who, fields| with(ask("pay/etl", who, 600_000), fields);

    let part = json!({"wait_ms": 300, "request_id": "long", "keep_place": true});
    client.acquire(&waiting("patient", part)).problem(409, "wait_timeout");
    let last = json!({"wait_ms": 1, "request_id": "long"});
    let problem = client.acquire(&waiting("patient", last)).problem(409, "wait_timeout");
    assert!(problem["waited_ms"].as_u64() >= Some(200), "{problem}");

    let wait = json!({"wait_ms": 60_000, "request_id": "short"});
    let mut cancelled = cluster.node(follower).enqueue(&waiting("cancels", wait), 1);
    client.post("/v1/cancel-wait", &json!({"client_id": "cancels", "request_id": "short"})).ok();
    cancelled.finish().problem(404, "not_found");
    drop(cluster.node(follower).enqueue(&waiting("hangs-up", json!({"wait_ms": 60_000})), 1));

    for (who, kind, reason) in [
        ("patient", "timeout", "wait_timeout"),
        ("cancels", "gave_up", "cancelled"),
        ("hangs-up", "gave_up", "disconnected"),
    ] {
        let query = format!("client_id={who}&kind=wait,timeout,gave_up,refusal");
        eventually("it is listed", || !entries(&mut client, &query).is_empty());
        let found = entries(&mut client, &query);
        let told: Vec<_> =
            found.iter().map(|it| [&it["kind"], &it["reason"], &it["behind"]]).collect();
        assert_eq!(told, [[kind, reason, "holder"]]);
    }
}

#[test]
fn a_wait_names_its_longest_holder_also_under_a_new_leader() {
    let cluster = nodes().start(3);
    let mut client = Roaming::by(cluster.book());
    let mut post = |path: &str, body: Value| client.post(path, &body, TIMEOUT).expect("it serves");
    let part = |who: &str| {
        with(ask("etl", who, 600_000), json!({"wait_ms": 1, "request_id": who, "keep_place": true}))
    };
    let release = |token: u64| json!({"resource": "etl", "token": token});
    let backfill = post("/v1/acquire-lock", part("backfill")).token();
    for who in ["quick-check", "invoice-run"] {
        post("/v1/acquire-lock", part(who)).problem(409, "wait_timeout");
    }
    std::thread::sleep(NOTABLE);
    post("/v1/release-lock", release(backfill)).ok();
    let quick = post("/v1/acquire-lock", part("quick-check")).token();
    cluster.hand_over(Some(cluster.follower()));
    post("/v1/release-lock", release(quick)).ok();
    post("/v1/acquire-lock", part("invoice-run")).token();

    // On a slow machine, the handover may make the second hold the longer one.
    let mut reader = cluster.client(cluster.leader());
    let grants = reader.get("/v1/grants?resource=etl").ok();
    let ms = |nth: usize, field: &str| {
        grants["items"][nth][field].as_str().and_then(Time::read).expect("a time").0
    };
    let is_first_longer =
        ms(2, "ended_at") - ms(0, "asked_at") > ms(1, "ended_at") - ms(1, "granted_at");
    let query = "client_id=invoice-run&kind=wait";
    eventually("it is listed", || !entries(&mut reader, query).is_empty());
    let longest = if is_first_longer { "backfill" } else { "quick-check" };
    assert_eq!(entries(&mut reader, query)[0]["behind"], longest);
}

#[test]
fn a_dead_member_its_removal_and_a_forced_release_are_listed() {
    let mut cluster = nodes().start(3);
    let dead = cluster.follower();
    let mut client = cluster.client(cluster.others(dead)[0]);
    eventually("it has all records", || entries(&mut client, "kind=start").len() == 3);
    cluster.kill9(dead);
    let mut operator = Roaming::by(cluster.book());
    let mut post =
        |path: &str, body: Value| operator.post(path, &body, TIMEOUT).expect("it serves");
    post("/v1/cluster/remove", json!({"id": dead, "reason": "burnt"})).ok();
    let token =
        post("/v1/acquire-lock", with(ask("pay/1", "stuck", 600_000), json!({"request_id": "1"})))
            .token();
    let order = json!({"resource": "pay/1", "token": token, "when": "now", "reason": "hangs"});
    post("/v1/lock/force-release", order).ok();

    for (query, expected) in [
        ("kind=action&domain=pay", json!([["force_release_now", null, "hangs"]])),
        ("kind=action&domain=other", json!([])),
        ("kind=action,member&client_id=stuck", json!([["force_release_now", null, "hangs"]])),
        ("kind=action,member&client_id=other", json!([])),
        ("kind=member", json!([["remove_node", dead, "burnt"]])),
        ("kind=crash", json!([["silent", dead, null]])),
    ] {
        eventually(query, || {
            let found = entries(&mut client, query);
            let told = found.iter().map(|it| json!([it["reason"], it["node"], it["detail"]]));
            told.collect::<Value>() == expected
        });
    }
    let journal = client.get("/v1/journal?kind=member,action").ok();
    assert_eq!(
        [&journal["entries"], &journal["counts"]],
        [&json!([]); 2],
        "release 0.5 reads these"
    );
}

#[test]
fn a_bad_period_is_named() {
    let cluster = nodes().start(1);
    let mut client = cluster.client(cluster.leader());
    for route in ["journal", "performance", "refusals", "stale-holders"] {
        let mut get = |query: &str| client.get(&format!("/v1/{route}?{query}"));
        for (query, field) in [
            ("from=2020-01-02T00:00:00Z&to=2020-01-01T00:00:00Z", "to"),
            ("from=2999-01-01T00:00:00Z", "from"),
            ("to=2020-01-01T00:00:00Z", "from"),
            ("from=2020-01-01T00:00:00Z&window_ms=60000", "window_ms"),
            ("window_ms=604800001", "window_ms"),
        ] {
            assert_eq!(get(query).problem(400, "invalid_request")["field"], field, "{query}");
        }
        let old = get("from=2020-01-01T00:00:00Z&to=2020-01-02T00:00:00Z");
        assert_eq!(old.problem(404, "not_found")["reason"], "forgotten");
        get("from=2020-01-01T00:00:00Z").ok();
    }
}
