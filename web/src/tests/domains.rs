//! What the pages of domains say about their holders and their state.

use super::fake::{NOW, answer, form, get, problem, sample, visit};
use crate::{Request, Response};
use leasehold_wire::api::{Code, Time};
use serde_json::{Value, json};

fn state(domain: &str) -> Value {
    json!({"domain": domain, "holders": 26, "throttled": false, "slow": false, "kinds": []})
}

fn slow(domain: &str) -> Value {
    let mut state = state(domain);
    state["slow"] = json!(true);
    state
}

/// An API with this one state. Its statistics have only `pay`, in steps of a minute as after a
/// restart, and its concerns cannot be read, as while a member does not answer.
fn with_state(state: Value) -> impl Fn(&Request) -> Response {
    move |call| match &*call.path {
        "/v1/domain-states" => answer(&json!({"items": [state]})),
        "/v1/attention" => problem(503, Code::Overloaded),
        "/v1/performance" => {
            let mut body: Value =
                serde_json::from_slice(&sample(call, "pay", 0).body).expect("JSON");
            body["window"]["step_ms"] = json!(60_000);
            body["holder_seconds"] = json!([807]);
            body["holders_limit"] = json!([18]);
            answer(&body)
        }
        _ => sample(call, "pay", 0),
    }
}

/// The text from the first `start` to the next `end`.
fn part<'a>(html: &'a str, start: &str, end: &str) -> &'a str {
    html.split_once(start).and_then(|(_, rest)| rest.split(end).next()).expect(start)
}

#[test]
fn the_tiles_show_the_present_state_whatever_the_statistics_say() {
    let kind =
        json!({"hold_target_ms": 800, "wait": "none", "holders": 9, "limit": 15, "refused": 16});
    let mut limited = slow("pay");
    limited["holders_limit"] = json!(15);
    limited["kinds"] = json!([kind]);
    for (state, values) in [(limited, ["26", "15", "16"]), (state("pay"), ["26", "None", "0"])] {
        let html = visit(get("domain?domain=pay"), with_state(state)).body;
        for (label, value) in ["Holders", "Limit", "Refused"].into_iter().zip(values) {
            let tile = part(&html, &format!("\"tile\"><span>{label}</span>"), "</strong>");
            assert!(tile.ends_with(&format!(">{value}")), "{label}: {tile}");
        }
    }
}

#[test]
fn trouble_comes_first_in_the_list_and_on_the_page_of_its_domain() {
    let mut throttled = state("quiet");
    throttled["throttled"] = json!(true);
    for (state, words) in [(slow("quiet"), "Slow resource"), (throttled, "Throttled")] {
        let api = with_state(state);
        let list = visit(get("domains"), &api).body;
        let first = part(&list, "<tr id=\"active-", "</tr>");
        assert!(first.contains("quiet") && first.contains(words), "{first}");
        assert_eq!(list.matches(">Served<").count(), 1, "the limit of `pay` is past");
        let page = visit(get("domain?domain=quiet"), &api).body;
        assert!(part(&page, "id=\"state\"", "id=\"locks\"").contains(words), "{page}");
    }
    let healthy = visit(get("domain?domain=pay"), with_state(state("pay"))).body;
    assert!(!part(&healthy, "id=\"state\"", "id=\"locks\"").contains("callout"));
}

#[test]
fn without_the_leader_no_domain_is_called_served() {
    let list = visit(get("domains"), |call| match &*call.path {
        "/v1/domain-states" => problem(503, Code::NoLeader),
        _ => sample(call, "pay", 0),
    });
    assert!(part(&list.body, "<tr id=\"active-", "</tr>").contains(">Unknown<"), "{}", list.body);
}

#[test]
fn the_chart_has_the_same_holders_in_a_running_step_of_any_length() {
    for seconds in [5, 60, 7_200] {
        let page = visit(get("domain?domain=pay"), |call| {
            let mut body: Value =
                serde_json::from_slice(&sample(call, "pay", 0).body).expect("JSON");
            if call.path == "/v1/performance" {
                body["window"] = json!({
                    "from": Time(NOW.0 - seconds * 1_000), "to": Time(NOW.0 + 1_100), "steps": 2,
                    "step_ms": seconds * 1_000, "nodes": [1], "missing_nodes": [],
                    "domains_capped": false,
                });
                body["holder_seconds"] = json!([26 * seconds, 26 * 2]);
            }
            answer(&body)
        });
        let table = part(&page.body, "id=\"holder-count-data\"", "</table>");
        assert_eq!(table.matches(">26<").count(), 2, "{table}");
    }
}

#[test]
fn the_settings_lead_back_to_the_page_that_opened_them() {
    let api = |call: &Request| sample(call, "pay", 0);
    for (page, saved) in [
        ("domain?domain=pay&window_ms=60000", "domain?domain=pay&window_ms=60000&done="),
        ("domains", "domains?done="),
    ] {
        let settings = visit(get(page), api).link("set-domain?");
        let done = visit(form(&settings, &[("hold_target_ms", "900"), ("reason", "slow")]), api);
        assert!(done.header("location").starts_with(saved), "{done:?}");
    }
}
