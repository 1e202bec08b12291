//! Recorders on given clocks, read through the bytes that peers exchange.

use super::figures::DOMAINS_MAX;
use super::report::encode;
use super::*;
use leasehold_core::{ClientId, Owner, Principal, ResourceName};
use leasehold_node::{Ending, REPORT_BYTES_MAX};
use leasehold_wire::api::{Code, RefusalKind, Window};
use serde_json::json;

const NOW: Time = Time(1_000_000_000);

fn recorder_at(now_ms: u64) -> Recorder {
    Recorder::new(now_ms, Operations::new(&prometheus::Registry::new()).expect("new names"))
}

/// Each recorder comes with the time on its own clock.
fn merged(question: &Question, recorders: &[(&Recorder, u64)]) -> Merged {
    let reports = recorders.iter().map(|(recorder, now_ms)| {
        let bytes = encode(&recorder.report(question, *now_ms).expect("a ring"));
        assert!(bytes.len() <= REPORT_BYTES_MAX, "{}", bytes.len());
        decode(&bytes)
    });
    Merged::of(question, NOW, (1..).zip(reports).collect())
}

fn performance(window_ms: u64, recorders: &[(&Recorder, u64)]) -> Performance {
    merged(&Question::new(window_ms, None, true), recorders).into_performance()
}

fn refusals(recorder: &Recorder) -> Refusals {
    let question = Question::new(Window::MAX_MS, None, false);
    merged(&question, &[(recorder, recorder.now_ms())]).into_refusals()
}

fn acquire(recorder: &Recorder, domain: &str, micros: u64) {
    recorder.served(Some(domain), &[(Measure::Acquire, Duration::from_micros(micros))]);
}

fn refuse(recorder: &Recorder, resource: &str, client: &str, problem: &serde_json::Value) {
    let body = json!({ "resource": resource, "client_id": client }).to_string();
    let problem = problem.to_string();
    recorder.refused(&Subject::all_in(body.as_bytes())[0], &Cause::parse(problem.as_bytes()));
}

fn wait(recorder: &Recorder, resource: &str, waited: Duration) {
    let resource = ResourceName::parse(resource).expect("a name");
    let client = ClientId::parse("waiter").expect("a name");
    let owner = Owner { principal: Principal::anonymous(), client };
    recorder.ended(&resource, &owner, Ending::Wait(waited));
}

#[test]
fn a_wait_of_days_keeps_its_length_and_an_older_peer_still_counts_it() {
    let question = Question::new(Window::DEFAULT_MS, None, true);
    for waited_us in [900_000_000, 30 * 86_400_000_000] {
        let recorder = recorder_at(0);
        wait(&recorder, "pay/1", Duration::from_micros(waited_us));
        let p99_us = |asked: &[u8]| {
            let report = recorder.report(&decode(asked).expect("a question"), 0).expect("a ring");
            let reports = vec![(1, decode(&report.into_answer(asked)))];
            let seen = Merged::of(&question, NOW, reports).into_performance();
            assert_eq!(seen.wait.total.count, 1);
            assert_eq!(seen.domains[0].wait, seen.wait.total);
            seen.wait.total.p99_us.expect("one wait")
        };
        assert!(p99_us(&question.to_bytes()).abs_diff(waited_us) * 32 <= waited_us);
        assert_eq!(p99_us(&encode(&question)), 132_120_576, "the last bucket of 0.3.0");
    }
}

#[test]
fn nodes_are_merged_by_age_whatever_their_clocks_say() {
    // The second clock is a day ahead, and only its step has just turned.
    let starts = [0, 86_400_200];
    let [one, two] = starts.map(recorder_at);
    for (recorder, start, micros) in [(&one, starts[0], 10), (&two, starts[1], 30)] {
        recorder.tick(start + 6_000, Some((7, micros)));
        acquire(recorder, "pay", micros);
        recorder.tick(start + 16_000, None);
    }
    acquire(&one, "pay", 20);
    let seen = performance(300_000, &[(&one, 19_900), (&two, starts[1] + 19_900)]);
    let points: Vec<_> = seen.acquire.points.iter().map(|it| (it.count, it.p99_us)).collect();
    assert_eq!(points, [(0, None), (2, Some(30)), (0, None), (1, Some(20))]);
    assert_eq!(seen.acquire.total.p50_us, Some(20));
    assert_eq!((seen.locks, seen.waiters[1]), (vec![None, Some(7), None, None], Some(30)));
    assert_eq!(seen.window.from, Time(NOW.0 - 19_900));
}

#[test]
fn the_time_of_a_leader_that_has_restarted_is_lost_and_no_rate_counts_it() {
    // Node 1 led for 30 s and restarted at 35 s. Node 2 leads since 30 s, and serves 2 a second.
    let (one, two) = (recorder_at(35_000), recorder_at(0));
    for second in 1..=60 {
        let leader = if second <= 30 { 1 } else { 2 };
        for recorder in [&two].into_iter().chain((second > 35).then_some(&one)) {
            recorder.led(leader, 1_000);
        }
        (0..2).filter(|_| leader == 2).for_each(|_| acquire(&two, "pay", 10));
        [&two]
            .into_iter()
            .chain((second > 35).then_some(&one))
            .for_each(|it| it.tick(second * 1_000, None));
    }
    let Performance { window, acquire, .. } =
        performance(300_000, &[(&one, 60_000), (&two, 60_000)]);
    let counts: Vec<_> = acquire.points.iter().map(|point| point.count).collect();
    assert_eq!(window.lost_total_ms(), 30_000);
    assert_eq!((window.per_second(acquire.total.count), window.mean(&counts)), (2.0, Some(2.0)));
    assert_eq!(window.rates(counts)[5..7], [None, Some(2.0)]);
    assert_eq!(window.rates_at_least([0; 6])[5], None);
    assert_eq!(window.rates_at_least([window.step_ms; 6])[5], Some(1_000.0));
    assert_eq!(performance(20_000, &[(&one, 60_000), (&two, 60_000)]).window.lost_ms, [0_u64; 0]);
}

