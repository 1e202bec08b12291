//! The editor of rules: what it sends, and where it shows a mistake.

use super::fake::{Visit, answer, form, get, problem, sample, unescape, visit};
use crate::{Request, Response};
use leasehold_wire::api::{Backtested, Code, Problem};
use serde_json::{Value, json};

/// Has the binding `cel`, enforced at revision 2, and answers every write with `written`.
fn api(written: Response) -> impl Fn(&Request) -> Response {
    move |call| {
        if call.method != "GET" {
            return written.clone();
        }
        let mut body: Value = serde_json::from_slice(&sample(call, "cel", 0).body).expect("JSON");
        if call.path == "/v1/bindings/cel" {
            body["revision"] = json!(2);
            body["mode"] = json!("enforce");
            body["read_only"] = json!(false);
            body["settings"] = json!({"rules": ["a ||\n  b\u{202e}", "c"], "messages": ["No"]});
        }
        answer(&body)
    }
}

fn accepted() -> Response {
    answer(&json!(Backtested::default()))
}

fn sent(page: &Visit) -> Value {
    assert_eq!(page.writes().len(), 1);
    serde_json::from_slice(&page.writes()[0].body).expect("JSON")
}

#[test]
fn new_rules_are_saved_in_shadow_each_with_its_message() {
    let typed = [
        ("name", "new"),
        ("pattern", "a/**"),
        ("reason", "why"),
        ("rule-1", "mode in ['a',\r\n 'b']"),
        ("rule-3", "false"),
        ("message-3", "No, never"),
        ("rule-16", "true"),
        ("max_ttl", "ttl"),
    ];
    let page = visit(form("rules", &typed), api(accepted()));
    let rules = ["mode in ['a',\n 'b']", "false", "true"];
    let settings = json!({"rules": rules, "messages": ["", "No, never"], "max_ttl": "ttl"});
    assert_eq!(sent(&page)["settings"], settings);
    assert_eq!(sent(&page)["mode"], "shadow");
    assert_eq!(page.header("location"), "binding?name=new&done=bound");
}

#[test]
fn an_edit_keeps_what_the_editor_does_not_show() {
    let typed = [("seen", "2"), ("reason", "why"), ("rule-1", "true")];
    let saved = sent(&visit(form("rules?binding=cel", &typed), api(accepted())));
    assert_eq!(saved["settings"], json!({"rules": ["true"]}));
    let kept = json!([saved["mode"], saved["on_turn"], saved["order"]]);
    assert_eq!(kept, json!(["enforce", true, 1]));
}

#[test]
fn each_mistake_is_marked_and_nothing_typed_is_lost() {
    let mut refusal = json!(Problem::new(422, Code::InvalidPolicy, "one mistake is nowhere"));
    refusal["problems"] = json!([
        {"setting": "rules", "rule": 2, "line": 2, "column": 8, "message": "unknown: `mod`"},
        {"setting": "rules", "rule": 1, "line": 9, "column": 0, "message": "nowhere"},
        {"setting": "max_ttl", "line": 1, "column": 6, "message": "it ends early"},
    ]);
    let refusal = Response { status: 422, ..answer(&refusal) };
    for check in ["1", ""] {
        let typed = [
            ("check", check),
            ("name", "my-name"),
            ("reason", "my reason"),
            ("rule-1", "</textarea><odd>"),
            ("message-1", "\"><odd>"),
            ("rule-5", "true &&\n'é' == mod"),
            ("max_ttl", "ttl +"),
        ];
        let page = visit(form("rules", &typed), api(refusal.clone()));
        let shown = unescape(&page.body);
        assert_eq!(page.status, 422);
        assert!(!page.body.contains("<odd>"));
        assert!(shown.contains("<pre>'é' == <mark>m</mark>od</pre>"));
        assert!(shown.contains("<pre>ttl +<mark> </mark></pre>"));
        assert_eq!(shown.matches("aria-invalid").count(), 2);
        assert!(shown.contains("nowhere"), "a mistake without a place is still said");
        assert_eq!(typed.iter().find(|(_, text)| !shown.contains(*text)), None);
    }
}

#[test]
fn a_computed_message_is_saved_with_its_rule() {
    let typed = [
        ("seen", "2"),
        ("reason", "why"),
        ("rule-1", "true"),
        ("rule-3", "false"),
        ("computed-3", "resource"),
    ];
    let saved = sent(&visit(form("rules?binding=cel", &typed), api(accepted())));
    let settings = json!({"rules": ["true", "false"], "message_expressions": ["", "resource"]});
    assert_eq!(saved["settings"], settings);
}

#[test]
fn a_message_without_a_rule_is_refused_and_kept() {
    let page = visit(form("rules", &[("check", "1"), ("message-1", "Alone")]), api(accepted()));
    assert!(page.writes().is_empty());
    assert!(page.body.contains("Message 1 has no rule") && page.body.contains("Alone"));
}

#[test]
fn rules_outlive_a_binding_that_was_deleted_meanwhile() {
    let request = form("rules?binding=gone", &[("rule-1", "my_rule")]);
    assert!(visit(request, |_| problem(404, Code::NotFound)).body.contains("my_rule"));
}

#[test]
fn a_check_saves_nothing_and_tries_the_whole_binding() {
    let typed =
        [("check", "1"), ("seen", "2"), ("pattern", "cel"), ("except", "cel"), ("rule-1", "true")];
    let page = visit(form("rules?binding=cel", &typed), api(accepted()));
    let asked = json!({
        "binding": "cel",
        "pattern": "cel",
        "except": ["cel"],
        "on_renew": true,
        "settings": {"rules": ["true"]},
    });
    assert_eq!(sent(&page), asked);
    assert_eq!(page.writes()[0].path, "/v1/policies/cel/versions/1/backtest");
    assert!(page.body.contains("records nothing before its first policy"));
}

#[test]
fn a_binding_shows_its_rules_and_leads_to_the_editor() {
    let page = visit(get("binding?name=cel"), api(accepted()));
    assert!(page.body.contains("<pre>a ||\n  b<span class=\"escape\">U+202E</span></pre>"));
    let editor = visit(get(page.link("rules?")), api(accepted()));
    assert!(editor.body.contains(">c</textarea>") && editor.body.contains(r#"value="No""#));
    assert!(editor.body.contains("Rule 3") && !editor.body.contains("Rule 4"));
}
