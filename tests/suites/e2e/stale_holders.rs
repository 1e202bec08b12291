//! Who counts as a stale holder, and who does not.

use std::io::Read as _;
use std::process::Stdio;

use leasehold_harness::process::{client_of, signal};
use leasehold_harness::{Client, Value, ask, ask_on, eventually, json, leasehold_bin};
use rustix::process::Signal;

use crate::{HOUR_MS, server};

/// Of each: resource, client, ending, renewals, releases and fence checks.
fn listed(client: &mut Client, query: &str) -> Value {
    let answer = client.get(&format!("/v1/stale-holders?{query}")).ok();
    let fields = ["resource", "client_id", "how", "renewals", "releases", "fence_checks"];
    let items = answer["items"].as_array().expect("a list");
    items.iter().map(|item| json!(fields.map(|name| item[name].clone()))).collect()
}

fn fail_check(client: &mut Client, resource: &str, token: u64) {
    let answer = client.post("/v1/fence/check", &json!({"resource": resource, "token": token}));
    assert_eq!(answer.ok()["current"], false);
}

#[test]
fn every_late_use_is_counted_for_its_lock_and_client() {
    let server = server();
    let mut client = server.client();
    let token = client.acquire(&ask("pay/1", "sleeper", 500)).token();
    eventually("it expires", || client.holders("pay/1").is_empty());
    assert_eq!(listed(&mut client, ""), json!([]), "it may have crashed");

    client.renew("pay/1", token).problem(410, "grant_ended");
    client.release("pay/1", token).problem(410, "grant_ended");
    let late = |op: &str| json!({"op": op, "resource": "pay/1", "token": token});
    client.batch(&[late("renew"), late("renew"), late("release")]);
    eventually("the refusals name the holder", || {
        client.get("/v1/refusals").ok()["recent"][0]["client_id"] == "sleeper"
    });
    client.acquire(&ask("pay/1", "next", HOUR_MS)).token();
    fail_check(&mut client, "pay/1", token);

    let expected = json!([["pay/1", "sleeper", "expired", 3, 2, 1]]);
    assert_eq!(listed(&mut client, "domain=pay&resource=pay/1&client_id=sleeper"), expected);
    for other in ["domain=jobs", "resource=pay/2", "client_id=next"] {
        assert_eq!(listed(&mut client, other), json!([]), "{other}");
    }
    let answer = client.get("/v1/stale-holders").ok();
    assert!(answer["items"][0]["late_ms"].as_u64() > Some(0), "{answer}");
    let metrics = client.get("/metrics");
    for (kind, count) in [("renewal", 3), ("release", 2), ("fence_check", 1)] {
        assert_eq!(metrics.total("leasehold_stale_uses_total", &[("kind", kind)]), count, "{kind}");
    }
}

#[test]
fn a_repeated_release_and_an_invented_token_are_not_stale() {
    let server = server();
    let mut client = server.client();
    let token = client.acquire(&ask("pay/1", "a", HOUR_MS)).token();
    client.let_go("pay/1", token);
    client.release("pay/1", token).ok();
    client.renew("pay/1", token).problem(410, "grant_ended");
    for (resource, invented) in [("pay/1", token + 1), ("pay/2", token)] {
        client.renew(resource, invented).problem(409, "not_holder");
        client.release(resource, invented).problem(409, "not_holder");
        fail_check(&mut client, resource, invented);
    }
    assert_eq!(listed(&mut client, ""), json!([]));

    // A write after the release is stale.
    fail_check(&mut client, "pay/1", token);
    assert_eq!(listed(&mut client, ""), json!([["pay/1", "a", "released", 0, 0, 1]]));
}

#[test]
fn a_lost_lease_counts_for_the_grants_that_ended_with_it() {
    let server = server();
    let mut client = server.client();
    for (name, query) in [("tidy", ""), ("lost", "?reason=stuck&now=true")] {
        let lease = client.open_lease(name, HOUR_MS);
        client.acquire(&ask_on("pay/kept", name, &lease)).token();
        let done = client.acquire(&ask_on("pay/done", name, &lease)).token();
        client.let_go("pay/done", done);
        client.call("DELETE", &format!("/v1/leases/{lease}{query}"), &[], b"").ok();

        assert_eq!(client.keep_alive(&lease).status, 410);
        client.post("/v1/leases/keep-alive", &json!({"lease_ids": [lease]})).ok();
        assert_eq!(client.call("DELETE", &format!("/v1/leases/{lease}"), &[], b"").status, 410);
    }
    let expected = json!([["pay/kept", "lost", "revoked", 2, 1, 0]]);
    eventually("its grant is listed", || listed(&mut client, "") == expected);
}

#[test]
fn a_paused_exec_is_listed_when_it_wakes() {
    let server = server();
    let mut client = server.client();
    let mut command = client_of(leasehold_bin(), &server);
    command.args(["exec", "--resource", "job", "--client-id", "cron", "--ttl", "2s"]);
    command.args(["--", "sh", "-c", "echo; exec sleep 60"]);
    let mut exec = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().expect("it starts");
    exec.stdout.as_mut().expect("a pipe").read_exact(&mut [0]).expect("the job runs");

    signal(exec.id(), Signal::STOP);
    eventually("it expires", || client.holders("job").is_empty());
    signal(exec.id(), Signal::CONT);
    assert_eq!(exec.wait().expect("it ends").code(), Some(76));
    eventually("its check is listed", || {
        client.get("/v1/stale-holders?client_id=cron").ok()["items"][0]["fence_checks"] == 1
    });
}
