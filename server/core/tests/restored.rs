//! Any restored state holds nothing and issues no token twice.

use crate::draw::{Drawer, histories, limits};
use crate::line;
use leasehold_core::command::EndedHow;
use leasehold_core::job::{Job, RUNS_MAX, Run, RunEnd};
use leasehold_core::outcome::EventKind;
use leasehold_core::restore::{RestoreError, UsedFloor};
use leasehold_core::{ClusterId, Event, Header, Limits, LockTable, Outcome, Restore, Token};
use proptest::prelude::*;
use std::collections::BTreeSet;

proptest! {
    #![proptest_config(ProptestConfig { cases: 250, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn nothing_goes_on_and_no_token_comes_again(seed in histories(80), above in 0u64..50) {
        let mut table = LockTable::new(limits(seed.tight));
        let mut drawer = Drawer::new(&seed);
        for entry in &seed.entries {
            let (header, commands) = drawer.entry(entry, &table);
            table.apply(header, &commands);
        }
        let before = table.clone();
        let live: BTreeSet<Token> = before.grants().map(|grant| grant.token).collect();
        let ending: BTreeSet<_> = before.ending_leases().collect();
        let restore = Restore {
            cluster: ClusterId(99),
            token_floor: before.last_token().0 + above,
            now_ms: before.at_ms() + 10,
            pause_ms: before.longest_ttl_ms(),
        };
        let pieces: Vec<Vec<Event>> =
            table.restore(&restore).expect("the floor is high enough").collect();
        let events: Vec<Event> = pieces.into_iter().flatten().collect();

        prop_assert_eq!(table.sound(), []);
        let counts = table.counts();
        prop_assert_eq!((counts.grants, counts.tickets, counts.leases, counts.locks), (0, 0, 0, 0));
        prop_assert_eq!(table.cluster(), Some(ClusterId(99)));
        prop_assert_eq!(table.last_token().0, restore.token_floor);
        prop_assert_eq!(table.pause_ms(), before.longest_ttl_ms());
        prop_assert_eq!(table.limits(), before.limits());
        prop_assert_eq!(table.catalog(), before.catalog());

        let jobs = Vec::from_iter(table.all_jobs().map(|job| without_sweep_marks(job)));
        let want = before.all_jobs().map(|job| after_restore(job, &events, restore.now_ms));
        prop_assert_eq!(jobs, Vec::from_iter(want));

        // Every live grant gets exactly one end event.
        let mut ended = BTreeSet::new();
        for event in &events {
            prop_assert!(event.revision.0 > before.revision() + (1 << 40));
            match &event.kind {
                EventKind::Ended(record) => {
                    prop_assert!(ended.insert(record.grant.token));
                    let own = ending.contains(&record.grant.lease);
                    prop_assert!(own || record.how == EndedHow::Restored);
                }
                EventKind::Granted { .. } => prop_assert!(false, "granted while it was restored"),
                _ => {}
            }
        }
        prop_assert_eq!(ended, live);
        prop_assert_eq!(table.revision(), before.revision() + jump(&before, restore.now_ms).max(above) + events.len() as u64);

        // The result survives a snapshot and grants above the floor.
        let rows: Vec<_> = table.freeze().rows().collect();
        let copy = LockTable::import(rows).expect("own rows");
        prop_assert_eq!(copy.freeze().digest(), table.freeze().digest());
        let unhold = line::parse("unhold", 50, table.limits());
        let text = format!("acquire new by=n lease=ffffffff saw={}", table.catalog().version());
        let acquire = line::parse(&text, 50, table.limits());
        let applied = table.apply(Header { term: 50, at_ms: 0 }, &[unhold, acquire]);
        match &applied.outcomes[1] {
            Outcome::Granted { grant, .. } => {
                prop_assert!(grant.token.0 > restore.token_floor);
            }
            other => prop_assert!(false, "{:?}", other),
        }
    }
}

