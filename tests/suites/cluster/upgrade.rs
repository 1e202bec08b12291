//! A cluster of the last release upgrades node by node, and goes back.

use std::path::Path;
use std::process::Command;

use leasehold_harness::process::{clean_command, client_of};
use leasehold_harness::{
    Cluster, Files, Nodes, Response, Roaming, Server, Value, ask, eventually, json, leasehold_bin,
    with, within,
};

use crate::TIMEOUT;
use crate::reserve::{self, HISTORY_MAX, JOB, QUIET, run_job, tokens_on_record};

const ACQUIRE: &str = "/v1/acquire-lock";
/// A binding shortens every TTL to this, which no test outlasts.
const TTL_CAP_MS: u64 = 1_800_000;
/// The newest command version that the last release knows.
const RELEASED_COMMAND_VERSION: u16 = 8;

#[test]
#[ignore = "needs the binary of the last release, which the full tier builds"]
fn a_cluster_of_the_last_release_upgrades_node_by_node() {
    let released = std::env::var("LEASEHOLD_RELEASED_BIN").expect("it names that binary");
    for kills in [false, true] {
        let home = tempfile::tempdir().expect("a directory");
        let mut cluster = start_with_key(&released, home.path());
        let secret = create_credential(&cluster);
        bind_rule_on_the_time(&released, &cluster);
        bind_rule_that_refuses(&released, &cluster);
        bind_ttl_cap(&released, &cluster);

        let kept_permit = acquire_permit(&cluster, 1, "keeper").token();
        withdraw_early(&cluster);

        let mut tokens = Vec::new();
        let mut called = Vec::new();
        for id in 1..=3 {
            tokens.push(acquire_capped(&cluster, tokens.len()));
            match kills {
                true => cluster.kill9(id),
                false => assert!(cluster.stop(id, TIMEOUT).success()),
            }
            cluster.node_mut(id).run_from(leasehold_bin());
            cluster.restart(id);
            // Each release leads the other.
            for (turn, leader) in [id, 3].into_iter().enumerate() {
                cluster.hand_over(Some(leader));
                tokens.push(acquire_capped(&cluster, tokens.len()));
                assert_all_authenticate(&cluster, &secret);
                assert_all_grant_only_the_second_permit(&cluster, &format!("{id}-{turn}"));
                assert_all_refuse_the_withdrawn_request(&cluster);
                called.push(grant_to_a_called_waiter(&cluster, called.len()));
                for (resource, token) in &called {
                    assert_eq!(cluster.client(leader).holders(resource), [*token]);
                }
            }
            assert_all_have_a_journal(&released, &cluster);
            if id == 1 {
                assert_each_leader_lists_the_refusals_of_the_other(&mut cluster, [1, 3]);
            }
        }

        assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
        for id in cluster.up() {
            let mut client = cluster.client(id);
            assert_eq!(client.holders("r/0"), [tokens[0]]);
            assert_eq!(client.holders("pool"), [kept_permit]);
            eventually("it has the newest commands", || {
                client.metric("leasehold_command_level")
                    == client.metric("leasehold_command_version")
            });
        }
    }
}

