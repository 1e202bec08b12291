//! Scheduled jobs, and the outcomes of releases.

use crate::{acquires, count, fake, requests_to};
use leasehold_client::api::{Code, Problem, Released, Time};
use leasehold_client::{Acquire, Client, Error, Lost, testing};
use leasehold_client_fake::{Fake, Reply};
use serde_json::{Value, json};
use std::future::pending;
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::oneshot;

const HOUR: Duration = Duration::from_hours(1);
const RELEASE: &str = "/v1/release-lock";

/// A service that grants and releases everything, after it has sent `first` to the first acquire.
async fn service(mut first: Option<Reply>) -> (Fake, Client) {
    fake(move |received| match received.path() {
        "/v1/acquire-lock" => first.take().unwrap_or_else(|| Reply::grant(received, 34, 600_000)),
        _ => Reply::json(200, &Released::now()),
    })
    .await
}

/// The outcome in the body and the outcome in the header of the last release.
fn last_report(fake: &Fake) -> Value {
    let release = requests_to(fake, RELEASE).pop().expect("a release was sent");
    json!([release.json()["outcome"], release.header("work-outcome")])
}

/// Whether the task runs.
async fn runs(request: Acquire, at_least: Duration) -> bool {
    request.run_if_free(at_least, async |_| ()).await.expect("an answer").is_some()
}

#[tokio::test]
async fn every_attempt_has_the_same_job_and_no_option_of_a_waiter() {
    let mut busy = Problem::new(503, Code::NoLeader, "an election");
    busy.retry_after_ms = Some(5);
    let (fake, client) = service(Some(Reply::problem(&busy))).await;
    let job = client.acquire("r").period("monday").until_success().alert_after(26 * HOUR);
    let began = UNIX_EPOCH.elapsed().expect("it is after 1970");
    assert!(runs(job.claim(HOUR).hold_target(HOUR).keep_place(), HOUR).await);
    assert_eq!(last_report(&fake), json!(["succeeded", null]), "the call waits for its release");

    let [first, second] = &acquires(&fake)[..] else { panic!("{:?}", fake.received()) };
    assert_eq!(first.body, second.body);
    let sent = first.json();
    let due_at = sent["job"]["due_at"].as_str().and_then(Time::parse).expect("a due time");
    assert!(Duration::from_millis(due_at.0) >= began);
    let job = json!({"due_at": due_at, "at_least_ms": 3_600_000, "period": "monday",
        "until_success": true, "alert_after_ms": 93_600_000});
    let expected = json!({"resource": "r", "client_id": "c", "ttl_ms": 10_000,
        "request_id": sent["request_id"], "job": job});
    assert_eq!(sent, expected);
}

#[tokio::test]
async fn unfinished_work_has_failed_unless_a_plain_lock_was_lost() {
    for (at_least, failed) in
        [(HOUR, json!(["failed", null])), (Duration::ZERO, json!([null, "failed"]))]
    {
        for cause in ["fail", "panic", "cancel", "close", "max_hold"] {
            let (fake, client) = service(None).await;
            let max_hold = if cause == "max_hold" { Duration::ZERO } else { HOUR };
            let request = client.acquire("r").max_hold(max_hold);
            let (begin, begun) = oneshot::channel();
            let task = tokio::spawn(request.run_if_free(at_least, async move |guard| {
                begin.send(()).expect("the test waits");
                match cause {
                    "fail" => guard.fail(),
                    "panic" => panic!("as the test wants it"),
                    "cancel" => pending().await,
                    _ => drop(guard.lost().await),
                }
            }));
            begun.await.expect("the task begins");
            match cause {
                "cancel" => task.abort(),
                "close" => assert!(client.close(HOUR).await),
                _ => {}
            }
            fake.until(|received| count(received, RELEASE) == 1).await;
            if at_least.is_zero() && matches!(cause, "close" | "max_hold") {
                assert_eq!(last_report(&fake), json!([null, null]), "{cause}");
            } else {
                assert_eq!(last_report(&fake), failed, "{cause}");
            }
        }
    }
}

#[tokio::test]
async fn a_leaders_term_has_no_outcome() {
    let (fake, client) = service(None).await;
    assert_eq!(client.lead("r").run(async |guard| guard.fail()).await, Ok(Some(())));
    assert_eq!(last_report(&fake), json!([null, null]));
}

#[tokio::test]
async fn a_plain_lock_that_goes_well_sends_neither_a_job_nor_an_outcome() {
    let (fake, client) = service(None).await;
    assert!(runs(client.acquire("r"), Duration::ZERO).await);
    assert_eq!(last_report(&fake), json!([null, null]));
    assert_eq!(acquires(&fake)[0].json().get("job"), None);

    drop(client.acquire("r").await.expect("a grant"));
    assert!(client.close(HOUR).await);
    assert_eq!(last_report(&fake), json!([null, null]));
}

