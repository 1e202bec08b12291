//! Recording, back-tests and checks of settings.

use super::*;
use leasehold_wire::api::{Backtested, Coverage, TestPolicy, Time};

fn backtest(node: &Node, version: u64, body: Value) -> Result<Backtested, Refusal> {
    let asked = serde_json::from_value(body).expect("a back-test");
    node.policies.trial("p", version, asked)?.backtest(&Survey::default(), |_| true)
}

fn gaps(coverage: Option<&Coverage>) -> Vec<&str> {
    let coverage = coverage.expect("a coverage");
    coverage.gaps.iter().map(|gap| gap.code.as_str()).collect()
}

#[test]
fn a_job_that_asked_once_outlasts_a_stream_of_new_clients() -> Test {
    let mut node = Node::recording(20, "none");
    node.push("p", &guest::deny_ttl_above(1000));
    node.ask(json!({"client_id": "web/1", "resource": "a/salaries", "ttl_ms": 2000}))?;
    assert!(gaps(backtest(&node, 1, json!({}))?.coverage.as_ref()).is_empty());
    for n in 2..200 {
        for client_id in [format!("web/{n}"), "x".repeat(n)] {
            let resource = format!("a/{n}");
            node.ask(json!({"client_id": client_id, "resource": resource, "received_ms": n}))?;
        }
    }
    let report = backtest(&node, 1, json!({}))?;
    assert_eq!(report.refused[0].resource, "a/salaries");
    assert!(report.recorded <= 40, "{report:?}");
    assert_eq!(gaps(report.coverage.as_ref()), ["evicted"]);
    assert_eq!(report.coverage.and_then(|it| it.since), Some(Time(190)));
    Ok(())
}

#[test]
fn a_request_without_the_load_that_a_policy_may_read_is_left_out_and_named() -> Test {
    let mut node = Node::recording(2_000, "none");
    node.bind("ttl-limits", json!({"pattern": "other/**"}));
    let record = |node: &Node, now_ms| {
        let chain = node.chain("a/b").expect("it is recorded");
        let gathered = chain.wanted_load(now_ms);
        chain.evaluate(Question { gathered, ..input(json!({})).into() }, node.now).map(drop)
    };
    record(&node, 4_000)?;
    (0..1_003).try_for_each(|_| record(&node, 5_000))?;
    // With an upload, every request has its load.
    node.push("p", &guest::allow());
    record(&node, 5_000)?;

    for (policy, left_out) in [("p", 3), ("client-quota", 3), ("required-metadata", 0)] {
        let settings = if left_out == 0 { json!({"keys": ["k"]}) } else { json!({}) };
        let asked = serde_json::from_value(json!({"settings": settings})).expect("a back-test");
        let report =
            node.policies.trial(policy, 1, asked)?.backtest(&Survey::default(), |_| true)?;
        assert!(report.evaluated <= 1_005 - left_out, "{policy}: {report:?}");
        let gaps = report.coverage.expect("a coverage").gaps;
        let is_named =
            gaps.iter().any(|gap| gap.message.starts_with("3 of the requests were left"));
        assert_eq!(is_named, left_out > 0, "{policy}: {gaps:?}");
    }
    Ok(())
}

#[test]
fn the_renewal_of_an_old_grant_does_not_lengthen_the_covered_period() -> Test {
    let mut node = Node::new();
    node.add("p", &guest::allow(), json!({"mode": "shadow"}));
    let granted = Question::from(input(json!({"received_ms": 5})));
    let renewed = Question { occasion: Occasion::LongerTtl, backdated_ms: 95, ..granted };
    node.chain("a/b").expect("it is bound").evaluate(renewed, node.now)?;
    let coverage = backtest(&node, 1, json!({}))?.coverage;
    assert_eq!(coverage.and_then(|it| it.since), Some(Time(100)));
    Ok(())
}

