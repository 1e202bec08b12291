//! Jobs and outcomes through the API. The rule itself is tested in the core.

use leasehold_harness::{
    Client, Response, Server, Value, WallClock, Watcher, ask, enforced, eventually, json, with,
};

use crate::{HOUR_MS, configured, server};

const DAY_MS: u64 = 24 * HOUR_MS;

fn run_of(resource: &str, job: Value) -> Value {
    with(ask(resource, "a", HOUR_MS), json!({"job": job}))
}

fn release(client: &mut Client, resource: &str, token: u64, report: Value) -> Response {
    client.post("/v1/release-lock", &with(json!({"resource": resource, "token": token}), report))
}

#[track_caller]
fn run(client: &mut Client, resource: &str, job: Value, outcome: &str) -> u64 {
    let token = client.acquire(&run_of(resource, job)).token();
    release(client, resource, token, json!({"outcome": outcome})).ok();
    token
}

/// Returns the run that the request would repeat.
#[track_caller]
fn assert_already_ran(client: &mut Client, request: &Value) -> Value {
    let problem = client.acquire(request).problem(409, "held");
    assert_eq!((&problem["reason"], &problem["holders"]), (&json!("already_ran"), &json!([])));
    problem["run"].clone()
}

fn job(client: &mut Client, resource: &str) -> Value {
    client.get(&format!("/v1/jobs?resource={resource}")).ok()["items"][0].clone()
}

fn states(client: &mut Client, filters: &str) -> Vec<String> {
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    let jobs = client.list("jobs", 2, filters);
    jobs.iter().map(|job| format!("{} {}", text(&job["resource"]), text(&job["state"]))).collect()
}

fn forget(client: &mut Client, resource: &str) -> Response {
    client.call("DELETE", &format!("/v1/jobs?resource={resource}&reason=retired"), &[], b"")
}

fn outcome(record: &Value) -> Value {
    json!([record["outcome"], record["exit_code"]])
}

#[test]
fn a_failed_period_runs_again_only_until_it_succeeds_and_losers_cost_no_log_entry() {
    let mut server = server();
    let mut client = server.client();
    let (today, again) = (json!({"period": "d1"}), json!({"period": "d1", "until_success": true}));
    let failed = run(&mut client, "j", today.clone(), "failed");
    assert_eq!(assert_already_ran(&mut client, &run_of("j", today.clone()))["token"], failed);
    let good = run(&mut client, "j", again.clone(), "succeeded");

    server.crash_and_restart();
    let mut client = server.client();
    let applied =
        |client: &mut Client| client.get("/v1/cluster").ok()["nodes"][0]["applied_index"].clone();
    let before = applied(&mut client);
    for _ in 0..20 {
        assert_eq!(assert_already_ran(&mut client, &run_of("j", again.clone()))["token"], good);
    }
    assert!(before.is_u64() && applied(&mut client).as_u64() < before.as_u64().map(|it| it + 10));
    run(&mut client, "j", json!({"period": "d2"}), "succeeded");
}

#[test]
fn the_winners_retry_gets_its_grant_and_a_withdrawn_grant_is_no_run() {
    let server = server();
    let mut client = server.client();
    let request = with(run_of("j", json!({"at_least_ms": DAY_MS})), json!({"request_id": "r"}));
    let token = client.acquire(&request).token();
    assert_eq!(client.acquire(&request).token(), token);
    client.acquire(&with(request, json!({"job": {}}))).problem(422, "request_id_reused");
    client
        .post("/v1/withdraw", &json!({"resource": "j", "client_id": "a", "request_id": "r"}))
        .ok();
    assert_eq!(job(&mut client, "j"), Value::Null);
    run(&mut client, "j", json!({"at_least_ms": DAY_MS}), "succeeded");
}

#[test]
fn the_at_least_time_refuses_tries_and_lets_waiters_pass_also_in_a_batch() {
    let server = server();
    let mut client = server.client();
    run(&mut client, "j", json!({"at_least_ms": 6 * DAY_MS}), "succeeded");
    assert_already_ran(&mut client, &ask("j", "b", HOUR_MS));
    let try_it = with(ask("j", "b", HOUR_MS), json!({"op": "acquire"}));
    assert_eq!(client.batch(std::slice::from_ref(&try_it))[0]["problem"]["reason"], "already_ran");

    let waiter = json!({"wait_ms": 1_000});
    let batch = json!({"independent": true, "operations": [with(try_it, waiter.clone())]});
    assert_eq!(client.post("/v1/batch", &batch).ok()["results"][0]["status"], 307);
    client.acquire(&with(ask("j", "b", HOUR_MS), waiter)).token();
}