#[tokio::test]
async fn the_guard_of_a_job_succeeds_only_by_a_release() {
    let (fake, client) = service(None).await;
    let job = client.acquire("r").period("monday");
    job.clone().await.expect("a grant").release().await.expect("released");
    assert_eq!(last_report(&fake), json!(["succeeded", null]));

    let late = job.clone().max_hold(Duration::ZERO).await.expect("a grant");
    assert_eq!(late.lost().await, Lost::MaxHold);
    late.release().await.expect("released");
    assert_eq!(last_report(&fake), json!(["failed", null]));

    drop(job.await.expect("a grant"));
    fake.until(|received| count(received, RELEASE) == 3).await;
    assert_eq!(last_report(&fake), json!(["failed", null]));
}

#[tokio::test]
async fn a_release_that_is_cancelled_and_then_refused_keeps_its_outcome() {
    let mut replies = [Reply::Silence, Reply::code(404, Code::NotFound)].into_iter();
    let (fake, client) = fake(move |received| match received.path() {
        RELEASE => replies.next().unwrap_or_else(|| Reply::json(200, &Released::now())),
        _ => Reply::grant(received, 34, 600_000),
    })
    .await;
    let call = tokio::spawn(runs(client.acquire("r"), HOUR));
    fake.until(|received| count(received, RELEASE) == 1).await;
    call.abort();
    fake.until(|received| count(received, RELEASE) == 3).await;
    assert!(requests_to(&fake, RELEASE).iter().all(|it| it.json()["outcome"] == "succeeded"));
}

#[tokio::test]
async fn a_job_that_waits_shares_or_has_a_lease_is_invalid() {
    let (fake, client) = service(None).await;
    let job = || client.acquire("r");
    for (request, field) in [
        (job().wait(HOUR), "wait"),
        (job().shared(), "shared"),
        (job().permits(2), "permits"),
        (job().lease_id("7"), "lease"),
    ] {
        let refused = request.run_if_free(HOUR, async |_| ()).await;
        let Err(Error::Invalid(problem)) = refused else { panic!("{refused:?}") };
        assert_eq!(problem.field.as_deref(), Some(field));
        assert!(problem.detail.contains("sleep inside the lock"), "{problem:?}");
    }
    assert_eq!(fake.received(), []);
}

#[tokio::test]
async fn a_node_without_jobs_fails_the_call_at_once_with_the_upgrade_step() {
    let unknown = Problem::new(400, Code::InvalidRequest, "unknown field").with_field("job");
    let (fake, client) = service(Some(Reply::problem(&unknown))).await;
    let error = client.acquire("r").run_if_free(HOUR, async |_| ()).await.expect_err("no jobs");
    assert!(error.to_string().contains("shows command version 9"), "{error}");
    assert_eq!(fake.received().len(), 1);
}

#[tokio::test]
async fn a_job_is_not_asked_for_again_if_a_gateway_blocks_its_withdrawal() {
    let (fake, client) = fake(|_| Reply::json(404, &"a gateway")).await;
    client.acquire("r").period("monday").withdraw("mine").await.expect("it is left to expire");
    assert_eq!(acquires(&fake), []);
}

#[tokio::test]
async fn the_fake_runs_a_period_once_or_until_it_has_succeeded() {
    let client = testing::Fake::new().client();
    let job = |period: &str| client.acquire("r").period(period);
    let failed = job("monday").run_if_free(Duration::ZERO, async |guard| guard.fail()).await;
    assert_eq!(failed, Ok(Some(((), None))));
    for (step, (request, is_run)) in [
        (job("monday"), false),
        (job("monday").until_success(), true),
        (job("tuesday"), true),
        (job("monday").until_success(), false),
        (client.acquire("other").period("monday"), true),
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(runs(request, Duration::ZERO).await, is_run, "step {step}");
    }
}

#[tokio::test]
async fn the_fake_refuses_tries_but_no_waiter_during_the_at_least_time() {
    let fake = testing::Fake::new();
    let client = fake.client();
    assert!(runs(client.acquire("r"), HOUR).await);
    assert!(fake.held().is_empty());
    assert!(!runs(client.acquire("r"), HOUR).await);
    let refusal = client.acquire("r").await.expect_err("the job has run");
    assert_eq!(refusal.problem().and_then(|it| it.reason.as_deref()), Some("already_ran"));
    drop(client.acquire("r").wait(HOUR).await.expect("a waiter passes"));
}
