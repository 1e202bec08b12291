//! What the journal keeps across crashes, copies and damage, and whom it shows what.

use super::coverage::Role;
use super::entry::{Entry, NO_LEADER, Names};
use super::row::Segment;
use super::store::UNSAVED_MAX;
use super::testing::{Member, acquire, concern, denial, timings};
use super::tier::MINUTE_MS;
use super::timeline::What;
use super::{Filter, Period};
use leasehold_core::Scope;
use leasehold_wire::api::{JournalKind, Time};
use tempfile::TempDir;

const BUDGET: u64 = 8 << 20;
const HOUR_MS: u64 = 60 * MINUTE_MS;

fn dir() -> TempDir {
    tempfile::tempdir().expect("a directory")
}

fn all() -> Filter {
    Filter::new(Scope::default(), 100)
}

/// Grants one lock in each of these minutes, and saves it.
fn serve(member: &mut Member, minutes: std::ops::Range<u64>) {
    for minute in minutes {
        acquire(&member.recorder, "pay", 1_000);
        member.recorder.tick((minute + 1) * MINUTE_MS, None);
    }
    member.writer.save().expect("it is saved");
}

fn acquires(member: &Member, window_ms: u64, now_ms: u64) -> u64 {
    let figures = member.figures(Period::Last(window_ms), now_ms, &timings());
    figures.into_performance().acquire.total.count
}

#[test]
fn a_crash_loses_seconds_and_says_so() {
    let files = dir();
    let mut before = Member::start(1, files.path(), BUDGET, 0);
    serve(&mut before, 0..10);
    acquire(&before.recorder, "pay", 1_000);
    drop(before);

    let now_ms = 10 * MINUTE_MS + 40_000;
    let mut after = Member::start(1, files.path(), BUDGET, now_ms - 10_000);
    after.writer.save().expect("it is saved");
    let seen = after.figures(Period::Last(HOUR_MS), now_ms, &timings()).into_performance();
    assert_eq!(seen.acquire.total.count, 10);
    assert_eq!(seen.window.lost_ms[9..], [0, 8_000]);
    assert_eq!(seen.window.changes.len(), 2);
}

#[test]
fn an_orderly_restart_loses_nothing() {
    let files = dir();
    let mut before = Member::start(1, files.path(), BUDGET, 0);
    acquire(&before.recorder, "pay", 1_000);
    before.recorder.stop(5_000);
    before.writer.save().expect("it is saved");
    drop(before);

    let mut after = Member::start(1, files.path(), BUDGET, HOUR_MS);
    after.writer.save().expect("it is saved");
    after.record_outages(&[&after], 1, HOUR_MS);
    let journal = after.list(Period::Last(2 * HOUR_MS), HOUR_MS + 10, &all());
    let kinds: Vec<_> = journal.entries.iter().map(|entry| entry.kind).collect();
    assert_eq!(
        kinds,
        [JournalKind::Start, JournalKind::Outage, JournalKind::Stop, JournalKind::Start]
    );
    assert_eq!(journal.entries[1].detail.as_deref(), Some("Node 1 shut down."));
    assert_eq!(journal.gaps, []);
    assert_eq!(acquires(&after, 2 * HOUR_MS, HOUR_MS + 10), 1);
}

#[test]
fn a_record_outlives_its_node_and_counts_once_in_every_tier() {
    let [first, second, third] = [dir(), dir(), dir()];
    let mut gone = Member::start(1, first.path(), BUDGET, 0);
    serve(&mut gone, 0..300);
    let now_ms = 300 * MINUTE_MS;
    let mut copy = Member::start(2, second.path(), BUDGET, now_ms);
    copy.catch_up(&gone);
    let mut new = Member::start(3, third.path(), BUDGET, now_ms);
    new.catch_up(&copy);
    new.catch_up(&gone);
    for segment in gone.recorder.unoffered() {
        assert!(!new.store.add(segment));
    }
    assert_eq!(acquires(&new, HOUR_MS, now_ms), 60);
    assert_eq!(acquires(&new, 6 * HOUR_MS, now_ms), 300);
    assert_eq!(acquires(&new, 100 * HOUR_MS, 50 * HOUR_MS), 300);
}

