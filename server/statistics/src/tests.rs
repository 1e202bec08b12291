//! The short steps in memory, read through the bytes that members exchange.

use super::figures::DOMAINS_MAX;
use super::journal::testing::{Member, acquire, refuse, timings, wait};
use super::report::Question;
use super::*;
use leasehold_core::{Owner, Principal, Token};
use leasehold_node::{Ending, REPORT_BYTES_MAX};
use leasehold_wire::api::Code;
use serde_json::json;

/// A recorder whose file is never opened.
fn member(node: u64, now_ms: u64) -> Member {
    Member::start(node, "/nonexistent".as_ref(), 8 << 20, now_ms)
}

fn merged(window_ms: u64, selection: &Selection, members: &[&Member], now_ms: u64) -> Merged {
    let question = Question::new(window_ms, selection.clone()).expect("a ring");
    let reports = members.iter().map(|member| {
        let bytes = member.recorder.report(&question, now_ms).expect("a ring").into_bytes();
        assert!(bytes.len() <= REPORT_BYTES_MAX, "{}", bytes.len());
        crate::journal::row::decode(&bytes).ok()
    });
    let reports = (1..).zip(reports).collect();
    let coarse = members[0].figures(Period::Last(window_ms), now_ms, selection);
    coarse.refined(window_ms, question.step_ms, reports)
}

fn performance(window_ms: u64, members: &[&Member], now_ms: u64) -> Performance {
    merged(window_ms, &timings(), members, now_ms).into_performance()
}

#[test]
fn a_wait_of_days_keeps_its_length() {
    for waited_us in [900_000_000, 30 * 86_400_000_000] {
        let one = member(1, 0);
        wait(&one.recorder, "pay/1", Duration::from_micros(waited_us));
        let seen = performance(300_000, &[&one], 10);
        assert_eq!(seen.domains[0].wait, seen.wait.total);
        assert!(seen.wait.total.p99_us.expect("one wait").abs_diff(waited_us) * 32 <= waited_us);
    }
}

#[test]
fn the_steps_of_all_nodes_are_added_up() {
    let [one, two] = [1, 2].map(|node| member(node, 0));
    for (member, micros) in [(&one, 10), (&two, 30)] {
        member.recorder.tick(6_000, Some((7, micros)));
        acquire(&member.recorder, "pay", micros);
        member.recorder.tick(16_000, None);
    }
    acquire(&one.recorder, "pay", 20);
    let seen = performance(300_000, &[&one, &two], 19_900);
    let points: Vec<_> = seen.acquire.points.iter().map(|it| (it.count, it.p99_us)).collect();
    assert_eq!(points, [(0, None), (2, Some(30)), (0, None), (1, Some(20))]);
    assert_eq!(seen.acquire.total.p50_us, Some(20));
    assert_eq!((seen.locks, seen.waiters[1]), (vec![None, Some(7), None, None], Some(30)));
    assert_eq!((seen.window.from, seen.window.to), (Time(0), Time(19_900)));
}

#[test]
fn a_sample_stays_for_the_window_and_leaves_within_a_step() {
    for (window_ms, step_ms) in [(60_000, 1_000), (300_000, 5_000), (900_000, 15_000)] {
        let one = member(1, 0);
        acquire(&one.recorder, "pay", 10);
        for (now_ms, count) in [(window_ms, 1), (window_ms + step_ms, 0), (1 << 50, 0)] {
            let Performance { window, acquire, .. } = performance(window_ms, &[&one], now_ms);
            assert_eq!((acquire.total.count, window.steps, window.step_ms), (count, 61, step_ms));
        }
    }
}

#[test]
fn domains_beyond_the_bound_count_as_other_until_one_is_idle() {
    let one = member(1, 0);
    (0..DOMAINS_MAX + 5).for_each(|n| acquire(&one.recorder, &n.to_string(), 10));
    let full = performance(300_000, &[&one], 10);
    let other = &full.domains[DOMAINS_MAX];
    assert_eq!((&other.domain, other.acquire.count, full.window.domains_capped), (&None, 5, true));

    one.recorder.tick(91_000, None);
    (0..2).for_each(|_| acquire(&one.recorder, "99", 10));
    let later = performance(300_000, &[&one], 91_000).domains;
    assert_eq!((later[0].domain.as_deref(), later[DOMAINS_MAX].acquire.count), (Some("99"), 6));
    assert!(!performance(10_000, &[&one], 91_000).window.domains_capped);
}

#[test]
fn holders_without_requests_are_sampled_and_take_the_place_of_no_other_domain() {
    let one = member(1, 0);
    one.recorder.set_configured(["pay".into()]);
    let in_use = Vec::from_iter((0..=DOMAINS_MAX).map(|n| format!("idle-{n:02}")));
    for second in 0..200 {
        one.recorder.tick(second * 1_000, None);
        one.recorder.count_holders(&in_use, &|domain| domain.map_or(500, |_| 5), &|_| None);
    }
    acquire(&one.recorder, "busy", 10);
    for (domain, holders) in [(Some("idle-00"), 5), (Some("pay"), 5), (None, 500)] {
        let selection = Selection { domain: domain.map(str::to_owned), ..timings() };
        let seen = merged(10_000, &selection, &[&one], 199_500).into_performance();
        assert_eq!(seen.holder_seconds, [holders; 11], "{domain:?}");
        assert!(seen.window.domains_capped);
        assert_eq!(seen.domains[0].domain.as_deref(), Some("busy"));
    }
}

