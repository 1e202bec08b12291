//! Policies in a cluster: the shipped guests, changes under load, and the loss of nodes.

mod changes;
mod serving;
mod shipped;
mod survival;

use leasehold_harness::{Client, Value, ask, json, with, within};

use crate::TIMEOUT;

const TTL_MS: u64 = 600_000;

fn with_ticket(resource: &str) -> Value {
    with(ask(resource, "a", TTL_MS), json!({"metadata": {"ticket": "OPS-1"}}))
}

/// Waits until `members` nodes have compiled the newest version.
pub(crate) fn await_ready(client: &mut Client, policy: &str, members: usize) {
    within(TIMEOUT * 3, &format!("{policy} is ready on {members} nodes"), || {
        let states = client.policy_states(policy);
        assert!(!states.contains(&json!("failed")), "{policy}: {states:?}");
        (states == vec!["ready"; members]).then_some(())
    });
}
