//! Migrates the golden directories of format 1.

use super::tests::{contents, refused};
use super::{Opened, Setup, open, probe};
use crate::backup::{FloorChoice, recover};
use crate::codec;
use crate::storage::fatal::AnyError;
use crate::storage::log::Image;
use crate::storage::testing::{append, entry, log_state, setup};
use crate::types::Entry;
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _};
use redb::{ReadableDatabase as _, ReadableTable as _, TableDefinition};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use tempfile::TempDir;

/// Directories, and the ids of their nodes.
const GOLDEN: [(&str, u64); 2] = [("1-single", 1), ("1-member", 2)];

/// The two tables of format 1.
#[derive(Debug, Default, PartialEq)]
struct Tables {
    meta: BTreeMap<String, Vec<u8>>,
    entries: Vec<Entry>,
}

fn copy_of(name: &str) -> TempDir {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data").join(name);
    let dir = TempDir::new().expect("a directory");
    for file in ["format", "log.redb", "state.redb", "history.redb"] {
        fs::copy(golden.join(file), dir.path().join(file)).expect("it is there");
    }
    fs::write(dir.path().join("lock"), "").expect("writable");
    fs::write(dir.path().join("reserve"), [0; 100]).expect("writable");
    dir
}

fn open_as(dir: &Path, node: u64) -> Opened {
    open(Setup { node, ..setup(dir) }).expect("it opens")
}

fn read_old(dir: &Path) -> Tables {
    let read = probe::probe(&dir.join("log.redb"), |db| -> Result<_, AnyError> {
        let (txn, mut tables) = (db.begin_read()?, Tables::default());
        for row in txn.open_table(TableDefinition::<&str, &[u8]>::new("meta"))?.iter()? {
            let (key, value) = row?;
            tables.meta.insert(key.value().to_owned(), value.value().to_vec());
        }
        for row in txn.open_table(TableDefinition::<u64, &[u8]>::new("log"))?.iter()? {
            tables.entries.push(codec::decode_entry(row?.1.value())?);
        }
        Ok(tables)
    });
    read.expect("readable")
}

async fn read_new(dir: &Path, node: u64) -> Tables {
    let mut opened = open_as(dir, node);
    let log = &mut opened.log;
    let mut reader = log.get_log_reader().await;
    let meta = [
        ("incarnation", Some(opened.incarnation.to_be_bytes().to_vec())),
        ("node", Some(node.to_be_bytes().to_vec())),
        ("member", log.was_member().then(Vec::new)),
        ("vote", reader.read_vote().await.expect("readable").as_ref().map(codec::encode_vote)),
        ("committed", log.read_committed().await.expect("readable").map(codec::encode_log_id)),
        ("purged", log_state(log).await.last_purged_log_id.map(codec::encode_log_id)),
    ];
    Tables {
        meta: meta.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect(),
        entries: reader.try_get_log_entries(..).await.expect("readable"),
    }
}

#[tokio::test]
async fn a_migration_that_is_cut_at_any_step_keeps_every_entry() {
    for (name, node) in GOLDEN {
        let done = copy_of(name);
        let old = read_old(done.path());
        assert!(!old.entries.is_empty());
        drop(open_as(done.path(), node));
        let done = contents(done.path());
        let (wal, format) = (&done["log.wal"][..], &b"leasehold data format 2\n"[..]);
        let stale = Image::new(7).and_then(Image::finish).expect("in memory").0.lock().clone();
        let cuts: [&[(&str, &[u8])]; 8] = [
            &[],
            &[("log.wal.new", &wal[..20_000])],
            &[("log.wal.new", wal)],
            &[("log.wal", wal)],
            // The old release has run since the cut.
            &[("log.wal", &stale)],
            &[("log.wal", wal), ("format.new", &format[..9])],
            &[("log.wal", wal), ("format.new", format)],
            &[("log.wal", wal), ("format", format)],
        ];
        for (step, files) in cuts.into_iter().enumerate() {
            let dir = copy_of(name);
            for (file, bytes) in files {
                fs::write(dir.path().join(file), bytes).expect("writable");
            }
            for _ in 0..2 {
                assert_eq!(read_new(dir.path(), node).await, old, "{name}, step {step}");
            }
            let left = contents(dir.path());
            let files = ["format", "history.redb", "lock", "log.wal", "state.redb", "watermark"];
            assert!(left.keys().eq(files));
            assert_eq!(left["format"], format);
        }
    }
}

#[tokio::test]
async fn an_old_log_that_a_power_cut_brings_back_does_not_count() {
    let dir = copy_of("1-single");
    let (before, mut expected) = (contents(dir.path()), read_old(dir.path()));
    let mut opened = open_as(dir.path(), 1);
    let new = entry(99, opened.log.last_index().expect("a log") + 1, Vec::new());
    append(&mut opened.log, vec![new.clone()]).await.expect("synced");
    expected.entries.push(new);
    drop(opened);
    fs::write(dir.path().join("log.redb"), &before["log.redb"]).expect("writable");
    assert_eq!(read_new(dir.path(), 1).await, expected);
}

#[tokio::test]
async fn a_migration_that_cannot_write_leaves_format_1() {
    for blocked in ["log.wal.new", "format.new"] {
        let dir = copy_of("1-single");
        let (mut before, old) = (contents(dir.path()), read_old(dir.path()));
        fs::create_dir(dir.path().join(blocked)).expect("writable");
        let error = open(setup(dir.path())).err().expect("it cannot write");
        assert!(error.to_string().contains("could not migrate"), "{error}");
        fs::remove_dir(dir.path().join(blocked)).expect("it is there");
        before.remove("reserve");
        let after = contents(dir.path());
        assert!(before.iter().all(|(file, bytes)| after[file] == *bytes));
        assert_eq!(read_new(dir.path(), 1).await, old);
    }
}

#[test]
fn a_refused_directory_is_not_migrated() {
    assert!(refused(copy_of("1-member").path()).contains("files of node 2"));
    for file in ["log.redb", "state.redb", "history.redb"] {
        let dir = copy_of("1-single");
        fs::write(dir.path().join(file), &contents(dir.path())[file][..9_000]).expect("writable");
        assert!(refused(dir.path()).contains(file));
        fs::remove_file(dir.path().join(file)).expect("it is there");
        assert!(refused(dir.path()).contains(file));
    }
}

#[test]
fn a_recovery_reads_both_formats_alike_and_keeps_the_old_files() {
    for (name, node) in GOLDEN {
        let (old, migrated) = (copy_of(name), copy_of(name));
        drop(open_as(migrated.path(), node));
        let [first, second] = [old, migrated].map(|dir| {
            let (mut before, floor) = (contents(dir.path()), FloorChoice::At(1 << 40));
            let settings = crate::backup::tests::recovery(dir.path(), floor);
            let done = recover(&settings).expect("it is stopped");
            before.retain(|file, _| file != "lock" && file != "reserve");
            assert!(contents(&done.files_before.expect("there were files")) == before);
            assert_eq!(open_as(dir.path(), node).shared.table.read().revision(), done.revision);
            assert_ne!(done.grants_ended, 0);
            (done.last_token, done.revision_before, done.grants_ended)
        });
        assert_eq!(first, second);
    }
}
