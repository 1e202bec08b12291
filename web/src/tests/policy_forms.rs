//! The forms of policies and bindings: trials, conflicts, versions, and forms that are sent twice.

use super::fake::{Visit, answer, edited, form, get, multipart, problem, sample, unescape, visit};
use crate::{Request, Response};
use leasehold_wire::api::{Backtested, Code, Problem, Time};
use serde_json::{Value, json};

/// A revision of a binding of `cel@2`, with these changes.
fn revision(number: u64, changes: &Value) -> Value {
    let mut revision = json!({
        "revision": number, "pattern": "pay/**", "policy": "cel", "version": 2,
        "settings": {"rules": ["a"]}, "order": 0, "role": "validation", "on_failure": "closed",
        "mode": "shadow", "on_renew": false, "changed_at": Time(0), "changed_by": "ana",
    });
    for (key, value) in changes.as_object().expect("an object") {
        revision[key] = value.clone();
    }
    revision
}

/// The binding `pay`, whose revision 2 has made these changes.
fn binding(changes: &Value) -> Value {
    let mut binding = revision(2, changes);
    binding["name"] = json!("pay");
    binding["earlier"] = json!([revision(1, &json!({}))]);
    binding
}

/// Has the binding and the versions 2 and 3 of `cel`. It answers a trial or an upload with `result`,
/// and takes only a change of revision 2.
fn api(binding: Value, result: Value) -> impl Fn(&Request) -> Response {
    move |call| {
        let is_current = call.headers.contains(&("if-match".into(), "\"2\"".into()));
        let sampled = || serde_json::from_slice(&sample(call, "cel", 0).body).expect("JSON");
        match (&*call.method, &*call.path) {
            ("GET", "/v1/bindings/pay") => answer(&binding),
            ("GET", "/v1/bindings") => answer(&json!({"items": [binding]})),
            ("GET", "/v1/policies") => {
                let mut page: Value = sampled();
                let versions = [2, 3].map(|number| {
                    let mut version = page["items"][0]["versions"][0].clone();
                    version["version"] = json!(number);
                    version["tier"] = json!("standard");
                    version["about"]["settings"] = json!([
                        {"key": "rules", "kind": "texts", "required": false, "help": ""},
                        {"key": "max_wait_ms", "kind": "int", "required": false, "help": ""},
                    ]);
                    version
                });
                page["items"] = json!([{"name": "cel", "versions": versions}]);
                answer(&page)
            }
            ("GET", "/v1/verdicts") => {
                let mut verdicts: Value = sampled();
                verdicts["window"]["from"] = json!("2026-05-04T02:10:00.000Z");
                verdicts["window"]["to"] = json!("2026-05-04T02:11:00.000Z");
                answer(&verdicts)
            }
            ("GET", _) => sample(call, "cel", 0),
            (_, path) if path.starts_with("/v1/policies") => {
                let status = result["status"].as_u64().map_or(200, |status| status as u16);
                Response { status, ..answer(&result) }
            }
            _ if is_current => answer(&binding),
            _ => problem(412, Code::PreconditionFailed),
        }
    }
}

fn as_team(api: impl Fn(&Request) -> Response) -> impl Fn(&Request) -> Response {
    edited(api, "/v1/whoami", |caller| {
        caller["role"] = json!("operator");
        caller["scopes"] = json!(["pay/"]);
    })
}

fn sent(page: &Visit) -> Value {
    assert_eq!(page.writes().len(), 1);
    serde_json::from_slice(&page.writes()[0].body).expect("JSON")
}

/// What a reader sees, with single spaces.
fn words(html: &str) -> String {
    let texts = html.split('<').map(|part| part.split_once('>').map_or(part, |(_, text)| text));
    unescape(&texts.collect::<String>()).split_whitespace().collect::<Vec<_>>().join(" ")
}