#[test]
fn the_refusals_of_a_revision_are_merged_and_each_missing_member_is_named() -> Test {
    let mut node = Node::new();
    node.add("p", &guest::deny("no", "never"), json!({"mode": "shadow"}));
    let inquiry = Inquiry::Binding("p".into());
    let (early, late) = (Time(0), Time(author().now_ms + 1));
    node.ask(json!({}))?;
    let outdated = Some(node.policies.answer(&inquiry, early));
    node.bind("p", json!({"mode": "shadow"}));
    node.ask(json!({}))?;
    let started = |at| Some(node.policies.answer(&inquiry, at));
    let mut binding = node.store.0.binding("p")?.clone();
    binding.activity = node.policies.activity(&binding, node.now);
    let since = binding.current.changed_at;

    let answers = vec![(1, started(early)), (2, started(early)), (3, outdated)];
    let whole = Survey::new(1, answers, Some((9, early)));
    whole.add_refused(&mut binding);
    let did = binding.activity.expect("it runs");
    assert_eq!((did.refused.len(), did.refused[0].count), (1, 2));
    assert_eq!(whole.gaps(since), []);

    let answers = vec![(1, started(late)), (2, None)];
    let partial = Coverage::new(None, Survey::new(1, answers, Some((9, late))).gaps(since), 0);
    assert_eq!(gaps(Some(&partial)), ["silent", "restarted", "removed"]);
    Ok(())
}

#[test]
fn a_backtest_repeats_the_live_verdicts_and_shows_what_would_change() -> Test {
    let mut node = Node::new();
    node.add("p", &guest::deny_ttl_above(7), json!({}));
    node.add("earlier", &guest::deny_ttl_above(9), json!({}));
    node.push("p", &guest::deny_ttl_above(5));
    node.push("p", &guest::trap());
    for n in 1..=10 {
        assert_eq!(node.ask(json!({"resource": format!("a/{n}"), "ttl_ms": n})).is_ok(), n <= 7);
    }
    node.ask(json!({"resource": "unbound"}))?;
    let metrics = node.metrics();

    let same = backtest(&node, 1, json!({"binding": "p"}))?;
    assert_eq!((same.recorded, same.evaluated, same.changed, same.redacted), (9, 9, 0, 0));
    assert_eq!((same.before, same.after.deny), (same.after, 2));
    let stricter = backtest(&node, 2, json!({}))?;
    let changed: Vec<_> = stricter.changes.iter().map(|change| &change.resource).collect();
    assert_eq!(changed, ["unbound", "a/7", "a/6"]);
    let broken = backtest(&node, 3, json!({"pattern": "a/*"}))?;
    assert!(broken.after.failed == 9 && broken.changes[0].failure.is_some(), "{broken:?}");
    assert_eq!(node.metrics(), metrics);
    refused(backtest(&node, 1, json!({"binding": "typo"})), 404, "`typo`");
    Ok(())
}

#[test]
fn a_backtest_gives_a_policy_the_priority_that_it_saw() -> Test {
    let mut node = Node::new();
    node.add("p", &guest::adjust(None, None, Some(3)), json!({}));
    node.bind("q", json!({"policy": "p"}));
    assert_eq!(verdicts(&node.ask(json!({}))?), ["p@1 adjust", "p@1 allow"]);
    for (binding, adjusted) in [("p", 1), ("q", 0)] {
        let report = backtest(&node, 1, json!({"binding": binding}))?;
        assert_eq!((report.evaluated, report.changed, report.after.adjust), (1, 0, adjusted));
    }
    Ok(())
}

#[test]
fn the_newest_requests_are_recorded_from_the_first_upload_on() -> Test {
    let mut node = Node::recording(60, "none");
    node.ask(json!({}))?;
    node.push("p", &guest::deny("no", "never"));
    assert_eq!(gaps(backtest(&node, 1, json!({}))?.coverage.as_ref()), ["nothing_recorded"]);
    for n in 1..=150 {
        node.ask(json!({"received_ms": n}))?;
    }
    let report = backtest(&node, 1, json!({}))?;
    assert_eq!((report.recorded, report.changed), (61, 61), "the ring and one sample");
    assert!(report.changes.iter().map(|change| change.at.0).eq((101..=150).rev()));

    let mut node = Node::recording(0, "none");
    node.add("p", &guest::allow(), json!({}));
    node.ask(json!({}))?;
    assert!(node.chain("unbound").is_none());
    refused(backtest(&node, 1, json!({})), 409, "--policy-recording-max");
    Ok(())
}

