//! The disk fills at each write of a snapshot and its history.

use super::file::{Backend, QueuedFile};
use crate::storage::fatal::Fatal;
use crate::storage::history::Filter;
use crate::storage::open::Opened;
use crate::storage::testing::{all_records, append, apply, entries, open_dir, restart};
use crate::storage::{history, state};
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use redb::StorageBackend;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

fn fill_after(opened: &Opened, name: &str, writes: Option<usize>) {
    let files = opened.backlog.files().expect("it is open");
    let file = files.iter().find(|file| file.name == name).expect("one of the two");
    *file.fault.lock() = writes.map(|writes| (writes, ErrorKind::StorageFull));
}

fn records(opened: &Opened) -> usize {
    all_records(&opened.history, &Filter::EndedUntil(u64::MAX)).len()
}

/// Starts a snapshot of 20 entries. Returns its task if the disk filled meanwhile.
async fn stalled_snapshot(opened: &mut Opened) -> Option<JoinHandle<io::Result<()>>> {
    append(&mut opened.log, entries(1..21)).await.expect("synced");
    apply(&mut opened.machine, entries(1..21)).await;
    let mut builder = opened.machine.try_create_snapshot_builder(true).await.expect("a builder");
    let task = tokio::spawn(async move { builder.build_snapshot().await.map(drop) });
    while !opened.backlog.is_behind() && !task.is_finished() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    opened.backlog.is_behind().then_some(task)
}

#[tokio::test]
async fn a_stop_on_a_disk_that_filled_at_any_write_loses_nothing() {
    for name in [history::FILE, state::FILE] {
        for writes in 0.. {
            let dir = tempfile::tempdir().expect("a directory");
            let mut opened = open_dir(dir.path());
            fill_after(&opened, name, Some(writes));
            let Some(snapshot) = stalled_snapshot(&mut opened).await else {
                assert!(writes > 1 && opened.machine.snapshot_index() == Some(20));
                break;
            };
            assert_eq!(records(&opened), 10);
            opened.close().expect("a full disk is no fault");
            snapshot.await.expect("no panic").expect_err("Raft would purge the log");
            drop(opened);

            let mut opened = open_dir(dir.path());
            if opened.machine.snapshot_index().is_none() {
                apply(&mut opened.machine, entries(1..21)).await;
            }
            assert_eq!(records(&opened), 10, "{name} after {writes} writes");
        }
    }
}

#[tokio::test]
async fn a_snapshot_and_its_history_go_on_when_space_returns_write_by_write() {
    for name in [history::FILE, state::FILE] {
        let dir = tempfile::tempdir().expect("a directory");
        let mut opened = open_dir(dir.path());
        fill_after(&opened, name, Some(0));
        let snapshot = stalled_snapshot(&mut opened).await.expect("nothing fits");
        append(&mut opened.log, entries(21..201)).await.expect("synced");
        apply(&mut opened.machine, entries(21..201)).await;
        opened.history.flush(200).expect("a full disk is no fault");
        assert_eq!(opened.machine.snapshot_index(), None);
        while !opened.backlog.catch_up().expect("nothing failed") {
            assert_eq!(records(&opened), 100);
            fill_after(&opened, name, Some(1));
        }
        fill_after(&opened, name, None);
        snapshot.await.expect("no panic").expect("it is written");
        let opened = restart(opened, dir.path());
        assert_eq!((opened.machine.snapshot_index(), records(&opened)), (Some(20), 100));
    }
}

#[test]
fn queued_writes_are_readable_and_none_passes_a_failed_sync() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("file"), "...").expect("a file");
    let file = Arc::new(QueuedFile::open(dir.path(), "file").expect("it exists"));
    let backend = Backend(Arc::clone(&file), Fatal::new());
    *file.fault.lock() = Some((0, ErrorKind::StorageFull));
    backend.write(0, b"a").and_then(|()| backend.sync_data()).expect("they are queued");
    *file.fault.lock() = Some((1, ErrorKind::QuotaExceeded));
    backend.write(2, b"c").expect("it is queued");
    let mut read = [0; 3];
    backend.read(0, &mut read).expect("readable");
    assert_eq!(&read, b"a.c");

    file.catch_up().expect_err("the sync fails");
    *file.fault.lock() = None;
    assert!(!file.catch_up().expect("it tries nothing"));
    backend.sync_data().expect_err("redb learns of it");
    assert_eq!(std::fs::read(dir.path().join("file")).expect("readable"), b"a..");
}
