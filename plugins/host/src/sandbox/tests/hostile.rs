//! Guests that load and then misbehave.

use super::FailureKind::{BadValue, Busy, Cpu, Memory, Stack, Trap};
use super::*;

/// Time does not race with the limit that a test is about.
fn unhurried(limits: Limits) -> Limits {
    Limits { evaluate: Budget { cpu: TIMEOUT, wall: TIMEOUT, ..limits.evaluate }, ..limits }
}

#[test]
fn loops_growth_recursion_and_traps_are_contained_in_both_tiers() {
    alone(|| {
        for tier in [Tier::Standard, Tier::Large] {
            let limits = unhurried(*tier.limits());
            let Limits { memory_bytes, table_elements, stack_bytes, evaluate, .. } = limits;
            let fuel = format!("fuel; the limit is {}", evaluate.fuel);
            let memory =
                format!("{} bytes of memory; the limit is {memory_bytes}", memory_bytes + 65_536);
            let table = format!("70001 table elements; the limit is {table_elements}");
            let stack = format!("stack; the limit is {stack_bytes} bytes");
            let runtime = Arc::new(Runtime::start(limits).expect("starts"));
            let load = |code| {
                let guest = Guest::running(code, "(table 1 funcref) (func $again call $again)");
                let artifact = compile::in_child(&guest.build(), &limits).expect("compiles");
                Policy::new(Arc::clone(&runtime), &artifact).expect("links")
            };
            let honest = load("");
            for (code, kind, says) in [
                ("(loop br 0)", Cpu, fuel.as_str()),
                (
                    "(loop (memory.fill (i32.const 0) (i32.const 1) (i32.const 65536)) br 0)",
                    Cpu,
                    &fuel,
                ),
                (
                    "(loop (br_if 0 (i32.ne (memory.grow (i32.const 1)) (i32.const -1))))",
                    Memory,
                    &memory,
                ),
                ("(loop (memory.grow (i32.const 1)) br 0)", Memory, &memory),
                ("(drop (table.grow (ref.null func) (i32.const 70000)))", Memory, &table),
                ("call $again", Stack, &stack),
                ("unreachable", Trap, "unreachable"),
                ("(drop (i32.load (i32.const 65536)))", Trap, "out of bounds"),
                ("(drop (i32.load (i32.const -8)))", Trap, "out of bounds"),
            ] {
                fails(&load(code), kind, says);
                call(&honest).expect("the same pool still serves");
            }
        }
    });
}

#[test]
fn loops_outside_evaluate_are_cut() {
    alone(|| {
        rejected(&Guest::with("(func $s (loop br 0)) (start $s)").build(), Step::Describe, "CPU");
        let endless = || "(loop br 0) unreachable".to_owned();
        rejected(&Guest { describe: endless(), ..Guest::with("") }.build(), Step::Describe, "CPU");
        let policy = load(&Guest { check: endless(), ..Guest::with("") }.build());
        assert_eq!(policy.check(&Prepared::default()).expect_err("is cut").kind, Cpu);
        let cleanup = r#"(func (export "cabi_post_evaluate") (param i32) (loop br 0))"#;
        let mut component = load_apart(&Guest::with(cleanup).build(), unhurried(STANDARD));
        component.code.direct = None;
        fails(&component, Cpu, "the limit is");
    });
}

/// Without a check on the way back, this guest would reach the division by zero in its top frame.
#[test]
fn work_on_the_way_back_from_a_recursion_is_cut() {
    alone(|| {
        let work = "(drop (i32.const 0))".repeat(5_000);
        for exit in [
            "",
            "return",
            "(block br 1)",
            "(br_if 0 (i32.const 1))",
            "(block (br_table 1 0 (i32.const 0)))",
        ] {
            let deep = format!(
                "(func $deep (param $n i32)
                   (if (i32.lt_u (local.get $n) (i32.const 2000))
                     (then (call $deep (i32.add (local.get $n) (i32.const 1)))))
                   {work} (i32.store (i32.const 512) (i32.div_u (i32.const 1) (local.get $n))) {exit})"
            );
            let guest = Guest::running("(call $deep (i32.const 0))", &deep).build();
            fails(&load_apart(&guest, unhurried(STANDARD)), Cpu, "fuel");
        }
    });
}

#[test]
fn malformed_answers_are_refused() {
    alone(|| {
        let reason = |at, bytes| Guest::answering(&[1, 0, 0, 0, at, bytes], b"\xff\xfe");
        let notes =
            |count, list: &[u8]| Guest::answering(&[&[0; 12][..], &[TEXT, count]].concat(), list);
        let one_text_often = [4096, 8000].map(u32::to_le_bytes).concat().repeat(100);
        for (guest, says) in [
            (reason(u32::MAX, 1), "out of bounds"),
            (reason(TEXT, 70_000), "out of bounds"),
            (Guest { pages: 64, ..reason(65_536, 3_000_000) }, "the limit is 65536 bytes"),
            (Guest { pages: 64, ..notes(400_000, b"") }, "the limit is 65536 bytes"),
            (notes(100, &one_text_often), "the limit is 65536 bytes"),
            (reason(TEXT, 2), "utf-8"),
            (Guest::answering(&[77], b""), "77"),
            (Guest::running("(return (i32.const 3))", ""), "not aligned"),
            (Guest::running("(return (i32.const -8))", ""), "out of bounds"),
        ] {
            let mut policy = load(&guest.build());
            fails(&policy, BadValue, says);
            policy.code.direct = None;
            fails(&policy, BadValue, says);
        }
    });
}

#[test]
fn ten_thousand_traps_leak_no_slot_and_no_memory() {
    alone(|| {
        let policy = load_apart(&trap(), Limits { slots: 1, ..unhurried(STANDARD) });
        memory_stays_flat(|| {
            (0..10_000).for_each(|_| assert_eq!(call(&policy).expect_err("traps").kind, Trap));
        });
    });
}

#[test]
fn a_full_pool_is_overload() {
    fn holding(slots: usize, policy: &Policy) -> Result<Evaluation, Failure> {
        let Some(more) = slots.checked_sub(1) else { return call(policy) };
        policy.code.call(STANDARD.setup, |_, _| Ok(holding(more, policy))).expect("a free slot")
    }
    let policy = load_apart(&allow(), STANDARD);
    let failure = holding(64, &policy).expect_err("no slot is left");
    assert!(failure.kind == Busy && failure.message.contains("64"), "{failure:?}");
    holding(63, &policy).expect("the last slot");
}
