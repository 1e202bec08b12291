//! The built-in policies against the requests of all their cases, in shuffled order.

use super::*;
use crate::engine::LoadParts;
use crate::sandbox::tests::{count, seeded};
use crate::sandbox::{Policy, Prepared, Sandbox, sha256, testing};
use leasehold_builtin_policies::ALL;
use leasehold_wire::api::{PolicyFacts, PolicyInput, PolicyLoad, PolicyOutcome, Settings, Time};
use serde_json::{Value, from_value, json};
use wasmparser::{Operator, Parser, Payload};
use wasmtime::Extern;

fn cases(name: &str) -> Vec<Value> {
    let path = format!("{}/../policies/{name}/cases.json", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read(path).expect("it has cases");
    let mut cases: Vec<Value> = serde_json::from_slice(&text).expect("a list");
    for received in cases.iter_mut().filter_map(|case| case["request"].get_mut("received_ms")) {
        if let Some(time) = received.as_str() {
            *received = Time::read(time).expect("a time").0.into();
        }
    }
    cases
}

fn field<T: Default + serde::de::DeserializeOwned>(case: &Value, key: &str) -> T {
    case.get(key).map(|value| from_value(value.clone()).expect(key)).unwrap_or_default()
}

/// The requests of all policies, and one whose name makes any memory grow.
fn requests() -> Vec<(PolicyInput, PolicyFacts)> {
    let large = json!({"request": {"resource": "a".repeat(70_000)}});
    let all = ALL.iter().flat_map(|(name, _)| cases(name)).chain([large]);
    let input =
        |case: &Value| PolicyInput { request: field(case, "request"), load: field(case, "load") };
    all.collect::<Vec<_>>().iter().map(|case| (input(case), field(case, "facts"))).collect()
}

/// The settings of its cases that a binding could have.
fn bindings(name: &str, policy: &Policy) -> Vec<(Settings, Prepared)> {
    let given = cases(name).into_iter().map(|case| field::<Settings>(&case, "settings"));
    let prepared = given.filter_map(|given| Prepared::new(&given).ok().map(|it| (given, it)));
    prepared.filter(|(_, it)| policy.check(it).is_ok_and(|problems| problems.is_empty())).collect()
}

fn load(file: &[u8]) -> Policy {
    Sandbox::new(false).load(file).expect("it loads")
}

fn reused(policy: &Policy) -> &Reused {
    policy.code.reused.as_ref().expect("it is built in")
}

/// The memory, then each global and each element of a table.
fn state(ReusableInstance { store, guest, .. }: &mut ReusableInstance) -> (Vec<u8>, Vec<String>) {
    let exports = guest.instance.exports(&mut *store);
    let exports = exports.filter(|it| it.name().starts_with(state_exports::PREFIX));
    let mut values = Vec::new();
    for export in exports.map(|it| it.into_extern()).collect::<Vec<_>>() {
        match export {
            Extern::Global(global) => values.push(format!("{:?}", global.get(&mut *store))),
            Extern::Table(table) => {
                let size = table.size(&*store);
                let address = |index| {
                    let function = table.get(&mut *store, index)?.unwrap_func().copied()?;
                    Some(function.to_raw(&mut *store) as usize)
                };
                // An address is relative to its instance.
                let addresses: Vec<_> = (0..size).map(address).collect();
                let lowest = addresses.iter().flatten().min().copied().unwrap_or(0);
                values.extend(addresses.iter().map(|it| format!("{:?}", it.map(|it| it - lowest))));
            }
            other => panic!("{other:?}"),
        }
    }
    (guest.memory.data(&*store).to_vec(), values)
}

fn answer(
    policy: &Policy,
    (input, facts): &(PolicyInput, PolicyFacts),
    settings: &Prepared,
) -> Result<(PolicyOutcome, u64), String> {
    let evaluation = policy.evaluate(input, facts, settings).map_err(|it| it.message)?;
    Ok((evaluation.outcome, evaluation.fuel))
}

#[test]
fn after_any_call_an_instance_equals_a_new_one_and_answers_like_it() {
    let mut rng = seeded();
    let requests = requests();
    for (name, file) in ALL {
        let policy = load(file);
        let upload = load(&testing::padded(file.to_vec(), 1));
        assert!(upload.code.reused.is_none(), "an upload gets new instances");
        let reused = reused(&policy);
        let bindings = bindings(name, &policy);
        let new = state(&mut reused.instantiate(&policy.code.runtime).ok().expect("a slot"));
        assert!(new.1.len() > 30, "{name} has a stack pointer and a table: {:?}", new.1);
        let mut resets = 0;
        for _ in 0..count(400, 40_000) {
            let request = rng.choice(&requests).expect("there are some");
            let (given, settings) = rng.choice(&bindings).expect("there are some");
            let context = || format!("{name} with {given:?} for {request:?}");
            let by_reused = answer(&policy, request, settings);

            let mut kept = reused.own_place().lock().take();
            if let Some(kept) = &mut kept {
                assert!(state(kept) == new, "{}", context());
                resets += 1;
            }
            assert_eq!(by_reused, answer(&policy, request, settings), "{}", context());
            *reused.own_place().lock() = kept;

            // An upload allocates each argument by itself, which takes more fuel.
            let outcome = |answer: Result<(PolicyOutcome, u64), String>| answer.map(|it| it.0);
            let by_upload = answer(&upload, request, settings);
            assert_eq!(outcome(by_reused), outcome(by_upload), "{}", context());
        }
        assert!(resets > 300, "{name}: {resets}");
    }
}

#[test]
fn a_reset_undoes_any_write() {
    for (name, file) in ALL {
        let policy = load(file);
        let mut kept = reused(&policy).instantiate(&policy.code.runtime).ok().expect("a slot");
        let new = state(&mut kept);
        let ReusableInstance { store, guest, .. } = &mut *kept;
        guest.memory.data_mut(&mut *store).fill(0xa5);
        let globals: Vec<_> =
            guest.instance.exports(&mut *store).filter_map(|it| it.into_global()).collect();
        let written = globals.iter().filter(|it| it.set(&mut *store, Val::I32(7)).is_ok());
        assert_eq!(written.count(), 1, "{name}");
        kept.reset(&reused(&policy).image).expect("it is reset");
        assert!(state(&mut kept) == new, "{name}");
    }
}

#[test]
fn an_instance_is_dropped_after_a_trap_and_after_a_growth() {
    let policy = load(leasehold_builtin_policies::wasm("cel").expect("it is built in"));
    let rules = || Prepared::new(&field(&json!({"it": {"rules": ["true"]}}), "it")).expect("small");
    let settings = rules();
    let broken = rules();
    let mut prepared =
        policy.needs(&settings).map(|_| settings.answer.get().cloned()).expect("a rule");
    prepared
        .iter_mut()
        .flatten()
        .for_each(|it| it.data.iter_mut().skip(5).for_each(|byte| *byte = 0xff));
    broken.answer.set(prepared.expect("it has run")).expect("it is new");
    let plain = Default::default();
    let large = requests().pop().expect("the large one");
    let is_kept = || reused(&policy).own_place().lock().is_some();
    for (request, given, answers) in [(&large, &settings, true), (&plain, &broken, false)] {
        answer(&policy, &plain, &settings).expect("it allows");
        assert!(is_kept());
        assert_eq!(answer(&policy, request, given).is_ok(), answers);
        assert!(!is_kept());
    }
}

#[test]
fn no_built_in_policy_can_change_a_table_or_a_segment() {
    for (name, file) in ALL {
        for part in Parser::new(0).parse_all(file) {
            let Payload::CodeSectionEntry(body) = part.expect("it is valid") else { continue };
            for operator in body.get_operators_reader().expect("it is valid") {
                let changes = matches!(
                    operator.expect("it is valid"),
                    Operator::TableSet { .. }
                        | Operator::TableGrow { .. }
                        | Operator::TableFill { .. }
                        | Operator::TableCopy { .. }
                        | Operator::TableInit { .. }
                        | Operator::ElemDrop { .. }
                        | Operator::DataDrop { .. }
                );
                assert!(!changes, "{name}");
            }
        }
    }
}

#[test]
fn a_built_in_policy_answers_alike_without_the_load_that_it_is_not_given() {
    let busy = json!({"queue_depth": 9_000, "resource_holders": [{}], "client_held": 9_000, "client_queued": 9_000,
        "node_inflight": 9, "node_limit": 9, "p50_us": 90_000_000, "p99_us": 90_000_000, "raft_lag": 9_000});
    let busy: PolicyLoad = from_value(busy).expect("a load");
    for (name, file) in ALL {
        let policy = load(file);
        for case in cases(name) {
            let given: Settings = field(&case, "settings");
            let Ok(settings) = Prepared::new(&given) else { continue };
            let reads = LoadParts::read_by(&sha256(file), &given);
            let outcome = |load| {
                let input = PolicyInput { request: field(&case, "request"), load };
                answer(&policy, &(input, field(&case, "facts")), &settings).map(|it| it.0)
            };
            for whole in [field(&case, "load"), busy.clone()] {
                let mut part = if reads.pressure { whole.clone() } else { PolicyLoad::default() };
                part.client_held = if reads.counts { whole.client_held } else { 0 };
                part.client_queued = if reads.counts { whole.client_queued } else { 0 };
                assert_eq!(outcome(part), outcome(whole), "{name}: {case}");
            }
        }
    }
}
