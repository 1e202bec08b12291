//! Crashes at every write and sync, and a disk that fails.

use super::{Found, LogSetup, LogStore};
use crate::codec::samples;
use crate::storage::fatal::Fatal;
use crate::storage::testing::{Dice, Drive, Fate, Syncs, append, busy_entry, rounds};
use crate::types::{LeaderId, LogId, TypeConfig, Vote};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use std::collections::BTreeMap;
use std::sync::Arc;

/// What the file must hold after some number of operations.
#[derive(Debug, Clone, Default, PartialEq)]
struct Model {
    vote: Option<Vote>,
    purged: Option<LogId>,
    entries: BTreeMap<u64, u64>,
}

impl Model {
    fn last(&self) -> Option<LogId> {
        let last = self.entries.last_key_value();
        last.map(|(index, term)| samples::log_id(*term, *index)).or(self.purged)
    }

    fn next(&self) -> u64 {
        self.last().map_or(1, |id| id.index + 1)
    }

    fn id(&self, index: u64) -> Option<LogId> {
        self.entries.get(&index).map(|term| samples::log_id(*term, index)).or(self.purged)
    }
}

fn start(disk: &Arc<Drive>) -> (LogStore, Fatal) {
    let found = Found::read(disk.clone()).expect("readable");
    let fatal = Fatal::new();
    let setup = LogSetup {
        observer: Arc::new(Syncs::default()),
        fatal: fatal.clone(),
        tail_bytes: 4_000,
        watermark: None,
    };
    (LogStore::start(found, 1, setup).expect("a thread"), fatal)
}

/// Runs random operations and returns the model after each. Marks the disk with the number of
/// acknowledged operations.
async fn work(log: &mut LogStore, disk: &Drive, dice: &mut Dice, first: Model) -> Vec<Model> {
    let voted = first.vote.map_or(0, |vote| vote.leader_id.term);
    let mut term = 1 + first.last().map_or(0, |id| id.leader_id.term).max(voted);
    let mut committed = log.read_committed().await.expect("in memory").map_or(0, |id| id.index);
    let (mut models, mut waiting) = (vec![first], Vec::new());
    for round in 0..250 {
        if round == 240 {
            log.grow(0).expect("there is space");
        }
        let mut model = models.last().expect("there is a first").clone();
        match dice.below(20) {
            0 => {
                term += 1;
                let vote = Vote { leader_id: LeaderId { term, voted_for: 1 }, committed: false };
                log.save_vote(&vote).await.expect("saved");
                model.vote = Some(vote);
                disk.mark(models.len());
            }
            1 if model.entries.len() > 10 => {
                let keep = model.id(model.next() - 1 - dice.below(9));
                if keep.is_none_or(|keep| keep.index < committed) {
                    // Raft never removes what was committed.
                    continue;
                }
                log.truncate_after(keep).await.expect("in line");
                model.entries.retain(|index, _| keep.is_some_and(|keep| *index <= keep.index));
                term += 1;
            }
            2 if model.entries.len() > 20 => {
                let upto = model.id(model.next() - 10).expect("long enough");
                log.purge(upto).await.expect("in line");
                model.entries.retain(|index, _| *index > upto.index);
                model.purged = Some(upto);
            }
            3 => {
                // As a snapshot that reaches beyond the log does.
                let upto = samples::log_id(term, model.next() + 5);
                log.purge(upto).await.expect("in line");
                model = Model { vote: model.vote, purged: Some(upto), entries: BTreeMap::new() };
            }
            4..8 => {
                let ahead = dice.below(4);
                let id = samples::log_id(term, (model.next() + ahead).saturating_sub(2));
                log.save_committed(Some(id)).await.expect("in line");
                committed = committed.max(id.index);
            }
            _ => {
                let count = 1 + dice.below(6);
                let new: Vec<_> = (model.next()..).take(count as usize).collect();
                let (done, durable) = TypeConfig::oneshot();
                let entries = new.iter().map(|index| busy_entry(term, *index));
                log.append(entries.collect::<Vec<_>>(), IOFlushed::signal(done))
                    .await
                    .expect("in line");
                model.entries.extend(new.iter().map(|index| (*index, term)));
                waiting.push(durable);
            }
        }
        models.push(model);
        if dice.below(3) == 0 {
            // An acknowledged append implies that all earlier operations are durable.
            let appended = !waiting.is_empty();
            for durable in waiting.drain(..) {
                durable.await.expect("answered").expect("synced");
            }
            if appended {
                disk.mark(last_answered(&models));
            }
        }
    }
    models
}

