//! The current types read and write the same JSON as the old forms, which wrote the golden files.

use leasehold_wire::api::*;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::Path;

/// Requests borrow from the text that they were read from.
fn golden(name: &str) -> &'static str {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/golden/{name}.json"));
    std::fs::read_to_string(path).expect("the golden file is there").leak()
}

#[track_caller]
fn same<T: Serialize + Deserialize<'static>>(names: &[&str]) {
    for name in names {
        let text = golden(name);
        let read: T = serde_json::from_str(text).expect("the golden file can be read");
        let written = serde_json::to_value(read).expect("shapes can be written");
        assert_eq!(written, serde_json::from_str::<Value>(text).expect("JSON"), "{name}");
    }
}

#[test]
fn a_grown_type_loses_and_invents_nothing() {
    same::<Acquire<'_>>(&["acquire_least", "acquire_most"]);
    same::<Backtested>(&["backtested"]);
    same::<Batch<'_>>(&["batch"]);
    same::<BatchResults<'_>>(&["batch_results"]);
    same::<Binding>(&["binding"]);
    same::<Cluster<'_>>(&["cluster_least", "cluster_most"]);
    same::<Domain<'_>>(&["domain"]);
    same::<Grant<'_>>(&["grant", "grant_with_policies"]);
    same::<Lease<'_>>(&["lease"]);
    same::<Lock<'_>>(&["lock_free", "lock_held"]);
    same::<Page<'_, GrantRecord<'_>>>(&["grants"]);
    same::<Page<'_, LockSummary<'_>>>(&["locks"]);
    same::<Problem<'_>>(&["problem_least", "problem_most"]);
    same::<SetBinding>(&["set_binding"]);
    same::<SetDomain>(&["set_domain_least", "set_domain_most"]);
    same::<TestPolicy>(&["test_policy"]);
    same::<Why<'_>>(&["why_free", "why_waits"]);
}

#[test]
fn a_conversion_gives_what_reading_the_json_would() {
    let text = golden("problem_most");
    let old: leasehold_wire::Problem<'_> = serde_json::from_str(text).expect("a problem");
    let current: Problem<'_> = serde_json::from_str(text).expect("a problem");
    assert_eq!(Problem::from(old.clone()), current);
    assert_eq!(leasehold_wire::Problem::from(current), old);

    let text = golden("acquire_most");
    let old: leasehold_wire::Acquire<'_> = serde_json::from_str(text).expect("a request");
    assert_eq!(Acquire::from(old), serde_json::from_str::<Acquire<'_>>(text).expect("a request"));
}
