//! Changes and audit records, compared with plain lists.

use super::revisions::BLOCK;
use super::{Audited, Effects, History, HistorySetup, Next, tables};
use crate::change::{Change, ChangeKind};
use crate::codec::samples;
use crate::storage::testing::{Dice, Disk, all_changes, database, history_setup, reopen};
use std::sync::Arc;

const KEEP: u64 = 2_000;
const KEEP_AUDITS: u64 = 10;

fn setup() -> HistorySetup {
    HistorySetup { keep: 1_000, keep_changes: KEEP, keep_audits: KEEP_AUDITS, ..history_setup() }
}

fn restart(history: History, disk: &Disk) -> History {
    history.close().expect("nothing failed");
    drop(history);
    History::start(reopen(disk), setup()).expect("it starts again")
}

fn change(revision: u64) -> Change {
    Change { revision, at_ms: revision * 7, kind: ChangeKind::LeaseChanged { ttl_ms: revision } }
}

fn effects(from: u64, to: u64) -> Effects {
    Effects { changes: (from..=to).map(change).collect(), ..Effects::default() }
}

/// The revisions and gaps that a watcher reads. Checks the content of each change.
fn watched(
    history: &History,
    after: u64,
    newest: u64,
    limit: usize,
) -> Vec<Result<u64, (u64, u64)>> {
    let beyond = history.changes(newest, newest, limit).expect("readable");
    assert_eq!(beyond, Next::Changes(Vec::new()));
    let all = all_changes(history, after, newest, limit);
    all.iter().flatten().for_each(|one| assert_eq!(*one, change(one.revision)));
    all.into_iter().map(|one| one.map(|change| change.revision)).collect()
}

fn all(from: u64, to: u64) -> Vec<Result<u64, (u64, u64)>> {
    (from..=to).map(Ok).collect()
}

#[test]
fn every_change_is_delivered_once_and_in_order_from_wherever_it_is() {
    let disk = Disk::default();
    let mut history = History::start(database(&disk, tables::create), setup()).expect("it starts");
    let mut dice = Dice::new(1);
    let mut newest = 0;
    for entry in 1..=300 {
        let count = dice.below(12);
        history.push(effects(newest + 1, newest + count), entry);
        newest += count;
        if dice.below(20) == 0 {
            history.flush(entry).expect("nothing failed");
        }
        if dice.below(60) == 0 {
            history = restart(history, &disk);
        }
        for _ in 0..4 {
            let after = dice.below(newest + 1);
            let limit = 1 + usize::try_from(dice.below(600)).expect("small");
            assert_eq!(watched(&history, after, newest, limit), all(after + 1, newest));
        }
    }
    assert!(newest < KEEP, "nothing was dropped in this test");
}

#[test]
fn what_is_not_kept_any_more_is_reported_as_a_gap() {
    let disk = Disk::default();
    let history = History::start(database(&disk, tables::create), setup()).expect("it starts");
    let newest = 3 * KEEP;
    for entry in 1..=newest / 10 {
        history.push(effects(entry * 10 - 9, entry * 10), entry);
        if entry % 50 == 0 {
            history.flush(entry).expect("nothing failed");
        }
    }
    let history = restart(history, &disk);
    let oldest = history.oldest_change().expect("readable").expect("some are kept");
    let kept = newest - oldest + 1;
    assert!((KEEP..=KEEP + 2 * BLOCK as u64).contains(&kept), "{kept} are kept");
    let seen = watched(&history, 5, newest, 512);
    assert_eq!(seen[0], Err((5, oldest - 1)));
    assert_eq!(seen[1..], all(oldest, newest));
}

#[test]
fn a_snapshot_in_the_place_of_entries_leaves_a_gap() {
    let disk = Disk::default();
    let history = History::start(database(&disk, tables::create), setup()).expect("it starts");
    history.push(effects(1, 10), 1);
    history.push(Effects::default(), 50);
    history.push(effects(100, 110), 51);
    let expected: Vec<_> =
        all(4, 10).into_iter().chain([Err((10, 99))]).chain(all(100, 110)).collect();
    assert_eq!(watched(&history, 3, 110, 512), expected, "from memory");
    let history = restart(history, &disk);
    assert_eq!(watched(&history, 3, 110, 512), expected, "from the file");
    assert_eq!(watched(&history, 110, 120, 512), [Err((110, 120))], "the newest are missing");
    assert_eq!(watched(&history, 110, 110, 512), []);
}

#[test]
fn an_entry_that_comes_again_tells_nothing_twice() {
    let disk = Disk::default();
    let history = History::start(database(&disk, tables::create), setup()).expect("it starts");
    history.push(effects(1, 10), 1);
    history.push(effects(1, 10), 1);
    assert_eq!(watched(&history, 0, 10, 512), all(1, 10));
}

