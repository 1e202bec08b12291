//! What Overview, Shedding and the search show, also when one of their sources fails.

use super::fake::{answer, get, problem, sample, visit};
use crate::{Request, Response};
use leasehold_wire::api::{Code, Window};
use serde_json::{Value, json};

/// A cluster in which a policy sheds the domain `pay`, after Alice deleted a binding.
fn troubled(call: &Request) -> Response {
    let mut body: Value = serde_json::from_slice(&sample(call, "pay", 0).body).expect("JSON");
    match call.path.as_str() {
        "/v1/performance" => body["window"]["changes"][0]["kind"] = json!("binding"),
        "/v1/audit" => {
            let record = &mut body["items"][0];
            record["principal"] = json!("alice");
            record["action"] = json!("delete_binding");
            record["result"] = json!("done");
        }
        "/v1/refusals" => {
            let shed = json!({"domain": "pay", "kind": "shed", "reason": "policy", "count": 7, "points": [7]});
            body["reasons"] = json!([shed]);
            body["domains"] = json!([shed]);
        }
        "/v1/health" => {
            body["shedding"][0]["reason"] = json!("policy");
            body["shedding"][0]["binding"] = json!("brake");
            body["longest_holders"][0]["client_id"] = json!("hung-job");
            body["denials"][0]["client_id"] = json!("payroll");
            body["most_refused"][0]["resource"] = json!("crowded");
        }
        "/v1/grants/search" => body["items"][0]["resource"] = json!("backup/nightly-eu"),
        _ => {}
    }
    answer(&body)
}

fn assert_shows(page: &str, forbidden: &[&str], phrases: &[&str]) {
    let api = |call: &Request| {
        if forbidden.contains(&call.path.as_str()) {
            return problem(403, Code::Forbidden);
        }
        troubled(call)
    };
    let seen = visit(get(page), api);
    assert_eq!(seen.status, 200);
    for phrase in phrases {
        assert!(seen.body.contains(phrase), "no `{phrase}` in {}", seen.body);
    }
}

#[test]
fn the_overview_lists_trouble_and_shows_no_zero_for_a_source_that_failed() {
    assert_shows("", &[], &["hung-job", "payroll", "crowded", "Stale holders: ≥ 1"]);
    let rest = ["Stale holders: –", "Not available for your role", "Shed: ≥ 7"];
    assert_shows("", &["/v1/health", "/v1/stale-holders"], &rest);
}

#[test]
fn a_change_names_its_author_if_the_audit_answers() {
    for page in ["", "performance"] {
        assert_shows(page, &[], &["alice deleted the binding pay"]);
        assert_shows(page, &["/v1/audit"], &["<bdi>The binding pay changed"]);
    }
}

#[test]
fn a_full_list_of_changes_says_so() {
    for (count, is_full) in [(Window::CHANGES_MAX - 1, false), (Window::CHANGES_MAX, true)] {
        let api = move |call: &Request| {
            let mut body: Value = serde_json::from_slice(&troubled(call).body).expect("JSON");
            if call.path == "/v1/performance" {
                let change = body["window"]["changes"][0].clone();
                body["window"]["changes"] = Value::Array(vec![change; count]);
            }
            answer(&body)
        };
        let page = visit(get("performance"), api).body;
        assert_eq!(page.contains("older changes may be missing"), is_full);
    }
}

#[test]
fn the_shedding_page_starts_with_the_rate_and_its_causes() {
    let body = visit(get("shedding"), troubled).body;
    let order = ["Shedding rate", "Gets no grants", "binding?name=brake", "Overload protection"];
    assert!(order.map(|words| body.find(words).expect(words)).is_sorted());
    assert_shows("shedding", &["/v1/health", "/v1/gate"], &["Causes of shedding"]);
}

#[test]
fn the_colour_of_a_refusal_goes_by_its_kind() {
    assert_shows("shedding", &[], &[r#"<li class="series-shed">Shed</li>"#]);
}

#[test]
fn the_search_reaches_the_names_of_the_history_and_says_what_it_missed() {
    let page = "search?q=nightly";
    assert_shows(page, &[], &["backup/nightly-eu", "More names match", "ran out of time"]);
    assert_shows(page, &["/v1/grants/search"], &["only among the last 1,000 grants"]);
}
