//! Seeded mutations of uploads, and random bytes as answers.

use super::*;
use fastrand::Rng;
use std::collections::BTreeSet;

fn mutate(rng: &mut Rng, mut bytes: Vec<u8>) -> Vec<u8> {
    let at = rng.usize(8..bytes.len());
    match rng.u8(..10) {
        0 => bytes.truncate(at),
        1 => rng.fill(&mut bytes[at..]),
        2 => bytes.insert(at, rng.u8(..)),
        3..6 => bytes[at] = rng.u8(..),
        _ => bytes[at] ^= 1 << rng.u8(..7),
    }
    bytes
}

#[test]
fn a_mutated_upload_loads_or_is_rejected_in_one_line() {
    let (mut rng, module) = (seeded(), deny_ttl_above(5));
    let originals = [inspect::inspect(&module, &STANDARD).expect("a component"), module];
    let mut ends = BTreeSet::new();
    for original in originals.iter().cycle().take(count(200, 20_000)) {
        let loaded = Sandbox::new(false).load(&mutate(&mut rng, original.clone()));
        ends.insert(loaded.as_ref().err().map(|rejection| rejection.step));
        let said = match loaded {
            Ok(policy) => call(&policy).err().map(|failure| failure.message).unwrap_or_default(),
            Err(rejection) => {
                assert!(!rejection.transient, "{rejection}");
                rejection.to_string()
            }
        };
        let panicked_here = said.contains("runtime panic") || said.contains("linker failed");
        assert!(!panicked_here && !said.contains(char::is_control), "{said:?}");
    }
    assert!(ends.contains(&None) && ends.len() >= 4, "too few steps were reached: {ends:?}");
    honest_call();
}

#[test]
fn random_bytes_are_an_answer_or_a_bad_value() {
    // The guest makes each byte of its outcome from two letters of the resource name.
    let letter = |offset| {
        format!(
            "(i32.and (i32.const 15) (i32.load8_u offset={offset} (i32.load offset=4 (local.get 0))))"
        )
    };
    let byte = |n| {
        format!(
            "(i32.store8 offset={n} ({ANSWER}) (i32.or {} (i32.shl {} (i32.const 4))))",
            letter(2 * n),
            letter(2 * n + 1)
        )
    };
    let evaluate = (0..64).map(byte).collect::<String>() + ANSWER;
    let guest = Guest { evaluate, ..Guest::with("") }.build();
    // Among millions of calls, a stall of a virtual machine can exceed the usual CPU limit.
    let evaluate = Budget { cpu: TIMEOUT, wall: TIMEOUT, ..STANDARD.evaluate };
    let policy = load_apart(&guest, Limits { evaluate, ..STANDARD });
    let mut component = load_apart(&guest, Limits { evaluate, ..STANDARD });
    assert!(component.code.direct.take().is_some());
    let (mut rng, mut input, mut ends) = (seeded(), PolicyInput::default(), BTreeSet::new());
    for _ in 0..count(10_000, 2_000_000) {
        // Mostly small words, or hardly any would be a case or an address. None reaches the
        // arguments at 0x4000, which the two ways of calling place differently: not even 0x6ff
        // notes of 8 bytes each, from the address 0x6ff.
        let words = (0..16).map(|_| rng.u32(..) & [0, 0, 1, 3, 0x3fc, 0x6ff, !0][rng.usize(..7)]);
        let halves = words.flat_map(u32::to_le_bytes).flat_map(|byte| [byte & 15, byte >> 4]);
        input.request.resource = halves.map(|half| char::from(b'@' + half)).collect();
        let [answer, by_wasmtime] = [&policy, &component].map(|policy| {
            let answer = policy.evaluate(&input, &Default::default(), &Prepared::default());
            answer.map(|answer| answer.outcome)
        });
        assert_eq!(answer.as_ref().ok(), by_wasmtime.as_ref().ok(), "{}", input.request.resource);
        match answer {
            Ok(outcome) => {
                let mut texts = outcome.notes.iter().chain(&outcome.code).chain(&outcome.reason);
                assert!(texts.all(|text| text.len() <= 512 && !text.contains(char::is_control)));
                ends.insert(Some(outcome.verdict as u8))
            }
            Err(failure) => {
                assert_eq!(failure.kind, FailureKind::BadValue, "{failure}");
                ends.insert(None)
            }
        };
    }
    assert_eq!(ends.len(), 5, "every verdict and a refusal: {ends:?}");
}
