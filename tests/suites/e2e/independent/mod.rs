//! Independent batches: each operation is served as if it had come alone.

mod overload;
mod twins;

use std::fs::File;
use std::path::PathBuf;

use leasehold_harness::{
    Builder, Client, Server, Value, ask, enforced, eventually, json, slow_sync, with,
};
use rustix::fs::{CWD, Mode, mkfifoat};
use tempfile::TempDir;

use crate::{HOUR_MS, configured, server};

const CONTINUE_ALONE: u16 = 307;

/// A server whose syncs can be slowed.
struct Slowed {
    server: Server,
    tools: TempDir,
}

impl Slowed {
    fn start(builder: Builder) -> Self {
        let tools = tempfile::tempdir().expect("a directory");
        let builder = builder.env("LD_PRELOAD", &slow_sync(tools.path()));
        Self { server: builder.env("SLOW_SYNC_FILE", &tools.path().join("speed")).start(), tools }
    }

    fn set(&self, speed: impl ToString) {
        std::fs::write(self.tools.path().join("speed"), speed.to_string()).expect("it is writable");
    }

    /// Blocks every sync until the result is dropped. Each then waits to open a named pipe.
    fn stall(&self) -> Stall {
        let path = self.tools.path().join("speed");
        mkfifoat(CWD, &path, Mode::RWXU).expect("no speed was set");
        Stall(path)
    }
}

struct Stall(PathBuf);

impl Drop for Stall {
    fn drop(&mut self) {
        let _writer = File::options().read(true).write(true).open(&self.0);
        let _ = std::fs::remove_file(&self.0);
    }
}

fn acquire(resource: &str, client: &str) -> Value {
    with(ask(resource, client, HOUR_MS), json!({"op": "acquire"}))
}

fn release(resource: &str, token: u64) -> Value {
    json!({"op": "release", "resource": resource, "token": token})
}

fn independent(operations: &[Value]) -> Value {
    json!({"independent": true, "operations": operations})
}

/// Sends an independent batch, and returns one result for each operation.
#[track_caller]
fn send(client: &mut Client, operations: &[Value]) -> Vec<Value> {
    let answer = client.post("/v1/batch", &independent(operations)).ok();
    let results = answer["results"].as_array().expect("a list of results");
    assert_eq!(results.len(), operations.len(), "{answer}");
    results.clone()
}

/// Sends an operation to its own route, and returns the response in the shape of a batch's result.
#[track_caller]
fn send_alone(client: &mut Client, operation: &Value) -> Value {
    let mut body = operation.clone();
    let verb = body.as_object_mut().expect("an object").remove("op").expect("a verb");
    let verb = verb.as_str().expect("a word");
    let answer = client.post(&format!("/v1/{verb}-lock"), &body);

    let field = match (answer.status, verb) {
        (200, "acquire") => "grant",
        (200, "renew") => "renewed",
        (200, _) => "released",
        _ => "problem",
    };
    let mut result = json!({"status": answer.status});
    result[field] = answer.json();
    if let Some(revision) = answer.header("leasehold-revision") {
        result["revision"] = json!(revision);
    }
    let warnings = answer.headers.iter().filter(|(name, _)| name == "leasehold-warning");
    let warnings: Vec<&String> = warnings.map(|(_, text)| text).collect();
    if !warnings.is_empty() {
        result["warnings"] = json!(warnings);
    }
    result
}

/// Like `send`, but continues each operation alone that is told to, as a client does.
#[track_caller]
fn send_and_continue(client: &mut Client, operations: &[Value]) -> Vec<Value> {
    let mut results = send(client, operations);
    for (result, operation) in results.iter_mut().zip(operations) {
        if result["status"] == CONTINUE_ALONE {
            *result = send_alone(client, operation);
        }
    }
    results
}

fn statuses(results: &[Value]) -> Vec<u64> {
    results.iter().map(|result| result["status"].as_u64().expect("a status")).collect()
}

