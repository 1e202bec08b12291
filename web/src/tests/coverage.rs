//! A page that shows shadow mode or a back-test also shows what it has missed.

use super::fake::{answer, form, get, sample, visit};
use crate::{Request, Response};
use leasehold_wire::api::{Backtested, Coverage, CoverageGap, Time};
use serde_json::{Value, json};

const ENFORCE: &str = "mode?name=cel&mode=enforce";

/// A new leader, which has evaluated nothing itself.
fn api(call: &Request, coverage: Option<&Coverage>) -> Response {
    let refused = json!([{"at": Time(0), "count": 1, "resource": "a", "client_id": "payroll"}]);
    let mut body: Value = serde_json::from_slice(&sample(call, "cel", 0).body).expect("JSON");
    if call.path.ends_with("/backtest") {
        body = json!(Backtested::default());
        body["recorded"] = json!(1);
        body["refused"] = refused;
        body["coverage"] = json!(coverage);
    } else if call.path == "/v1/bindings/cel" {
        body["activity"]["refused"] = refused;
        body["activity"]["p99_us"] = Value::Null;
        body["coverage"] = json!(coverage);
    }
    answer(&body)
}

fn pages(coverage: Option<&Coverage>) -> [String; 4] {
    let requests = [
        get("binding?name=cel"),
        get(ENFORCE),
        form("backtest?policy=cel", &[]),
        form("rules", &[("check", "1")]),
    ];
    requests.map(|request| visit(request, |call| api(call, coverage)).body)
}

#[test]
fn the_period_and_the_gaps_are_shown() {
    let gaps = vec![CoverageGap::new("silent", "Node 2 is silent.")];
    for page in pages(Some(&Coverage::new(Some(Time(86_400_000)), gaps, 7))) {
        for words in ["1970-01-02", "Node 2 is silent.", "And 7 more requests"] {
            assert!(page.contains(words), "{words}: {page}");
        }
    }
}

#[test]
fn counts_without_a_gap_get_no_warning() {
    let warns = |page: String| page.contains("may be incomplete");
    assert_eq!(pages(Some(&Coverage::default())).map(warns), [false; 4]);
}

#[test]
fn a_gap_gets_one_quiet_line_except_before_enforcing() {
    let gaps = vec![CoverageGap::new("silent", "Node 2 is silent.")];
    let partial = Coverage::new(None, gaps, 0);
    let is_boxed = |page: String| page.contains("callout warn\"><p>These counts");
    assert_eq!(pages(Some(&partial)).map(is_boxed), [false, true, false, false]);
}

#[test]
fn a_period_without_counts_is_marked() {
    for page in ["policies", "binding?name=cel"] {
        let html = visit(get(page), |call| api(call, None)).body;
        assert!(html.contains("A part of this period has no counts"), "{html}");
    }
}

#[test]
fn enforce_shows_the_denials_of_earlier_leaders_above_its_button() {
    let page = visit(get(ENFORCE), |call| api(call, None));
    let (above, _) = page.body.split_once(">Enforce</button>").expect("the button");
    assert!(above.contains("it would deny or pause 1") && above.contains("payroll"));
}