#[test]
fn a_policy_that_limits_the_ttl_also_limits_how_long_a_run_refuses_plain_tries() {
    let server = server();
    let mut client = server.client();
    client.push("ttl-limits");
    for (name, max_ms) in [("short", 1_000), ("long", DAY_MS)] {
        let binding = enforced("ttl-limits", name, json!({"max_ttl_ms": max_ms}));
        client.bind(name, &binding).ok();
    }
    let job = json!({"at_least_ms": DAY_MS});
    for name in ["long", "short"] {
        let token = client.acquire(&with(ask(name, "a", 1_000), json!({"job": job}))).token();
        client.release(name, token);
    }
    eventually("a try passes", || client.acquire(&ask("short", "b", 1_000)).status == 200);
    assert_already_ran(&mut client, &ask("long", "b", 1_000));
}

#[test]
fn an_outcome_reaches_the_history_and_the_events_from_a_body_a_header_or_a_batch() {
    let mut server = server();
    let mut client = server.client();
    let start = client.revision();
    let [body, header, batch, plain] = ["body", "header", "batch", "plain"]
        .map(|it| client.acquire(&ask(it, "a", HOUR_MS)).token());
    release(&mut client, "body", body, json!({"outcome": "failed", "exit_code": 3})).ok();
    let again = release(&mut client, "body", body, json!({"outcome": "succeeded"})).ok();
    assert_eq!(again["released"], false);
    let headers = [("Work-Outcome", "succeeded"), ("Work-Exit-Code", "0")];
    let request = json!({"resource": "header", "token": header}).to_string();
    let answer = client.call("POST", "/v1/release-lock", &headers, request.as_bytes());
    assert_eq!((answer.status, answer.header("leasehold-warning")), (200, None));
    client.batch(&[
        json!({"op": "release", "resource": "batch", "token": batch, "outcome": "failed"}),
    ]);
    client.let_go("plain", plain);

    server.stop_and_restart();
    let expected = json!([["failed", 3], ["succeeded", 0], ["failed", null], [null, null]]);
    let records = server.client().list("grants", 100, "");
    assert_eq!(Value::from_iter(records.iter().rev().map(outcome)), expected);
    let mut watcher = Watcher::new(server.addr(), "", Some(start));
    let events = std::iter::from_fn(|| watcher.next_within(std::time::Duration::from_secs(30)));
    let released = events.map(|it| it.event()).filter(|it| it["event"] == "released").take(4);
    assert_eq!(Value::from_iter(released.map(|it| outcome(&it))), expected);
}

#[test]
fn bad_input_names_its_field_and_changes_nothing() {
    let server = server();
    let mut client = server.client();
    let lease = client.open_lease("a", HOUR_MS);
    let too_long = 400 * DAY_MS + 1;
    for (more, field) in [
        (json!({"job": {"period": "p".repeat(65)}}), "job.period"),
        (json!({"job": {"period": ""}}), "job.period"),
        (json!({"job": {"period": "a\n"}}), "job.period"),
        (json!({"job": {"period": 2027}}), "job.period"),
        (json!({"job": {"due_at": "2027-01-08T03:00:00"}}), "job.due_at"),
        (json!({"job": {"at_least_ms": too_long}}), "job.at_least_ms"),
        (json!({"job": {"alert_after_ms": 0}}), "job.alert_after_ms"),
        (json!({"job": {"every": "day"}}), "job.every"),
        (json!({"job": ["2027-01-08T03:00:00Z"]}), "job"),
        (json!({"job": true}), "job"),
        (json!({"wait_ms": 1}), "wait_ms"),
        (json!({"mode": "shared"}), "mode"),
        (json!({"mode": "shared", "permits": 2}), "permits"),
        (json!({"claim_ms": 1_000}), "claim_ms"),
        (json!({"ttl_ms": null, "lease_id": lease}), "lease_id"),
    ] {
        let problem =
            client.acquire(&with(run_of("j", json!({})), more)).problem(400, "invalid_request");
        assert_eq!(problem["field"], field, "{problem}");
    }
    assert_eq!(job(&mut client, "j"), Value::Null);

    let token = client.acquire(&run_of("j", json!({}))).token();
    for (report, field) in [
        (json!({"exit_code": 3}), "exit_code"),
        (json!({"outcome": "failed", "exit_code": 256}), "exit_code"),
        (json!({"outcome": "ok"}), "outcome"),
        (json!({"at_least_ms": too_long}), "at_least_ms"),
    ] {
        let problem = release(&mut client, "j", token, report).problem(400, "invalid_request");
        assert_eq!(problem["field"], field, "{problem}");
    }
    let request = json!({"resource": "j", "token": token}).to_string();
    let answer =
        client.call("POST", "/v1/release-lock", &[("Work-Outcome", "ok")], request.as_bytes());
    assert_eq!(answer.problem(400, "invalid_request")["field"], "Work-Outcome");
    assert_eq!(job(&mut client, "j")["state"], "running");
}

