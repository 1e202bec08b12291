//! Policies on one node: uploads, every way to a grant, failures and rehearsal.

mod author;
mod failures;
mod file;
mod quotas;
mod rehearsal;
mod uploads;
mod verbs;
mod waiters;

use leasehold_harness::{Client, Server, Value, ask, json, with};

const TTL_MS: u64 = 600_000;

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

fn with_ticket(resource: &str) -> Value {
    with(plain(resource), json!({"metadata": {"ticket": "OPS-1"}}))
}
