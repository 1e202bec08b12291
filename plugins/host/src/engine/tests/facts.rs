//! Who learns of the facts of a request, and whose answer depends on them.

use super::*;

/// It needs `holding` and `previous`. Its note, and the code and reason of a denial, are `said`.
fn talker(denies: bool) -> Vec<u8> {
    let decision = u8::from(denies);
    guest::wat(&format!(
        r#"(module (memory (export "memory") 1)
          (data (i32.const 64) "said")
          (data (i32.const 128) "\01\01")
          (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) i32.const 1024)
          (func (export "describe") (result i32) i32.const 0)
          (func (export "check") (param i32 i32) (result i32) i32.const 0)
          (func (export "evaluate") (param i32) (result i32) unreachable)
          (func (export "prepare") (param i32 i32) (result i32) i32.const 128)
          (func (export "evaluate-with-facts") (param i32) (result i32)
            (i32.store (i32.const 256) (i32.const {decision}))
            (i64.store (i32.const 264) (i64.const 0x4_0000_0040))
            (i64.store (i32.const 272) (i64.const 0x4_0000_0040))
            (i64.store (i32.const 304) (i64.const 0x1_0000_0108))
            i32.const 256))"#
    ))
}

fn ask_holding(node: &Node, names: &[&str]) -> Result<Terms, Refusal> {
    let mut question = Question::from(input(json!({})));
    question.facts.holding = names.iter().map(|&name| name.to_owned()).collect();
    node.chain("a/b").expect("it is bound").evaluate(question, node.now)
}

#[test]
fn a_row_has_no_words_that_could_quote_a_lock_outside_the_pattern() {
    let mut node = Node::new();
    node.add("p", &talker(true), json!({}));
    for (held, shown) in [("a/c", Some("said")), ("hr/secret", None)] {
        let refusal = ask_holding(&node, &[held]).expect_err("it denies");
        assert_eq!(refusal.reason.as_deref(), Some("said"));
        let (rows, _) = node.policies.snapshot().links[0].tally.refused();
        let outcome = rows[0].outcome.as_ref().expect("it answered");
        assert_eq!(outcome.reason.as_deref(), shown);
        assert_eq!(outcome.notes.first().map(String::as_str), shown);
    }
}

#[test]
fn a_grant_has_no_note_that_could_quote_another_lock() -> Test {
    let mut node = Node::new();
    node.add("p", &talker(false), json!({}));
    assert_eq!(ask_holding(&node, &["a/c"])?.verdicts[0].notes, ["[redacted]"]);
    assert_eq!(ask_holding(&node, &[])?.verdicts[0].notes, ["said"]);
    Ok(())
}

#[test]
fn no_answer_depends_on_a_previous_grant_that_only_a_shadow_binding_reads() {
    let mut node = Node::new();
    node.add("plain", &guest::allow(), json!({}));
    node.push("p", &talker(false));
    for (mode, depends) in [("shadow", false), ("enforce", true)] {
        node.bind("p", json!({"mode": mode}));
        let chain = node.chain("a/b").expect("it is bound");
        assert!(chain.needs_previous());
        assert_eq!(chain.enforces_previous(), depends);
    }
}

#[test]
fn only_a_policy_that_may_read_the_counts_needs_them_gathered_and_locked() {
    let mut node = Node::recording(0, "none");
    let counts = LoadParts { counts: true, pressure: false };
    let pressure = LoadParts { counts: false, pressure: true };
    node.push("own", &guest::allow());
    for (policy, settings, parts) in [
        ("ttl-limits", json!({}), LoadParts::NONE),
        ("client-quota", json!({}), counts),
        ("load-shedding", json!({}), pressure),
        ("cel", json!({"rules": ["priority < 9"]}), LoadParts::NONE),
        ("cel", json!({"rules": ["true", "load.client_held < 9"]}), counts),
        ("cel", json!({"rules": ["load . client_held < 9"]}), LoadParts::ALL),
        ("cel", json!({"max_ttl": "load.p99"}), LoadParts::ALL),
        ("own", json!({}), LoadParts::ALL),
    ] {
        node.bind("b", json!({"policy": policy, "settings": settings}));
        let chain = node.chain("a/b").expect("it is bound");
        assert_eq!(chain.wanted_load(0), parts, "{policy} {settings}");
        assert_eq!(chain.enforces_counts(), parts.counts, "{policy} {settings}");
    }
    node.push("ttl-limits", &guest::deny("not", "built in"));
    node.bind("ttl-limits", json!({"pattern": "other/**"}));
    assert_eq!(node.chain("other/b").expect("it is bound").wanted_load(0), LoadParts::ALL);
}