#[test]
fn redacted_values_are_not_kept_and_the_backtest_says_so() -> Test {
    for (redact, kept, redacted) in [
        ("none", "C1 H1 P1 M1 M2 R1", 0),
        ("metadata.absent", "C1 H1 P1 M1 M2 R1", 0),
        ("client, metadata.card", "P1 M2", 1),
        ("principal,metadata", "C1 H1", 1),
    ] {
        let mut node = Node::recording(1, redact);
        node.add("p", &guest::deny("no", "R1"), json!({}));
        let metadata = json!({"card": "M1", "ticket": "M2"});
        let mut input = input(json!({"client_id": "C1", "principal": "P1", "metadata": metadata}));
        input.load.resource_holders =
            serde_json::from_value(json!([{"client_id": "H1"}])).expect("holders");
        refused(node.chain("a/b").expect("a chain").evaluate(input, node.now), 403, "R1");
        let ring = format!("{:?}", node.policies.snapshot().recording);
        for value in ["C1", "H1", "P1", "M1", "M2", "R1"] {
            assert_eq!(ring.contains(value), kept.contains(value), "{value} in {ring}");
        }
        let report = backtest(&node, 1, json!({}))?;
        assert_eq!((report.redacted, report.changed), (redacted, 0));
    }
    for bad in ["", "clients", "metadata.", "none,client"] {
        assert!(bad.parse::<Redaction>().is_err_and(|why| why.contains("metadata.KEY")), "{bad}");
    }
    Ok(())
}

#[test]
fn settings_that_the_policy_refuses_are_named() -> Test {
    let mut node = Node::new();
    node.add("p", &guest::refuse_settings("max", "is too low"), json!({}));
    let (fields, problem) =
        (json!({"settings": {"max": 0}, "mode": "shadow"}), "`max`: is too low");
    let next = node.store.bind("p", fields)?.current;
    let refusal = refused(node.policies.check_settings(&next), 422, problem);
    assert_eq!(json!(refusal.problems), json!([{"setting": "max", "message": "is too low"}]));
    refused(backtest(&node, 1, json!({"settings": next.settings})), 422, problem);
    let test = TestPolicy::new(Default::default(), next.settings);
    refused(node.policies.test("p", 1, test), 422, problem);
    let tested = node.policies.test("p", 1, TestPolicy::default())?;
    assert!(tested.outcome.is_some() && tested.fuel > 0, "{tested:?}");
    Ok(())
}

#[test]
fn a_backtest_replays_the_renewals_and_the_locks_that_the_changed_binding_would_get() -> Test {
    let mut node = Node::new();
    node.add("p", &guest::allow(), json!({"on_renew": true, "except": ["a/x"]}));
    node.bind("q", json!({"policy": "p", "pattern": "**"}));
    node.push("p", &guest::deny("no", "never"));
    for resource in ["a/b", "a/x", "b/1"] {
        node.ask(json!({"resource": resource}))?;
    }
    (0..7).try_for_each(|_| node.ask(json!({"operation": "renew"})).map(drop))?;

    for (body, denied, lacks_renewals) in [
        (json!({"binding": "p"}), 8, false),
        (json!({"binding": "p", "on_renew": false}), 1, false),
        (json!({"binding": "p", "on_renew": false, "except": []}), 2, false),
        (json!({"binding": "p", "except": ["a/b"]}), 1, false),
        (json!({"binding": "p", "pattern": "a/b"}), 8, false),
        (json!({"binding": "q"}), 3, false),
        (json!({"binding": "q", "on_renew": true}), 10, false),
        (json!({"binding": "q", "on_renew": true, "pattern": "b/**"}), 1, true),
        (json!({"on_renew": false, "except": ["a/x"]}), 2, false),
    ] {
        let report = backtest(&node, 2, body.clone())?;
        let has_gap = gaps(report.coverage.as_ref()) == ["missing_facts"];
        assert_eq!((report.after.deny, has_gap), (denied, lacks_renewals), "{body}");
    }
    let stray = json!({"binding": "p", "except": ["b/1"]});
    refused(backtest(&node, 2, stray), 400, "excludes nothing");
    Ok(())
}
