//! Opens the member directories in `tests/golden`: snapshot, log, history and membership.
//!
//! Such a member cannot start without its peers. So the test opens its storage and applies its log.

use super::compaction::purge;
use super::{Cluster, caught_up, token, work};
use crate::storage::history::Filter;
use crate::storage::open::{Opened, Setup, open};
use crate::storage::testing::{apply, setup};
use leasehold_core::Limits;
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _};
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// If set, the current format's directory is rewritten first.
const REWRITE: &str = "LEASEHOLD_REWRITE_GOLDEN";
/// The directory that this build writes, named by format and content.
const WRITTEN: &str = "2-member-71dbd0b";
/// The expected output of `describe`.
const EXPECTED: &str = "expected.txt";
const FILES: [&str; 5] = ["format", "log.wal", "watermark", "state.redb", "history.redb"];
/// The member whose directory it is.
const MEMBER: u64 = 2;

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden")
}

async fn rewrite() {
    const CENTURIES_MS: u64 = 10_000_000_000_000;
    let limits =
        Limits { history_ms: CENTURIES_MS, remember_ms: CENTURIES_MS, ..Limits::default() };
    let mut cluster = Cluster::adjusted(3, 262_144, |config| {
        config.limits = limits.clone();
        // No automatic snapshot.
        config.snapshot_log_bytes = u64::MAX;
        config.reserve_bytes = 0;
    })
    .await;
    let leader = &cluster.nodes[&cluster.leader().await];
    let member = &cluster.nodes[&MEMBER];
    work(leader, 60).await;
    token(leader, "held/before").await;
    caught_up(member, leader).await;
    purge(member).await;
    work(leader, 20).await;
    token(leader, "held/after").await;
    caught_up(member, leader).await;
    for node in std::mem::take(&mut cluster.nodes).into_values() {
        node.shutdown().await;
    }
    let from = cluster.dirs[MEMBER as usize - 1].path().join("data");
    let to = golden().join(WRITTEN);
    fs::create_dir_all(&to).expect("the repository is writable");
    for name in FILES {
        fs::copy(from.join(name), to.join(name)).expect("it is there");
    }
    let copy = copy_of(&to);
    let text = describe(&mut open_member(copy.path())).await;
    fs::write(to.join(EXPECTED), text).expect("the repository is writable");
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

/// Describes the state at the snapshot and at the end of the log.
async fn describe(opened: &mut Opened) -> String {
    let mut text = String::new();
    let members = opened.shared.membership();
    writeln!(text, "incarnation {:032x}", opened.incarnation).expect("a string grows");
    for (id, member) in members.membership().nodes() {
        writeln!(text, "member {id} {:032x}", member.incarnation).expect("a string grows");
    }
    let voters: Vec<u64> = members.membership().voter_ids().collect();
    writeln!(text, "voters {voters:?}").expect("a string grows");
    describe_table(opened, &mut text);
    let first = opened.shared.applied().expect("a snapshot of something").index + 1;
    let last = opened.log.last_index().expect("a log");
    let mut reader = opened.log.get_log_reader().await;
    let entries = reader.try_get_log_entries(first..=last).await.expect("they are all there");
    writeln!(text, "log {first} to {last}").expect("a string grows");
    apply(&mut opened.machine, entries).await;
    describe_table(opened, &mut text);
    text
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
        writeln!(text, "held {} {}", grant.resource.as_str(), grant.token.0)
            .expect("a string grows");
    }
    drop(table);
    let page = opened.history.page(&Filter::EndedUntil(u64::MAX), None, 1_000).expect("readable");
    let mut ended: Vec<u64> = page.records.iter().map(|record| record.grant.token.0).collect();
    ended.sort_unstable();
    writeln!(text, "ended {ended:?}").expect("a string grows");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn golden_directories_of_members_are_read() {
    if std::env::var_os(REWRITE).is_some() {
        rewrite().await;
    }
    let mut read = 0;
    for dir in fs::read_dir(golden()).expect("they are part of the repository") {
        let dir = dir.expect("readable").path();
        if dir.file_name().is_some_and(|name| name.to_string_lossy().contains("-member")) {
            let expected = fs::read_to_string(dir.join(EXPECTED)).expect("it is kept");
            let copy = copy_of(&dir);
            assert_eq!(
                describe(&mut open_member(copy.path())).await,
                expected,
                "{}",
                dir.display()
            );
            read += 1;
        }
    }
    assert!(read > 0, "nothing is kept in {}", golden().display());
}