/// The number of operations up to the newest one that was an append or a vote.
fn last_answered(models: &[Model]) -> usize {
    let changed = |at: &usize| {
        let (before, after) = (&models[at - 1], &models[*at]);
        before.vote != after.vote || before.entries.len() < after.entries.len()
    };
    (1..models.len()).rev().find(changed).unwrap_or(0)
}

fn recovered(disk: &Arc<Drive>, context: &str) -> Model {
    let found = Found::read(disk.clone()).expect(context);
    let mut entries = BTreeMap::new();
    let walked = found.walk(0, |entry| {
        entries.insert(entry.log_id.index, entry.log_id.leader_id.term);
    });
    walked.expect(context);
    let model = Model { vote: found.contents.vote, purged: found.contents.purged, entries };
    if let Some(id) = found.contents.committed {
        let held = model.entries.get(&id.index) == Some(&id.leader_id.term);
        let purged = model.purged.is_some_and(|purged| id.index <= purged.index);
        assert!(held || purged, "{context}: committed {id} in {model:?}");
    }
    model
}

/// Works, and cuts the power after each step. Returns what one of the cuts left.
fn check_run(mut disk: Arc<Drive>, seed: u64) -> Arc<Drive> {
    let (mut dice, first) = (Dice::new(seed), recovered(&disk, "the start"));
    let (mut log, fatal) = start(&disk);
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let models = runtime.block_on(work(&mut log, &disk, &mut dice, first));
    log.close().expect("nothing failed");
    disk.mark(models.len() - 1);
    assert!(fatal.get().is_none());

    let chosen = dice.below(disk.steps() as u64) as usize;
    Arc::clone(&disk).replay(|step, moment| {
        for percent in [0, 100, 30, 70] {
            let context = format!("seed {seed}, {percent} %, step {step}");
            let cut = moment.cut_keeping(percent, &mut dice);
            let found = recovered(&cut, &context);
            let at = models.iter().rposition(|model| *model == found);
            assert!(at.is_some(), "{context}: no prefix of the operations gives {found:?}");
            assert!(at >= Some(moment.mark), "{context}: {at:?} of {} acknowledged", moment.mark);
            if step == chosen {
                disk = cut;
            }
        }
    });
    disk
}

#[test]
fn nothing_acknowledged_is_lost_at_any_write_or_sync() {
    for round in 0..rounds(2, 60) {
        (3 * round..3 * round + 3).fold(Drive::with_empty_log(), check_run);
    }
}

#[tokio::test]
async fn after_a_failed_sync_nothing_is_acknowledged() {
    let disk = Drive::with_empty_log();
    let (mut log, fatal) = start(&disk);
    append(&mut log, vec![busy_entry(1, 1)]).await.expect("synced");
    *disk.good_syncs.lock() = Some(0);
    append(&mut log, vec![busy_entry(1, 2)]).await.expect_err("the sync failed");
    let fault = fatal.get().expect("the node was told");
    assert_eq!(fault.to_string(), "log.wal: could not write and sync");
    append(&mut log, vec![busy_entry(1, 3)]).await.expect_err("nothing is taken in any more");
    log.save_vote(&samples::vote()).await.expect_err("nothing is taken in any more");
    log.close().expect_err("the fault is told again");
    drop(log);

    assert!(recovered(&disk.now().cut(|| Fate::Lost), "a cut").entries.contains_key(&1));
}

#[tokio::test]
async fn a_full_disk_is_fatal_only_when_the_spare_space_ends() {
    let disk = Drive::with_empty_log();
    *disk.full.lock() = true;
    let (mut log, fatal) = start(&disk);
    log.grow(1).expect_err("the disk is full");
    let mut count = 0;
    while count < 10_000 && append(&mut log, vec![busy_entry(1, count + 1)]).await.is_ok() {
        count += 1;
    }
    assert!(fatal.get().is_some() && log.spare_bytes() < 500);
    assert!(recovered(&disk.now().cut(|| Fate::Lost), "a cut").entries.into_keys().eq(1..=count));
}
