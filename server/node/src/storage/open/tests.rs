//! What opens, what is refused, and that a refusal changes nothing.

use super::directory::{CREATING, Create, ensure_files};
use super::{OpenError, Setup, open};
use crate::codec::samples::log_id;
use crate::storage::testing::{
    append, apply, busy_entry, entries, entry, log_state, open_dir, restart, setup,
};
use crate::storage::{history, log, state};
use leasehold_core::Command;
use openraft::storage::{RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use tempfile::TempDir;

/// The command version of a newer release.
const NEXT_VERSION: u16 = Command::NEWEST + 1;

const FILES: [&str; 3] = [log::FILE, state::FILE, history::FILE];

/// A directory with something in each file.
async fn used() -> TempDir {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut opened = open_dir(dir.path());
    append(&mut opened.log, entries(1..200)).await.expect("synced");
    apply(&mut opened.machine, entries(1..200)).await;
    let mut builder = opened.machine.get_snapshot_builder().await;
    drop(builder.build_snapshot().await.expect("written"));
    opened.close().expect("nothing failed");
    dir
}

pub(super) fn contents(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let files = fs::read_dir(dir).expect("readable").map(|file| file.expect("readable").path());
    let named = files.map(|path| {
        let name = path.file_name().expect("a file").to_string_lossy().into_owned();
        (name, fs::read(&path).expect("readable"))
    });
    named.collect()
}

/// Asserts that opening fails and changes no byte. Returns the error chain.
pub(super) fn refused(dir: &Path) -> String {
    let before = contents(dir);
    let error = open(setup(dir)).err().expect("it is refused");
    assert!(contents(dir) == before, "a refusal changed a file");
    leasehold_util::error_chain(&error)
}

#[tokio::test]
async fn a_second_process_is_turned_away() {
    let dir = used().await;
    let first = open_dir(dir.path());
    let error = open(setup(dir.path())).err().expect("it is in use");
    assert!(matches!(error, OpenError::InUse { .. }), "{error}");
    drop(first);
    open_dir(dir.path());
}

#[tokio::test]
async fn a_newer_format_is_refused() {
    let dir = used().await;
    fs::write(dir.path().join("format"), "leasehold data format 3\n").expect("writable");
    let text = refused(dir.path());
    assert!(text.contains("has format 3; this binary reads format 2"), "{text}");
    fs::write(dir.path().join("format"), "something else").expect("writable");
    refused(dir.path());
}

#[tokio::test]
async fn what_a_newer_release_wrote_is_refused_by_the_log_and_by_the_snapshot() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let newer =
        || open(Setup { commands: NEXT_VERSION, ..setup(dir.path()) }).expect("it knows them");
    let raise = || entry(1, 2, vec![Command::RaiseCommandVersion { to: NEXT_VERSION }]);
    let mut opened = newer();
    append(&mut opened.log, vec![busy_entry(1, 1), raise()]).await.expect("synced");
    opened.close().expect("nothing failed");
    drop(opened);
    let text = refused(dir.path());
    let says = &format!(
        "contains commands of version {NEXT_VERSION}, but this binary supports command versions \
         only up to {}",
        Command::NEWEST
    );
    assert!(text.contains("log.wal") && text.contains(says), "{text}");

    let mut opened = newer();
    apply(&mut opened.machine, vec![busy_entry(1, 1), raise()]).await;
    let mut builder = opened.machine.get_snapshot_builder().await;
    drop(builder.build_snapshot().await.expect("written"));
    opened.log.purge(log_id(1, 2)).await.expect("it is there");
    opened.close().expect("nothing failed");
    drop((opened, builder));
    let text = refused(dir.path());
    assert!(text.contains("state.redb") && text.contains(says), "{text}");
    assert_eq!(newer().shared.table.read().command_version(), NEXT_VERSION);
}

#[tokio::test]
async fn a_truncated_entry_of_a_newer_release_is_no_reason_to_refuse() {
    let dir = used().await;
    let mut opened = open_dir(dir.path());
    let raise = entry(1, 200, vec![Command::RaiseCommandVersion { to: NEXT_VERSION }]);
    append(&mut opened.log, vec![raise]).await.expect("synced");
    opened.log.truncate_after(Some(log_id(1, 199))).await.expect("queued");
    assert_eq!(restart(opened, dir.path()).log.last_index(), Some(199));
}

