//! What releases store from 0.4.0 on keeps its effect: permits, rules in CEL, a closed cluster, the
//! keys of an issuer and rules for its JWTs.
//!
//! `tests/data/record.py` lists it.

use std::net::TcpListener;
use std::path::{Path, PathBuf};

use leasehold_harness::{Client, Server, Value, ask, by_tier, eventually, json, with};

use super::{
    EXPECTED, LONG, client_as, directories_with, is_attached, issuer_keys_in, read, recovered_from,
    restored_from, stopped_on,
};

const ISSUER: &str = "https://issuer.invalid";
/// The TTL that the binding `pools` computes.
const POOL_TTL_MS: u64 = 1_200_000;

/// Each start compiles several policies, so CI takes only the data of 0.4.0, and the full tier also
/// that of later releases.
fn directories() -> Vec<PathBuf> {
    let name_end = by_tier("-80573dd", "");
    let mut all = directories_with("catalog.json");
    all.retain(|dir| issuer_keys_in(dir).is_some() && dir.to_string_lossy().ends_with(name_end));
    assert!(!all.is_empty(), "no directory has the keys of an issuer");
    all
}

fn is_single(dir: &Path) -> bool {
    dir.join(EXPECTED).exists()
}

fn single_nodes() -> Vec<PathBuf> {
    let mut all = directories();
    all.retain(|dir| is_single(dir));
    assert!(!all.is_empty(), "no single node has the keys of an issuer");
    all
}

fn stopped_with_data_of(dir: &Path) -> Server {
    if is_single(dir) { stopped_on(&read(dir)) } else { recovered_from(dir) }
}

fn permit(resource: &str, client: &str, permits: u16) -> Value {
    with(ask(resource, client, LONG), json!({"mode": "shared", "permits": permits}))
}

#[test]
fn a_semaphore_keeps_its_slots_and_its_waiter() {
    for dir in single_nodes() {
        let mut server = stopped_on(&read(&dir));
        server.restart();
        let mut client = client_as("deputy", &server, &dir);
        client.acquire(&permit("pool", "k", 2)).problem(409, "held");

        let mut waiter = client_as("deputy", &server, &dir);
        let again = json!({"request_id": "the pool's waiter", "wait_ms": 60_000});
        waiter.begin_acquire(&with(permit("pool", "j", 2), again));
        eventually("it is back", || is_attached(&mut client, "pool"));
        assert_eq!(client.queue_length("pool"), 1);

        // The older holder has the higher slot.
        let older = client.holders("pool").into_iter().min().expect("a holder");
        client.let_go("pool", older);
        assert_eq!(waiter.finish().ok()["slot"], 1);
    }
}

#[test]
fn the_catalog_of_a_node_is_in_force_while_its_issuer_is_silent() {
    for dir in directories() {
        let mut server = stopped_with_data_of(&dir);
        start_without_auth_and_check_catalog(&mut server, &dir);

        // The way to the issuer never answers, so the keys can come only from the data directory.
        let proxy = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = proxy.local_addr().expect("it listens");
        server.set_env("HTTPS_PROXY", format!("http://{address}"));
        server.set_env("NO_PROXY", "");
        restart_with_issuer(&mut server, ISSUER, &format!("{ISSUER}/keys"));
        assert_jwts_authenticate(&server, &dir);
    }
}

#[test]
fn the_catalog_of_a_backup_is_in_force() {
    for dir in single_nodes() {
        let mut server = restored_from(&dir);
        start_without_auth_and_check_catalog(&mut server, &dir);

        // A backup has no keys.
        let keys = dir.join(issuer_keys_in(&dir).expect("they are kept"));
        let keys = keys.to_str().expect("UTF-8");
        // The credential names no issuer, but the backup has on record which one it belongs to.
        restart_with_issuer(&mut server, "https://another.invalid", keys);
        let mut namesake = client_as("jwt-of-another-issuer", &server, &dir);
        namesake.get("/v1/whoami").problem(401, "unauthenticated");

        restart_with_issuer(&mut server, ISSUER, keys);
        assert_jwts_authenticate(&server, &dir);
    }
}

fn restart_with_issuer(server: &mut Server, issuer: &str, keys: &str) {
    server.set_flag("--auth", "required");
    server.set_flag("--jwt-issuer", issuer);
    server.set_flag("--jwt-keys", keys);
    server.stop_and_restart();
}

fn start_without_auth_and_check_catalog(server: &mut Server, dir: &Path) {
    server.restart();
    // Only the data says that the cluster is closed.
    server.client().get("/v1/locks").problem(401, "unauthenticated");

    let mut admin = client_as("deputy", server, dir);
    assert_eq!(admin.get("/v1/retention").ok()["history_max"], 2_000_000);
    assert_bindings_judge(&mut admin);

    // The pattern is in the team's scope, but an operator without a scope has saved the binding.
    let mut lead = client_as("payments-lead", server, dir);
    let binding = lead.get("/v1/bindings/approval");
    let current = [("If-Match", binding.header("etag").expect("it has a revision"))];
    lead.call("DELETE", "/v1/bindings/approval", &current, b"").problem(403, "forbidden");
}

fn assert_bindings_judge(client: &mut Client) {
    assert_eq!(client.acquire(&permit("pools/1", "a", 3)).ok()["ttl_ms"], POOL_TTL_MS);
    let too_many = client.acquire(&permit("pools/2", "a", 4)).problem(403, "policy_denied");
    assert_eq!(too_many["reason"], "At most three workers");

    let payment = ask("payments/large/1", "a", LONG);
    client.acquire(&payment).problem(403, "policy_denied");
    client.acquire(&with(payment, json!({"metadata": {"approver": "b"}}))).ok();

    // The binding allows a hold of one millisecond.
    let token = client.acquire(&ask("brief/1", "a", LONG)).token();
    eventually("a renewal is denied", || {
        client.renew("brief/1", token).json()["reason_code"] == "held_too_long"
    });
}

fn assert_jwts_authenticate(server: &Server, dir: &Path) {
    let subject = client_as("jwt-of-subject", server, dir).get("/v1/whoami").ok();
    assert_eq!(subject["principal"], "job-runner");
    assert_eq!(subject["scopes"], json!(["jobs/"]));

    let mut pod = client_as("jwt-of-rule", server, dir);
    assert_eq!(pod.get("/v1/whoami").ok()["principal"], "jwt:pod-7");
    pod.acquire(&ask("payments/of-pod", "pod", LONG)).ok();
    pod.acquire(&ask("reports/of-pod", "pod", LONG)).problem(403, "forbidden");

    client_as("jwt-of-no-rule", server, dir).get("/v1/whoami").problem(401, "unauthenticated");
}
