//! What honest guests say arrives, within the bounds on text and settings.

use super::*;
use serde_json::{Value, json};

fn prepare(settings: Value) -> Result<Prepared, Problem> {
    Prepared::new(&serde_json::from_value(settings).expect("settings"))
}

#[test]
fn every_decision_arrives_with_repeatable_fuel() {
    for (guest, expected) in [
        (deny("no", "not today"), json!({"verdict": "deny", "code": "no", "reason": "not today"})),
        (shed(70, "full"), json!({"verdict": "shed", "retry_after_ms": 70, "reason": "full"})),
        (adjust(Some(9), None, Some(3)), json!({"verdict": "adjust", "ttl_ms": 9, "priority": 3})),
        (adjust(None, Some(u64::MAX), None), json!({"verdict": "adjust", "wait_ms": u64::MAX})),
    ] {
        let policy = load(&guest);
        let [first, second] = [(); 2].map(|()| call(&policy).expect("answers"));
        assert_eq!(json!(first.outcome), expected);
        assert!(first.fuel > 0 && first.fuel == second.fuel, "{first:?} {second:?}");
        assert_eq!(first.memory_bytes, 65_536);
    }
}

#[test]
fn a_guest_sees_the_request_and_recovers_from_a_trap() {
    let (denies, traps) = (load(&deny_ttl_above(5)), load(&trap_ttl_above(5)));
    let verdicts = |policy: &Policy| {
        [6, 5].map(|ttl_ms| {
            let mut input = PolicyInput::default();
            input.request.ttl_ms = ttl_ms;
            policy
                .evaluate(
                    &input,
                    &leasehold_wire::api::PolicyFacts::default(),
                    &Prepared::default(),
                )
                .ok()
                .map(|one| one.outcome.verdict)
        })
    };
    assert_eq!(verdicts(&denies), [Some(Verdict::Deny), Some(Verdict::Allow)]);
    assert_eq!(verdicts(&traps), [None, Some(Verdict::Allow)]);
}

#[test]
fn nothing_survives_a_call() {
    let mark = |at| {
        format!(
            "(if (i32.load (i32.const {at})) (then unreachable)) (i32.store (i32.const {at}) (i32.const 1))"
        )
    };
    let policy =
        load(&Guest { pages: 16, ..Guest::running(&(mark(512) + &mark(1_000_000)), "") }.build());
    for _ in 0..200 {
        call(&policy).expect("its memory is fresh");
    }
}

#[test]
fn texts_are_cleaned_and_cut() {
    let reason = format!("a\r\n\x1b\u{202e}b{}", "€".repeat(400));
    let outcome = call(&load(&deny(&"€".repeat(30), &reason))).expect("answers").outcome;
    assert_eq!(outcome.code, Some("€".repeat(21)));
    assert_eq!(outcome.reason, Some(format!("a    b{}", "€".repeat(168))));

    let twenty_notes = [1024, 300].map(u32::to_le_bytes).concat().repeat(20);
    let guest = Guest::answering(&[&[0; 12][..], &[TEXT, 20]].concat(), &twenty_notes);
    assert_eq!(
        call(&load(&guest.build())).expect("answers").outcome.notes,
        vec![" ".repeat(256); 8]
    );
}

#[test]
fn an_exception_is_a_failure_with_its_place_and_what_was_printed() {
    let [code, printed, exception] = ["leasehold:exception", "seen", "policy.py:7: KeyError: 'a'"];
    let [code_bytes, printed_bytes, exception_bytes] =
        [code, printed, exception].map(|text| text.len() as u32);
    let notes =
        [TEXT + code_bytes, printed_bytes, TEXT + code_bytes + printed_bytes, exception_bytes];
    // The list of two notes follows the 14 words of the outcome.
    let outcome = [1, 0, TEXT, code_bytes, 0, 0, 0, 0, 0, 0, 0, 0, 128 + 14 * 4, 2];
    let text = [code, printed, exception].concat();
    let guest = Guest::answering(&[&outcome[..], &notes].concat(), text.as_bytes());

    let failure = call(&load(&guest.build())).expect_err("it is no denial");
    assert_eq!(failure.kind, FailureKind::Trap);
    assert_eq!(failure.message, "the policy raised an exception");
    assert_eq!(failure.to_string(), format!("the policy raised an exception at {exception}"));
    assert_eq!(failure.cause(), Some(format!("{failure} (it printed: seen)")));
}

#[test]
fn a_panic_has_its_place_and_what_was_printed() {
    let words = r#"(data (i32.const 512) "\ffpanic:\ffpolicy.ts:7: no")
        (data (i32.const 2048) "\ffnotes:\ffone\ntwo")"#;
    let failure = call(&load(&Guest::running("unreachable", words).build())).expect_err("a trap");
    assert_eq!(failure.to_string(), "the policy panicked at policy.ts:7: no");
    assert_eq!(failure.last_words.expect("it said something").notes, ["one", "two"]);
}

#[test]
fn a_description_is_cleaned_and_bounded() {
    alone(|| {
        let describing = |settings| {
            let guest = Guest::answering(&[TEXT, 3, 0, 0, 0, 0, 1024, settings], b"a\nb");
            Guest { describe: ANSWER.into(), ..guest }.build()
        };
        assert_eq!(load(&describing(32)).about().name, "a b");
        rejected(&describing(33), Step::Describe, "33 described settings; the limit is 32");
    });
}

#[test]
fn settings_are_bounded_and_checked() {
    let policy = load(&refuse_settings("max", "too\nlow"));
    assert_eq!(policy.check(&Prepared::default()), Ok(vec![]));
    let settings = prepare(json!({"a": true, "b": 1, "c": "x", "d": ["y"]})).expect("small");
    assert_eq!(policy.check(&settings), Ok(vec![("max".into(), "too low".into())]));

    let keys = |count| prepare((0..count).map(|key: u32| (key.to_string(), 1)).collect());
    assert!(keys(32).is_ok());
    assert_eq!(keys(33).expect_err("too many").message, "33 settings; the limit is 32");
    assert_eq!(prepare(json!({"a": vec![""; 2000]})).expect_err("too long").limit, Some(4096));
}