/// A live run is lost in the same way as its grant, and all else is kept.
fn after_restore(job: &Job, events: &[Event], now_ms: u64) -> Job {
    let mut job = without_sweep_marks(job);
    if let Some(Run { token, end: end @ None, .. }) = job.runs.last_mut() {
        let how = events.iter().find_map(|event| match &event.kind {
            EventKind::Ended(record) if record.grant.token == *token => Some(record.how),
            _ => None,
        });
        *end = Some(RunEnd { at_ms: now_ms, how: how.expect("its grant ends"), outcome: None });
        job.last_failure_at_ms = Some(now_ms);
        job.runs.drain(..job.runs.len().saturating_sub(RUNS_MAX));
    }
    job
}

fn without_sweep_marks(job: &Job) -> Job {
    Job { quiet_from_ms: 0, is_quiet: false, ..job.clone() }
}

fn jump(table: &LockTable, now_ms: u64) -> u64 {
    table.auto_token_floor(now_ms).expect("the clock goes forward") - table.last_token().0
}

/// The first restored cluster grants for a while before the second restore.
#[test]
fn the_same_state_brought_back_twice_gives_other_tokens() {
    let now_ms = 1_800_000_000_000;
    let mut fresh = LockTable::new(Limits::default());
    fresh.apply(Header { term: 1, at_ms: now_ms }, &[]);
    let auto = |now_ms| fresh.auto_token_floor(now_ms).expect("the clock goes forward");
    let (first, second) = (auto(now_ms), auto(now_ms + 1_000));
    assert_eq!(first, 1 << 40);
    assert!(second - first >= 1_000_000, "a million tokens fit into that second");
    // A wrong clock cannot exhaust the tokens.
    assert!(auto(u64::MAX) < Token::LIMIT / 16);
}

#[test]
fn a_second_restore_passes_the_floor_of_the_first_whatever_the_clock_says() {
    let used = UsedFloor { floor: 7, at_ms: 5_000 };
    let least = 7 + (1 << 36);
    assert_eq!(
        [0, 5_000, 6_000].map(|now_ms| used.next(now_ms)),
        [least, least, least + 1_000_000]
    );
}

#[test]
fn a_grant_pause_lasts_a_year_at_most() {
    let mut table = LockTable::new(Limits::default());
    let restore = Restore { cluster: ClusterId(2), token_floor: 1, now_ms: 9, pause_ms: u64::MAX };
    table.restore(&restore).expect("the floor is high enough").for_each(drop);
    assert_eq!(table.pause_ms(), 366 * 86_400_000);
}

#[test]
fn a_floor_that_is_too_low_or_too_high_changes_nothing() {
    let mut table = LockTable::new(Limits::default());
    let take = line::parse("acquire x by=a lease=1 ttl=1000", 1, table.limits());
    table.apply(Header { term: 1, at_ms: 5 }, &[take]);
    let before = table.freeze().digest();
    let ask = |token_floor| Restore { cluster: ClusterId(2), token_floor, now_ms: 9, pause_ms: 0 };
    let low = table.restore(&ask(0)).map(|_| ()).expect_err("below the counter");
    assert_eq!(low, RestoreError::FloorTooLow { floor: 0, counter: 1 });
    let high = table.restore(&ask(Token::LIMIT)).map(|_| ()).expect_err("no token is that high");
    assert_eq!(high, RestoreError::FloorTooHigh { floor: Token::LIMIT });
    assert_eq!(table.freeze().digest(), before);
}

#[test]
fn a_clock_behind_the_state_gives_no_automatic_floor() {
    let mut table = LockTable::new(Limits::default());
    let found = line::parse("found 1", 1, table.limits());
    table.apply(Header { term: 1, at_ms: 5_000 }, &[found]);
    let behind = table.auto_token_floor(4_000);
    assert_eq!(behind, Err(RestoreError::ClockBehind { by_ms: 1_000 }));
}
