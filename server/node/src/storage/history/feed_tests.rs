//! The feed, compared with a sorted list.

use super::{Audited, Effects, FeedCursor, History, HistorySetup, Place, Record, tables};
use crate::change::{Change, ChangeKind};
use crate::codec::samples;
use crate::storage::testing::{Dice, Disk, database, history_setup};
use std::sync::Arc;

type Position = (u64, Place);

fn start(setup: HistorySetup) -> History {
    History::start(database(&Disk::default(), tables::create), setup).expect("it starts")
}

/// Adds the log entry `index`, which ends a grant or has an audit record.
fn push(history: &History, index: u64, (at_ms, place): Position) {
    let change = Change { revision: index, at_ms, kind: ChangeKind::LimitsChanged };
    let mut effects = Effects { changes: [change].into(), ..Effects::default() };
    if let Place::Grant(token) = place {
        effects.records.push(Arc::new(samples::record(token, "r", "c", at_ms)));
    } else {
        let record = Arc::new(samples::audit_records().remove(0));
        effects.audits.push(Audited { revision: index, at_ms, record });
    }
    history.push(effects, index);
}

/// Reads to the end, and returns the positions and the stamp up to which records may be missing.
fn read(history: &History, at: &mut FeedCursor, end_ms: u64, limit: usize) -> (Vec<Position>, u64) {
    let (mut all, mut lost_until_ms) = (Vec::new(), 0);
    loop {
        let stretch = history.feed(*at, end_ms, limit).expect("readable");
        assert!(stretch.records.len() <= limit);
        for (at_ms, place) in stretch.records.iter().map(Record::position) {
            all.push((at_ms, place));
            *at = at.moved_to(at_ms, place);
        }
        lost_until_ms = stretch.lost_until_ms.max(lost_until_ms);
        if stretch.is_last {
            return (all, lost_until_ms);
        }
    }
}

#[test]
fn a_reader_beside_the_writer_gets_each_record_once_and_in_order() {
    for (seed, audits_in_ten) in [(1, 1), (2, 5), (3, 9)] {
        let (history, mut dice) = (start(history_setup()), Dice::new(seed));
        let (mut written, mut got, mut at, mut now_ms) = (vec![], vec![], FeedCursor::START, 1);
        for index in 1..=600 {
            now_ms += u64::from(dice.below(8) == 0);
            // Tokens fall, so each grant sorts before the others of its stamp.
            let is_audit = dice.below(10) < audits_in_ten;
            let place = if is_audit { Place::Audit(index) } else { Place::Grant(1_000 - index) };
            push(&history, index, (now_ms, place));
            written.push((now_ms, place));
            if dice.below(100) == 0 {
                history.flush(index).expect("nothing failed");
            }
            if dice.below(50) == 0 {
                got.extend(read(&history, &mut at, now_ms, 1 + dice.below(9) as usize).0);
            }
        }
        got.extend(read(&history, &mut at, now_ms + 1, 3).0);
        written.sort_unstable();
        assert_eq!(got, written, "seed {seed}");
        let mut from_start = FeedCursor::START;
        assert_eq!(read(&history, &mut from_start, now_ms + 1, 1_000), (written, 0));
    }
}

#[test]
fn each_limit_reports_what_it_has_deleted() {
    let first = |history: &History| {
        history.flush(u64::MAX).expect("nothing failed");
        let mut at = FeedCursor::START;
        let (all, lost_until_ms) = read(history, &mut at, u64::MAX, 7);
        (all[0].0, lost_until_ms)
    };
    let audits = start(HistorySetup { keep_audits: 10, ..history_setup() });
    (1..=30).for_each(|n| push(&audits, n, (n, Place::Audit(n))));
    assert_eq!(first(&audits), (21, 21));

    let grants = start(history_setup());
    (1..=30).for_each(|n| push(&grants, n, (100 + n, Place::Grant(n))));
    grants.trim_before(90);
    assert_eq!(first(&grants), (101, 0), "an age limit that has hidden nothing is no gap");
    grants.trim_before(111);
    assert_eq!(first(&grants), (111, 110));
}

#[test]
fn a_grant_that_has_ended_twice_makes_no_page_skip_others() {
    let history = start(history_setup());
    (1..=9).for_each(|n| push(&history, n, (n, Place::Grant(n))));
    history.flush(9).expect("nothing failed");
    (10..=11).for_each(|n| push(&history, n, (n, Place::Grant(n - 9))));
    history.flush(11).expect("nothing failed");
    for limit in 1..=10 {
        let mut at = FeedCursor::START;
        let (all, _) = read(&history, &mut at, u64::MAX, limit);
        assert!(all.iter().map(|(at_ms, _)| *at_ms).eq(3..=11), "limit {limit}: {all:?}");
    }
}

#[test]
fn cursors_have_the_order_of_their_texts_and_a_damaged_one_is_refused() {
    let at = |at_ms, place, gap_until_ms| FeedCursor { at_ms, place, gap_until_ms, cluster: 7 };
    let rising = [
        FeedCursor::START,
        at(9, Place::Audit(1 << 62), 0),
        at(9, Place::Grant(9), 0),
        at(9, Place::Grant(9), 99),
        at(9, Place::Grant(9), 100),
        at(9, Place::Grant(10), 0),
        at(9, Place::End(1), 0),
        at(10, Place::Audit(1), 0),
    ];
    assert!(rising.is_sorted() && rising.map(|it| it.to_string()).is_sorted());
    for cursor in rising {
        let text = cursor.to_string();
        assert_eq!(FeedCursor::parse(&text), Some(cursor));
        assert_eq!(FeedCursor::parse(&text[..text.len() - 1]), None);
    }
}
