//! Every shape has a file that shows it. A change of a shape is a change of its file, which a
//! reviewer sees. `LEASEHOLD_REWRITE_GOLDEN=1 cargo test --test shapes` rewrites the files.

mod operators;
mod policies;
mod readers;
mod schema;
mod strict;

use leasehold_wire::*;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use std::path::Path;

const AT: Time = Time(1_700_000_000_123);
const LEASE: HexId = HexId(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);

/// Compares a shape with its golden file, in both directions.
fn check<T: Serialize + Deserialize<'static> + PartialEq + Debug>(name: &str, shape: &T) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/golden/{name}.json"));
    let written = serde_json::to_string_pretty(shape).expect("shapes can be written") + "\n";
    if std::env::var_os("LEASEHOLD_REWRITE_GOLDEN").is_some_and(|it| it == "1") {
        std::fs::write(&path, &written).expect("the golden file can be written");
    }
    let golden: &'static str = std::fs::read_to_string(&path)
        .expect("the golden file is there; LEASEHOLD_REWRITE_GOLDEN=1 writes it")
        .leak(); // Requests borrow from the text that they were read from.
    assert_eq!(written, golden, "{name} changed; LEASEHOLD_REWRITE_GOLDEN=1 accepts the change");
    let read: T = serde_json::from_str(golden).expect("the golden file can be read");
    assert_eq!(&read, shape, "{name} is read as it was written");
}

fn metadata() -> Metadata<'static> {
    Metadata(vec![("build".into(), "1492".into()), ("host".into(), "web-7".into())])
}

fn holder() -> Holder<'static> {
    let mut holder = Holder::new("w1", 33, Mode::Exclusive, AT);
    holder.expires_in_ms = Some(9_500);
    holder
}

fn grant() -> Grant<'static> {
    let mut grant = Grant::new("invoice/42", 34, LEASE, "w1", Mode::Exclusive, AT);
    grant.ttl_ms = 10_000;
    grant.expires_in_ms = 9_990;
    grant.valid_for_ms = 9_900;
    grant
}

fn acquire() -> Acquire<'static> {
    let mut acquire = Acquire::new("invoice/42", "w1");
    acquire.ttl_ms = Some(10_000);
    acquire
}

fn draining_grant() -> DrainingGrant<'static> {
    DrainingGrant {
        resource: "invoice/43".into(),
        token: 13,
        expires_in_ms: 4_000,
        valid_for_ms: 3_900,
    }
}

fn ended_grant() -> EndedGrant<'static> {
    EndedGrant { resource: "invoice/41".into(), token: 12, how: "forced".into(), ended_at: AT }
}

fn usage() -> Usage<'static> {
    Usage { name: "queue-max".into(), used: 2, max: 256 }
}

#[test]
fn acquire_and_its_answer() {
    check("acquire_least", &acquire());
    let mut most = Acquire::new("invoice/42", "w1");
    most.lease_id = Some(LEASE.to_string().into());
    most.mode = Mode::Shared;
    most.wait_ms = 5_000;
    most.request_id = Some("r-1".into());
    most.claim_ms = Some(1_000);
    most.keep_place = true;
    most.holding = vec![Holding { resource: "invoice/41".into(), token: 12 }];
    most.metadata = Some(metadata());
    check("acquire_most", &most);

    let mut grant = grant();
    check("grant", &grant);
    grant.policies = vec![PolicyVerdict::new("hours", "3", "adjust")];
    grant.waited_ms = 1_250;
    check("grant_with_policies", &grant);
}

#[test]
fn renew_and_its_answer() {
    let mut renew = Renew::new("invoice/42", 34);
    check("renew_least", &renew);
    renew.client_id = Some("w1".into());
    renew.ttl_ms = Some(20_000);
    check("renew_most", &renew);

    let mut renewed = Renewed::new(10_000, 9_990);
    check("renewed", &renewed);
    renewed.ended_grants = vec![ended_grant()];
    renewed.draining_grants = vec![draining_grant()];
    check("renewed_with_losses", &renewed);
}

#[test]
fn release_and_its_answer() {
    let mut release = Release::new("invoice/42", 34);
    check("release_least", &release);
    release.client_id = Some("w1".into());
    check("release_most", &release);
    check("released", &Released::now());
    check("released_before", &Released::already());
}

#[test]
fn cancel_wait_and_fence_check_and_their_answers() {
    check("cancel_wait", &CancelWait { client_id: "w1".into(), request_id: "r-1".into() });
    check("wait_cancelled", &WaitCancelled { cancelled: true });
    check("fence_check", &FenceCheck { resource: "invoice/42".into(), token: 33 });
    check("fence_checked", &FenceChecked { current: false, highest_token: Some(34) });
    check("fence_checked_unknown", &FenceChecked { current: false, highest_token: None });
}

#[test]
fn batch_and_its_answer() {
    let mut acquire = acquire();
    acquire.mode = Mode::Shared;
    let mut renew = Renew::new("invoice/42", 33);
    renew.ttl_ms = Some(20_000);
    let release = Release::new("invoice/42", 34);
    let operations =
        vec![Operation::Acquire(acquire), Operation::Renew(renew), Operation::Release(release)];
    check("batch", &Batch::new(operations));

    let mut granted = BatchResult::new(200);
    granted.grant = Some(grant());
    let mut renewed = BatchResult::new(200);
    renewed.renewed = Some(Renewed::new(10_000, 9_990));
    let mut released = BatchResult::new(200);
    released.released = Some(Released::now());
    let mut refused = BatchResult::new(409);
    refused.problem = Some(Box::new(Problem::new(409, Code::Held, "somebody else holds the lock")));
    check("batch_results", &BatchResults::new(vec![granted, renewed, released, refused]));
}

#[test]
fn a_problem_with_every_field() {
    let mut problem = Problem::new(409, Code::Held, "somebody else holds the lock");
    check("problem_least", &problem);
    problem.trace_id = Some("4bf92f3577b34da6a3ce929d0e0e4736".into());
    problem.field = Some("ttl_ms".into());
    problem.allowed = Some("500 to 86400000".into());
    problem.min = Some(500);
    problem.max = Some(86_400_000);
    problem.expected = Some("application/json".into());
    problem.policy = Some("hours".into());
    problem.version = Some("3".into());
    problem.reason_code = Some("closed".into());
    problem.reason = Some("closed at night".into());
    problem.domain = Some("invoice".into());
    problem.holders = Some(vec![holder()]);
    problem.holders_total = Some(1);
    problem.queue_length = Some(2);
    problem.waited_ms = Some(5_000);
    problem.position = Some(2);
    problem.cycle = Some(vec![CycleStep::new("w1", "invoice/42")]);
    problem.how = Some("expired".into());
    problem.ended_at = Some(AT);
    problem.token = Some(33);
    problem.current = Some("7".into());
    problem.request_id = Some("r-1".into());
    problem.retry_after_ms = Some(1_000);
    problem.problems = vec![PolicyProblem {
        setting: Some("rules".into()),
        rule: Some(2),
        line: Some(1),
        column: Some(9),
        message: "expected a value".into(),
    }];
    check("problem_most", &problem);
}

#[test]
fn every_code_reads_as_it_is_written() {
    let codes: Vec<Code> = Code::ALL.to_vec();
    check("codes", &codes);
    for code in codes {
        assert_eq!(serde_json::to_string(&code).expect("written"), format!("\"{code}\""));
        assert_eq!(code.urn(), format!("urn:leasehold:problem:{code}"));
        assert!(!code.title().is_empty());
    }
}
