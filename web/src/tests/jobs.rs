//! What the pages say about a job, for each way in which its runs can go wrong.

use super::fake::{NOW, answer, edited, get, sample, unescape, url, visit};
use crate::text::shell_word;
use crate::{Request, Response};
use leasehold_wire::api::Time;
use serde_json::{Value, json};

fn ago(minutes: u64) -> Time {
    Time(NOW.0 - minutes * 60_000)
}

/// A run that began so many minutes ago, and took `took` minutes. `end` is an outcome, the way in
/// which the grant ended, or `live`.
fn run(began: u64, took: u64, end: &str) -> Value {
    let mut run = json!({"token": began, "client_id": "app", "at_least_ms": 0});
    run["granted_at"] = json!(ago(began));
    if end != "live" {
        let has_outcome = matches!(end, "succeeded" | "failed");
        run["ended_at"] = json!(ago(began - took));
        run["how"] = json!(if has_outcome { "released" } else { end });
        run["outcome"] = json!(has_outcome.then_some(end));
        run["exit_code"] = json!((end == "failed").then_some(3));
    }
    run
}

/// The API of a free lock whose job has an alert after an hour.
fn with_job(state: &str, runs: &[Value]) -> impl Fn(&Request) -> Response {
    let success = runs.iter().find(|run| run["outcome"] == "succeeded").map(|it| &it["ended_at"]);
    let job = json!({
        "resource": "a", "state": state, "alert_after_ms": 3_600_000, "overdue_at": NOW,
        "last_success_at": success, "runs": runs,
    });
    move |call| match &*call.path {
        "/v1/jobs" => answer(&json!({"items": [job]})),
        "/v1/lock" => {
            let mut lock: Value = serde_json::from_slice(&sample(call, "a", 0).body).expect("JSON");
            lock["holders"] = json!([]);
            answer(&lock)
        }
        _ => sample(call, "a", 0),
    }
}

fn refusing(mut run: Value, minutes: u64) -> Value {
    run["at_least_ms"] = json!(minutes * 60_000);
    run
}

#[test]
fn each_trouble_has_its_own_words_and_costs_one_call() {
    let good = || run(90, 2, "succeeded");
    let (failed, lost) = (|began| run(began, 1, "failed"), |began| run(began, 1, "expired"));
    for (state, runs, words) in [
        ("overdue", vec![], "It has never run"),
        ("overdue", vec![run(30, 0, "live"), good()], ">30 min</time>.</strong>"),
        ("overdue", vec![good()], "No machine has started it since"),
        ("overdue", vec![run(90, 80, "succeeded")], "succeeded after 1 h 20 min"),
        ("overdue", vec![failed(70), good()], "No machine has started it since"),
        ("overdue", vec![failed(5), failed(70)], "Its last run failed with exit code 3"),
        ("overdue", vec![run(1, 0, "live"), failed(5), failed(70)], "2 runs in a row have not"),
        ("overdue", vec![failed(5), lost(40), good(), failed(99)], "2 runs in a row have not"),
        ("overdue", vec![run(80, 79, "forced"), good()], "Its last run was lost (forced)"),
        ("overdue", vec![run(5, 1, "released"), good()], "was released without an outcome"),
        ("failed", vec![lost(5), good()], "Its last run was lost (expired)"),
        ("running", vec![run(1, 0, "live"), failed(5)], "Its last run failed"),
    ] {
        for page in ["jobs", "jobs?resource=a"] {
            let seen = visit(get(page), with_job(state, &runs));
            assert!(seen.body.contains(words), "no `{words}` in {}", seen.body);
            let paths = Vec::from_iter(seen.calls.iter().map(|call| &call.path));
            assert_eq!(paths, ["/v1/stats", "/v1/whoami", "/v1/jobs"]);
        }
    }
    let healthy = visit(get("jobs"), with_job("ok", &[run(5, 1, "succeeded"), failed(9)]));
    assert!(!healthy.body.contains("id=\"trouble"));
}

#[test]
fn a_bar_shows_the_length_and_the_outcome_of_its_run() {
    let runs = [run(10, 2, "failed"), run(20, 4, "succeeded")];
    let html = visit(get("jobs"), with_job("failed", &runs)).body;
    for (token, height, sign) in [(10, 32, 'x'), (20, 64, '+')] {
        let (_, bar) = html.split_once(&format!("history?token={token}")).expect("its link");
        let (bar, _) = bar.split_once("</text>").expect("its sign");
        assert!(bar.contains(&format!("height=\"{height}%\"")) && bar.ends_with(sign), "{bar}");
    }
}

#[test]
fn a_lock_is_not_called_free_during_the_at_least_time_of_its_job() {
    for (minutes, is_free) in [(4, true), (6, false)] {
        let runs = [refusing(run(5, 1, "succeeded"), minutes)];
        let page = visit(get("lock?resource=a"), with_job("ok", &runs));
        assert_eq!(page.body.contains("<strong>Free</strong>"), is_free);
        assert_eq!(page.link("jobs?"), "jobs?resource=a");
    }
}

#[test]
fn the_command_that_forgets_fits_the_name() {
    assert_eq!(shell_word("it's $a\u{202e}"), r"'it'\''s $a'$'\xe2\x80\xae'''");
    let mut request = get(url("jobs", &[("resource", "-a/b c")]));
    request.headers.push(("host".into(), "locks:80".into()));
    let html = unescape(&visit(request, with_job("ok", &[])).body);
    assert!(html.contains("jobs forget --server http://locks:80 -- '-a/b c'<"), "{html}");
}

#[test]
fn a_printed_command_fits_the_scope_and_names_the_credential_and_the_ca() {
    for (page, scopes, command) in [
        ("jobs", json!([]), "--resource=reports/nightly "),
        ("jobs", json!(["team/"]), "--resource=team/nightly "),
        ("jobs", json!(["5%"]), r"--resource='5'\%'' "),
        ("jobs?resource=a", json!([]), "jobs forget"),
    ] {
        let api = edited(with_job("ok", &[]), "/v1/jobs", |jobs| {
            if page == "jobs" {
                jobs["items"] = json!([]);
            }
        });
        let api = edited(api, "/v1/whoami", |caller| caller["scopes"] = scopes.clone());
        let mut request = get(page);
        request.headers.push(("x-forwarded-proto".into(), "https".into()));
        let html = unescape(&visit(request, api).body);
        for part in [command, "LEASEHOLD_CREDENTIAL", "LEASEHOLD_SERVER_CA"] {
            assert!(html.contains(part), "no `{part}` in {html}");
        }
    }
}