#[test]
fn a_watcher_is_woken() {
    let disk = Disk::default();
    let history = History::start(database(&disk, tables::create), setup()).expect("it starts");
    let mut news = history.follow();
    news.borrow_and_update();
    assert!(!news.has_changed().expect("it lives"));
    history.push(Effects::default(), 1);
    assert!(!news.has_changed().expect("it lives"), "nothing happened");
    history.push(effects(1, 2), 2);
    assert!(news.has_changed().expect("it lives"));
    news.borrow_and_update();
    history.push(effects(1, 2), 2);
    assert!(news.has_changed().expect("it lives"), "the state has it only now");
}

#[test]
fn long_rules_and_settings_end_a_page_of_the_audit_and_are_no_part_of_a_period() {
    use leasehold_core::command::Action;
    let disk = Disk::default();
    let history = History::start(database(&disk, tables::create), setup()).expect("it starts");
    let bound = |target: &str| Action::ChangeCatalog {
        action: "set_binding".into(),
        target: target.into(),
    };
    let mut record = samples::audit_records().remove(0);
    let short = "b (revision 1: shadow cel@1 on **)";
    record.order.action = bound(&format!("{short}\n{}", "r".repeat(200 << 10)));
    record.order.settings = Some("s".repeat(200 << 10).into());
    for revision in 1..=5_u64 {
        let audit = Audited { revision, at_ms: revision, record: Arc::new(record.clone()) };
        history.push(Effects { audits: vec![audit], ..effects(revision, revision) }, revision);
    }
    let period = history.audit_of(&(0..9), 9).expect("readable");
    assert_eq!(period.iter().filter(|it| it.record.order.action == bound(short)).count(), 5);
    assert!(period.iter().all(|it| it.record.order.settings.is_none()));
    for (before, limit, expected, is_cut) in
        [(None, 9, &[5, 4, 3][..], true), (Some(3), 2, &[2, 1], false), (Some(3), 1, &[2], true)]
    {
        let (found, more) = history.audit_page(&(0..=9), before, limit).expect("readable");
        assert_eq!(found.iter().map(|it| it.revision).collect::<Vec<_>>(), expected);
        assert!(more == is_cut && found.iter().all(|it| *it.record == record));
    }
}

#[test]
fn the_newest_audit_records_are_kept_and_paged() {
    let disk = Disk::default();
    let mut history = History::start(database(&disk, tables::create), setup()).expect("it starts");
    let record = Arc::new(samples::audit_records().remove(0));
    for revision in 1..=25_u64 {
        let audit = Audited { revision, at_ms: revision, record: Arc::clone(&record) };
        let effects = Effects { audits: vec![audit], ..effects(revision, revision) };
        history.push(effects, revision);
        if revision == 12 {
            history.flush(revision).expect("nothing failed");
        }
        if revision == 18 {
            history = restart(history, &disk);
        }
    }
    let page = |before, limit| -> Vec<u64> {
        let audits = history.audit(before, limit).expect("readable");
        audits.iter().map(|audit| audit.revision).collect()
    };
    assert_eq!(page(None, 3), [25, 24, 23]);
    assert_eq!(page(Some(23), 8), [22, 21, 20, 19, 18, 17, 16, 15]);
    history.flush(25).expect("nothing failed");
    assert_eq!(page(Some(20), 100), [19, 18, 17, 16], "the newest {KEEP_AUDITS} are kept");
    for (dates_ms, limit, expected) in
        [(18..21, 9, &[20, 19, 18][..]), (0..99, 2, &[25, 24]), (0..16, 9, &[]), (26..99, 9, &[])]
    {
        let found = history.audit_of(&dates_ms, limit).expect("readable");
        assert_eq!(found.iter().map(|audit| audit.at_ms).collect::<Vec<_>>(), expected);
    }
    for (stamps, before, expected, has_more) in [
        (18..=21, None, &[21, 20][..], true),
        (18..=21, Some(20), &[19, 18], false),
        (18..=18, Some(25), &[18], false),
        (0..=15, None, &[], false),
        (26..=99, None, &[], false),
    ] {
        let (found, more) = history.audit_page(&stamps, before, 2).expect("readable");
        assert_eq!(found.iter().map(|audit| audit.at_ms).collect::<Vec<_>>(), expected);
        assert_eq!(more, has_more, "{stamps:?} before {before:?}");
    }
    let audit = history.audit(None, 1).expect("readable").remove(0);
    assert_eq!((&*audit.record, audit.at_ms), (&*record, 25));
}
