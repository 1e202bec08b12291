//! A generated week of three nodes at 1,000 requests a second, within its budget.

use super::coverage::{End, Role, Run, Span, due_ms};
use super::entry::{Entry, Event};
use super::row::Sum;
use super::testing::{Member, denial, timings};
use super::tier::MINUTE_MS;
use super::{Filter, Period};
use crate::figures::{Measure, Tally};
use crate::histogram::Histogram;
use leasehold_core::{ClientId, Scope};
use leasehold_wire::api::{Journal, Stage, Time};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const DAY_MINUTES: u64 = 24 * 60;
const DOMAINS: u64 = 12;
const REQUESTS_A_MINUTE: u64 = 60_000;
/// Acquires, renewals and releases are equally frequent.
const ACQUIRES_A_MINUTE: u64 = REQUESTS_A_MINUTE / 3 / (12 * DOMAINS) * (12 * DOMAINS);

fn is_full() -> bool {
    std::env::var_os("LEASEHOLD_FULL").is_some()
}

/// The short form begins with the rows that the writer would make of the twelve segments of a minute.
fn segments_a_minute() -> u64 {
    if is_full() { 12 } else { 1 }
}

/// Durations around a millisecond, with a tail of thirty times that.
fn durations(count: u64) -> Histogram {
    let mut histogram = Histogram::default();
    for sample in 0..count {
        let rank = (sample as f64 + 0.5) / count as f64;
        histogram.record(Duration::from_secs_f64(0.001 * (rank / (1.0 - rank)).powf(0.25)));
    }
    histogram
}

fn leaders_segment() -> Sum {
    let parts = segments_a_minute();
    let mut sum = Sum::default();
    for domain in 0..DOMAINS {
        let mut tally = Tally { requests: REQUESTS_A_MINUTE / DOMAINS / parts, ..Tally::default() };
        for measure in [Measure::Acquire, Measure::Renew, Measure::Release] {
            tally.timings[measure as usize] = durations(ACQUIRES_A_MINUTE / DOMAINS / parts);
        }
        tally.timings[Measure::Wait as usize] = durations(24 / parts);
        sum.domains.tallies.insert(format!("team-{domain}"), tally);
    }
    sum.service.stages = std::array::from_fn(|_| durations(REQUESTS_A_MINUTE / parts));
    sum
}

/// A long wait each minute, and each night a denied job and a flood of an hour.
fn events(minute: u64, at_ms: u64) -> Vec<Entry> {
    let mut entries = vec![Entry {
        event: Event::Wait,
        took_ms: Some(1_000 + minute % 977),
        ..denial(
            &format!("team-{}/report", minute % DOMAINS),
            &format!("worker-{}", minute % 50),
            at_ms,
        )
    }];
    if minute % DAY_MINUTES == 150 {
        entries.push(denial("team-1/nightly", "nightly", at_ms));
    }
    if (120..180).contains(&(minute % DAY_MINUTES)) {
        entries.extend((0..100).map(|number| Entry {
            detail: "the lock needs the metadata key `ticket`".to_owned(),
            ..denial(&format!("team-1/order-{minute}-{number}"), &format!("pod-{number}"), at_ms)
        }));
    }
    entries
}

/// Returns the reader, and the greatest length that its file has had.
fn generate(dir: &Path, max_bytes: u64, minutes: u64, now_ms: u64) -> (Member, u64) {
    let started_ms = now_ms - minutes * MINUTE_MS;
    let mut reader = Member::start(4, dir, max_bytes, now_ms);
    let parts = segments_a_minute();
    let mut leader = leaders_segment();
    let mut follower = Sum::default();
    follower.service.stages[Stage::Fsync as usize] = durations(REQUESTS_A_MINUTE / parts);
    let mut longest = 0;
    for segment in 0..minutes * parts {
        let from_ms = started_ms + segment * MINUTE_MS / parts;
        let to_ms = from_ms + MINUTE_MS / parts;
        leader.entries = if segment.is_multiple_of(parts) {
            events(segment / parts, from_ms)
        } else {
            Vec::new()
        };
        for (node, role) in [(1, Role::Leader), (2, Role::FollowerOf(1)), (3, Role::FollowerOf(1))]
        {
            let run = Run { node, started_ms };
            let end = (to_ms == now_ms).then_some(End::Shutdown);
            let span = Span { run, from_ms, to_ms, role, end, due_ms: due_ms(to_ms) };
            let sum = if role == Role::Leader { &mut leader } else { &mut follower };
            reader.store.add(sum.segment(span, &reader.store.configured()));
        }
        if segment % 30 == 29 {
            reader.writer.save().expect("it is saved");
            longest = longest.max(reader.store.file.bytes());
        }
    }
    (reader, longest)
}