#[test]
fn a_damaged_file_is_replaced_and_filled_from_a_member() {
    let damages: [fn(&mut Vec<u8>); 4] = [
        |bytes| bytes.truncate(bytes.len() / 3),
        |bytes| bytes.fill(0x55),
        |bytes| bytes.iter_mut().skip(4_096).step_by(97).for_each(|byte| *byte ^= 0x10),
        |bytes| bytes.clear(),
    ];
    for damage in damages {
        let [own, other] = [dir(), dir()];
        let mut before = Member::start(1, own.path(), BUDGET, 0);
        serve(&mut before, 0..30);
        let mut member = Member::start(2, other.path(), BUDGET, 0);
        member.catch_up(&before);
        drop(before);
        let path = own.path().join("journal-2.redb");
        let mut bytes = std::fs::read(&path).expect("it is there");
        damage(&mut bytes);
        std::fs::write(&path, bytes).expect("it is written");

        let mut after = Member::start(1, own.path(), BUDGET, HOUR_MS);
        after.catch_up(&member);
        assert_eq!(acquires(&after, 2 * HOUR_MS, HOUR_MS), 30);
    }
}

#[test]
fn without_a_file_the_last_hours_stay_in_memory_until_it_can_be_written() {
    let files = dir();
    let path = files.path().join("later");
    let mut member = Member::start(1, &path, BUDGET, 0);
    let segments = UNSAVED_MAX as u64 + 120;
    for segment in 1..=segments {
        acquire(&member.recorder, "pay", 1_000);
        member.recorder.tick(segment * 5_000, None);
    }
    let now_ms = segments * 5_000;
    assert!(member.writer.save().is_err());
    assert_eq!(acquires(&member, 24 * HOUR_MS, now_ms), UNSAVED_MAX as u64);

    std::fs::create_dir(&path).expect("it is made");
    member.writer.save().expect("it is saved");
    assert_eq!(
        member.list(Period::Last(24 * HOUR_MS), now_ms, &all()).kept_since,
        Time(10 * MINUTE_MS)
    );
}

#[test]
fn a_period_gets_whole_steps_and_none_before_the_record() {
    let files = dir();
    let mut member = Member::start(1, files.path(), BUDGET, 10 * MINUTE_MS);
    serve(&mut member, 10..30);
    let now_ms = 30 * MINUTE_MS;
    let between = |from, to| Period::Between(Time(from), Time(to));
    let period = between(12 * MINUTE_MS + 5, 15 * MINUTE_MS);
    let seen = member.figures(period, now_ms, &timings()).into_performance();
    assert_eq!((seen.window.from, seen.window.to), (Time(12 * MINUTE_MS), Time(15 * MINUTE_MS)));
    assert_eq!(seen.acquire.total.count, 3);

    let early = member.read(between(0, 9 * MINUTE_MS), now_ms, |_, _, _| Ok(()));
    assert_eq!(early.map_err(|forgotten| forgotten.kept_since), Err(Time(10 * MINUTE_MS)));
}

#[test]
fn a_node_without_a_leader_is_an_outage_only_if_no_node_led() {
    let files = dir();
    let member = Member::start(1, files.path(), BUDGET, 0);
    member.recorder.take_role(Role::Leaderless, 20_000);
    member.recorder.take_role(Role::Leader, 50_000);
    member.record_outages(&[&member], 1, 50_000);
    for (node, seconds) in [(2, 3..8), (3, 4..10), (3, 15..17), (1, 21..51), (2, 19..50)] {
        for second in seconds {
            let event = concern(NO_LEADER, Some(node));
            member.recorder.note(Entry::new(event, Names::NONE, second * 1_000));
        }
    }
    let journal = member.list(Period::Last(HOUR_MS), 55_000, &all());
    let seen: Vec<_> = journal.entries.iter().map(|it| (it.kind, it.at.0, it.until.0)).collect();
    assert_eq!(
        seen[..2],
        [(JournalKind::Outage, 20_000, 50_000), (JournalKind::Concern, 3_000, 9_000)]
    );
}

#[test]
fn a_standstill_is_one_outage_for_every_reader_and_in_every_period_that_it_touches() {
    let files = dir();
    let member = Member::start(1, files.path(), BUDGET, 0);
    let time_ms = 50_000..10 * MINUTE_MS + 5_000;
    member.recorder.tick(time_ms.start, None);
    member.recorder.tick(time_ms.end, None);
    member
        .recorder
        .add_to_timeline(&[What::Standstill(1).during(time_ms.start..time_ms.end - 1_000)]);
    member.recorder.add_to_timeline(&[What::Standstill(1).during(time_ms.clone())]);

    let mut of_team = Filter::new(Scope::of(["pay/".to_owned()]), 100);
    of_team.domain = Some("pay".into());
    let middle = Period::Between(Time(3 * MINUTE_MS), Time(4 * MINUTE_MS));
    for (period, filter) in [(Period::Last(HOUR_MS), all()), (middle, all()), (middle, of_team)] {
        let mut entries = member.list(period, time_ms.end + 1_000, &filter).entries;
        entries.retain(|entry| entry.kind != JournalKind::Start);
        let seen: Vec<_> = entries.iter().map(|it| (it.kind, it.at.0..it.until.0)).collect();
        assert_eq!(seen, [(JournalKind::Outage, time_ms.clone())], "{period:?}");
    }
}

