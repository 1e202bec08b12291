//! What releases store from 0.6.0 on keeps its effect: the history's reserve, withdrawn requests, the
//! grant of a called waiter, and changes of members in the journal.
//!
//! `tests/data/record.py` lists it. Each start compiles the policy for CEL, so a test checks all of
//! this on one running node.

use std::path::{Path, PathBuf};

use leasehold_harness::{Client, Value, WallClock, ask, eventually, json, with};

use super::since_0_5_0::start_two_hours_after_recording;
use super::{
    EXPECTED, LONG, client_as, directories_with, missing, read, read_json, recovered_from,
    restored_from, stopped_on,
};

/// The acquires that were withdrawn. Both kinds of directory have this file.
const WITHDRAWN: &str = "withdrawn.json";
/// What the release answered about the joining of a member. Only members have this file.
const ACTIONS: &str = "actions.json";

fn single_nodes() -> Vec<PathBuf> {
    let mut all = directories_with(WITHDRAWN);
    all.retain(|dir| dir.join(EXPECTED).exists());
    assert!(!all.is_empty(), "no single node has {WITHDRAWN}");
    all
}

#[test]
fn a_single_node_keeps_its_reserve_its_withdrawals_and_its_called_waiter() {
    for dir in single_nodes() {
        let mut server = stopped_on(&read(&dir));
        server.restart();
        let mut client = client_as("deputy", &server, &dir);
        assert_the_reserve_is_kept(&mut client);
        assert_withdrawn_requests_are_refused(&mut client, &dir);
        // The log has only a call and an approval for this grant.
        assert_eq!(client.lock("turns/1")["holders"][0]["client_id"], "second");
        assert_stored_rules_cost_no_second_entry(client, client_as("deputy", &server, &dir));
    }
}

/// The stored edition of `cel` is known, although this release has a newer one.
fn assert_stored_rules_cost_no_second_entry(mut client: Client, mut waiting: Client) {
    let token = client.acquire(&ask("pools/hot", "first", LONG)).token();
    let waiter = with(ask("pools/hot", "second", LONG), json!({"wait_ms": 60_000}));
    waiting.begin_acquire(&waiter);
    eventually("it waits", || client.queue_length("pools/hot") == 1);
    let released = client.release("pools/hot", token).revision();
    assert_eq!(waiting.finish().revision(), released);
}

#[test]
fn a_backup_keeps_its_reserve_and_its_withdrawals() {
    for dir in single_nodes() {
        let mut server = restored_from(&dir);
        server.restart();
        let mut client = client_as("deputy", &server, &dir);
        assert_the_reserve_is_kept(&mut client);
        assert_withdrawn_requests_are_refused(&mut client, &dir);
    }
}

#[test]
#[ignore = "needs libfaketime"]
fn a_member_keeps_its_reserve_its_withdrawals_and_the_changes_of_members() {
    for dir in directories_with(ACTIONS) {
        let clock = WallClock::default();
        let mut server = recovered_from(&dir);
        start_two_hours_after_recording(&mut server, &clock, &dir);
        let mut client = client_as("deputy", &server, &dir);
        assert_the_reserve_is_kept(&mut client);
        assert_withdrawn_requests_are_refused(&mut client, &dir);
        assert_the_journal_has_the_recorded_actions(&mut client, &dir);
    }
}

/// The journal may list more, because only the changes of this member are recorded.
fn assert_the_journal_has_the_recorded_actions(client: &mut Client, dir: &Path) {
    let recorded = read_json(&dir.join(ACTIONS));
    for (route, answer) in recorded.as_object().expect("answers by route") {
        let journal = client.get(route).ok();
        let listed = journal["actions"].as_array().expect("it lists actions");
        for action in answer["actions"].as_array().expect("a list") {
            // Earlier releases gave the time of the result as both `at` and `until`.
            let mut action = action.clone();
            action.as_object_mut().expect("an entry").remove("at");
            let is_listed = listed.iter().any(|found| missing(&action, found, route).is_none());
            assert!(is_listed, "{action} is not in {journal}");
        }
    }
}

fn assert_the_reserve_is_kept(client: &mut Client) {
    // This grant ended later than those of the reserve, so the trim has passed all of them.
    assert_eq!(records_of(client, "unclaimed").len(), 0);
    assert_eq!(records_of(client, "payments/quiet").len(), 1);

    // The binding `once` allows a lock only if it has no previous grant.
    let denial = client.acquire(&ask("once/job", "a", LONG)).problem(403, "policy_denied");
    assert_eq!(denial["reason"], "It has run");
    client.acquire(&ask("once/another", "a", LONG)).ok();
}

fn records_of(client: &mut Client, resource: &str) -> Vec<Value> {
    client.list("grants", 100, &format!("&resource={resource}"))
}

/// Their lock is free, so a request that the node had forgotten would get it.
fn assert_withdrawn_requests_are_refused(client: &mut Client, dir: &Path) {
    let requests = read_json(&dir.join(WITHDRAWN));
    for request in requests.as_array().expect("a list") {
        client.acquire(request).problem(410, "grant_ended");
    }
}