#[test]
fn below_version_9_a_job_fails_at_once_and_a_release_drops_its_outcome() {
    let server = configured().flag("--command-version-max", 8).start();
    let mut client = server.client();
    let problem = client.acquire(&run_of("j", json!({}))).problem(409, "conflict");
    assert!(problem["detail"].to_string().contains("leasehold cluster status"), "{problem}");
    assert_eq!(problem["retry_after_ms"], Value::Null);
    let token = client.acquire(&ask("j", "a", HOUR_MS)).token();
    assert_eq!(
        release(&mut client, "j", token, json!({"outcome": "failed"})).ok()["released"],
        true
    );
    assert_eq!(outcome(&client.list("grants", 100, "")[0]), json!([null, null]));
}

#[test]
fn the_list_has_troubled_jobs_first_and_forgetting_one_is_audited() {
    let server = server();
    let mut client = server.client();
    run(&mut client, "a/ok", json!({"alert_after_ms": DAY_MS}), "succeeded");
    run(&mut client, "b/failed", json!({"period": "d1"}), "failed");
    let silent = client.acquire(&run_of("a/silent", json!({}))).token();
    client.let_go("a/silent", silent);
    client.acquire(&run_of("b/running", json!({}))).token();
    client.acquire(&run_of("c/hung", json!({"alert_after_ms": 1}))).token();
    let all =
        ["c/hung overdue", "b/failed failed", "b/running running", "a/silent unknown", "a/ok ok"];
    eventually("the hung job is overdue", || states(&mut client, "") == all);
    assert_eq!(states(&mut client, "&prefix=b/"), all[1..3]);
    assert_eq!(states(&mut client, "&state=ok"), all[4..]);

    forget(&mut client, "c/hung").problem(409, "held");
    forget(&mut client, "nothing").problem(404, "not_found");
    forget(&mut client, "b/failed").ok();
    run(&mut client, "b/failed", json!({"period": "d1"}), "succeeded");
    let audit = client.list("audit", 100, "");
    let record =
        json!([audit[0]["action"], audit[0]["target"], audit[0]["reason"], audit[0]["result"]]);
    assert_eq!(record, json!(["forget_job", "b/failed", "retired", "done"]));
}

#[test]
fn made_up_names_leave_room_for_locks_and_go_when_their_time_is_over() {
    let clock = WallClock::default();
    let builder = configured().flag("--grants-max", 40).flag("--jobs-max", 2);
    let with_clock =
        clock.environment().iter().fold(builder, |all, (name, value)| all.env(name, value));
    let mut server: Server = with_clock.start();
    let mut client = server.client();
    let hour = json!({"at_least_ms": HOUR_MS});
    for number in 0..20 {
        run(&mut client, &format!("invoice/{number}"), hour.clone(), "succeeded");
    }
    assert_eq!(
        client.acquire(&run_of("invoice/20", hour.clone())).problem(429, "shed")["reason"],
        "jobs"
    );
    client.acquire(&ask("payments/1", "a", HOUR_MS)).token();

    let daily = json!({"period": "d1"});
    run(&mut client, "daily/1", daily.clone(), "succeeded");
    run(&mut client, "daily/2", daily.clone(), "succeeded");
    assert_eq!(client.acquire(&run_of("daily/3", daily.clone())).problem(429, "shed")["max"], 2);

    clock.step(2 * 3_600);
    server.stop_and_restart();
    let mut client = server.client();
    eventually("only two are kept", || states(&mut client, "&prefix=invoice/").len() == 2);
    run(&mut client, "invoice/20", hour, "succeeded");
    assert_already_ran(&mut client, &run_of("daily/1", daily));
    run(&mut client, "daily/1", json!({"period": "d2"}), "succeeded");
}

#[test]
fn live_runs_count_against_the_room_for_jobs() {
    let server = configured().flag("--grants-max", 20).start();
    let mut client = server.client();
    let granted = (0..20).map(|n| client.acquire(&run_of(&format!("j{n}"), json!({}))).status);
    assert_eq!(granted.filter(|status| *status == 200).count(), 10);
}

#[test]
fn a_hold_target_refuses_no_job() {
    let server = server();
    let mut client = server.client();
    client
        .call(
            "PUT",
            "/v1/domains?domain=d",
            &[("If-None-Match", "*")],
            br#"{"hold_target_ms":400}"#,
        )
        .ok();
    let mut number = 0;
    eventually("plain tries are refused", || {
        number += 1;
        client.acquire(&ask(&format!("d/{number}"), "a", HOUR_MS)).json()["reason"] == "holders"
    });
    for number in 0..10 {
        client.acquire(&run_of(&format!("d/job{number}"), json!({}))).token();
    }
}