#[test]
fn a_nightly_job_keeps_its_figures_in_the_sums_of_a_day_among_busier_ids() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut one = Member::start(1, dir.path(), 8 << 20, 0);
    one.recorder.set_configured(["job-9999".into()]);
    for minute in 0..10 {
        for request in 0..500 {
            acquire(&one.recorder, &format!("job-{}", 100 * minute + request / 5), 10);
        }
        if minute == 3 {
            acquire(&one.recorder, "nightly", 10);
            acquire(&one.recorder, "job-9999", 10);
        }
        one.recorder.tick((minute + 1) * 60_000, None);
        one.writer.save().expect("it is saved");
    }
    for (domain, count) in [(Some("nightly"), 1), (Some("job-9999"), 1), (None, 5_002)] {
        let selection = Selection { domain: domain.map(str::to_owned), ..timings() };
        let day = one.figures(Period::Last(86_400_000), 80_000_000, &selection).into_performance();
        assert!(day.window.step_ms > 60_000, "it reads sums");
        assert_eq!(day.acquire.total.count, count, "{domain:?}");
    }
}

fn concerns(member: &Member, now_ms: u64) -> Vec<api::Concern<'static>> {
    member.recorder.recent(now_ms, |strain| strain.concerns())
}

#[test]
fn slow_syncs_are_a_concern_from_their_thresholds_and_for_five_minutes() {
    for (fast, slow, count) in [(0, 9, 0), (990, 10, 0), (989, 10, 1)] {
        let one = member(1, 0);
        (0..fast).for_each(|_| one.recorder.stage(Stage::Fsync, Duration::from_millis(100)));
        (0..slow).for_each(|_| one.recorder.stage(Stage::Fsync, Duration::from_millis(103)));
        assert_eq!(concerns(&one, 299_999).len(), count);
        assert_eq!(concerns(&one, 300_000), []);
    }
}

#[test]
fn expiries_are_a_concern_above_a_twentieth_and_name_the_most_frequent_client() {
    for (released, named) in [(189, Some("slow")), (190, None)] {
        let one = member(1, 0);
        let lock = ResourceName::parse("r").expect("a name");
        for client in ["other", "slow", "slow", "slow", "slow", "slow", "slow", "a", "b", "c"] {
            let client = ClientId::parse(client).expect("a name");
            let owner = Owner { principal: Principal::anonymous(), client };
            one.recorder.ended(&lock, &owner, Ending::Expiry(Token(1), Duration::ZERO));
        }
        (0..released)
            .for_each(|_| one.recorder.served(None, &[(Measure::Release, Duration::ZERO)]));
        let concern = concerns(&one, 120_000).pop();
        assert_eq!(concern.and_then(|it| it.about.client_id).as_deref(), named);
    }
}

#[test]
fn a_flood_of_new_names_is_counted_whole_and_hides_no_denied_client() {
    let one = member(1, 0);
    refuse(&one.recorder, "pay/run", "payroll", &json!({ "code": "policy_denied" }));
    for nth in 0..2_000 {
        refuse(&one.recorder, &format!("pay/{nth}"), "shop", &json!({ "code": "shed" }));
    }
    let report = one.recorder.recent(120_000, |strain| health::report(&strain.entries));
    assert_eq!(report.denials[0].client_id, "payroll");
    assert!(report.capped);
    assert!(concerns(&one, 120_000)[0].message.ends_with("2000 of them in the domain `pay`."));
    assert_eq!(concerns(&one, 2 * WINDOW_MS), []);
}

#[test]
fn a_fleet_on_one_lock_and_one_client_on_many_keep_their_counts() {
    let one = member(1, 0);
    for nth in 0..1_000 {
        refuse(&one.recorder, "pay/hot", &format!("worker-{nth}"), &json!({ "code": "held" }));
        refuse(&one.recorder, &format!("pay/{nth}"), "shop", &json!({ "code": "policy_denied" }));
    }
    let report = one.recorder.recent(120_000, |strain| health::report(&strain.entries));
    assert_eq!(report.most_refused[0].held, 1_000);
    assert_eq!(report.most_refused[1].refused, 1);
    assert_eq!(report.denials[0].count, 1_000);
}

#[test]
fn long_names_and_widely_spread_durations_fit_into_every_message() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut one = Member::start(1, dir.path(), 64 << 20, 0);
    let recorder = &one.recorder;
    let measures = [Measure::Acquire, Measure::Release, Measure::Renew, Measure::Wait];
    for step in 0..=60 {
        recorder.tick(step * 15_000, None);
        if step == 10 {
            // So many large segments would not all stay in memory.
            one.writer.save().expect("it is saved");
        }
        for number in 0..=verdicts::REVISIONS_MAX as u64 {
            let binding = format!("{number:064}").into();
            recorder.judged(Revision { binding, number: u64::MAX, is_shadow: true }, None);
        }
        for (n, code) in Code::ALL.iter().enumerate() {
            let domain = format!("{n:0510}");
            for took in [Duration::ZERO, Duration::from_secs(60)] {
                recorder.served(Some(&domain), &measures.map(|measure| (measure, took)));
                Stage::ALL.iter().for_each(|stage| recorder.stage(*stage, took));
            }
            wait(recorder, &format!("{domain}/r"), Duration::from_secs(1 << 32));
            let policy = format!("{step:064}");
            let problem = json!({ "code": code, "policy": policy, "detail": "€".repeat(200) });
            refuse(recorder, &format!("{domain}/r"), &"c".repeat(256), &problem);
        }
    }
    assert_eq!(performance(900_000, &[&one], 900_000).window.steps, 61);
    let counts = Selection { timings: false, ..timings() };
    assert_eq!(merged(900_000, &counts, &[&one], 900_000).into_refusals().window.steps, 61);

    let largest = recorder.unoffered().iter().map(|segment| segment.bytes.len()).max();
    let answer: usize = one.store.missing_in(&Default::default()).iter().map(Vec::len).sum();
    assert!(answer + largest.expect("segments") < REPORT_BYTES_MAX, "{answer} and {largest:?}");
}
