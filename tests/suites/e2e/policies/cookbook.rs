//! The commands of `docs/policy-cookbook.md`, run as they are printed.

use leasehold_client::wire::Time;
use leasehold_harness::{Client, Server, ask, json, with};

use super::{SHORTEST_TTL_MS, caller, closed_server, denial, plain, shell, shell_blocks};

const PAGE: &str = include_str!("../../../../docs/policy-cookbook.md");

/// One node serves all recipes, because each node would compile the four policies anew.
#[test]
fn each_recipe_allows_and_denies_as_its_page_says() {
    let (server, _secrets) = closed_server();
    for block in shell_blocks(PAGE) {
        shell(&server, block);
    }
    let bindings = server.client().list("bindings", 100, "");
    assert_eq!(bindings.len(), 12);
    for binding in bindings {
        shell(&server, &format!("leasehold policy enforce {}", binding["name"]));
    }
    let mut ann = caller(&server, "ann", &[]);
    by_principal(&mut ann, &mut caller(&server, "deployer", &[]));
    by_metadata(&mut ann);
    by_calendar(&mut server.client());
    longest_hold(&server, &mut ann);
    one_at_a_time(&mut ann);
    lock_order(&mut ann);
    pause_after_expiry(&mut ann);
}

fn by_principal(ann: &mut Client, deployer: &mut Client) {
    assert_eq!(denial(ann, &plain("prod/db")), "rule_1");
    deployer.acquire(&plain("prod/db")).token();

    let job = |n: u32| with(plain(&format!("jobs/{n}")), json!({"client_id": format!("job-{n}")}));
    for n in 1..=3 {
        ann.acquire(&job(n)).token();
    }
    assert_eq!(denial(ann, &job(4)), "quota_exceeded");
    deployer.acquire(&job(4)).token();
}

fn by_metadata(ann: &mut Client) {
    for (resource, metadata, code) in [
        ("changes/1", json!({}), "rule_1"),
        ("changes/1", json!({"ticket": "OPS-"}), "rule_2"),
        ("changes/1", json!({"ticket": "DEVOPS-12"}), "rule_2"),
        ("payments/1", json!({"amount": "10001"}), "rule_1"),
        ("payments/1", json!({"amount": "10001", "approver": "ann"}), "rule_1"),
        ("payments/1", json!({"amount": "10001", "approver": ""}), "rule_1"),
        ("payments/1", json!({"amount": "50000.00"}), "rule_1_error"),
        ("payments/1", json!({}), "rule_1_error"),
        ("tenants/acme/1", json!({"tenant": "other"}), "rule_1"),
    ] {
        let asked = with(plain(resource), json!({"metadata": metadata}));
        assert_eq!(denial(ann, &asked), code, "{asked}");
    }
    for (resource, metadata, ttl_ms) in [
        ("changes/1", json!({"ticket": "OPS-12"}), 900_000),
        ("payments/1", json!({"amount": "10000"}), 900_000),
        ("payments/2", json!({"amount": "10001", "approver": "bob"}), 900_000),
        ("tenants/acme/1", json!({"tenant": "acme"}), 900_000),
        ("reports/1", json!({"kind": "batch"}), 600_000),
        ("reports/2", json!({}), 30_000),
    ] {
        let asked = with(ask(resource, "a", 900_000), json!({"metadata": metadata}));
        assert_eq!(ann.acquire(&asked).ok()["ttl_ms"], ttl_ms, "{asked}");
    }
}

/// An acquire would depend on today's date, so the node tries the bound settings at chosen times.
fn by_calendar(admin: &mut Client) {
    for (binding, at, ticket, code) in [
        ("freeze", "2027-12-23T16:59:00Z", "OPS-1", None),
        ("freeze", "2027-12-23T17:00:00Z", "OPS-1", Some("maintenance")),
        ("freeze", "2027-12-23T17:00:00Z", "INC-1", None),
        ("office", "2027-03-25T15:59:00Z", "OPS-1", None),
        ("office", "2027-03-25T16:00:00Z", "OPS-1", Some("outside_hours")),
        ("office", "2027-03-26T10:00:00Z", "OPS-1", Some("maintenance")),
    ] {
        let bound = admin.get(&format!("/v1/bindings/{binding}")).ok();
        let at_ms = Time::read(at).expect("a time").0;
        let request =
            json!({"resource": "a", "received_ms": at_ms, "metadata": {"ticket": ticket}});
        let test = json!({"request": request, "settings": bound["settings"]});
        let tested = admin.post("/v1/policies/hours/versions/1/test", &test).ok();
        assert_eq!(tested["outcome"]["code"].as_str(), code, "{binding} at {at}: {tested}");
    }
}

fn longest_hold(server: &Server, ann: &mut Client) {
    let token = ann.acquire(&plain("gpus/1")).token();
    ann.renew("gpus/1", token).ok();
    shell(server, "leasehold policy bind hour --set max_hold_ms=1");
    let refusal = ann.renew("gpus/1", token).problem(403, "policy_denied");
    assert_eq!(refusal["reason_code"], "held_too_long");
}

fn one_at_a_time(ann: &mut Client) {
    ann.acquire(&plain("db/schema")).problem(409, "held");
    ann.acquire(&with(plain("db/schema"), json!({"mode": "shared"}))).token();

    let backup = ann.acquire(&plain("maintenance/backup")).token();
    let vacuum = with(plain("maintenance/vacuum"), json!({"client_id": "b"}));
    assert_eq!(denial(ann, &vacuum), "quota_exceeded");
    ann.let_go("maintenance/backup", backup);
    ann.acquire(&vacuum).token();
}

fn lock_order(ann: &mut Client) {
    let token = ann.acquire(&plain("accounts/5")).token();
    let holding = json!({"holding": [{"resource": "accounts/5", "token": token}]});
    assert_eq!(denial(ann, &with(plain("accounts/3"), holding.clone())), "rule_1");
    ann.acquire(&with(plain("accounts/7"), holding)).token();
    // The page warns that a caller who declares nothing passes.
    ann.acquire(&plain("accounts/3")).token();
}

fn pause_after_expiry(ann: &mut Client) {
    let token = ann.acquire(&plain("ledgers/1")).token();
    ann.let_go("ledgers/1", token);
    ann.acquire(&ask("ledgers/1", "a", SHORTEST_TTL_MS)).token();
    let paused = ann.acquire(&with(plain("ledgers/1"), json!({"wait_ms": 60_000})));
    assert_eq!(paused.problem(429, "shed")["reason"], "not_yet");
}
