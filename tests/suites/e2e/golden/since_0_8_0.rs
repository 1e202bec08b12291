//! What releases store from 0.8.0 on keeps its effect: hold targets, the ended requests of a busy
//! client, the history's index by name, and outages in the journal.
//!
//! `tests/data/record.py` lists it. Each start compiles the policy for CEL, so a test checks all of
//! this on one running node.

use std::path::{Path, PathBuf};

use leasehold_harness::{Client, Server, Value, WallClock, ask, eventually, json};

use super::since_0_5_0::start_two_hours_after_recording;
use super::{
    LONG, client_as, directories_with, missing, read, read_json, recovered_from, restored_from,
    stopped_on,
};

/// Withdrawn acquires, each followed by more than 64 others of its client. Both kinds of directory
/// have this file.
const REMEMBERED: &str = "remembered.json";
/// What the release answered about its outages and crashes. Only single nodes have this file.
const OUTAGES: &str = "outages.json";

fn members() -> Vec<PathBuf> {
    let mut all = directories_with(REMEMBERED);
    all.retain(|dir| !dir.join(OUTAGES).exists());
    assert!(!all.is_empty(), "no member has {REMEMBERED}");
    all
}

#[test]
#[ignore = "needs libfaketime"]
fn a_single_node_keeps_its_outages_its_hold_target_its_requests_and_its_index() {
    for dir in directories_with(OUTAGES) {
        let clock = WallClock::default();
        let mut server = stopped_on(&read(&dir));
        start_two_hours_after_recording(&mut server, &clock, &dir);
        assert_the_journal_has_the_recorded_outages(&mut client_as("deputy", &server, &dir), &dir);
        assert_the_data_has_its_effect(&server, &dir);
    }
}

#[test]
fn a_backup_keeps_its_hold_target_its_requests_and_its_index() {
    for dir in directories_with(OUTAGES) {
        let mut server = restored_from(&dir);
        server.restart();
        assert_the_data_has_its_effect(&server, &dir);
    }
}

#[test]
fn a_member_keeps_its_hold_target_its_requests_and_its_index() {
    for dir in members() {
        let mut server = recovered_from(&dir);
        server.restart();
        assert_the_data_has_its_effect(&server, &dir);
    }
}

fn assert_the_data_has_its_effect(server: &Server, dir: &Path) {
    let mut client = client_as("deputy", server, dir);
    assert_searches_find_the_ended_grants(&mut client, client_as("payments-lead", server, dir));
    assert_requests_are_remembered(&mut client, dir);
    assert_slow_holders_are_limited(&mut client);
}

/// The node's last stop came after the recorded answer, so the journal may list that outage too.
/// That release stored no time without a leader, but derived it, so such an outage is gone.
fn assert_the_journal_has_the_recorded_outages(client: &mut Client, dir: &Path) {
    let mut recorded = read_json(&dir.join(OUTAGES));
    for (route, answer) in recorded.as_object_mut().expect("answers by route") {
        let expected = answer["entries"].as_array_mut().expect("it lists entries");
        expected.retain(|entry| entry["kind"] == "crash" || entry["reason"] == "standstill");
        eventually("the crash and the standstill are listed", || {
            let mut journal = client.get(route).ok();
            let entries = journal["entries"].as_array_mut().expect("it lists entries");
            entries.retain(|entry| entry["at"].as_str() <= answer["to"].as_str());
            missing(&answer["entries"], &journal["entries"], route).is_none()
        });
    }
}

/// A search reads the index by name, and the whole list does not.
fn assert_searches_find_the_ended_grants(admin: &mut Client, mut team: Client) {
    let all = admin.list("grants", 100, "");
    let below = |prefix: &str| -> Vec<Value> {
        let has_prefix = |name: &str| name.starts_with(prefix);
        let found = all.iter().filter(|grant| grant["resource"].as_str().is_some_and(has_prefix));
        found.cloned().collect()
    };
    let mut released = all.clone();
    released.retain(|grant| grant["how"] == "released");

    assert_same_grants(&admin.list("grants", 100, "&prefix=past/1"), &below("past/1"));
    assert_same_grants(&admin.list("grants", 100, "&how=released"), &released);
    assert_same_grants(&team.list("grants", 100, ""), &below("payments/"));
}

#[track_caller]
fn assert_same_grants(found: &[Value], expected: &[Value]) {
    let tokens = |grants: &[Value]| -> Vec<Value> {
        grants.iter().map(|grant| grant["token"].clone()).collect()
    };
    assert!(expected.iter().any(|grant| grant["state"] == "ended"), "{expected:?}");
    assert_eq!(tokens(found), tokens(expected));
}

/// Their lock is free, so a request that the node had forgotten would get it.
fn assert_requests_are_remembered(client: &mut Client, dir: &Path) {
    let requests = read_json(&dir.join(REMEMBERED));
    for request in requests.as_array().expect("a list") {
        // The end of one more request enforces the limits on what is remembered of this client.
        let (resource, client_id) = (&request["resource"], &request["client_id"]);
        let another = json!({"resource": resource, "client_id": client_id, "request_id": "new"});
        client.post("/v1/withdraw", &another).ok();
        client.acquire(request).problem(410, "grant_ended");
    }
}

/// No lock is released, so the holders soon outlast the target of the domain `orders`.
fn assert_slow_holders_are_limited(client: &mut Client) {
    let mut asked = 0;
    eventually("an acquire is shed", || {
        asked += 1;
        let answer = client.acquire(&ask(&format!("orders/{asked}"), "shop", LONG));
        answer.status != 200 && answer.problem(429, "shed")["reason"] == "holders"
    });
}
