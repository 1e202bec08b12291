//! Opens the member directories in `tests/data`: snapshot, log, history and membership.
//!
//! Such a member cannot start without its peers. So the test opens its storage and applies its log.

use crate::AUTH_REQUIRED_KEY;
use crate::storage::history::Filter;
use crate::storage::open::{Opened, Setup, open};
use crate::storage::testing::{apply, setup};
use crate::types::Entry;
use leasehold_core::Command;
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _};
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The expected output of `describe`.
const EXPECTED: &str = "expected.txt";
/// The member whose directory it is.
const MEMBER: u64 = 2;

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data")
}

fn copy_of(dir: &Path) -> TempDir {
    let copy = TempDir::new().expect("a directory");
    for file in fs::read_dir(dir).expect("it is kept") {
        let name = file.expect("readable").file_name();
        fs::copy(dir.join(&name), copy.path().join(name)).expect("it is kept");
    }
    copy
}

fn open_member(dir: &Path) -> Opened {
    open(Setup { node: MEMBER, ..setup(dir) }).expect("it can be read")
}

fn assert_is_one_of_three_voters(opened: &Opened) {
    let members = opened.shared.membership();
    let voters: Vec<u64> = members.membership().voter_ids().collect();
    assert_eq!(voters, [1, 2, 3]);
    let member = members.membership().get_node(&MEMBER).expect("it is a member");
    assert_eq!(member.incarnation, opened.incarnation);
}

fn describe_incarnations(opened: &Opened) -> String {
    let mut text = String::new();
    let members = opened.shared.membership();
    writeln!(text, "incarnation {:032x}", opened.incarnation).expect("a string grows");
    for (id, member) in members.membership().nodes() {
        writeln!(text, "member {id} {:032x}", member.incarnation).expect("a string grows");
    }
    text
}

/// Describes the state at the snapshot and at the end of the log.
async fn describe(opened: &mut Opened) -> String {
    let mut text = String::new();
    let members = opened.shared.membership();
    let voters: Vec<u64> = members.membership().voter_ids().collect();
    writeln!(text, "voters {voters:?}").expect("a string grows");
    describe_table(opened, &mut text);
    let (first, last) = apply_log(opened).await;
    writeln!(text, "log {first} to {last}").expect("a string grows");
    describe_table(opened, &mut text);
    text
}

async fn entries_after_snapshot(opened: &mut Opened) -> Vec<Entry> {
    let first = opened.shared.applied().expect("a snapshot of something").index + 1;
    let last = opened.log.last_index().expect("a log");
    let mut reader = opened.log.get_log_reader().await;
    reader.try_get_log_entries(first..=last).await.expect("they are all there")
}

/// Applies the entries after the snapshot, and returns the first and the last index.
async fn apply_log(opened: &mut Opened) -> (u64, u64) {
    let entries = entries_after_snapshot(opened).await;
    let first = entries.first().expect("the log goes on after the snapshot").log_id.index;
    let last = entries.last().expect("it has a first entry").log_id.index;
    apply(&mut opened.machine, entries).await;
    (first, last)
}

fn describe_table(opened: &Opened, text: &mut String) {
    let table = opened.shared.table.read();
    let sound = table.sound();
    assert!(sound.is_empty(), "{sound:?}");
    let index = opened.shared.applied().expect("something is applied").index;
    writeln!(text, "at {index}").expect("a string grows");
    writeln!(text, "revision {}, token {}", table.revision(), table.last_token().0)
        .expect("a string grows");
    for grant in table.grants() {
        write!(text, "held {} {}", grant.resource.as_str(), grant.token.0).expect("a string grows");
        if let Some(permit) = &grant.permit {
            write!(text, ", slot {} of {}", permit.slot, permit.permits).expect("a string grows");
        }
        text.push('\n');
    }
    for ticket in table.tickets() {
        if let Some(permits) = ticket.permits {
            writeln!(text, "waits for {}, permits {permits}", ticket.resource.as_str())
                .expect("a string grows");
        }
    }
    if table.catalog().get(AUTH_REQUIRED_KEY).is_some() {
        text.push_str("closed\n");
    }
    drop(table);
    let page = opened.history.page(&Filter::EndedUntil(u64::MAX), None, 1_000).expect("readable");
    let mut ended: Vec<u64> = page.records.iter().map(|record| record.grant.token.0).collect();
    ended.sort_unstable();
    writeln!(text, "ended {ended:?}").expect("a string grows");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn golden_directories_of_members_are_read() {
    let mut read = 0;
    for dir in fs::read_dir(golden()).expect("they are part of the repository") {
        let dir = dir.expect("readable").path();
        if dir.file_name().is_some_and(|name| name.to_string_lossy().contains("-member")) {
            let expected = fs::read_to_string(dir.join(EXPECTED)).expect("it is kept");
            let copy = copy_of(&dir);
            let mut opened = open_member(copy.path());
            let mut found = String::new();
            // A binary does not show incarnations, so what it has recorded lacks them.
            if expected.starts_with("incarnation ") {
                found.push_str(&describe_incarnations(&opened));
            }
            found.push_str(&describe(&mut opened).await);
            assert_eq!(found, expected, "{}", dir.display());
            assert_is_one_of_three_voters(&opened);
            read += 1;
        }
    }
    assert!(read > 0, "nothing is kept in {}", golden().display());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_log_of_the_sixth_version_an_absent_waiter_keeps_a_free_permit_from_the_next() {
    let copy = copy_of(&golden().join("2-member-6ee8f9b"));
    let mut opened = open_member(copy.path());
    apply_log(&mut opened).await;

    let table = opened.shared.table.read();
    assert_eq!(table.command_version(), Command::SIXTH);
    let holders = table.grants().filter(|grant| grant.resource.as_str() == "stuck");
    assert_eq!(holders.count(), 1);
    let queue = table.tickets().filter(|ticket| ticket.resource.as_str() == "stuck");
    let waiters: Vec<_> = queue.map(|ticket| (ticket.attached, ticket.permits)).collect();
    assert_eq!(waiters, [(false, Some(2)), (true, Some(2))]);
}

/// The snapshot has the waiter, with a verdict that does not hold after a wait. The log has the
/// release of its lock, and then the approval.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_log_of_the_seventh_version_a_waiter_is_called_before_it_gets_the_lock() {
    let copy = copy_of(&golden().join("2-member-1c475ff"));
    let mut opened = open_member(copy.path());
    let mut states = vec![describe_turn(&opened)];
    for entry in entries_after_snapshot(&mut opened).await {
        apply(&mut opened.machine, vec![entry]).await;
        states.push(describe_turn(&opened));
    }

    states.dedup();
    assert_eq!(states, ["first holds, second waits", "second is called", "second holds"]);
    assert_eq!(opened.shared.table.read().command_version(), Command::SEVENTH);
}

/// Describes the holders and the waiters of the lock `turns/1`.
fn describe_turn(opened: &Opened) -> String {
    let table = opened.shared.table.read();
    let mut parts = Vec::new();
    for grant in table.grants().filter(|grant| grant.resource.as_str() == "turns/1") {
        parts.push(format!("{} holds", grant.owner.client.as_str()));
    }
    for ticket in table.tickets().filter(|ticket| ticket.resource.as_str() == "turns/1") {
        let state = if ticket.called { "is called" } else { "waits" };
        parts.push(format!("{} {state}", ticket.owner.client.as_str()));
    }
    parts.join(", ")
}