#[tokio::test]
async fn a_missing_file_is_named_and_not_replaced() {
    for file in FILES {
        let dir = used().await;
        fs::remove_file(dir.path().join(file)).expect("it is there");
        let text = refused(dir.path());
        assert!(text.contains(file) && text.contains("is missing"), "{text}");
    }
    let dir = used().await;
    fs::remove_file(dir.path().join("format")).expect("it is there");
    assert!(refused(dir.path()).contains("no format file"));
}

#[tokio::test]
async fn a_damaged_file_is_named_and_not_changed() {
    for file in FILES {
        let damages: [fn(&mut Vec<u8>); 4] = [
            // The log has a second header.
            |bytes| [0, 8192].into_iter().for_each(|at| bytes[at] ^= 1),
            |bytes| bytes.truncate(bytes.len() / 3),
            |bytes| bytes.truncate(5),
            |bytes| bytes[4096..].fill(0xa5),
        ];
        for damage in damages {
            let dir = used().await;
            let path = dir.path().join(file);
            let mut bytes = fs::read(&path).expect("readable");
            damage(&mut bytes);
            fs::write(&path, bytes).expect("writable");
            let text = refused(dir.path());
            assert!(text.contains(file) && text.contains("Nothing was changed"), "{text}");
        }
    }
}

#[tokio::test]
async fn a_flipped_bit_anywhere_is_refused_or_harmless() {
    let dir = used().await;
    let digest = |dir: &Path| open_dir(dir).shared.table.read().freeze().digest();
    let whole = digest(dir.path());
    for file in FILES {
        let path = dir.path().join(file);
        let bytes = fs::read(&path).expect("readable");
        for at in (0..bytes.len()).step_by(bytes.len() / 40) {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x20;
            fs::write(&path, &damaged).expect("writable");
            let before = contents(dir.path());
            match open(setup(dir.path())) {
                Ok(mut opened) => {
                    let last = log_state(&mut opened.log).await.last_log_id;
                    assert_eq!(last, Some(log_id(1, 199)), "{file} at {at}");
                    assert_eq!(opened.shared.table.read().freeze().digest(), whole);
                }
                Err(error) => {
                    assert!(error.to_string().contains(file), "{error}");
                    assert!(contents(dir.path()) == before, "a refusal changed a file");
                }
            }
            fs::write(&path, &bytes).expect("writable");
        }
    }
}

#[tokio::test]
async fn a_file_that_only_needs_its_repair_after_a_crash_opens() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let crashed = tempfile::tempdir().expect("a temporary directory");
    let mut opened = open_dir(dir.path());
    append(&mut opened.log, entries(1..200)).await.expect("synced");
    // Copy the files while they are open, as a crash would leave them.
    for file in FILES.iter().chain(&["format"]) {
        fs::copy(dir.path().join(file), crashed.path().join(file)).expect("copied");
    }
    let mut opened = open_dir(crashed.path());
    assert_eq!(log_state(&mut opened.log).await.last_log_id, Some(log_id(1, 199)));
}

#[tokio::test]
async fn a_crash_while_the_directory_is_made_leaves_one_that_opens() {
    for made in 0..=FILES.len() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let files = [
            (state::FILE, state::slots::create as Create),
            (history::FILE, history::tables::create),
        ];
        ensure_files(dir.path(), files).expect("it is made");
        // In reverse order of creation.
        for file in [log::FILE, history::FILE, state::FILE, "format"].iter().take(made) {
            fs::remove_file(dir.path().join(file)).expect("it is there");
        }
        fs::write(dir.path().join("log.wal.new"), b"half a file").expect("writable");
        fs::write(dir.path().join(CREATING), b"").expect("writable");
        if made == FILES.len() {
            fs::remove_file(dir.path().join("format")).expect("it is there");
        }
        open_dir(dir.path());
        assert!(!dir.path().join(CREATING).exists());
    }
}

#[tokio::test]
async fn a_log_that_is_lost_before_the_other_files_have_content_is_not_replaced() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut opened = open_dir(dir.path());
    append(&mut opened.log, entries(1..20)).await.expect("synced");
    let killed = tempfile::tempdir().expect("a temporary directory");
    for file in ["lock", "format", state::FILE, history::FILE] {
        fs::copy(dir.path().join(file), killed.path().join(file)).expect("copied");
    }
    let text = refused(killed.path());
    assert!(text.contains("log.wal: the file is missing"), "{text}");
}