#[test]
fn a_held_lock_sends_a_waiter_on_and_refuses_a_try_without_the_log() {
    let server = server();
    let mut client = server.client();
    let token = client.acquire(&ask("r", "holder", HOUR_MS)).token();
    let commands = client.metric("leasehold_batch_commands_sum");

    let waiter = with(acquire("r", "waiter"), json!({"wait_ms": 60_000}));
    assert_eq!(send(&mut client, &[waiter]), [json!({"status": 307, "held": true})]);
    let tried = send(&mut client, &[acquire("r", "trier")]).remove(0);
    assert_eq!(json!([tried["status"], tried["problem"]["code"]]), json!([409, "held"]));
    assert_eq!(tried["problem"]["holders"][0]["token"], token, "{tried}");

    // Only the holder and the try count.
    let metrics = client.get("/metrics");
    let requests = |route| metrics.total("leasehold_http_requests_total", &[("route", route)]);
    assert_eq!((requests("acquire-lock"), requests("batch")), (2, 2));
    assert_eq!(metrics.total("leasehold_operations_total", &[]), 2);
    assert_eq!(metrics.total("leasehold_operations_total", &[("outcome", "contention")]), 1);
    assert_eq!(metrics.metric("leasehold_batch_commands_sum"), commands);
    assert_eq!(client.queue_length("r"), 0);
}

#[test]
fn a_grant_passes_on_if_its_client_hangs_up_before_the_batch_is_answered() {
    // Each acquire needs a sync of its own, so the first is granted long before the last.
    let one_by_one = configured().flag("--batch-max", 1).flag("--batches-in-flight-max", 1);
    let slowed = Slowed::start(one_by_one.flag("--claim-window-ms", 500));
    let mut observer = slowed.server.client();
    let identified = |name: &str| with(acquire(name, "a"), json!({"request_id": name}));
    let answered = send(&mut observer, &[acquire("kept/0", "a"), identified("kept/1")]);
    assert_eq!(statuses(&answered), [200, 200]);

    // With a request id, a grant waits for a repeat during the claim window.
    let mut operations = vec![acquire("lost/0", "a"), identified("lost/1")];
    operations.extend((2..256).map(|nth| acquire(&format!("lost/{nth}"), "a")));
    slowed.set(100);
    let mut leaver = slowed.server.client();
    leaver.begin("/v1/batch", &independent(&operations));
    eventually("the first two are granted", || {
        !observer.holders("lost/0").is_empty() && !observer.holders("lost/1").is_empty()
    });
    assert!(!leaver.has_answer(), "the batch was answered before its client could hang up");
    drop(leaver);
    let hung_up = [("route", "acquire-lock"), ("outcome", "hung_up")];
    eventually("each operation counts as a hang-up", || {
        observer.get("/metrics").total("leasehold_http_requests_total", &hung_up) == 256
    });
    slowed.set(0);

    eventually("no grant is left", || observer.list("locks", 100, "&prefix=lost/").is_empty());
    // The answered grants are older, so their claim window has ended too.
    for (name, result) in ["kept/0", "kept/1"].into_iter().zip(&answered) {
        assert_eq!(json!(observer.holders(name)), json!([result["grant"]["token"]]));
    }
}

#[test]
fn an_operation_ends_at_its_own_timeout_and_not_at_that_of_the_batch() {
    let slowed = Slowed::start(configured());
    let (mut stuck, mut client) = (slowed.server.client(), slowed.server.client());
    slowed.set(HOUR_MS);
    stuck.begin_acquire(&ask("stuck", "a", HOUR_MS));
    eventually("the log is stuck", || client.get("/v1/gate").ok()["now"]["in_flight"] == 1);

    let timed = |name: &str, ms: u64| with(acquire(name, "a"), json!({"timeout_ms": ms}));
    let body = independent(&[timed("r", 300), timed("s", 0)]).to_string();
    let hour = HOUR_MS.to_string();
    let headers = [("Leasehold-Timeout-Ms", hour.as_str())];
    let answer = client.call("POST", "/v1/batch", &headers, body.as_bytes()).ok();
    let (late, invalid) = (&answer["results"][0]["problem"], &answer["results"][1]["problem"]);
    assert_eq!(json!([late["code"], late["reason"]]), json!(["overloaded", "timeout"]));
    assert_eq!(json!([invalid["status"], invalid["field"]]), json!([400, "timeout_ms"]));
}