fn assert_says(page: &Visit, phrase: &str) {
    let said = words(&page.body);
    assert!(said.contains(phrase), "no `{phrase}` in {said}");
}

fn test_form(fields: &[(&str, &str)], result: Value) -> Visit {
    let fields = [fields, &[("resource", "pay/1"), ("set.rules", "b")]].concat();
    visit(form("test?binding=pay", &fields), api(binding(&json!({})), result))
}

fn tested(outcome: &Value) -> Value {
    json!({"outcome": outcome, "fuel": 1, "took_us": 1})
}

#[test]
fn verdicts_name_the_times_that_were_counted() {
    let period = "from=2026-05-04 02:10:20.000 UTC&to=2026-05-04 02:10:30.000 UTC";
    for page in ["binding?name=pay&", "policy?name=cel&", "policies?"] {
        let page = visit(get(format!("{page}{period}")), api(binding(&json!({})), Value::Null));
        assert_says(&page, "Counted from 02:10:00 to 02:11:00 UTC");
    }
}

#[test]
fn the_printed_case_is_the_posted_request_with_its_outcome() {
    let outcome =
        json!({"verdict": "deny", "code": "rule_1_error", "reason": "No", "notes": ["n"]});
    let page = test_form(&[("client_id", " a  <b>\u{202e}\u{e0001}")], tested(&outcome));
    let (_, rest) = page.body.split_once("<pre id=\"case\">").expect("a case");
    let (printed, _) = rest.split_once("</pre>").expect("its end");
    let mut expected = sent(&page);
    expected["name"] = json!("acquire of pay/1 by  a  <b>\u{202e}\u{e0001}");
    expected["expect"] = json!({"verdict": "deny", "code": "rule_1_error"});
    assert_eq!(expected["settings"], json!({"rules": ["b"]}));
    assert_eq!(serde_json::from_str::<Value>(&unescape(printed)).ok(), Some(json!([expected])));
    assert_says(
        &page,
        "pull cel@2 cel-2.wasm --server http://127.0.0.1:7070 leasehold policy test cel-2.wasm --cases",
    );
}

#[test]
fn a_team_is_shown_no_command_that_it_cannot_run() {
    let mut editions = leasehold_builtin_policies::EARLIER_EDITIONS.into_iter();
    let (_, built_in) = editions.find(|(name, _)| *name == "cel").expect("an edition");
    for (sha256, command) in [(built_in, "test cel --cases"), ("own", "test cel-2.wasm --cases")] {
        let api = api(binding(&json!({})), tested(&json!({"verdict": "allow"})));
        let api = edited(as_team(api), "/v1/policies", |page| {
            page["items"][0]["versions"][0]["sha256"] = json!(sha256);
        });
        let page = visit(form("test?binding=pay", &[("resource", "pay/1")]), api);
        assert_says(&page, &format!("and run: leasehold policy {command}"));
        assert_eq!(page.body.contains("Ask an admin for the file"), sha256 == "own");
    }
}

#[test]
fn a_test_is_for_today_unless_it_says_otherwise_and_shows_its_times() {
    for (typed, time) in [
        ("22:00", "2026-05-04 22:00:00"),
        ("1 am", "2026-05-04 01:00:00"),
        ("tomorrow 10:00", "2026-05-05 10:00:00"),
        ("yesterday 22:00", "2026-05-03 22:00:00"),
        ("10 min ago", "2026-05-04 02:50:00"),
    ] {
        let fields = [("at", typed), ("previous", "released"), ("ended", typed)];
        let page = test_form(&fields, tested(&json!({"verdict": "allow"})));
        assert_eq!(
            sent(&page)["request"]["received_ms"],
            Time::read(&format!("{time}Z")).expect("a time").0
        );
        assert_says(&page, &format!("Asked at {time} UTC. The previous grant ended at {time}."));
    }
}