fn now_ms() -> u64 {
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().expect("a time").as_millis() as u64;
    now_ms - now_ms % MINUTE_MS
}

fn nightly_denials(reader: &Member, now_ms: u64) -> usize {
    let mut filter = Filter::new(Scope::default(), 100);
    filter.client = ClientId::parse("nightly").ok();
    reader.list(Period::Last(Journal::KEPT_MS), now_ms, &filter).entries.len()
}

/// The step of the hour that began so many minutes ago.
fn step_ms(reader: &Member, minutes_ago: u64, now_ms: u64) -> u64 {
    let from_ms = now_ms - minutes_ago * MINUTE_MS;
    let hour = Period::Between(Time(from_ms), Time(from_ms + 60 * MINUTE_MS));
    reader.figures(hour, now_ms, &timings()).into_performance().window.step_ms
}

/// The short form has one day, and a seventh of the budget.
/// `LEASEHOLD_WEEK_DIR` keeps the file, for the benchmark `week`.
#[test]
fn a_week_fits_into_the_default_budget() {
    let days = if is_full() { 7 } else { 1 };
    let budget = (64 << 20) * days / 7;
    let files = tempfile::tempdir().expect("a directory");
    let dir = std::env::var_os("LEASEHOLD_WEEK_DIR").map_or(files.path().to_owned(), PathBuf::from);
    let now_ms = now_ms();
    let kept_minutes = days * DAY_MINUTES;
    let outdated_minutes = if is_full() { DAY_MINUTES } else { 0 };
    let (reader, longest) = generate(&dir, budget, kept_minutes + outdated_minutes, now_ms);
    assert!(longest <= budget, "{longest}");
    assert_eq!(step_ms(&reader, kept_minutes * 3 / 7, now_ms), MINUTE_MS);
    assert!(step_ms(&reader, kept_minutes, now_ms) <= 15 * MINUTE_MS);
    assert_eq!(nightly_denials(&reader, now_ms) as u64, days);

    // Its start is rounded down to a step, which must have records.
    let window_ms = (kept_minutes - 120) * MINUTE_MS;
    let week = reader.figures(Period::Last(window_ms), now_ms, &timings()).into_performance();
    let minutes = (week.window.to.0 - week.window.from.0) / MINUTE_MS;
    assert_eq!(week.acquire.total.count, minutes * ACQUIRES_A_MINUTE);
    assert_eq!(week.window.lost_ms, [0_u64; 0]);
}

/// The least that `--journal-max-bytes` allows.
const SMALL_BUDGET: u64 = 8 << 20;
/// These do not fit into that budget with steps of a minute.
const MANY_DAYS: u64 = 3;

#[track_caller]
fn assert_only_old_steps_are_coarse(reader: &Member, now_ms: u64) {
    assert_eq!(step_ms(reader, 60, now_ms), MINUTE_MS);
    assert!(step_ms(reader, MANY_DAYS * DAY_MINUTES, now_ms) > MINUTE_MS);
    assert_eq!(nightly_denials(reader, now_ms) as u64, MANY_DAYS);
}

#[test]
fn a_small_budget_makes_old_steps_coarse_and_keeps_a_rare_event() {
    let files = tempfile::tempdir().expect("a directory");
    let now_ms = now_ms();
    let (reader, longest) = generate(files.path(), SMALL_BUDGET, MANY_DAYS * DAY_MINUTES, now_ms);
    assert!(longest <= SMALL_BUDGET, "{longest}");
    assert_only_old_steps_are_coarse(&reader, now_ms);
}

#[test]
fn a_lowered_budget_shrinks_the_journal_at_its_first_save() {
    let files = tempfile::tempdir().expect("a directory");
    let now_ms = now_ms();
    let (reader, longest) =
        generate(files.path(), 4 * SMALL_BUDGET, MANY_DAYS * DAY_MINUTES, now_ms);
    assert!(longest > SMALL_BUDGET);
    drop(reader);

    let mut reader = Member::start(5, files.path(), SMALL_BUDGET, now_ms);
    reader.writer.save().expect("it is saved");
    assert!(reader.store.file.bytes() <= SMALL_BUDGET);
    assert_only_old_steps_are_coarse(&reader, now_ms);
}