#[test]
fn the_timeout_of_one_operation_spares_its_neighbour() {
    let slowed = Slowed::start(configured());
    slowed.set(1_500);
    let hasty = with(acquire("r", "a"), json!({"timeout_ms": 1}));
    let results = send(&mut slowed.server.client(), &[hasty, acquire("s", "a")]);
    assert_eq!(statuses(&results), [503, 200], "{results:?}");
}

#[test]
fn the_acquires_of_one_batch_do_not_pass_a_quota_together() {
    let server = server();
    let mut client = server.client();
    client.enforce("three", "client-quota", "jobs/**", json!({"max_held": 3}));
    let jobs: Vec<Value> = (0..8).map(|nth| acquire(&format!("jobs/{nth}"), "a")).collect();
    let mut found = statuses(&send_and_continue(&mut client, &jobs));
    found.sort_unstable();
    assert_eq!(found, [200, 200, 200, 403, 403, 403, 403, 403]);
}

#[test]
fn a_renewal_that_a_policy_must_judge_continues_alone() {
    let server = server();
    let mut client = server.client();
    let binding = enforced("ttl-limits", "judged/**", json!({"max_ttl_ms": HOUR_MS}));
    client.bind("judge", &with(binding, json!({"on_renew": true}))).ok();
    let renewals = ["judged/1", "other/1"].map(|name| {
        let token = client.acquire(&ask(name, "a", HOUR_MS)).token();
        json!({"op": "renew", "resource": name, "token": token})
    });
    assert_eq!(statuses(&send(&mut client, &renewals)), [307, 200]);
    assert_eq!(send_alone(&mut client, &renewals[0])["status"], 200);
}

#[test]
fn what_is_no_operation_fails_by_itself() {
    let server = server();
    let operations = [
        json!({"op": "steal", "resource": "r", "token": 1}),
        json!({"resource": "r", "token": 1}),
        json!(7),
        acquire("good", "a"),
    ];
    let results = send(&mut server.client(), &operations);
    assert_eq!(statuses(&results), [400, 400, 400, 200], "{results:?}");
}

#[test]
fn an_ordinary_batch_with_a_field_of_an_independent_one_is_refused_as_a_whole() {
    let server = server();
    let mut client = server.client();
    for (field, value) in [
        ("wait_ms", json!(1_000)),
        ("timeout_ms", json!(1_000)),
        ("keep_place", json!(true)),
        ("shed_early", json!(true)),
    ] {
        let mut operation = acquire("r", "a");
        operation[field] = value;
        for envelope in [json!({}), json!({"independent": false})] {
            let body = with(envelope, json!({"operations": [acquire("good", "a"), operation]}));
            let problem = client.post("/v1/batch", &body).problem(400, "invalid_request");
            assert_eq!(problem["field"], format!("operations[1].{field}"));
        }
    }
    assert_eq!(client.lock("good")["state"], "free");
}

#[test]
fn an_empty_and_a_full_batch_are_served_and_one_more_is_refused() {
    let server = server();
    let mut client = server.client();
    assert_eq!(client.post("/v1/batch", &independent(&[])).ok(), json!({"results": []}));

    let operations: Vec<Value> = (0..257).map(|nth| acquire(&format!("r{nth}"), "a")).collect();
    let refused = client.post("/v1/batch", &independent(&operations));
    assert_eq!(refused.problem(400, "invalid_request")["field"], "operations");
    assert_eq!(client.lock("r0")["state"], "free");

    for (result, operation) in send(&mut client, &operations[..256]).iter().zip(&operations) {
        assert_eq!(result["grant"]["resource"], operation["resource"], "{result}");
    }
}