#[test]
fn a_standstill_that_turns_into_a_time_without_a_leader_is_one_outage() {
    let files = dir();
    let member = Member::start(1, files.path(), BUDGET, 0);
    member.recorder.take_role(Role::Leaderless, 12_000);
    member.recorder.take_role(Role::Leader, 17_000);
    member.record_outages(&[&member], 1, 17_000);
    member.recorder.add_to_timeline(&[What::Standstill(1).during(10_000..17_000)]);
    let journal = member.list(Period::Last(HOUR_MS), 55_000, &all());
    let outages = journal.entries.iter().filter(|it| it.kind == JournalKind::Outage);
    let seen: Vec<_> = outages.map(|it| (it.at.0, it.until.0, it.reason.is_some())).collect();
    assert_eq!(seen, [(10_000, 17_000, false)]);
}

#[test]
fn outages_beyond_the_limit_are_counted() {
    let files = dir();
    let member = Member::start(1, files.path(), BUDGET, 0);
    for from_ms in [10_000, 20_000, 30_000, 40_000] {
        member.recorder.take_role(Role::Leaderless, from_ms);
        member.recorder.take_role(Role::Leader, from_ms + 2_000);
        member.record_outages(&[&member], 1, from_ms + 2_000);
    }
    let journal = member.list(Period::Last(HOUR_MS), 55_000, &Filter::new(Scope::default(), 1));
    let outages = journal.entries.iter().filter(|it| it.kind == JournalKind::Outage);
    let seen: Vec<_> = outages.map(|it| (it.at.0, it.until.0, it.count, it.others)).collect();
    assert_eq!(seen, [(40_000, 42_000, 1, false), (10_000, 32_000, 3, true)]);
}

#[test]
fn a_name_gets_its_newest_events_and_a_count_of_the_others() {
    let files = dir();
    let member = Member::start(1, files.path(), BUDGET, 0);
    for minute in 1..=10 {
        let entry = denial("pay/1", "job", minute * MINUTE_MS);
        member.recorder.tick(entry.at_ms, None);
        member.recorder.note(Entry { took_ms: Some(100 - minute), ..entry });
    }
    let mut filter = Filter::new(Scope::default(), 2);
    filter.client = leasehold_core::ClientId::parse("job").ok();
    let journal = member.list(Period::Last(HOUR_MS), 11 * MINUTE_MS - 1, &filter);
    let seen: Vec<_> =
        journal.entries.iter().map(|it| (it.until.0 / MINUTE_MS, it.count)).collect();
    assert_eq!(seen, [(10, 1), (9, 1), (8, 8)]);
}

#[test]
fn a_scope_shows_its_own_names_and_counts_alone() {
    let files = dir();
    let member = Member::start(1, files.path(), BUDGET, 0);
    member.recorder.note(denial("pay/eu/1", "own", 1));
    for number in 0..100 {
        member.recorder.note(denial(&format!("pay/us/{number}"), "zz", 2));
        member.recorder.note(denial(&format!("zz/{number}"), "zz", 2));
    }
    let mut disk = Entry::new(concern("fsync_slow", None), Names::NONE, 3);
    disk.until_ms = 9_000;
    member.recorder.note(disk);
    let seen = |part: &str| {
        let journal =
            member.list(Period::Last(HOUR_MS), 10, &Filter::new(Scope::of([part.to_owned()]), 100));
        let events = journal.counts.iter().filter(|row| row.kind != JournalKind::Start);
        (events.map(|row| row.count).sum::<u64>(), journal.capped)
    };
    assert_eq!(seen("pay/eu/"), (1, true));
    assert_eq!(seen("pay/"), (101, true));
    assert_eq!(seen("other/"), (0, false));
}

#[test]
fn a_member_cannot_plant_an_unreadable_segment() {
    let member = Member::start(1, "/nonexistent".as_ref(), BUDGET, 0);
    member.recorder.note(denial("pay/1", "job", 1));
    acquire(&member.recorder, "pay", 1_000);
    let whole = member.recorder.draft(10).bytes.to_vec();
    for (place, change) in (0..whole.len()).flat_map(|place| [(place, 1), (place, 0x80)]) {
        assert!(Segment::received(&whole[..place]).is_none());
        let mut bytes = whole.clone();
        bytes[place] ^= change;
        let reader = Member::start(2, "/nonexistent".as_ref(), BUDGET, 0);
        if Segment::received(&bytes).is_some_and(|segment| reader.store.add(segment)) {
            reader.list(Period::Last(HOUR_MS), 20, &all());
            assert!(acquires(&reader, HOUR_MS, 20) <= 1);
        }
    }
}
