//! What Overview, Performance and the search show, also when one of their sources fails.

use super::fake::{answer, get, problem, sample, visit};
use crate::{Request, Response};
use leasehold_wire::api::Code;
use serde_json::{Value, json};

/// A young cluster in which a policy sheds the domain `pay`, and a crash has cost some statistics.
fn troubled(call: &Request) -> Response {
    let mut body: Value = serde_json::from_slice(&sample(call, "pay", 0).body).expect("JSON");
    match call.path.as_str() {
        "/v1/refusals" => {
            let shed = json!({"domain": "pay", "kind": "shed", "reason": "policy", "count": 100, "points": [100]});
            body["requests"] = json!(113);
            body["window"]["from"] = json!("2026-05-04T02:58:00.000Z");
            body["window"]["lost_ms"] = json!([10_000]);
            body["reasons"] = json!([shed]);
            body["domains"] = json!([shed]);
        }
        // The other 8 requests are releases and renewals.
        "/v1/performance" => body["acquire"]["total"]["count"] = json!(5),
        "/v1/journal" => body["kept_since"] = json!("2026-05-04T02:59:00.000Z"),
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
fn a_share_and_a_rate_agree_with_their_count_beside_a_crash() {
    for page in ["", "performance", "domain?domain=pay"] {
        assert_shows(page, &[], &["Shed: 100", "95.2% of acquires · 2.00/s"]);
        assert_eq!(visit(get(page), troubled).body.matches("statistics are missing").count(), 1);
    }
}

#[test]
fn a_long_gap_in_the_record_of_the_leader_leaves_the_downtime_unknown() {
    for (minute, second, leader, words) in [
        ("02:59", "48", true, "Downtime: Unknown"),
        ("02:59", "08", true, "Downtime: None"),
        ("02:59", "48", false, "Downtime: None"),
        // The journal's period is rounded to minutes, and can begin before the figures' window.
        ("00:59", "48", true, "Downtime: None"),
    ] {
        let seen = visit(get(""), |call| {
            let mut body: Value = serde_json::from_slice(&troubled(call).body).expect("JSON");
            if call.path == "/v1/journal" {
                let [from, to] = ["00", second].map(|it| format!("2026-05-04T{minute}:{it}.000Z"));
                body["entries"] = json!([]);
                body["gaps"] = json!([{"from": from, "to": to, "node": 1, "leader": leader}]);
            } else if call.path == "/v1/performance" {
                body["window"]["from"] = json!("2026-05-04T02:58:00.000Z");
                body["window"]["to"] = json!("2026-05-04T03:00:00.000Z");
            }
            answer(&body)
        });
        assert!(seen.body.contains(words), "{}", seen.body);
        assert_eq!(seen.body.contains("No record for 48 s"), words.ends_with("Unknown"));
    }
}

#[test]
fn a_pause_is_not_shown_as_a_denial() {
    let paused = |call: &Request| {
        let mut body: Value = serde_json::from_slice(&troubled(call).body).expect("JSON");
        if call.path == "/v1/refusals" {
            let rows = json!([{"domain": "pay", "kind": "policy", "reason": "not_yet", "count": 77, "points": [77]}]);
            body["reasons"] = rows.clone();
            body["domains"] = rows;
        }
        answer(&body)
    };
    let overview = visit(get(""), paused).body;
    assert!(overview.contains("Denied by policy: 0") && !overview.contains("series-policy"));
    assert!(!visit(get("domains"), paused).body.contains(">77<"));
    assert!(visit(get("performance"), paused).body.contains("Not yet"));
}

#[test]
fn the_tiles_count_the_listed_locks_unless_there_are_more() {
    let cases = [(None, ["Locks: 1", "Waiters: 1"]), (Some("more"), ["Locks: 7", "Waiters: 9"])];
    for (cursor, tiles) in cases {
        let seen = visit(get(""), |call| {
            let mut body: Value = serde_json::from_slice(&troubled(call).body).expect("JSON");
            if call.path == "/v1/stats" {
                body["locks"] = json!(7);
                body["waiters"] = json!(9);
            } else if call.query.contains("kind=election") {
                body["items"] = json!([]);
            } else if call.path == "/v1/locks" {
                body["items"][0]["election"] = json!(false);
                body["next_cursor"] = json!(cursor);
            }
            answer(&body)
        });
        assert!(tiles.iter().all(|tile| seen.body.contains(tile)), "{}", seen.body);
    }
}

#[test]
fn the_overview_outlives_a_source_that_fails() {
    assert_shows("", &["/v1/refusals"], &["Holders and waiters", "It went", "Worst first"]);
    assert_shows("", &["/v1/locks"], &["Shed: 100", "It went"]);
}

#[test]
fn a_viewer_of_part_of_a_domain_gets_no_refusal_and_no_empty_tile() {
    let api = |call: &Request| match call.path.as_str() {
        "/v1/performance" | "/v1/refusals" | "/v1/cluster" => problem(403, Code::Forbidden),
        "/v1/whoami" => {
            let mut caller: Value = serde_json::from_slice(&troubled(call).body).expect("JSON");
            caller["scopes"] = json!(["payments/eu/"]);
            answer(&caller)
        }
        _ => troubled(call),
    };
    let page = visit(get(""), api).body;
    assert!(page.contains("Holders and waiters") && page.contains("Worst first"), "{page}");
    assert!(!page.contains("It went") && !page.contains("P99"), "{page}");
}

#[test]
fn only_a_domain_without_settings_may_be_counted_among_the_others() {
    assert_shows("domain?domain=pay", &["/v1/domains"], &["among the others"]);
    assert!(!visit(get("domain?domain=pay"), troubled).body.contains("among the others"));
}

#[test]
fn the_colour_of_a_refusal_goes_by_its_kind() {
    assert_shows("performance", &[], &[r#"<li class="series-shed">Shed</li>"#]);
}

#[test]
fn the_search_reaches_the_names_of_the_history_and_says_what_it_missed() {
    let page = "search?q=nightly";
    assert_shows(page, &[], &["backup/nightly-eu", "More names match", "ran out of time"]);
    assert_shows(page, &["/v1/grants/search"], &["only among the last 1,000 grants"]);
}
