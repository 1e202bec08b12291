//! What releases store from 0.5.0 on keeps its effect: the journal, the token jump, the place of a
//! waiter that is away, newer rules in CEL, and test cases for policies.
//!
//! `tests/data/record.py` lists it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use leasehold_client::wire::Time;
use leasehold_harness::process::clean_command;
use leasehold_harness::{Server, Value, WallClock, ask, eventually, json, leasehold_bin, with};

use super::{
    LONG, RECORDED_AT, TOKEN_FLOOR, assert_answers, client_as, directories_with, is_attached, read,
    read_json, recovered_from, restored_from, run, secret_of, stopped_on,
};

/// What the release answered about its journal. Only single nodes have this file.
const JOURNAL: &str = "journal.json";
const HOUR_S: i64 = 3_600;
/// Tokens jump by 1,000 for each millisecond.
const JUMP_OF_AN_HOUR: u64 = 3_600_000_000;
const START_OF_2026_MS: u64 = 1_767_225_600_000;

fn single_nodes() -> Vec<PathBuf> {
    directories_with(JOURNAL)
}

fn members() -> Vec<PathBuf> {
    let mut all = directories_with(RECORDED_AT);
    all.retain(|dir| !dir.join(JOURNAL).exists());
    assert!(!all.is_empty(), "no member has {RECORDED_AT}");
    all
}

/// The journal keeps only a week, and a jump depends on the age of the data.
pub(super) fn start_two_hours_after_recording(server: &mut Server, clock: &WallClock, dir: &Path) {
    let recorded = fs::read_to_string(dir.join(RECORDED_AT)).expect("it is kept");
    let recorded_s: i64 = recorded.trim().parse().expect("seconds since 1970");
    let now_s = UNIX_EPOCH.elapsed().expect("it is after 1970").as_secs().cast_signed();
    clock.step(recorded_s + 2 * HOUR_S - now_s);
    for (name, value) in clock.environment() {
        server.set_env(name, value);
    }
    server.restart();
}

#[test]
#[ignore = "needs libfaketime"]
fn the_journal_keeps_its_entries_and_figures() {
    for dir in single_nodes() {
        let clock = WallClock::default();
        let mut server = stopped_on(&read(&dir));
        start_two_hours_after_recording(&mut server, &clock, &dir);
        let admin_secret = secret_of("deputy", &dir);
        assert_answers(&server, Some(admin_secret.as_str()), &dir.join(JOURNAL));

        let path = format!("/v1/journal?kind=outage&window_ms={}", HOUR_S * 1_000);
        eventually("the time since the recording is an outage", || {
            client_as("deputy", &server, &dir).get(&path).ok()["counts"][0]["kind"] == "outage"
        });

        // After a rollback, the earlier release has left its file again. Nothing counts twice.
        let old = server.data_dir().join("journal.redb");
        assert!(!old.exists());
        server.kill9();
        std::fs::copy(dir.join("journal.redb"), &old).expect("it is writable");
        server.restart();
        assert_answers(&server, Some(admin_secret.as_str()), &dir.join(JOURNAL));
        assert!(!old.exists());
    }
}

#[test]
#[ignore = "needs libfaketime"]
fn the_tokens_of_old_data_jump_to_the_clock() {
    let mut has_small_tokens = false;
    for dir in single_nodes() {
        let clock = WallClock::default();
        let mut server = stopped_on(&read(&dir));
        start_two_hours_after_recording(&mut server, &clock, &dir);
        let mut client = client_as("deputy", &server, &dir);
        has_small_tokens |= client.holders("held")[0] < 1 << 32;
        let grant = client.acquire(&ask("new", "a", LONG)).ok();
        let granted_at = grant["granted_at"].as_str().and_then(Time::read).expect("a time");
        let by_clock = (1 << 40) + (granted_at.0 - START_OF_2026_MS) * 1_000;
        let token = grant["token"].as_u64().expect("a token");
        assert!(token.abs_diff(by_clock) < JUMP_OF_AN_HOUR, "{grant}");
    }
    assert!(has_small_tokens, "no release has left tokens that are far below the clock");
}

#[test]
fn a_backup_keeps_the_token_jump_on_and_its_rule_in_force() {
    for dir in single_nodes() {
        let mut server = restored_from(&dir);
        // The flag counts only for a new cluster.
        server.set_flag("--token-jump", "off");
        server.restart();
        let mut client = client_as("deputy", &server, &dir);
        assert_eq!(client.get("/v1/cluster").ok()["token_jump"], true);
        assert_a_change_needs_a_ticket(&server, &dir);
    }
}

#[test]
fn a_member_keeps_the_token_jump_off_and_its_rule_in_force() {
    for dir in members() {
        let mut server = recovered_from(&dir);
        server.restart();
        let mut client = client_as("deputy", &server, &dir);
        assert_eq!(client.get("/v1/cluster").ok()["token_jump"], false);
        assert_eq!(client.acquire(&ask("new", "a", LONG)).token(), TOKEN_FLOOR + 1);
        assert_a_change_needs_a_ticket(&server, &dir);
    }
}

fn assert_a_change_needs_a_ticket(server: &Server, dir: &Path) {
    let mut client = client_as("deputy", server, dir);
    let change = ask("changes/7", "a", LONG);
    let denial = client.acquire(&change).problem(403, "policy_denied");
    assert_eq!(denial["reason"], "No ticket for changes/7");
    client.acquire(&with(change, json!({"metadata": {"ticket": "12"}}))).ok();
}

#[test]
fn no_reader_passes_a_writer_that_is_away() {
    for dir in single_nodes() {
        let mut server = stopped_on(&read(&dir));
        server.restart();
        let mut client = client_as("deputy", &server, &dir);
        let reader = with(ask("read", "late", LONG), json!({"mode": "shared"}));
        client.acquire(&reader).problem(409, "held");

        let mut writer = client_as("deputy", &server, &dir);
        let again = json!({"request_id": "the absent writer", "wait_ms": 60_000});
        writer.begin_acquire(&with(ask("read", "writer", LONG), again));
        eventually("it is back", || is_attached(&mut client, "read"));
        for token in client.holders("read") {
            client.let_go("read", token);
        }
        writer.finish().ok();
    }
}

#[test]
fn the_test_cases_of_policies_pass() {
    for dir in single_nodes() {
        let bindings = dir.join("bindings.toml");
        let bindings = bindings.to_str().expect("UTF-8");
        assert_cases_pass(&dir.join("bindings-cases.json"), &[bindings, "--enforce"]);
        assert_cases_pass(&dir.join("ttl-limits-cases.json"), &["ttl-limits"]);
    }
}

fn assert_cases_pass(file: &Path, subject: &[&str]) {
    let mut test = clean_command(leasehold_bin());
    test.args(["policy", "test"]).args(subject).arg("--cases").arg(file);
    let output = run(test.args(["--output", "json"]));
    let report: Value = serde_json::from_str(&output).expect("JSON");
    let cases = read_json(file);
    assert_eq!(report["passed"], cases.as_array().expect("a list").len(), "{report}");
}