#[test]
#[ignore = "needs the binary of the last release, which the full tier builds"]
fn no_release_fails_for_its_outcome_and_jobs_run_once_the_upgrade_is_over() {
    let released = std::env::var("LEASEHOLD_RELEASED_BIN").expect("it names that binary");
    let mut cluster = Nodes::of(&released).start(3);
    await_released_command_version(&cluster);
    for id in 1..=3 {
        // The last node would otherwise end the phase in which all are new and the version is not.
        if id == 3 {
            cluster.node_mut(id).set_flag("--command-version-max", RELEASED_COMMAND_VERSION);
        }
        restart_as_leader(&mut cluster, id, leasehold_bin());
        for leader in [id, 3] {
            assert_outcomes_and_jobs_before_version_9(&cluster, leader, leader <= id);
        }
    }

    cluster.node_mut(3).unset_flag("--command-version-max");
    restart_as_leader(&mut cluster, 3, leasehold_bin());
    for id in cluster.up() {
        eventually("it uses command version 9", || {
            cluster.client(id).get("/v1/cluster").json()["command_version"] == 9
        });
    }
    for id in cluster.up() {
        for (period, report) in [("header", Report::InHeaders), ("body", Report::InBody)] {
            let request = run_of_job(&format!("{period}-{id}"));
            let token = call(&cluster, id, ACQUIRE, &[], &request).token();
            release_as_failed(&cluster, id, "nightly", token, report);
            let run = cluster.client(id).list("jobs", 1, "")[0]["runs"][0].clone();
            let end = json!([run["token"], run["outcome"], run["exit_code"]]);
            assert_eq!(end, json!([token, "failed", 3]));

            let again = with(request, json!({"request_id": "again"}));
            let refusal = call(&cluster, id, ACQUIRE, &[], &again).problem(409, "held");
            assert_eq!(refusal["reason"], "already_ran");
        }
    }
}

/// Calls each node. A follower forwards a body unread, so the leader's release decides.
fn assert_outcomes_and_jobs_before_version_9(cluster: &Cluster, leader: u64, is_new: bool) {
    let reports = [Some(Report::InHeaders), is_new.then_some(Report::InBody)];
    cluster.hand_over(Some(leader));
    for id in cluster.up() {
        for report in reports.into_iter().flatten() {
            let token = call(cluster, id, ACQUIRE, &[], &ask("plain", "a", TTL_CAP_MS)).token();
            release_as_failed(cluster, id, "plain", token, report);
        }

        let answer = call(cluster, id, ACQUIRE, &[], &run_of_job("early"));
        let (status, code) = if is_new { (409, "conflict") } else { (400, "invalid_request") };
        let problem = answer.problem(status, code);
        assert_eq!(problem["field"], "job", "{answer}");
        assert!(problem["retry_after_ms"].is_null(), "{answer}");
        if is_new {
            assert_eq!(problem["reason"], "command_version");
            assert!(problem["detail"].to_string().contains("command version 9"), "{answer}");
        }
        assert!(cluster.client(id).holders("nightly").is_empty());
    }
}

/// Where a release says how its work has ended.
#[derive(Clone, Copy)]
enum Report {
    InHeaders,
    InBody,
}

fn release_as_failed(cluster: &Cluster, id: u64, resource: &str, token: u64, report: Report) {
    let body = json!({"resource": resource, "token": token});
    let (headers, body) = match report {
        Report::InHeaders => (&[("Work-Outcome", "failed"), ("Work-Exit-Code", "3")][..], body),
        Report::InBody => (&[][..], with(body, json!({"outcome": "failed", "exit_code": 3}))),
    };
    call(cluster, id, "/v1/release-lock", headers, &body).ok();
    assert!(cluster.client(id).holders(resource).is_empty());
}

fn run_of_job(period: &str) -> Value {
    with(ask("nightly", "a", TTL_CAP_MS), json!({"request_id": period, "job": {"period": period}}))
}

/// Posts to this node and no other, until it knows the leader.
fn call(
    cluster: &Cluster,
    id: u64,
    path: &str,
    headers: &[(&str, &str)],
    body: &Value,
) -> Response {
    let headers = [headers, &[("Content-Type", "application/json")]].concat();
    within(TIMEOUT, "the node serves", || {
        let answer = cluster.client(id).call("POST", path, &headers, body.to_string().as_bytes());
        (answer.status != 503).then_some(answer)
    })
}

