//! Policies on one node: uploads, every way to a grant, failures and back-tests.

mod author;
mod backtests;
mod cookbook;
mod denials;
mod domains;
mod emergency;
mod facts;
mod failures;
mod file;
mod holders;
mod offline;
mod pauses;
mod pipeline;
mod quotas;
mod rules;
mod turns;
mod uploads;
mod verbs;
mod verdicts;
mod waiters;

use leasehold_harness::process::{clean_command, client_of, text};
use leasehold_harness::{Client, Server, Value, ask, enforced, json, leasehold_bin, with};
use tempfile::TempDir;

const TTL_MS: u64 = 600_000;
/// The default of `--ttl-min-ms`.
const SHORTEST_TTL_MS: u64 = 500;

/// A server that enforces a guest on `pay/**`, by the binding `gate`.
fn guarded(guest: &str, settings: Value) -> (Server, Client) {
    let server = crate::server();
    let mut client = server.client();
    client.push(guest);
    client.enforce("gate", guest, "pay/**", settings);
    (server, client)
}

fn plain(resource: &str) -> Value {
    ask(resource, "a", TTL_MS)
}

fn waiter(resource: &str, name: &str) -> Value {
    with(ask(resource, name, TTL_MS), json!({"wait_ms": 60_000}))
}

/// Ends a grant as an operator would.
fn force(client: &mut Client, resource: &str, token: u64) {
    let order = json!({"resource": resource, "token": token, "when": "now", "reason": "stuck"});
    client.post("/v1/lock/force-release", &order).ok();
}

/// Binds CEL to a domain, under the domain's name.
fn bind_cel(client: &mut Client, domain: &str, mode: &str, settings: Value) {
    let binding = enforced("cel", &format!("{domain}/**"), settings);
    client.bind(domain, &with(binding, json!({"mode": mode}))).ok();
}

fn with_ticket(resource: &str) -> Value {
    with(plain(resource), json!({"metadata": {"ticket": "OPS-1"}}))
}

/// A server that requires credentials, and the folder with its admin's. Waiters keep their places
/// between the parts of a wait also on a busy machine.
fn closed_server() -> (Server, TempDir) {
    let secrets = TempDir::new().expect("a directory");
    let admin = secrets.path().join("admin");
    let made = clean_command(leasehold_bin()).args(["generate", "credential"]).arg(&admin).output();
    assert!(made.expect("the binary is there").status.success());
    let server = crate::configured()
        .flag("--auth", "required")
        .flag("--admin-credential-file", admin.display())
        .flag("--claim-window-ms", 30_000)
        .start();
    (server, secrets)
}

/// A client with a new credential.
fn caller(server: &Server, principal: &str, scopes: &[&str]) -> Client {
    let wanted = json!({"role": "client", "principal": principal, "scopes": scopes});
    let made = server.client().post("/v1/credentials", &wanted).ok();
    server.client().bearing(made["secret"].as_str())
}

/// The code with which a policy denies this acquire.
#[track_caller]
fn denial(client: &mut Client, asked: &Value) -> Value {
    client.acquire(asked).problem(403, "policy_denied")["reason_code"].clone()
}

fn shell_blocks(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").filter_map(|block| block.strip_prefix("sh\n"))
}

/// Runs commands that must succeed as the server's admin, and returns standard output.
#[track_caller]
fn shell(server: &Server, commands: &str) -> String {
    let script = format!("leasehold() {{ \"$BINARY\" \"$@\"; }}\n{commands}");
    let output = client_of("sh", server)
        .env("BINARY", leasehold_bin())
        .env("LEASEHOLD_CREDENTIAL", server.admin().unwrap_or_default())
        .args(["-ec", &script])
        .output()
        .expect("a shell");
    assert!(output.status.success(), "{commands}: {}", text(&output.stderr));
    text(&output.stdout)
}
