//! The chain, failure modes, shadow, renewals and quarantine.

use super::*;
use quarantine::PAUSE;

#[test]
fn bindings_run_by_role_then_order_then_name() -> Test {
    let (mut node, allow) = (Node::new(), guest::allow());
    node.add("a", &allow, json!({"role": "admission"}));
    node.add("b", &allow, json!({"order": 2}));
    node.add("d", &allow, json!({"order": 1, "pattern": "a/b"}));
    node.add("c", &allow, json!({"order": 1, "pattern": "*/b"}));
    node.add("e", &allow, json!({"mode": "off"}));
    assert_eq!(
        verdicts(&node.ask(json!({}))?),
        ["c@1 allow", "d@1 allow", "b@1 allow", "a@1 allow"]
    );
    assert_eq!(verdicts(&node.ask(json!({"resource": "x/b"}))?), ["c@1 allow"]);
    assert!(!node.metrics().contains(r#"mode="off""#));
    Ok(())
}

#[test]
fn a_long_pause_names_its_length_and_is_asked_about_each_hour() {
    let mut node = Node::new();
    node.add("night", &guest::deny("leasehold:not_yet:72000000", "closed"), json!({}));
    let paused = refused(node.ask(json!({})), 429, "only in 72000 s: closed");
    assert_eq!(paused.retry_after_ms, Some(3_600_000));
}

#[test]
fn the_first_refusal_wins() {
    let mut node = Node::new();
    node.add("deny", &guest::deny("no_ticket", "name a ticket"), json!({}));
    node.add("shed", &guest::shed(250, "too deep"), json!({}));
    let denied = refused(node.ask(json!({})), 403, "name a ticket");
    let named = [denied.policy, denied.version, denied.reason_code, denied.reason];
    assert_eq!(named.map(Option::unwrap_or_default), ["deny", "1", "no_ticket", "name a ticket"]);
    node.has_metric(r#"evaluation_seconds_count{policy="shed",version="1"} 0"#);
    node.bind("deny", json!({"order": 1}));
    let shed = refused(node.ask(json!({})), 429, "too deep");
    assert_eq!((shed.reason.as_deref(), shed.retry_after_ms), (Some("policy"), Some(250)));
}

#[test]
fn adjustments_only_tighten() -> Test {
    let mut node = Node::new();
    node.add("z", &guest::adjust(Some(9000), Some(9000), None), json!({}));
    let loose = node.ask(json!({}))?;
    assert_eq!((loose.ttl_cap_ms, loose.wait_ms), (Some(9000), None));
    assert_eq!(verdicts(&loose), ["z@1 allow"]);
    node.add("a", &guest::adjust(Some(600), Some(400), Some(3)), json!({}));
    node.add("b", &guest::adjust(Some(700), Some(0), Some(5)), json!({}));
    let tight = node.ask(json!({}))?;
    assert_eq!((tight.ttl_cap_ms, tight.wait_ms, tight.priority), (Some(600), Some(0), Some(3)));
    assert_eq!(verdicts(&tight), ["a@1 adjust", "b@1 adjust", "z@1 allow"]);
    assert_eq!(tight.ttl_by.as_ref(), tight.verdicts.first());
    assert_eq!(tight.wait_by.as_ref(), tight.verdicts.get(1));
    Ok(())
}

#[test]
fn a_failure_is_treated_as_the_binding_says() -> Test {
    let mut node = Node::new();
    node.add("p", &guest::trap(), json!({}));
    assert_eq!(refused(node.ask(json!({})), 503, "`p`").reason.as_deref(), Some("trap"));
    node.bind("p", json!({"on_failure": "shed"}));
    refused(node.ask(json!({})), 429, "could not evaluate");
    node.bind("p", json!({"on_failure": "open"}));
    assert_eq!(verdicts(&node.ask(json!({}))?), ["p@1 failed_open"]);
    node.add("q", &guest::deny("no", "still asked"), json!({}));
    refused(node.ask(json!({})), 403, "still asked");
    node.has_metric(r#"failures_total{kind="trap",policy="p",version="1"} 4"#);
    Ok(())
}

#[test]
fn shadow_is_counted_and_changes_no_answer() -> Test {
    let (mut node, shadow) = (Node::new(), json!({"mode": "shadow"}));
    node.add("b", &guest::deny("no", "never"), shadow.clone());
    node.add("c", &guest::adjust(Some(1), Some(1), Some(1)), shadow.clone());
    node.add("d", &guest::spin(), shadow);
    assert_eq!(node.ask(json!({}))?, Terms::default());
    node.add("a", &guest::shed(1, "enforced"), json!({}));
    refused(node.ask(json!({})), 429, "enforced");
    node.has_metric(r#"evaluations_total{mode="shadow",policy="b",verdict="deny",version="1"} 2"#);
    Ok(())
}

#[test]
fn a_quarantine_in_shadow_does_not_stop_the_enforced_version() -> Test {
    let mut node = Node::new();
    node.add("p", &guest::spin_ttl_above(1000), json!({}));
    node.bind("s", json!({"policy": "p", "pattern": "**", "mode": "shadow"}));
    for n in 0..5 {
        node.ask(json!({"resource": "x", "ttl_ms": 2000, "principal": n.to_string()}))?;
    }
    assert_eq!(node.concerns(), [(Severity::Warning, "policy_quarantined".into())]);
    assert_eq!(verdicts(&node.ask(json!({}))?), ["p@1 allow"]);
    Ok(())
}

#[test]
fn a_renewal_is_evaluated_only_where_asked_and_no_failure_blocks_it() -> Test {
    let (mut node, renew) = (Node::new(), || json!({"operation": "renew"}));
    node.add("deny", &guest::deny("no", "never"), json!({}));
    assert!(!node.policies.evaluates_renewals());
    assert!(node.policies.chain("a/b", PolicyOperation::Renew).is_none());
    for on_failure in ["closed", "shed"] {
        node.add("p", &guest::trap(), json!({"on_renew": true, "on_failure": on_failure}));
        for _ in 0..6 {
            assert_eq!(verdicts(&node.ask(renew())?), ["p@1 failed_open"]);
        }
    }
    assert!(node.policies.evaluates_renewals());
    node.bind("deny", json!({"on_renew": true}));
    refused(node.ask(renew()), 403, "never");
    Ok(())
}

fn reason(node: &Node, principal: &str, ttl_ms: u64) -> String {
    let refusal = node.ask(json!({"ttl_ms": ttl_ms, "principal": principal})).err();
    refusal.and_then(|no| no.reason).unwrap_or_default().into()
}

#[test]
fn the_refusal_list_does_not_name_a_blocked_principal_that_is_redacted() {
    let mut node = Node::recording(100, "principal");
    node.add("p", &guest::spin_ttl_above(1000), json!({}));
    assert_eq!([2000; 5].map(|ttl| reason(&node, "secret-name", ttl)), ["cpu"; 5]);
    // Another client gets a row of its own.
    refused(node.ask(json!({"client_id": "c", "principal": "secret-name"})), 503, "is blocked");
    assert_eq!(reason(&node, "another", 1), "", "callers are still told apart");
    let (rows, _) = node.policies.snapshot().links[0].tally.refused();
    let rows = format!("{rows:?}");
    assert!(rows.contains("is blocked") && !rows.contains("secret-name"), "{rows}");
}

#[test]
fn an_endless_loop_costs_its_caller_also_under_open() {
    for (on_failure, at_first) in [("closed", "cpu"), ("open", "")] {
        let mut node = Node::new();
        node.add("p", &guest::spin_ttl_above(1000), json!({"on_failure": on_failure}));
        assert_eq!([2000; 5].map(|ttl| reason(&node, "bad", ttl)), [at_first; 5]);
        assert_eq!([2000, 1].map(|ttl| reason(&node, "bad", ttl)), ["held_back"; 2]);
        let good = node.ask(json!({"principal": "good"})).expect("it is judged");
        assert_eq!(verdicts(&good), ["p@1 allow"]);
        assert_eq!(node.concerns(), vec![(Severity::Warning, "policy_failing".into()); 2]);
        assert_eq!(node.state("p"), PolicyState::Ready);
        node.now += PAUSE;
        assert_eq!(reason(&node, "bad", 1), "");
        assert_eq!(node.concerns(), [(Severity::Warning, "policy_failing".into())]);
    }
}

#[test]
fn traps_neither_block_a_caller_nor_start_a_quarantine() {
    let mut node = Node::new();
    node.add("p", &guest::trap_ttl_above(1000), json!({}));
    for number in 0..200 {
        assert_eq!(reason(&node, &(number % 10).to_string(), 2000), "trap");
    }
    assert_eq!(reason(&node, "0", 1), "");
    assert_eq!(node.concerns(), [(Severity::Warning, "policy_failing".into())]);
}

#[test]
fn rare_failures_are_a_concern_beside_many_verdicts() {
    for (on_failure, effect) in [("closed", "refused them"), ("open", "let 3 through unchecked")] {
        let mut node = Node::new();
        node.add("p", &guest::trap_ttl_above(1000), json!({"on_failure": on_failure}));
        for _ in 0..3 {
            node.now += Duration::from_secs(60);
            reason(&node, "bad", 2000);
            for _ in 0..100 {
                assert_eq!(reason(&node, "good", 1), "");
            }
        }
        let message = node.policies.concerns(node.now).remove(0).message;
        let expected = format!("failed on 3 of its last 303 requests, and {effect}");
        assert!(message.ends_with(&expected), "{message}");
        node.now += Duration::from_secs(300);
        assert_eq!(node.concerns(), []);
    }
}

#[test]
fn a_policy_that_loops_for_many_is_quarantined_for_a_pause() -> Test {
    let (mut node, many) = (Node::new(), ["a", "b", "c", "d", "e"]);
    node.add("p", &guest::spin_ttl_above(1000), json!({}));
    assert_eq!(many.map(|caller| reason(&node, caller, 2000)), ["cpu"; 5]);
    node.bind("unrelated", json!({"policy": "p", "pattern": "x"}));
    assert_eq!(reason(&node, "f", 1), "quarantined");
    assert_eq!(node.state("p"), PolicyState::Quarantined);
    assert_eq!(node.concerns(), [(Severity::Critical, "policy_quarantined".into())]);
    node.now += PAUSE / 2;
    assert_eq!(refused(node.ask(json!({})), 503, "quarantined").retry_after_ms, Some(15_000));
    node.now += PAUSE / 2;
    assert_eq!([2000, 1].map(|ttl| reason(&node, "a", ttl)), ["cpu", ""]);
    assert_eq!(node.state("p"), PolicyState::Ready);
    assert_eq!(node.concerns(), [(Severity::Warning, "policy_failing".into())]);

    node.add("p", &guest::spin(), json!({}));
    assert_eq!(many.map(|caller| reason(&node, caller, 1)), ["cpu"; 5]);
    node.has_metric(r#"state{policy="p",state="quarantined",version="2"} 1"#);
    node.store.apply(|c| c.rollback("p", None, &author()))?;
    node.sync();
    assert_eq!(verdicts(&node.ask(json!({}))?), ["p@1 allow"]);
    Ok(())
}

#[test]
fn a_binding_that_denies_nearly_everything_is_a_concern_for_five_minutes() {
    let mut node = Node::new();
    node.add("p", &guest::deny_ttl_above(1000), json!({}));
    let ask = |node: &Node, ttl_ms: u64, times| {
        (0..times).for_each(|_| drop(node.ask(json!({"ttl_ms": ttl_ms}))))
    };
    ask(&node, 1, 100);
    ask(&node, 2000, 57);
    assert_eq!(node.concerns(), []);
    ask(&node, 2000, 1);
    assert_eq!(node.policies.concerns(node.now)[0].about.binding.as_deref(), Some("p"));
    node.now += Duration::from_secs(300);
    assert_eq!(node.concerns(), []);
}

#[test]
fn a_binding_leaves_out_what_it_excepts() -> Test {
    let mut node = Node::new();
    node.add("p", &guest::deny("no", "never"), json!({"except": ["a/test/**"]}));
    node.bind("p", json!({"order": 1}));
    node.ask(json!({"resource": "a/test/1"}))?;
    refused(node.ask(json!({"resource": "a/test"})), 403, "never");
    refused(node.store.bind("p", json!({"except": ["test/**"]})), 400, "excludes nothing");
    node.bind("p", json!({"except": []}));
    refused(node.ask(json!({"resource": "a/test/1"})), 403, "never");
    Ok(())
}

#[test]
fn without_a_thread_only_enforced_large_policies_shed() -> Test {
    let mut node = Node::new();
    node.policies.compiler = Compiler::new(Sandbox::new(true), &Registry::new()).expect("metrics");
    node.add("small", &guest::allow(), json!({}));
    node.add("large", &guest::padded(guest::allow(), 1 << 20), json!({"mode": "shadow"}));
    let chain = node.chain("a/b").expect("a chain");
    assert!(chain.is_large() && !chain.enforces_large());
    assert_eq!(verdicts(&chain.busy(input(json!({})), node.now)?), ["small@1 allow"]);
    node.bind("large", json!({}));
    for _ in 0..6 {
        refused(node.chain("a/b").expect("a chain").busy(input(json!({})), node.now), 429, "busy");
    }
    assert_eq!(verdicts(&node.ask(json!({}))?), ["large@1 allow", "small@1 allow"]);
    Ok(())
}