#[test]
fn a_leader_that_restarts_and_leads_again_has_lost_its_last_second_too() {
    let (one, two) = (recorder_at(10_000), recorder_at(0));
    for second in 1..=20 {
        for recorder in [&two].into_iter().chain((second > 10).then_some(&one)) {
            recorder.led(1, 1_000);
            recorder.tick(second * 1_000, None);
        }
    }
    let window = performance(60_000, &[(&one, 20_000), (&two, 20_000)]).window;
    assert_eq!(window.lost_total_ms(), 10_000);
}

#[test]
fn a_sample_stays_for_the_window_and_leaves_within_a_step() {
    for (window_ms, step_ms) in [(60_000, 1_000), (900_000, 15_000), (Window::MAX_MS, 60_000)] {
        let recorder = recorder_at(0);
        acquire(&recorder, "pay", 10);
        for (now_ms, count) in [(window_ms, 1), (window_ms + step_ms, 0), (1 << 50, 0)] {
            let Performance { window, acquire, .. } =
                performance(window_ms, &[(&recorder, now_ms)]);
            assert_eq!((acquire.total.count, window.steps, window.step_ms), (count, 61, step_ms));
        }
    }
}

#[test]
fn domains_beyond_the_bound_count_as_other_until_one_is_idle() {
    let recorder = recorder_at(0);
    (0..DOMAINS_MAX + 5).for_each(|n| acquire(&recorder, &n.to_string(), 10));
    let full = performance(300_000, &[(&recorder, 0)]);
    let other = &full.domains[DOMAINS_MAX];
    assert_eq!((&other.domain, other.acquire.count, full.window.domains_capped), (&None, 5, true));

    recorder.tick(60_000, None);
    (0..2).for_each(|_| acquire(&recorder, "late", 10));
    let later = performance(300_000, &[(&recorder, 60_000)]).domains;
    assert_eq!((later[0].domain.as_deref(), later[DOMAINS_MAX].acquire.count), (Some("late"), 6));
    assert!(!performance(10_000, &[(&recorder, 60_000)]).window.domains_capped);
}

#[test]
fn a_flood_pushes_out_no_other_reason_policy_or_client() {
    let recorder = recorder_at(0);
    let denied = |policy| json!({ "code": "policy_denied", "policy": policy, "reason": "client" });
    refuse(&recorder, "pay/1", "quiet", &denied("hours"));
    for client in (0..500).map(|n| n.to_string()) {
        refuse(&recorder, "pay/1", "loud", &denied("hours"));
        refuse(&recorder, "pay/1", &client, &denied("quota"));
        refuse(&recorder, "pay/1", &client, &json!({ "code": "held" }));
        refuse(
            &recorder,
            "pay/1",
            &client,
            &json!({ "code": "not_ready", "reason": "connections" }),
        );
    }
    let Refusals { recent, reasons, .. } = refusals(&recorder);
    assert_eq!(recent.len(), recent::TOTAL_MAX);
    assert!(recent.iter().any(|it| it.client_id.as_deref() == Some("quiet")));
    let reasons: Vec<_> = reasons.iter().map(|it| (it.kind, &*it.reason, it.count)).collect();
    let expected = [
        (RefusalKind::Policy, "policy_denied", 1_001),
        (RefusalKind::Shed, "connections", 500),
        (RefusalKind::Contention, "held", 500),
    ];
    assert_eq!(reasons, expected);
}

#[test]
fn a_refused_body_counts_for_each_of_its_operations() {
    let domains = |body: &str| -> Vec<String> {
        Subject::all_in(body.as_bytes())
            .iter()
            .map(|it| it.domain().unwrap_or("-").into())
            .collect()
    };
    assert_eq!(domains("\u{feff}{\"resource\":\"a\\/b\"}"), ["a"]);
    assert_eq!(domains(r#"{"operations":[{"resource":"a/1"},{"resource":"\n"}]}"#), ["a", "-"]);
    assert_eq!(domains(r#"{"lease_ids":["1","2"]}"#), ["-", "-"]);
    let oversized = json!({ "operations": vec![json!({}); 100_000] }).to_string();
    for body in ["", "{", r#"{"resource":1}"#, r#"{"operations":[1]}"#, &oversized] {
        assert_eq!(domains(body), ["-"]);
    }
}

#[test]
fn an_hour_of_long_names_and_widely_spread_durations_fits_into_a_report() {
    let recorder = recorder_at(0);
    let measures = [Measure::Acquire, Measure::Release, Measure::Renew, Measure::Wait];
    for minute in 0..=60 {
        recorder.tick(minute * 60_000, None);
        for (n, code) in Code::ALL.iter().enumerate() {
            let domain = format!("{n:0510}");
            for took in [Duration::ZERO, Duration::from_secs(60)] {
                recorder.served(Some(&domain), &measures.map(|measure| (measure, took)));
                Stage::ALL.iter().for_each(|stage| recorder.stage(*stage, took));
            }
            wait(&recorder, &format!("{domain}/r"), Duration::MAX);
            let policy = format!("{minute:064}");
            let problem = json!({ "code": code, "policy": policy, "detail": "€".repeat(200) });
            refuse(&recorder, &format!("{domain}/r"), &"c".repeat(256), &problem);
        }
    }
    assert_eq!(performance(Window::MAX_MS, &[(&recorder, Window::MAX_MS)]).window.steps, 61);
    assert_eq!(refusals(&recorder).recent.len(), recent::TOTAL_MAX);
}
