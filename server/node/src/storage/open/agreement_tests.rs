//! Files that are whole and do not fit together, and the end of the log.

use super::tests::{contents, refused};
use crate::codec::samples::log_id;
use crate::log_end::PossibleLoss;
use crate::storage::testing::{append, apply, entries, open_dir};
use crate::storage::{history, log, state, watermark};
use crate::types::{Entry, LeaderId, Member, Membership, Payload, Vote};
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};
use std::collections::BTreeMap;
use std::fs;
use tempfile::TempDir;

type Files = BTreeMap<String, Vec<u8>>;

fn vote(term: u64) -> Vote {
    Vote { leader_id: LeaderId { term, voted_for: 1 }, committed: true }
}

/// The files of node 1 as a kill would leave them: after entry 10 and 49, after a snapshot with a
/// purge up to 40, and after a vote and entry 50.
async fn lifetime(voters: u64) -> [Files; 4] {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut opened = open_dir(dir.path());
    let member = Member { incarnation: opened.incarnation, ..Member::default() };
    let nodes: BTreeMap<_, _> = (1..=voters).map(|id| (id, member.clone())).collect();
    let members = Membership::new(vec![(1..=voters).collect()], nodes).expect("all are listed");
    let mut all = vec![Entry { log_id: log_id(1, 0), payload: Payload::Membership(members) }];
    all.extend(entries(1..51));
    opened.log.save_vote(&vote(1)).await.expect("synced");
    append(&mut opened.log, all[..11].to_vec()).await.expect("synced");
    let young = contents(dir.path());
    append(&mut opened.log, all[11..50].to_vec()).await.expect("synced");
    let grown = contents(dir.path());
    apply(&mut opened.machine, all[..50].to_vec()).await;
    drop(opened.machine.get_snapshot_builder().await.build_snapshot().await.expect("written"));
    opened.log.purge(log_id(1, 40)).await.expect("queued");
    // The second vote is written after the checkpoint of the purge.
    for term in [1, 1] {
        opened.log.save_vote(&vote(term)).await.expect("synced");
    }
    let purged = contents(dir.path());
    opened.log.save_vote(&vote(2)).await.expect("synced");
    append(&mut opened.log, all[50..].to_vec()).await.expect("synced");
    [young, grown, purged, contents(dir.path())]
}

/// `files`, but `names` from `others`.
fn mixed(files: &Files, names: &[&str], others: &Files) -> TempDir {
    let dir = tempfile::tempdir().expect("a temporary directory");
    for (name, own) in files {
        let bytes = if names.contains(&name.as_str()) { &others[name] } else { own };
        fs::write(dir.path().join(name), bytes).expect("writable");
    }
    dir
}

/// With a flipped bit in the last entry.
fn damaged(files: &Files) -> Files {
    let mut files = files.clone();
    let log = files.get_mut(log::FILE).expect("there is a log");
    let at = log.windows(7).position(|bytes| bytes == b"busy/50").expect("it is in the log");
    log[at] ^= 1;
    files
}

fn possible_loss(dir: &TempDir) -> Option<PossibleLoss> {
    open_dir(dir.path()).watermark.end().possible_loss
}

#[tokio::test]
async fn a_file_of_another_node_is_named() {
    let ([.., own], [.., other]) = (lifetime(3).await, lifetime(3).await);
    for name in [log::FILE, watermark::FILE, state::FILE, history::FILE] {
        let text = refused(mixed(&own, &[name], &other).path());
        assert!(text.contains(&format!("{name}: the file cannot be used")), "{text}");
        assert!(text.contains("The reason: this file belongs to"), "{text}");
    }
}

#[tokio::test]
async fn a_sole_voter_refuses_a_log_that_any_other_file_is_ahead_of() {
    let [young, _, purged, last] = lifetime(1).await;
    for (dir, proof) in [
        (mixed(&last, &[log::FILE], &purged), "ends at entry 49, but entry 50 was acknowledged"),
        (mixed(&damaged(&last), &[], &last), "ends at entry 49, but entry 50 was acknowledged"),
        (
            mixed(&last, &[log::FILE, watermark::FILE], &young),
            "10, but the lock history reaches entry 49",
        ),
    ] {
        let text = refused(dir.path());
        assert!(text.contains("log.wal") && text.contains(proof), "{text}");
    }
}

#[tokio::test]
async fn a_snapshot_that_the_log_does_not_continue_is_refused() {
    let [young, .., last] = lifetime(3).await;
    let text = refused(mixed(&last, &[state::FILE], &young).path());
    assert!(text.contains("state.redb") && text.contains("begins only after entry 40"), "{text}");
}

#[tokio::test]
async fn a_member_whose_log_went_back_keeps_its_vote_and_knows_what_it_lacks() {
    let [young, _, purged, last] = lifetime(3).await;
    for older in [young, purged, damaged(&last)] {
        let dir = mixed(&last, &[log::FILE], &older);
        // The second start finds a log without a trace of the loss.
        for _ in 0..2 {
            let mut opened = open_dir(dir.path());
            let PossibleLoss { upto, cost, .. } =
                opened.watermark.end().possible_loss.expect("it is in doubt");
            assert_eq!((upto, cost.ttl_ms), (Some(log_id(1, 50)), 30_000));
            assert!(cost.floor > 50, "{cost:?}");
            let kept = opened.log.get_log_reader().await.read_vote().await.expect("in memory");
            assert_eq!(kept, Some(vote(2)));
        }
    }
}

#[tokio::test]
async fn after_a_power_cut_only_a_log_without_its_end_mark_may_have_lost_entries() {
    for voters in [1, 3] {
        let [_, grown, purged, last] = lifetime(voters).await;
        // The watermark was last synced before the last commit.
        for stale in [grown, purged] {
            assert_eq!(possible_loss(&mixed(&last, &[watermark::FILE], &stale)), None);
            let torn = possible_loss(&mixed(&damaged(&last), &[watermark::FILE], &stale));
            assert_eq!(torn.map(|possible_loss| possible_loss.upto), Some(None));
        }
    }
}

#[tokio::test]
async fn a_missing_watermark_is_made_again_from_the_log_which_may_be_an_older_one() {
    let [.., last] = lifetime(1).await;
    let dir = mixed(&last, &[], &last);
    fs::remove_file(dir.path().join(watermark::FILE)).expect("it is there");
    assert_eq!(
        possible_loss(&dir).map(|possible_loss| (possible_loss.upto, possible_loss.has_vote)),
        Some((None, false))
    );
    let marks = watermark::read(dir.path()).expect("it is written");
    assert_eq!((marks.end.last, marks.recent_ttl_ms()), (Some(log_id(1, 50)), 30_000));
    assert!(marks.token >= 50, "{marks:?}");
}

#[tokio::test]
async fn a_committed_entry_is_never_truncated() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut opened = open_dir(dir.path());
    append(&mut opened.log, entries(1..10)).await.expect("synced");
    opened.log.save_committed(Some(log_id(1, 7))).await.expect("queued");
    opened.log.truncate_after(Some(log_id(1, 7))).await.expect("queued");
    opened.log.truncate_after(Some(log_id(1, 6))).await.expect_err("entry 7 is committed");
    assert_eq!(opened.log.last_index(), Some(7));
}