#[test]
fn an_error_names_the_label() {
    assert_says(&test_form(&[("ttl_ms", "soon")], Value::Null), "“TTL” must be a duration");
    assert_says(&test_form(&[("set.max_wait_ms", "x")], Value::Null), "“Maximum wait” must be");
    let mut wrong =
        json!(Problem::new(400, Code::InvalidRequest, "`request.priority` is too high"));
    wrong["field"] = json!("request.priority");
    assert_says(&test_form(&[], wrong), "“Priority” is too high");
    let refused = Problem::new(422, Code::InvalidPolicy, "it refuses: `max_wait_ms`: is too long");
    assert_says(&test_form(&[], json!(refused)), "“Maximum wait”: is too long");
    let refused = Problem::new(422, Code::InvalidPolicy, "any words");
    let refused = json!(refused.with_reason(Problem::NEEDS_ON_RENEW));
    assert_says(&test_form(&[], refused), "choose “Acquires and renewals”");
}

#[test]
fn a_trial_has_what_a_save_would_send() {
    let stored = binding(&json!({"on_renew": true, "except": ["pay/old/**"]}));
    let api = api(stored, json!(Backtested::default()));
    assert!(visit(get("rules?binding=pay"), &api).body.contains(r#"value="pay/old/**""#));
    let typed = [
        ("seen", "2"),
        ("pattern", "pay/**"),
        ("except", "pay/test/**"),
        ("on_renew", "false"),
        ("rule-1", "b"),
        ("set.rules", "b"),
        ("reason", "why"),
    ];
    for (trial, save) in [("rules?check=1&", "rules?"), ("backtest?", "bind?")] {
        let [tried, saved] = [trial, save]
            .map(|page| sent(&visit(form(&format!("{page}binding=pay"), &typed), &api)));
        assert_eq!(json!([saved["on_renew"], saved["except"]]), json!([false, ["pay/test/**"]]));
        for key in ["pattern", "except", "on_renew", "settings"] {
            assert_eq!(tried[key], saved[key], "{trial} {key}");
        }
    }
}

#[test]
fn only_a_form_with_the_field_changes_the_exceptions() {
    let api = api(binding(&json!({"except": ["pay/old/**"]})), Value::Null);
    let typed = [("except", ""), ("pattern", "pay/**"), ("rule-1", "b"), ("reason", "why")];
    for (fields, except) in [(&typed[..], json!([])), (&typed[1..], json!(["pay/old/**"]))] {
        assert_eq!(sent(&visit(form("rules?binding=pay&seen=2", fields), &api))["except"], except);
    }
}

#[test]
fn long_rules_end_a_part_of_the_audit_export() {
    let page = visit(get("audit.csv"), |call| {
        if call.path != "/v1/audit" {
            return sample(call, "cel", 0);
        }
        let mut page: Value = serde_json::from_slice(&sample(call, "cel", 0).body).expect("JSON");
        page["items"][0]["rule"] = json!("r".repeat(1 << 20));
        page["next_cursor"] = json!("7");
        answer(&page)
    });
    assert_eq!(page.calls.iter().filter(|call| call.path == "/v1/audit").count(), 2);
    assert!(page.body.contains("Continued in audit.csv?cursor=7"));
}

#[test]
fn a_conflict_shows_both_edits_and_never_brings_a_replaced_rule_back() {
    let theirs = json!({"mode": "enforce", "pattern": "pay/eu/**", "settings": {"rules": ["c"]}});
    let api = api(binding(&theirs), json!(Backtested::default()));
    let mine = [
        ("seen", "1"),
        ("pattern", "pay/**"),
        ("rule-1", "a"),
        ("message-1", "my edit"),
        ("set.rules", "a"),
        ("except", "pay/test/**"),
        ("reason", "my reason"),
    ];
    for (address, kept) in [
        ("bind?", r#"value="a""#),
        ("rules?", r#"value="my edit""#),
        ("rules?check=1&", ">a</textarea>"),
    ] {
        let page = visit(form(&format!("{address}binding=pay"), &mine), &api);
        assert_says(
            &page,
            "ana changed the binding while this form was open Mode shadow → enforce",
        );
        assert_says(&page, "rules a → c");
        for part in [kept, r#"value="pay/test/**""#, "my reason", r#""seen" value="1""#] {
            assert!(page.body.contains(part), "{address}: no {part}");
        }
        assert!(!page.body.contains(r#"<button class="primary">"#), "{address}");
        let (name, _) = address.split_once('?').expect("a query");
        let again = page.links().find(|link| *link == format!("{name}?binding=pay"));
        assert!(visit(get(again.expect("a link")), &api).body.contains(r#""seen" value="2""#));
    }
    let page = visit(form("mode?name=pay&mode=off", &[("seen", "1"), ("reason", "why")]), &api);
    assert_says(&page, "Nothing was saved Somebody changed the binding");
    assert_says(&page, "Pattern pay/** → pay/eu/**");
}

#[test]
fn an_edit_is_kept_if_somebody_has_removed_the_binding() {
    let api = |call: &Request| match &*call.path {
        "/v1/bindings/pay" => problem(404, Code::NotFound),
        _ => sample(call, "cel", 0),
    };
    for (name, field) in [("bind", "set.rules"), ("rules", "rule-1")] {
        let fields = [("binding", "pay"), ("seen", "2"), (field, "my rule"), ("reason", "why")];
        let page = visit(form(name, &fields), api);
        assert!(page.status == 404 && page.writes().is_empty(), "{name}");
        assert!(page.body.contains(&format!(r#"name="{field}" value="my rule""#)), "{name}");
    }
}

#[test]
fn the_browser_may_not_restore_old_edits_into_the_form_of_a_newer_revision() {
    let api = api(binding(&json!({})), Value::Null);
    for (address, is_off) in
        [("bind?binding=pay", true), ("rules?binding=pay", true), ("rules", false)]
    {
        let page = visit(get(address), &api);
        assert_eq!(page.body.contains(r#"method="post" autocomplete="off">"#), is_off, "{address}");
    }
}

#[test]
fn a_form_that_is_sent_twice_ends_as_the_first_time() {
    // The visitor's principal is `cel`.
    let colleagues = api(binding(&json!({})), Value::Null);
    let later = api(binding(&json!({"changed_by": "cel", "revision": 3})), Value::Null);
    let api = api(binding(&json!({"changed_by": "cel"})), Value::Null);
    let same = [("pattern", "pay/**"), ("rule-1", "a"), ("set.rules", "a"), ("reason", "why")];
    for address in [
        "bind?binding=pay&seen=1",
        "rules?binding=pay&seen=1",
        "rules?name=pay&version=2",
        "mode?name=pay&mode=shadow&seen=1",
        "rollback?name=pay&revision=1&seen=1",
        "delete-policy?name=cel&version=1",
    ] {
        assert!(
            visit(form(address, &same), &api).header("location").contains("done="),
            "{address}"
        );
    }
    for other in [&colleagues, &later] {
        let page = visit(form("mode?name=pay&mode=shadow&seen=1", &same), other);
        assert_says(&page, "Nothing was saved");
    }
    assert_says(&visit(form("rules?name=pay&version=2", &same), &colleagues), "pay exists already");
    assert_says(&visit(form("rules?name=pay&version=3", &same), &api), "pay exists already");
    let gone = visit(form("unbind?name=pay&seen=2", &same), |_| problem(404, Code::NotFound));
    assert_eq!(gone.header("location"), "policies?done=unbound");
}

#[test]
fn a_refused_upload_shows_its_faults_or_else_the_detail() {
    let mut refused =
        json!(Problem::new(422, Code::InvalidPolicy, "use curl").with_reason("parse"));
    let upload = |refused: &Value| {
        visit(multipart("upload", &[], b"text"), api(binding(&json!({})), refused.clone()))
    };
    assert_says(&upload(&refused), "use curl");
    refused["problems"] = json!([{"message": "it is text"}, {"message": "it is short"}]);
    let page = upload(&refused);
    assert_says(&page, "it is text. it is short");
    assert!(!page.body.contains("use curl"));
}

#[test]
fn a_newer_version_is_offered_and_its_tab_keeps_what_was_typed() {
    let about = json!({"name": "cel", "version": "1", "summary": "", "settings": []});
    let uploaded = json!({
        "name": "cel", "version": 3, "created": true, "sha256": "", "bytes": 1, "tier": "standard",
        "about": about, "checks": [],
    });
    let api = api(binding(&json!({})), uploaded);
    for request in [multipart("upload", &[], b"\0asm"), get("binding?name=pay")] {
        assert!(visit(request, &api).links().any(|link| link == "bind?binding=pay&version=3"));
    }
    let typed = [("version", "2"), ("switch", "3"), ("rule-1", "mine"), ("set.rules", "mine")];
    for name in ["bind", "rules", "test", "backtest"] {
        let page = visit(form(&format!("{name}?binding=pay"), &typed), &api);
        assert!(page.status == 200 && page.writes().is_empty(), "{name}");
        assert!(page.body.contains("mine") && page.body.contains(r#""version" value="3""#));
    }
}

#[test]
fn no_rollback_to_a_deleted_version_is_offered() {
    for (version, is_offered) in [(1, false), (2, true)] {
        let mut stored = binding(&json!({}));
        stored["earlier"][0]["version"] = json!(version);
        let api = api(stored, Value::Null);
        let shows = |page, part| visit(get(page), &api).body.contains(part);
        assert_eq!(shows("binding?name=pay", "Roll back to 1"), is_offered);
        assert_eq!(shows("rollback?name=pay&revision=1", "Roll back</button>"), is_offered);
    }
}

/// The page of a binding that has denied its only request.
fn denied(outcome: &Value) -> Visit {
    visit(get("binding?name=pay"), api(denying(outcome), Value::Null))
}

fn denying(outcome: &Value) -> Value {
    let mut stored = binding(&json!({"mode": "enforce"}));
    let row =
        json!({"at": Time(0), "count": 1, "resource": "a", "client_id": "b", "outcome": outcome});
    let verdicts = json!({"allow": 0, "deny": 1, "adjust": 0, "shed": 0, "failed": 0});
    stored["activity"] = json!({"verdicts": verdicts, "state": "ready", "refused": [row]});
    stored["denials"] = json!([{
        "id": "1", "revision": 2, "at": Time(0), "occasion": "arrival", "load": {}, "facts": {},
        "request": {"resource": "a", "metadata": {"note": "é".repeat(200)}},
        "redacted": false, "outcome": outcome,
    }]);
    stored
}

#[test]
fn a_denial_says_why_it_has_no_reason_and_cuts_long_metadata() {
    let page = denied(&json!({"verdict": "deny", "code": "rule_1"}));
    assert_says(&page, "rule_1: the reason is hidden");
    assert_says(&page, "It has denied every request");
    assert_eq!(page.body.matches(&"é".repeat(200)).count(), 1, "only the input has all of it");
}

/// A pause of four hours.
fn pause() -> Value {
    json!({
        "verdict": "deny", "code": "leasehold:not_yet", "reason": "soon",
        "retry_after_ms": 3_600_000, "pause_ms": 14_400_000,
    })
}

#[test]
fn a_pause_is_no_failure_and_shows_its_whole_length() {
    let page = denied(&pause());
    assert_says(&page, "Paused for 4 h: soon");
    assert!(!page.body.contains("denied every request"));
    let page = test_form(&[], tested(&pause()));
    assert_says(&page, "Not yet Paused for 4 h: soon");
    assert_says(&page, "The pause ends at 2026-05-04 07:00:00.");
    assert!(!page.body.contains("pause_ms"), "a case cannot expect it");
}

#[test]
fn a_pause_is_never_counted_as_a_denial() {
    let denial = json!({"verdict": "deny", "code": "rule_1"});
    for (outcome, count, would) in
        [(pause(), 1, "deny 0, pause 1"), (denial, 1, "deny 1"), (pause(), 9, "deny or pause 9")]
    {
        let mut stored = denying(&outcome);
        stored["activity"]["verdicts"]["deny"] = json!(count);
        let mut replayed = json!(Backtested::default());
        replayed["recorded"] = json!(count);
        replayed["after"] = stored["activity"]["verdicts"].clone();
        replayed["refused"] = stored["activity"]["refused"].clone();
        let api = api(stored, replayed);
        let enforce = visit(get("mode?name=pay&mode=enforce"), &api);
        assert_says(&enforce, &format!("it would {would}, shed 0"));
        let check = visit(form("rules?binding=pay&check=1", &[("rule-1", "a")]), &api);
        assert_says(&check, &format!("these rules would {would} and adjust 0"));
        for page in ["policies", "binding?name=pay"] {
            assert!(!visit(get(page), &api).body.contains(">Denied<"), "{page}");
        }
    }
}

#[test]
fn a_paused_lock_is_not_called_free() {
    for (granted, paused, is_paused) in
        [("02:50", "02:55", true), ("02:56", "02:55", false), ("01:00", "01:55", false)]
    {
        let time = |clock: &str| json!(format!("2026-05-04T{clock}:00.000Z"));
        let api = edited(
            |call: &Request| sample(call, "a", 0),
            "/v1/lock",
            |lock| {
                (lock["holders"], lock["queue"]) = (json!([]), json!([]));
                lock["queue_length"] = json!(0);
            },
        );
        let api = edited(api, "/v1/jobs", |jobs| jobs["items"] = json!([]));
        let api = edited(api, "/v1/grants", |page| page["items"][0]["granted_at"] = time(granted));
        let api = edited(api, "/v1/journal", |journal| {
            journal["entries"][0]["reason"] = json!("not_yet");
            journal["entries"][0]["until"] = time(paused);
        });
        let page = visit(get("lock?resource=a"), api);
        let says = ["a policy paused a request", "<strong>Free<", "Nobody waits"]
            .map(|it| page.body.contains(it));
        assert_eq!(says, [is_paused, !is_paused, !is_paused], "{granted} {paused}");
    }
}

#[test]
fn only_a_loss_of_the_leaders_record_marks_the_counts_and_it_names_its_time() {
    for lost_ms in [0, 8_000] {
        let api = edited(api(binding(&json!({})), Value::Null), "/v1/verdicts", |verdicts| {
            verdicts["window"]["step_ms"] = json!(10_000);
            verdicts["window"]["lost_ms"] = json!([0, lost_ms, 0]);
            verdicts["window"]["missing_nodes"] = json!([3]);
            (verdicts["uncounted_steps"], verdicts["capped"]) = (json!([]), json!(false));
        });
        for name in ["binding?name=pay", "policy?name=cel", "policies"] {
            let page = visit(get(name), &api);
            assert_eq!(page.body.contains("too low"), lost_ms > 0, "{name}");
            if lost_ms > 0 {
                assert_says(&page, "record of 8 s is lost, within 02:10:10 to 02:10:20 UTC");
            }
        }
        assert_eq!(visit(get("binding?name=pay"), &api).body.contains("or more<"), lost_ms > 0);
    }
}

#[test]
fn a_rollback_that_has_dropped_its_revision_can_be_sent_twice() {
    let before = api(binding(&json!({"pattern": "other"})), Value::Null);
    let shown = visit(get("rollback?name=pay&revision=1"), before).body;
    let (_, rest) = shown.split_once(r#"name="content" value=""#).expect("the field");
    let (content, _) = rest.split_once('"').expect("its end");
    for (pattern, status) in [("pay/**", 303), ("edited", 404)] {
        let mut after = binding(&json!({"revision": 3, "changed_by": "cel", "pattern": pattern}));
        after["earlier"] = json!([]);
        let fields = [("seen", "2"), ("content", content), ("reason", "why")];
        let page = visit(form("rollback?name=pay&revision=1", &fields), api(after, Value::Null));
        assert!(page.status == status && page.writes().is_empty(), "{pattern}");
    }
}

#[test]
fn a_change_that_would_be_refused_is_not_offered() {
    let forms = ["bind?", "rules?", "mode?", "unbind?", "rollback?"];
    for read_only in [false, true] {
        let api = as_team(api(binding(&json!({"read_only": read_only})), Value::Null));
        let page = visit(get("binding?name=pay"), &api);
        let offered = forms.map(|form| page.links().any(|link| link.starts_with(form)));
        assert_eq!(offered, [!read_only; 5]);
        for form in forms {
            let page = visit(get(format!("{form}binding=pay&name=pay&mode=off&revision=1")), &api);
            assert_eq!(page.body.contains("You cannot change this binding"), read_only, "{form}");
        }
    }
}

#[test]
fn an_admin_is_warned_before_taking_a_binding_from_its_team() {
    for form in ["bind?binding=pay", "rules?binding=pay", "mode?name=pay&mode=off"] {
        let warns = ["team", "admin"].map(|rank| {
            let page = visit(get(form), api(binding(&json!({"rank": rank})), Value::Null));
            page.body.contains("Saving raises the binding to your rank, admin")
        });
        assert_eq!(warns, [true, false], "{form}");
    }
}

#[test]
fn a_check_of_rules_refuses_a_pattern_outside_the_scope() {
    let api = as_team(api(binding(&json!({})), json!(Backtested::default())));
    let check = |pattern: &str| {
        visit(form("rules?check=1", &[("pattern", pattern), ("rule-1", "a")]), &api)
    };
    for own in ["pay/**", "pay/1", ""] {
        assert_says(&check(own), "They have no mistakes");
    }
    for other in ["hr/**", "pay*/1", "**"] {
        assert_says(
            &check(other),
            &format!("“Pattern” is {other}, which reaches outside your scope, pay/"),
        );
    }
}

#[test]
fn a_comma_splits_no_rule_and_no_message() {
    let api = api(binding(&json!({"settings": {"rules": ["a", "b"]}})), Value::Null);
    let shown = unescape(&visit(get("bind?binding=pay"), &api).body);
    assert!(shown.contains(r#"value="["a","b"]""#));
    for (typed, saved) in [("f(a, b)", json!(["f(a, b)"])), (r#"["a","b"]"#, json!(["a", "b"]))] {
        let fields = [("seen", "2"), ("set.rules", typed), ("reason", "why")];
        assert_eq!(
            sent(&visit(form("bind?binding=pay", &fields), &api))["settings"]["rules"],
            saved
        );
    }
}

#[test]
fn an_old_version_that_was_uploaded_again_is_not_called_the_newest() {
    let api = edited(api(binding(&json!({})), Value::Null), "/v1/policies", |page| {
        page["items"][0]["versions"][1]["version"] = json!(1);
    });
    assert_says(&visit(get("binding?name=pay"), api), "cel@1 was uploaded again after version 2");
}

#[test]
fn a_binding_that_is_off_keeps_the_counts_of_the_period() {
    let api = edited(api(binding(&json!({"mode": "off"})), Value::Null), "/v1/verdicts", |it| {
        it["bindings"][0]["name"] = json!("pay");
    });
    assert!(
        visit(get("policies"), &api)
            .body
            .contains(r#"<td class="num">10</td><td class="num">2</td>"#)
    );
    assert_says(&visit(get("mode?name=pay&mode=enforce"), &api), "The binding is off");
}
