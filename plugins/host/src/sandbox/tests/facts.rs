//! Version 0.2.0 of the interface, called directly and as a component.

use super::*;
use leasehold_wire::api::PolicyFacts;
use serde_json::{from_value, json};

fn rules(rules: &[&str]) -> Prepared {
    Prepared::new(&from_value(json!({"rules": rules})).expect("settings")).expect("within limits")
}

#[test]
fn every_field_reaches_the_policy_in_each_way() {
    let request = json!({"operation": "renew", "resource": "d/é", "domain": "d", "client_id": "c",
        "principal": "p", "mode": "shared", "ttl_ms": 1, "wait_ms": 2, "priority": 3,
        "metadata": {"k": "v", "empty": ""}, "received_ms": 5_000_000_000_u64});
    let holders = json!([{}, {"client_id": "h", "held_ms": 5, "remaining_ms": 6}]);
    let busy = json!({"queue_depth": 7, "resource_holders": holders, "client_held": 8, "client_queued": 9,
        "node_inflight": 10, "node_limit": 11, "p50_us": 12, "p99_us": 13, "raft_lag": 14});
    let input: PolicyInput =
        from_value(json!({"request": request, "load": busy})).expect("an input");
    let facts = json!({"holding": ["a", "b"], "previous": {"how": "passed_on", "ended_ms": 15_000},
        "waited_ms": 16, "held_ms": 17, "permits": 300});
    let facts: PolicyFacts = from_value(facts).expect("facts");
    let all = rules(&[
        "[operation, resource, domain, client_id, principal, mode] == ['renew', 'd/é', 'd', 'c', 'p', 'shared']",
        "ttl == duration('1ms') && wait == duration('2ms') && priority == 3 && int(now) == 5000000",
        "metadata.k == 'v' && metadata.empty == '' && size(load.holders) == 2 && load.holders[1].client_id == 'h'",
        "load.holders[1].held == duration('5ms') && load.holders[1].remaining == duration('6ms')",
        "[load.queue_depth, load.client_held, load.client_queued, load.node_inflight, load.node_limit] == [7, 8, 9, 10, 11]",
        "load.p50 == duration('12us') && load.p99 == duration('13us') && load.raft_lag == 14",
        "holding == ['a', 'b'] && previous.how == 'passed_on' && int(previous.ended) == 15",
        "waited == duration('16ms') && held == duration('17ms') && permits == 300",
    ]);
    let mut policy = load(leasehold_builtin_policies::wasm("cel").expect("it is built in"));
    assert_eq!(policy.check(&all), Ok(vec![]));
    assert!(policy.code.direct.is_some() && policy.code.reused.is_some());
    for _ in ["in a reused instance", "directly", "as a component"] {
        let code = |facts| policy.evaluate(&input, facts, &all).expect("an answer").outcome.code;
        let none = PolicyFacts::default();
        assert_eq!(code(&facts), None);
        assert_eq!(code(&none).as_deref(), Some("rule_7"));
        if policy.code.reused.take().is_none() {
            policy.code.direct = None;
        }
    }

    let plain = rules(&["priority == 3"]);
    assert!(policy.may_need_previous(&plain), "it is not prepared yet");
    assert_eq!(policy.needs(&plain), Ok(Needs::default()));
    assert!(!policy.may_need_previous(&plain) && policy.may_need_previous(&all));
}

/// As a compiler for C makes it: without a component type. Its `prepare` runs this code.
fn bare_module(prepare: &str) -> Policy {
    load(&wat(&format!(
        r#"(module (memory (export "memory") 2)
          (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) i32.const 1024)
          (func (export "describe") (result i32) i32.const 0)
          (func (export "check") (param i32 i32) (result i32) i32.const 0)
          (func (export "evaluate") (param i32) (result i32) unreachable)
          (func (export "prepare") (param i32 i32) (result i32) {prepare} i32.const 0)
          (func (export "evaluate-with-facts") (param i32) (result i32) i32.const 0))"#
    )))
}

#[test]
fn a_bare_module_can_take_facts_and_its_preparation_is_bounded() {
    alone(|| {
        assert_eq!(call(&bare_module("")).expect("an answer").outcome.verdict, Verdict::Allow);
        let long_data = "(i32.store (i32.const 16) (i32.const 50000))";
        fails(&bare_module(long_data), FailureKind::BadValue, "the limit is 49152 bytes");
        fails(&bare_module("(loop br 0)"), FailureKind::Cpu, "the limit is");
    });
}
