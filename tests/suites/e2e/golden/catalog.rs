//! The credentials, policies and bindings of a release keep their effect.
//!
//! `tests/data/record.py` lists them.

use std::fs;
use std::path::Path;

use leasehold_harness::process::client_of;
use leasehold_harness::{Client, Server, ask, enforced_by, json, leasehold_bin};

use super::{
    LONG, assert_answers, client_as, directories_with, node, read, recovered_from, restored_from,
    run, secret_of, stopped_on,
};

const CATALOG: &str = "catalog.json";
/// Only the directories of single nodes have this file.
const BINDINGS: &str = "bindings.toml";
/// The longest TTL that the binding `short` allows.
const TTL_CAP_MS: u64 = 1_800_000;

#[test]
fn the_catalog_of_a_single_node_is_in_force() {
    for dir in directories_with(BINDINGS) {
        let mut server = stopped_on(&read(&dir));
        start_and_check_catalog(&mut server, &dir);

        // The old grant still belongs to its principal.
        let mut worker = client_as("payment-worker", &server, &dir);
        let mut lead = client_as("payments-lead", &server, &dir);
        let token = worker.holders("payments/held")[0];
        lead.release("payments/held", token).problem(409, "not_holder");
        worker.let_go("payments/held", token);
    }
}

#[test]
fn the_catalog_of_a_backup_is_in_force() {
    for dir in directories_with(BINDINGS) {
        start_and_check_catalog(&mut restored_from(&dir), &dir);
    }
}

#[test]
fn the_catalog_of_a_member_is_in_force() {
    let mut members = directories_with(CATALOG);
    members.retain(|dir| !dir.join(BINDINGS).exists());
    assert!(!members.is_empty(), "no member has a catalog");
    for dir in members {
        start_and_check_catalog(&mut recovered_from(&dir), &dir);
    }
}

#[test]
fn a_bindings_file_is_applied_to_a_new_node() {
    for dir in directories_with(BINDINGS) {
        let file = dir.join(BINDINGS);
        let server = node().start();
        run(client_of(leasehold_bin(), &server).args(["policy", "apply"]).arg(&file));
        assert_bindings_judge(&mut server.client());

        let exported = run(client_of(leasehold_bin(), &server).args(["policy", "export"]));
        let recorded = fs::read_to_string(&file).expect("it is kept");
        assert_eq!(without_pins(&exported), without_pins(&recorded));
    }
}

/// Parses a file of bindings without the versions of its policies. Releases up to 0.5.0 name a
/// version by its number, and later ones by its digest.
fn without_pins(bindings: &str) -> toml::Table {
    let lines: Vec<_> = bindings.lines().filter(|line| !line.starts_with("sha256 =")).collect();
    let unpinned = lines.join("\n").replace("@1\"", "\"");
    toml::from_str(&unpinned).expect("TOML")
}

fn start_and_check_catalog(server: &mut Server, dir: &Path) {
    server.set_flag("--auth", "required");
    server.restart();
    let admin_secret = secret_of("deputy", dir);
    assert_answers(server, Some(admin_secret.as_str()), &dir.join(CATALOG));
    assert_secrets_authenticate(server, dir);
    assert_roles_and_scopes_hold(server, dir);
    assert_bindings_judge(&mut client_as("deputy", server, dir));
}

fn assert_secrets_authenticate(server: &Server, dir: &Path) {
    let roles = [
        ("prometheus", "viewer"),
        ("payment-worker", "client"),
        ("payments-lead", "operator"),
        ("deputy", "admin"),
    ];
    for (principal, role) in roles {
        let caller = client_as(principal, server, dir).get("/v1/whoami").ok();
        assert_eq!(caller["principal"], principal);
        assert_eq!(caller["role"], role);
    }
    client_as("revoked", server, dir).get("/v1/whoami").problem(401, "unauthenticated");
}

fn assert_roles_and_scopes_hold(server: &Server, dir: &Path) {
    let mut viewer = client_as("prometheus", server, dir);
    viewer.get("/v1/locks").ok();
    viewer.acquire(&ask("payments/own", "w", LONG)).problem(403, "forbidden");

    let mut worker = client_as("payment-worker", server, dir);
    let token = worker.acquire(&ask("payments/own", "w", LONG)).token();
    worker.get("/v1/lock?resource=reports/1").ok();
    worker.acquire(&ask("reports/1", "w", LONG)).problem(403, "forbidden");
    worker.get("/v1/lock?resource=jobs/1").problem(403, "forbidden");

    let mut lead = client_as("payments-lead", server, dir);
    let order = json!({"resource": "payments/own", "token": token, "reason": "stuck"});
    worker.post("/v1/lock/force-release", &order).problem(403, "forbidden");
    lead.post("/v1/lock/force-release", &order).ok();
    lead.get("/v1/lock?resource=reports/1").problem(403, "forbidden");
    lead.post("/v1/credentials", &json!({"role": "viewer"})).problem(403, "forbidden");
}

fn assert_bindings_judge(client: &mut Client) {
    let capped = client.acquire(&ask("payments/1", "a", LONG)).ok();
    assert_eq!(capped["ttl_ms"], TTL_CAP_MS);
    assert_eq!(capped["policies"], enforced_by("ttl-limits", 1, "adjust"));
    let excepted = client.acquire(&ask("payments/test/1", "a", LONG)).ok();
    assert_eq!(excepted["ttl_ms"], LONG);
    let shadowed = client.acquire(&ask("reports/1", "a", LONG)).ok();
    assert_eq!(shadowed["ttl_ms"], LONG);

    // The quota counts the locks of the pattern, whoever holds them.
    client.acquire(&ask("jobs/1", "one", LONG)).token();
    client.acquire(&ask("jobs/2", "another", LONG)).problem(403, "policy_denied");
}