#[test]
#[ignore = "needs the binary of the last release, which the full tier builds"]
fn a_return_to_an_earlier_copy_or_backup_goes_on_above_the_new_tokens() {
    let released = std::env::var("LEASEHOLD_RELEASED_BIN").expect("it names that binary");
    let home = tempfile::tempdir().expect("a directory");
    let backup = home.path().join("backup");
    let mut server = Server::builder(&released).start();
    let take = |server: &Server| server.client().acquire(&ask("r", "a", TTL_CAP_MS)).token();
    run(client_of(&released, &server).arg("backup").arg(&backup));
    server.kill9();
    let copy = Files::read(server.data_dir());
    server.run_from(leasehold_bin());
    server.restart();
    let newest = take(&server);
    server.run_from(&released);

    server.kill9();
    copy.put(server.data_dir());
    server.restart();
    assert!(take(&server) > newest);

    server.kill9();
    Files::default().put(server.data_dir());
    let mut restore = clean_command(&released);
    restore.arg("restore").arg(&backup).arg("--data-dir").arg(server.data_dir());
    run(restore.args(["--token-floor", "auto", "--no-wait"]));
    server.restart();
    assert!(take(&server) > newest);
}

#[test]
#[ignore = "needs the binary of the last release, which the full tier builds"]
fn a_cluster_that_keeps_its_command_version_goes_back_without_a_restore() {
    let released = std::env::var("LEASEHOLD_RELEASED_BIN").expect("it names that binary");
    let home = tempfile::tempdir().expect("a directory");
    let mut cluster = start_with_key(&released, home.path());
    for id in 1..=3 {
        cluster.node_mut(id).set_flag("--command-version-max", RELEASED_COMMAND_VERSION);
        restart_as_leader(&mut cluster, id, leasehold_bin());
    }

    // This build writes all that the last release must read.
    let secret = create_credential(&cluster);
    bind_ttl_cap(leasehold_bin(), &cluster);
    let ended = acquire_capped(&cluster, 0);
    cluster.client(3).let_go("r/0", ended);
    let held = acquire_capped(&cluster, 1);
    let kept_permit = acquire_permit(&cluster, 3, "keeper").token();
    withdraw_early(&cluster);
    cluster
        .client(3)
        .post("/v1/retention", &json!({"history_max": 54_321, "delete_history": true}))
        .ok();
    let headers = [("Content-Type", "application/json"), ("If-None-Match", "*")];
    let settings = br#"{"queue_max":7,"share":3,"hold_target_ms":2500}"#;
    cluster.client(3).call("PUT", "/v1/domains?domain=pay", &headers, settings).ok();

    let mut newest = kept_permit;
    for id in 1..=3 {
        restart_as_leader(&mut cluster, id, &released);
        let next = acquire_capped(&cluster, 1 + id as usize);
        assert!(next > newest, "{next} after {newest}");
        newest = assert_all_grant_only_the_second_permit(&cluster, &id.to_string());
        assert_all_authenticate(&cluster, &secret);
        assert_all_refuse_the_withdrawn_request(&cluster);
        let mut client = cluster.client(id);
        assert_eq!(client.holders("r/1"), [held]);
        assert_eq!(client.holders("pool"), [kept_permit]);
        assert_eq!(client.release("r/0", ended).ok()["reason"], "already_released");
        assert!(client.get("/v1/config").ok().to_string().contains(r#""54321""#));
        let audit = client.get("/v1/audit").ok().to_string();
        assert!(audit.contains("set_retention") && audit.contains("set_domain"), "{audit}");
        assert_all_have_a_journal(&released, &cluster);
    }
}

#[test]
#[ignore = "needs the binary of the last release, which the full tier builds"]
fn each_release_reads_the_history_and_the_reserve_of_the_other() {
    let released = std::env::var("LEASEHOLD_RELEASED_BIN").expect("it names that binary");
    let mut cluster = Nodes::of(&released)
        .flag("--command-version-max", RELEASED_COMMAND_VERSION)
        .flag("--history-max", HISTORY_MAX)
        .flag("--snapshot-log-bytes", 1 << 20)
        .flag("--propose-delay-max-ms", 3_600_000)
        .start(1);
    let records = |cluster: &Cluster| cluster.client(1).list("grants", 1_000, "");
    reserve::claim_shares(&cluster, "24h");

    let turns = [(released.as_str(), leasehold_bin()), (leasehold_bin(), released.as_str())];
    for (turn, (writer, reader)) in turns.into_iter().enumerate() {
        let job = format!("{JOB}-{turn}");
        let quiet = format!("{QUIET}/{turn}");
        run_job(&cluster, &job, "first");
        let quiet_token = run_job(&cluster, &quiet, "first");
        reserve::flood(&cluster);
        // A stop writes and trims what is pending.
        restart_as_leader(&mut cluster, 1, writer);
        let written = records(&cluster);

        restart_as_leader(&mut cluster, 1, reader);
        assert_eq!(records(&cluster), written);
        assert_eq!(tokens_on_record(&mut cluster.client(1), &quiet), [quiet_token]);
        reserve::acquire(&cluster, &job, "second").problem(403, "policy_denied");
    }
}

/// The steps are those of the upgrade notes.
#[test]
#[ignore = "needs the binary of the last release, which the full tier builds"]
fn a_cluster_that_is_held_at_version_7_is_let_go_first_and_keeps_its_locks() {
    let released = std::env::var("LEASEHOLD_RELEASED_BIN").expect("it names that binary");
    let mut cluster = Nodes::of(&released).flag("--command-version-max", 7).start(3);
    let kept_permit = acquire_permit(&cluster, 1, "keeper").token();

    // An operator who has not read the notes is told what to do, and loses nothing.
    assert!(cluster.stop(1, TIMEOUT).success());
    cluster.node_mut(1).run_from(leasehold_bin());
    let refused = cluster.node_mut(1).try_restart().expect_err("it is held at version 7");
    assert_eq!(refused.status.code(), Some(64), "{}", refused.output);
    assert!(refused.output.contains("Remove that setting from every node"), "{}", refused.output);
    cluster.node_mut(1).unset_flag("--command-version-max");
    cluster.try_begin(1).expect("it listens");
    eventually("it names the setting of the others", || {
        cluster.node(1).read_log().contains("has a --command-version-max below 8")
    });
    cluster.kill9(1);
    cluster.node_mut(1).run_from(&released);
    cluster.restart(1);
    // The way back to the release before the last is still open.
    for id in 1..=3 {
        assert_eq!(cluster.client(id).get("/v1/cluster").ok()["command_version"], 7);
    }

    for id in 1..=3 {
        cluster.node_mut(id).unset_flag("--command-version-max");
        restart_as_leader(&mut cluster, id, &released);
    }
    await_released_command_version(&cluster);
    for id in 1..=3 {
        restart_as_leader(&mut cluster, id, leasehold_bin());
        assert_eq!(cluster.client(id).holders("pool"), [kept_permit]);
        assert_all_grant_only_the_second_permit(&cluster, &id.to_string());
    }
}

/// The welcome of such a node names version 7, although the node has applied version 8.
#[test]
#[ignore = "needs the binary of the last release, which the full tier builds"]
fn a_maximum_that_came_too_late_does_not_hinder_the_upgrade() {
    let released = std::env::var("LEASEHOLD_RELEASED_BIN").expect("it names that binary");
    let mut cluster = Nodes::of(&released).start(3);
    await_released_command_version(&cluster);
    acquire_permit(&cluster, 1, "keeper").ok();
    for (turn, binary) in [released.as_str(), leasehold_bin()].into_iter().enumerate() {
        for id in 1..=3 {
            cluster.node_mut(id).set_flag("--command-version-max", 7);
            restart_as_leader(&mut cluster, id, binary);
            assert_all_grant_only_the_second_permit(&cluster, &format!("{turn}-{id}"));
        }
    }
}

fn await_released_command_version(cluster: &Cluster) {
    for id in cluster.up() {
        let mut client = cluster.client(id);
        eventually("it uses the command version of the last release", || {
            client.metric("leasehold_command_level") == u64::from(RELEASED_COMMAND_VERSION)
        });
    }
}

fn restart_as_leader(cluster: &mut Cluster, id: u64, binary: &str) {
    assert!(cluster.stop(id, TIMEOUT).success());
    cluster.node_mut(id).run_from(binary);
    cluster.restart(id);
    cluster.hand_over(Some(id));
}

/// The nodes take credentials, and also the anonymous calls of the harness.
fn start_with_key(binary: &str, home: &Path) -> Cluster {
    let key = home.join("cluster.key");
    let admin = home.join("admin.secret");
    run(clean_command(binary).args(["generate", "cluster-key"]).arg(&key));
    run(clean_command(binary).args(["generate", "credential"]).arg(&admin));
    let cluster = Nodes::of(binary)
        .flag("--auth", "transitional")
        .flag("--cluster-key-file", key.display())
        .flag("--admin-credential-file", admin.display())
        // A slow run must not outlast the memory of a withdrawn request.
        .flag("--remember-ms", TTL_CAP_MS)
        .start(3);
    await_released_command_version(&cluster);
    cluster
}

/// Returns the secret of the principal `worker`.
fn create_credential(cluster: &Cluster) -> String {
    let request = json!({"role": "client", "principal": "worker"});
    let created = cluster.client(cluster.leader()).post("/v1/credentials", &request).ok();
    created["secret"].as_str().expect("a secret").to_owned()
}

fn bind_ttl_cap(binary: &str, cluster: &Cluster) {
    let mut bind = client_of(binary, cluster.node(cluster.leader()));
    bind.args(["policy", "bind", "cap", "--pattern", "r/**", "--mode", "enforce"]);
    bind.args(["--policy", "ttl-limits", "--set"]).arg(format!("max_ttl_ms={TTL_CAP_MS}"));
    run(&mut bind);
}

/// The rule allows everything. But it reads the time, so each waiter is called at its turn.
fn bind_rule_on_the_time(binary: &str, cluster: &Cluster) {
    let mut bind = client_of(binary, cluster.node(cluster.leader()));
    bind.args(["policy", "bind", "turns", "--pattern", "turns/**", "--mode", "enforce"]);
    bind.args(["--rule", "now > timestamp('2000-01-01T00:00:00Z')"]);
    run(&mut bind);
}

fn bind_rule_that_refuses(binary: &str, cluster: &Cluster) {
    let mut bind = client_of(binary, cluster.node(cluster.leader()));
    bind.args(["policy", "bind", "closed", "--pattern", "closed/**", "--mode", "enforce"]);
    bind.args(["--rule", "client_id == 'nobody'"]);
    run(&mut bind);
}

/// Hands a new lock over to a waiter, and returns the lock's name and the waiter's token.
///
/// A member that missed the call would refuse the approval, and lack the grant when it leads.
fn grant_to_a_called_waiter(cluster: &Cluster, nth: usize) -> (String, u64) {
    let resource = format!("turns/{nth}");
    let request_id = format!("turn-{nth}");
    let holder = with(ask(&resource, "holder", TTL_CAP_MS), json!({"request_id": request_id}));
    let granted = Roaming::by(cluster.book()).post("/v1/acquire-lock", &holder, TIMEOUT);
    let token = granted.expect("it serves").token();
    let mut client = cluster.client(cluster.leader());
    let mut waiter = cluster.client(cluster.follower());
    waiter.begin_acquire(&with(ask(&resource, "waiter", TTL_CAP_MS), json!({"wait_ms": 60_000})));
    eventually("it waits", || client.queue_length(&resource) == 1);
    client.let_go(&resource, token);
    (resource, waiter.finish().token())
}

fn withdrawn_request() -> Value {
    json!({"resource": "withdrawn", "client_id": "late", "request_id": "withdrawn"})
}

/// Withdraws a request before it has arrived.
fn withdraw_early(cluster: &Cluster) {
    let mut client = Roaming::by(cluster.book());
    client.post("/v1/withdraw", &withdrawn_request(), TIMEOUT).expect("it serves").ok();
}

fn assert_all_refuse_the_withdrawn_request(cluster: &Cluster) {
    let request = with(withdrawn_request(), json!({"ttl_ms": TTL_CAP_MS}));
    for id in cluster.up() {
        let mut client = Roaming::new(vec![cluster.node(id).addr()]);
        let answer = client.post("/v1/acquire-lock", &request, TIMEOUT).expect("it serves");
        answer.problem(410, "grant_ended");
    }
}

/// Takes a new lock, asserts that the binding has judged it, and returns its token.
fn acquire_capped(cluster: &Cluster, nth: usize) -> u64 {
    let request = ask(&format!("r/{nth}"), "a", 2 * TTL_CAP_MS);
    let mut client = Roaming::by(cluster.book());
    let grant = client.post("/v1/acquire-lock", &request, TIMEOUT).expect("it serves");
    assert_eq!(grant.ok()["ttl_ms"], TTL_CAP_MS);
    grant.token()
}

/// Asks this node and no other for one of two permits.
fn acquire_permit(cluster: &Cluster, id: u64, client_id: &str) -> Response {
    let more = json!({"mode": "shared", "permits": 2, "request_id": "permit"});
    let request = with(ask("pool", client_id, TTL_CAP_MS), more);
    let mut client = Roaming::new(vec![cluster.node(id).addr()]);
    client.post("/v1/acquire-lock", &request, TIMEOUT).expect("it serves")
}

/// Takes and frees it through each node, and returns the last token. `round` keeps the requests from
/// counting as repeats of earlier ones.
fn assert_all_grant_only_the_second_permit(cluster: &Cluster, round: &str) -> u64 {
    let mut token = 0;
    for id in cluster.up() {
        let second = acquire_permit(cluster, id, &format!("second-{round}-{id}"));
        assert_eq!(second.ok()["slot"], 1, "node {id}");
        acquire_permit(cluster, id, &format!("third-{round}-{id}")).problem(409, "held");
        token = second.token();
        let release = json!({"resource": "pool", "token": token});
        let mut client = Roaming::by(cluster.book());
        client.post("/v1/release-lock", &release, TIMEOUT).expect("it serves").ok();
    }
    token
}

/// The releases do not share their journals, and the new one takes that for no trouble. The released
/// command reads each node's answer.
fn assert_all_have_a_journal(released: &str, cluster: &Cluster) {
    for id in cluster.up() {
        eventually("it lists the binding", || {
            let journal = cluster.client(id).get("/v1/journal?kind=binding").ok();
            journal["entries"][0]["binding"] == "cap"
        });
        if !cluster.node(id).data_dir().join("journal.redb").exists() {
            eventually("it lists no node as silent, and no outage as going on", || {
                let listed =
                    cluster.client(id).get("/v1/journal?kind=outage,crash").ok().to_string();
                !listed.contains("silent") && !listed.contains("unconfirmed")
            });
        }
        run(client_of(released, cluster.node(id)).arg("journal"));
    }
}

/// Only the leader that has refused a request remembers whose it was, so the next one must ask it.
fn assert_each_leader_lists_the_refusals_of_the_other(cluster: &mut Cluster, leaders: [u64; 2]) {
    for id in leaders {
        cluster.hand_over(Some(id));
        let request = ask("closed/1", &format!("refused-by-{id}"), TTL_CAP_MS);
        let answer = Roaming::by(cluster.book()).post("/v1/acquire-lock", &request, TIMEOUT);
        answer.expect("it serves").problem(403, "policy_denied");
    }
    for id in leaders {
        cluster.hand_over(Some(id));
        eventually("it lists both refusals", || {
            let binding = cluster.client(id).get("/v1/bindings/closed").json();
            let refused = binding["activity"]["refused"].to_string();
            leaders.iter().all(|by| refused.contains(&format!("refused-by-{by}")))
        });
    }
}

fn assert_all_authenticate(cluster: &Cluster, secret: &str) {
    for id in cluster.up() {
        let mut worker = cluster.client(id).bearing(Some(secret));
        eventually("the node knows the credential", || {
            worker.get("/v1/whoami").json()["principal"] == "worker"
        });
    }
}

#[track_caller]
fn run(command: &mut Command) {
    let output = command.output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
}
