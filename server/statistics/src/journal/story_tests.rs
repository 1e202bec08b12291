//! Simulated nights: whatever the period and the tier, the journal tells what happened.

use super::counts::SPELLS_MAX;
use super::coverage::Role;
use super::entry::{Entry, Event, NO_LEADER, Names};
use super::list;
use super::period::{Grid, Round};
use super::row::Segment;
use super::testing::{Member, acquire, concern, denial, refusal, refuse, timings};
use super::tier::MINUTE_MS;
use super::timeline::What;
use super::{Filter, Period};
use crate::{Cause, Subject};
use leasehold_core::{ClientId, Principal, ResourceName, Scope, Token};
use leasehold_wire::api::journal::JournalOperation;
use leasehold_wire::api::{Code, Journal, JournalEntry, JournalKind, Problem, RefusalKind, Time};
use serde_json::json;
use std::ops::Range;

const BUDGET: u64 = 64 << 20;
const HOUR_MS: u64 = 60 * MINUTE_MS;

fn seeds() -> Range<u64> {
    let first = std::env::var("LEASEHOLD_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    first..first + if std::env::var_os("LEASEHOLD_FULL").is_some() { 100 } else { 3 }
}

fn all() -> Filter {
    Filter::new(Scope::default(), 50)
}

/// A node whose record stays in memory.
fn member(node: u64, now_ms: u64) -> Member {
    Member::start(node, "/nonexistent".as_ref(), BUDGET, now_ms)
}

fn between(times_ms: Range<u64>) -> Period {
    Period::Between(Time(times_ms.start), Time(times_ms.end))
}

fn of_kind(journal: &Journal, kind: JournalKind) -> Vec<&JournalEntry> {
    journal.entries.iter().filter(|entry| entry.kind == kind).collect()
}

/// Floods, single refusals and stale holders of a few jobs, each in a domain of its own.
fn troubles(random: &mut fastrand::Rng, night_ms: u64) -> Vec<Entry> {
    let stale = Event::StaleUse { attempt: "renewal".into(), ended: None };
    let kinds = [refusal(RefusalKind::Policy, ""), stale, Event::Expiry];
    let mut events = Vec::new();
    for _ in 0..random.u64(10..80) {
        let job = random.usize(0..4);
        let kind = &kinds[random.usize(..kinds.len())];
        let mut at_ms = random.u64(..night_ms - 20 * MINUTE_MS);
        for _ in 0..[1, 3, 100][random.usize(..3)] {
            // Two of the jobs have new names each time.
            let id = if job.is_multiple_of(2) { 0 } else { random.u32(..) };
            let event = denial(&format!("{}/{id}", ["w", "x", "y", "z"][job]), "job", at_ms);
            events.push(Entry { event: kind.clone(), token: Some(job as u64), ..event });
            at_ms += random.u64(..4_000);
        }
    }
    events.sort_by_key(|event| event.at_ms);
    events
}

#[test]
fn in_every_period_counts_add_up_and_no_entry_spans_a_calm() {
    let night_ms = 5 * HOUR_MS;
    for seed in seeds() {
        let mut random = fastrand::Rng::with_seed(seed);
        let events = troubles(&mut random, night_ms);
        let files = tempfile::tempdir().expect("a directory");
        let mut node = Member::start(1, files.path(), BUDGET, 0);
        for (number, event) in events.iter().enumerate() {
            node.recorder.tick(event.at_ms, None);
            node.recorder.note(event.clone());
            if number % 400 == 0 {
                node.writer.save().expect("it is saved");
            }
        }
        // These read rows of a minute, of a quarter of an hour and of two hours.
        for length_ms in [10 * MINUTE_MS, 2 * HOUR_MS, 3 * HOUR_MS, 48 * HOUR_MS].repeat(3) {
            let from_ms = random.u64(..night_ms);
            let period = between(from_ms..from_ms + length_ms);
            node.writer.save().expect("it is saved");
            let journal = node.list(period, 60 * HOUR_MS, &all());
            let within = |event: &&Entry| (journal.from.0..journal.to.0).contains(&event.at_ms);
            let entries = journal.entries.iter().filter(|entry| entry.domain.is_some());
            let counted: u64 = entries.clone().map(|entry| entry.count).sum();
            assert_eq!(counted, events.iter().filter(within).count() as u64, "seed {seed}");

            for entry in entries.filter(|entry| !entry.scattered) {
                let like = events.iter().filter(|event| {
                    event.event.kind() == entry.kind
                        && event.domain() == entry.domain.as_deref()
                        && (entry.at.0..=entry.until.0).contains(&event.at_ms)
                });
                let times_ms = Vec::from_iter(like.map(|event| event.at_ms));
                let pause_ms = times_ms.windows(2).map(|pair| pair[1] - pair[0]).max();
                assert!(pause_ms <= Some(JournalEntry::CALM_MS), "seed {seed}: {entry:?}");
            }
        }
    }
}

#[test]
fn a_job_that_fails_all_week_ends_in_one_scattered_count_and_hides_no_flood() {
    let node = member(1, 0);
    for number in 0..1_000 {
        node.recorder.note(denial(&format!("pay/{number}"), "shop", 1));
    }
    for run in 1..=200 {
        node.recorder.tick(run * 10 * MINUTE_MS, None);
        node.recorder.note(denial("pay/cron", "cron", run * 10 * MINUTE_MS));
    }
    let journal = node.list(Period::Last(48 * HOUR_MS), 34 * HOUR_MS, &all());
    let denials = of_kind(&journal, JournalKind::Denial);
    assert_eq!(denials.iter().map(|entry| entry.count).sum::<u64>(), 1_200);
    assert_eq!(denials.iter().filter(|entry| entry.scattered).count(), 1);
    assert!(denials.iter().any(|entry| entry.client_pattern.as_deref() == Some("shop")));
    assert!(denials.len() <= 2 * all().limit + SPELLS_MAX + 2, "{}", denials.len());
}

/// Lets a node serve a request each second.
fn serve(node: &Member, times_ms: Range<u64>) {
    for now_ms in times_ms.filter(|ms| ms % 1_000 == 0) {
        node.recorder.tick(now_ms, None);
        acquire(&node.recorder, "pay", 1_000);
    }
}

/// Gives `reader` the sealed segments of a node, as their bytes arrive.
fn offer(node: &Member, reader: &Member) {
    for segment in node.recorder.unoffered() {
        reader.store.add(Segment::received(&segment.bytes).expect("a segment"));
    }
}

#[test]
fn a_crash_is_dated_within_8_s_and_alike_in_every_period() {
    let night_ms = 20 * MINUTE_MS;
    for seed in seeds() {
        let mut random = fastrand::Rng::with_seed(seed);
        let files = tempfile::tempdir().expect("a directory");
        let mut reader = Member::start(9, files.path(), BUDGET, 0);
        let mut crashes = Vec::new();
        for id in 1..=3 {
            let mut now_ms = 0;
            while now_ms < night_ms - 6 * MINUTE_MS {
                let node = member(id, now_ms);
                reader.store.unsaved().into_iter().for_each(|it| _ = node.store.add(it));
                node.record_crashes();
                node.recorder.elected(now_ms + 1);
                let crashed_ms = now_ms + random.u64(2_000..5 * MINUTE_MS);
                serve(&node, now_ms + 10..crashed_ms);
                offer(&node, &reader);
                crashes.push((id, crashed_ms));
                now_ms = crashed_ms + random.u64(100..50_000);
            }
            // The node stays dead, and is removed.
            let silence = reader.store.contents().coverage.silence(id);
            reader.recorder.add_to_timeline(silence.as_slice());
        }
        reader.recorder.tick(night_ms, None);
        reader.writer.save().expect("it is saved");

        let whole = reader.list(between(0..night_ms), night_ms, &all());
        let listed = of_kind(&whole, JournalKind::Crash);
        assert_eq!(listed.len(), crashes.len(), "seed {seed}");
        for (id, crashed_ms) in crashes {
            let encloses = |it: &&JournalEntry| {
                it.node == Some(id) && (it.at.0..=it.until.0).contains(&crashed_ms)
            };
            assert!(listed.iter().any(encloses), "seed {seed}: {id} at {crashed_ms}: {listed:?}");
        }
        assert!(listed.iter().all(|crash| crash.until.0 - crash.at.0 <= 8_000), "seed {seed}");

        for from in 0..20 {
            for to in from + 1..=20 {
                let part = reader.list(between(from * MINUTE_MS..to * MINUTE_MS), night_ms, &all());
                let touches = |it: &&JournalEntry| {
                    it.at < part.to && (part.from < it.until || part.from <= it.at)
                };
                let expected = Vec::from_iter(whole.entries.iter().filter(touches).cloned());
                assert_eq!(part.entries, expected, "seed {seed}, minutes {from} to {to}");
            }
        }
    }
}

#[test]
fn a_crash_takes_back_nothing_that_is_8_s_old() {
    for crashed_ms in (9_000..80_000).step_by(1_700) {
        let node = member(1, 0);
        serve(&node, 0..crashed_ms);
        let reader = member(2, crashed_ms);
        offer(&node, &reader);
        let seen = reader.figures(Period::Last(HOUR_MS), crashed_ms, &timings()).into_performance();
        assert!(seen.acquire.total.count > (crashed_ms - 8_000) / 1_000, "{crashed_ms}");
    }
}

#[test]
fn old_segments_are_joined_and_a_member_that_was_away_still_gets_each_request_once() {
    let acquires = |node: &Member| {
        let seen = node.figures(Period::Last(HOUR_MS), 30 * MINUTE_MS, &timings());
        let seen = seen.into_performance();
        (seen.acquire.total.count, seen.window.lost_ms)
    };
    let [files, files_of_away, files_of_new] = [(); 3].map(|()| tempfile::tempdir().expect("one"));
    let mut node = Member::start(1, files.path(), BUDGET, 0);
    let mut away = Member::start(2, files_of_away.path(), BUDGET, 0);
    away.recorder.take_role(Role::FollowerOf(1), 0);
    let left_ms = 10 * MINUTE_MS + 20_000;
    for from_ms in (0..30 * MINUTE_MS).step_by(20_000) {
        serve(&node, from_ms..from_ms + 20_000);
        node.writer.save().expect("it is saved");
        if from_ms < left_ms {
            away.recorder.tick(from_ms + 20_000, None);
            offer(&away, &node);
            offer(&node, &away);
        }
    }
    node.recorder.stop(30 * MINUTE_MS);
    let mut new = Member::start(3, files_of_new.path(), BUDGET, 30 * MINUTE_MS);
    for member in [&mut away, &mut new] {
        member.catch_up(&node);
        assert_eq!(acquires(member), (1_800, Vec::new()));
    }
    let rows =
        node.read(between(14 * MINUTE_MS..24 * MINUTE_MS), 30 * MINUTE_MS, |view, grid, _| {
            let mut rows = 0;
            view.visit(grid.tier, grid.row_times_ms(), &mut |_, _| {
                rows += 1;
                Ok(())
            })?;
            Ok(rows)
        });
    assert_eq!(rows, Ok(10));
}

#[test]
fn a_concern_that_several_nodes_had_keeps_the_last_text() {
    let node = member(1, 0);
    for (id, seconds, detail) in [(1, 1..10, "early"), (2, 5..20, "late")] {
        for second in seconds {
            let seen = Entry::new(concern("expiries", Some(id)), Names::NONE, second * 1_000);
            node.recorder.note(Entry { detail: detail.into(), ..seen });
        }
    }
    let journal = node.list(Period::Last(HOUR_MS), 30_000, &all());
    let [concern] = of_kind(&journal, JournalKind::Concern)[..] else { panic!("{journal:?}") };
    assert_eq!((concern.until, concern.detail.as_deref()), (Time(19_000), Some("late")));
}

#[test]
fn a_flood_has_its_whole_count_also_for_a_reader_who_names_its_client_or_lock() {
    let node = member(1, 0);
    for number in 0..500 {
        node.recorder.note(denial(&format!("pay/{number}"), "flood", 1));
        node.recorder.note(denial("hot/lock", &format!("bot-{number}"), 1));
    }
    let count = |filter: Filter| {
        let journal = node.list(Period::Last(HOUR_MS), 10, &filter);
        of_kind(&journal, JournalKind::Denial).iter().map(|entry| entry.count).sum::<u64>()
    };
    let flood = Filter { client: ClientId::parse("flood").ok(), ..all() };
    assert_eq!(count(flood.clone()), 500);
    assert_eq!(count(Filter { resource: ResourceName::parse("hot/lock").ok(), ..all() }), 500);
    assert_eq!(count(Filter { search: Some("FLOO".to_owned()), ..all() }), 500);
    assert_eq!(count(Filter { client: ClientId::parse("calm").ok(), ..all() }), 0);
    let of_other_team = Scope::of(["hot/".to_owned()]);
    assert_eq!(count(Filter { scope: of_other_team, ..flood }), 0);
}

#[test]
fn a_search_tells_a_team_nothing_about_the_names_of_another() {
    let node = member(1, 0);
    (0..100).for_each(|number| node.recorder.note(denial(&format!("pay/{number}"), "job", 1)));
    node.recorder.note(Entry { event: Event::Expiry, ..denial("hr/merger", "lawyer", 1) });
    let search = |text: &str| {
        let team = Filter::new(Scope::of(["pay/".to_owned()]), 50);
        let filter = Filter { search: Some(text.to_owned()), ..team };
        node.read(Period::Last(HOUR_MS), 10, |view, grid, round| {
            list::events(view, &grid, round, &filter, &[JournalKind::Expiry])
        })
    };
    assert_eq!(search("merger"), search("layoff"));
}

#[test]
fn two_standstills_with_a_moment_of_service_between_them_are_two_outages() {
    let node = member(1, 0);
    for time_ms in [10_000..15_000, 10_001..16_000, 17_000..23_000] {
        node.recorder.add_to_timeline(&[What::Standstill(1).during(time_ms)]);
    }
    let journal = node.list(Period::Last(HOUR_MS), 30_000, &all());
    let outages = of_kind(&journal, JournalKind::Outage);
    let times_ms = Vec::from_iter(outages.iter().map(|outage| outage.at.0..outage.until.0));
    assert_eq!(times_ms, [17_000..23_000, 10_000..16_000]);
}

#[test]
fn a_long_stall_of_the_disk_has_its_whole_length_in_each_of_its_minutes() {
    let node = member(1, 0);
    for now_ms in (1_000..20 * MINUTE_MS).step_by(1_000) {
        node.recorder.tick(now_ms, None);
        if (15_000..=10 * MINUTE_MS).contains(&now_ms) {
            node.recorder.add_to_timeline(&[What::Standstill(1).during(10_000..now_ms)]);
        }
    }
    for minutes in [0..20, 0..1, 4..5, 9..10] {
        let period = between(minutes.start * MINUTE_MS..minutes.end * MINUTE_MS);
        let journal = node.list(period, 20 * MINUTE_MS, &all());
        let [outage] = of_kind(&journal, JournalKind::Outage)[..] else { panic!("{journal:?}") };
        assert_eq!(outage.at.0..outage.until.0, 10_000..10 * MINUTE_MS, "{minutes:?}");
    }
}

#[test]
fn a_node_that_restarts_at_once_is_elected_twice() {
    let [crashed, back] = [0, 1_000].map(|now_ms| member(1, now_ms));
    crashed.recorder.elected(100);
    back.recorder.elected(1_100);
    offer(&crashed, &back);
    let journal = back.list(Period::Last(HOUR_MS), 5_000, &all());
    assert_eq!(of_kind(&journal, JournalKind::Leader).len(), 2);
}

#[test]
fn a_standstill_and_the_election_after_it_are_one_outage_in_every_period() {
    for stepped_down_ms in [58_000, 62_000] {
        let node = member(1, 0);
        for second in 50..=70 {
            let now_ms = second * 1_000;
            let leads = now_ms < stepped_down_ms || second >= 66;
            node.recorder.take_role(if leads { Role::Leader } else { Role::Leaderless }, now_ms);
            node.recorder.tick(now_ms, None);
            if second == 66 {
                node.record_outages(&[&node], 1, now_ms);
            }
            if (55_000..=stepped_down_ms).contains(&now_ms) {
                node.recorder.add_to_timeline(&[What::Standstill(1).during(50_000..now_ms)]);
            }
        }
        for minutes in [0..2, 0..1, 1..2] {
            let period = between(minutes.start * MINUTE_MS..minutes.end * MINUTE_MS);
            let journal = node.list(period, 70_000, &all());
            let [outage] = of_kind(&journal, JournalKind::Outage)[..] else {
                panic!("{journal:?}")
            };
            assert_eq!((outage.at.0, outage.until.0), (50_000, 66_000), "{minutes:?}");
        }
    }
}

#[test]
fn a_refusal_just_after_a_freeze_is_listed_in_its_own_minute() {
    let node = member(1, 0);
    node.recorder.tick(58_000, None);
    node.recorder.expect_tick(Some(59_000));
    node.recorder.note(denial("pay/1", "shop", 58_500));
    node.recorder.note(denial("pay/2", "till", 73_000));
    node.recorder.tick(73_010, None);
    let times_in = |minute: u64| {
        let period = between(minute * MINUTE_MS..(minute + 1) * MINUTE_MS);
        let journal = node.list(period, 74_000, &all());
        Vec::from_iter(of_kind(&journal, JournalKind::Denial).iter().map(|it| it.at.0))
    };
    assert_eq!([0, 1].map(times_in), [[58_500], [73_000]]);
}

#[test]
fn a_full_answer_still_counts_each_flood_for_its_job() {
    let node = member(1, 0);
    for number in 0..100 {
        for client in ["shop", "till", "bank"] {
            node.recorder.note(denial(&format!("pay/{number}"), client, 1));
        }
    }
    let journal = node.list(Period::Last(HOUR_MS), 10, &Filter::new(Scope::default(), 3));
    let counts = of_kind(&journal, JournalKind::Denial).into_iter().filter(|entry| entry.others);
    assert_eq!(
        Vec::from_iter(counts.map(|it| (it.count, it.client_pattern.is_some()))),
        [(99, true); 3]
    );
}

#[test]
fn a_late_release_gets_its_client_also_on_an_idle_node_and_at_the_end_of_a_minute() {
    for late_ms in [2 * MINUTE_MS + 100, 3 * MINUTE_MS - 100] {
        let node = member(1, 0);
        node.recorder.tick(2 * MINUTE_MS, None);
        let names = Names::NONE;
        node.recorder.note(Entry { token: Some(7), names, ..denial("pay/1", "job", late_ms) });
        node.recorder.tick(late_ms + 200, None);
        node.recorder.name_client(Token(7), &ClientId::parse("job").expect("a name"));
        let journal = node.list(Period::Last(HOUR_MS), 4 * MINUTE_MS, &all());
        assert_eq!(of_kind(&journal, JournalKind::Denial)[0].client_id.as_deref(), Some("job"));
    }
}

#[test]
fn a_removed_node_leaves_its_events_and_neither_a_crash_nor_a_gap() {
    let [removed, reader] = [1, 2].map(|id| member(id, 0));
    removed.recorder.note(denial("pay/1", "job", 1_000));
    for node in [&removed, &reader] {
        node.recorder.before_removal(1, 2_000);
    }
    serve(&removed, 2_001..7_000);
    offer(&removed, &reader);
    let journal = reader.list(Period::Last(HOUR_MS), 50_000, &all());
    assert_eq!(of_kind(&journal, JournalKind::Denial).len(), 1);
    assert!(of_kind(&journal, JournalKind::Crash).is_empty() && journal.gaps.is_empty());

    // The removal was refused, and the node has crashed since.
    let seen = reader.read(Period::Last(HOUR_MS), 50_000, |view, _, round| {
        let round = Round { missing_nodes: vec![1], silent_nodes: vec![1], ..round.clone() };
        let grid = Grid::of(Period::Last(HOUR_MS), view, &round, 50_000).expect("it is kept");
        list::events(view, &grid, &round, &all(), &[JournalKind::Crash])
    });
    assert_eq!(seen.map(|journal| (journal.entries.len(), journal.gaps.len())), Ok((1, 1)));
}

#[test]
fn an_outage_counts_its_own_refusals_in_every_tier() {
    let files = tempfile::tempdir().expect("a directory");
    let mut node = Member::start(1, files.path(), BUDGET, 0);
    let refuse_at = |second: u64| {
        let event = denial("pay/1", "job", second * 1_000);
        node.recorder.tick(event.at_ms, None);
        node.recorder.note(Entry { event: refusal(RefusalKind::Unavailable, NO_LEADER), ..event });
    };
    node.recorder.take_role(Role::Leaderless, 10_000);
    (11..41).step_by(5).for_each(refuse_at);
    node.recorder.take_role(Role::Leader, 41_000);
    node.record_outages(&[&node], 1, 41_000);
    (100..105).for_each(refuse_at);
    node.recorder.tick(2 * MINUTE_MS, None);
    node.writer.save().expect("it is saved");
    for hours in [1, 24, 48] {
        let journal = node.list(between(0..hours * HOUR_MS), 50 * HOUR_MS, &all());
        let refusals = of_kind(&journal, JournalKind::Refusal);
        let seen = Vec::from_iter(refusals.iter().map(|it| (it.at.0, it.until.0, it.count)));
        assert_eq!(seen, [(100_000, 104_000, 5), (11_000, 36_000, 6)], "{hours} h");
    }
}

#[test]
fn refusals_fold_only_with_those_of_their_operation_and_principal() {
    let node = member(1, 0);
    let subject = Subject::parse("pay/1", "job");
    let invalid = Problem::new(400, Code::InvalidRequest, "no");
    let forbidden = Problem::new(403, Code::Forbidden, "no");
    for _ in 0..20 {
        for operation in [JournalOperation::Acquire, JournalOperation::Renew] {
            node.recorder.refused(&subject.clone().doing(operation), &Cause::of(&invalid));
        }
        refuse(&node.recorder, "pay/1", "job", &json!({ "code": "invalid_request" }));
        for name in ["ann", "bob"] {
            let caller = (&Principal::parse(name).expect("a name"), &Scope::default());
            let subjects = std::slice::from_ref(&subject);
            node.recorder.note(Cause::of(&forbidden).access_entry(subjects, Some(caller), 1));
        }
    }
    let journal = node.list(Period::Last(HOUR_MS), 50_000, &all());
    let mut seen = Vec::from_iter(
        journal
            .entries
            .iter()
            .filter(|it| it.count > 1)
            .map(|it| (it.operation, it.principal.as_deref(), it.count)),
    );
    seen.sort_unstable();
    let expected = [
        (None, None, 20),
        (None, Some("ann"), 20),
        (None, Some("bob"), 20),
        (Some(JournalOperation::Acquire), None, 20),
        (Some(JournalOperation::Renew), None, 20),
    ];
    assert_eq!(seen, expected);
}

#[test]
fn a_concern_is_only_a_lower_bound_at_the_edge_of_a_period() {
    let node = member(1, 0);
    for now_ms in (150_000..200_000).step_by(1_000) {
        node.recorder.tick(now_ms, None);
        node.recorder.note(Entry::new(Event::Silence { member: 2 }, Names::NONE, now_ms));
    }
    let is_bound_in = |minutes: Range<u64>| {
        let period = between(minutes.start * MINUTE_MS..minutes.end * MINUTE_MS);
        of_kind(&node.list(period, 5 * MINUTE_MS, &all()), JournalKind::Concern)[0].at_least
    };
    assert_eq!([0..6, 2..3, 3..4].map(is_bound_in), [false, true, true]);
}

#[test]
fn nothing_folds_across_an_outage_in_any_tier_and_an_expiry_tells_of_it() {
    let files = tempfile::tempdir().expect("a directory");
    let mut node = Member::start(1, files.path(), BUDGET, 0);
    let flood = |node: &Member, at_ms| {
        node.recorder.tick(at_ms, None);
        (0..100).for_each(|id| node.recorder.note(denial(&format!("pay/{id}"), "shop", at_ms)));
        let expiry = denial("pay/held", "shop", at_ms);
        node.recorder.note(Entry { event: Event::Expiry, took_ms: Some(50_000), ..expiry });
    };
    flood(&node, 55_000);
    node.recorder.take_role(Role::Leaderless, 60_000);
    node.recorder.take_role(Role::Leader, 90_000);
    node.record_outages(&[&node], 1, 90_000);
    flood(&node, 100_000);
    node.recorder.tick(2 * MINUTE_MS, None);
    node.writer.save().expect("it is saved");
    for hours in [1, 24, 48] {
        let journal = node.list(between(0..hours * HOUR_MS), 50 * HOUR_MS, &all());
        let denials = of_kind(&journal, JournalKind::Denial);
        assert!(denials.iter().all(|it| it.at == it.until), "{hours} h: {denials:#?}");
        let expiries = of_kind(&journal, JournalKind::Expiry);
        assert_eq!(Vec::from_iter(expiries.iter().map(|it| it.held_in_outage)), [true, false]);
    }
}

#[test]
fn a_member_that_only_keeps_another_format_has_not_gone_silent() {
    let [other, reader] = [1, 2].map(|id| member(id, 0));
    offer(&other, &reader);
    let seen = reader.read(Period::Last(HOUR_MS), 50_000, |view, grid, round| {
        let round = Round { missing_nodes: vec![1], ..round.clone() };
        list::events(view, &grid, &round, &all(), &[JournalKind::Crash, JournalKind::Outage])
    });
    assert_eq!(seen.map(|journal| journal.entries), Ok(Vec::new()));
}
