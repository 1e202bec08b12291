//! Long waits, and cleanup after abandoned acquires.

use crate::{count, fake};
use leasehold_client::wire::{Code, Problem, Release, Released, WaitCancelled};
use leasehold_client::{Error, State};
use leasehold_client_fake::{Received, Reply};
use std::time::Duration;

fn withdrawn(received: &leasehold_client_fake::Received) -> Reply {
    let id = &received.json()["request_id"];
    Reply::json(200, &serde_json::json!({"request_id": id, "was": "waiting"}))
}

#[tokio::test]
async fn a_long_wait_is_several_requests_that_keep_the_place() {
    let (fake, client) = fake(|_| Reply::code(409, Code::WaitTimeout)).await;
    let wait = Duration::from_millis(25_200);
    let error = client.acquire("r").wait(wait).grant().await.expect_err("no grant");
    assert!(matches!(error, Error::WaitTimeout(_)), "{error:?}");

    let asked: Vec<_> = fake.received().iter().map(Received::json).collect();
    let (last, parts) = asked.split_last().expect("some requests");
    assert!(!parts.is_empty());
    for part in parts {
        assert_eq!((&part["wait_ms"], &part["keep_place"]), (&25_000.into(), &true.into()));
        assert_eq!(part["request_id"], last["request_id"]);
    }
    // The last request does not keep the ticket.
    assert_eq!(last.get("keep_place"), None);
    let last_wait = last["wait_ms"].as_u64().expect("a wait");
    assert!((1..=25_000).contains(&last_wait), "{last_wait}");
    // The header carries the end of the wait, not the client's longer timeout.
    for request in fake.received() {
        let timeout_ms: u64 =
            request.header("leasehold-timeout-ms").expect("it").parse().expect("a number");
        assert!(timeout_ms <= 25_250, "{timeout_ms}");
    }
    assert_eq!(count(&fake.received(), "/v1/withdraw"), 0);
}

#[tokio::test]
async fn a_short_wait_is_one_request() {
    let (fake, client) = fake(|_| Reply::code(409, Code::WaitTimeout)).await;
    let error = client.acquire("r").wait(Duration::from_secs(25)).grant().await;
    assert!(matches!(error, Err(Error::WaitTimeout(_))), "{error:?}");
    let asked: Vec<_> = fake.received().iter().map(Received::json).collect();
    assert_eq!(asked.len(), 1);
    // The client asks for what is left of the wait.
    let wait_ms = asked[0]["wait_ms"].as_u64().expect("a number");
    assert!((20_000..=25_000).contains(&wait_ms), "{wait_ms}");
    assert_eq!(asked[0].get("keep_place"), None);
}

#[tokio::test]
async fn the_longest_wait_there_is_does_not_overflow() {
    let (fake, client) = fake(|received| Reply::grant(received, 1, 60_000)).await;
    let client = client.with_budget(Duration::MAX);
    client.acquire("r").wait(Duration::MAX).ttl(Duration::MAX).grant().await.expect("a grant");
    assert_eq!(fake.received().len(), 1);
}

#[tokio::test]
async fn a_cancelled_waiter_leaves_the_queue() {
    let (fake, client) = fake(|received| match received.path() {
        "/v1/acquire-lock" => Reply::Silence,
        _ => withdrawn(received),
    })
    .await;
    let waiting = tokio::spawn(client.acquire("r").wait(Duration::from_secs(600)).grant());
    let asked = fake.until(|received| count(received, "/v1/acquire-lock") == 1).await;
    waiting.abort();
    let received = fake.until(|received| count(received, "/v1/withdraw") > 0).await;
    let cancelled = received.last().expect("the cancel").json();
    assert_eq!(cancelled["request_id"], asked[0].json()["request_id"]);
    assert_eq!(cancelled["client_id"], "c");
}

#[tokio::test]
async fn a_failed_or_cancelled_copy_of_a_request_leaves_the_guard_of_another_copy() {
    let mut acquires = 0;
    let (fake, client) = fake(move |received| match received.path() {
        "/v1/acquire-lock" => {
            acquires += 1;
            match acquires {
                1 => Reply::grant(received, 34, 3_600_000),
                2 => Reply::code(409, Code::WaitTimeout),
                _ => Reply::Silence,
            }
        }
        _ => withdrawn(received),
    })
    .await;
    let shared = client.acquire("r").ttl(Duration::from_secs(3_600)).wait(Duration::from_secs(20));
    let guard = shared.clone().await.expect("a grant");
    shared.clone().await.expect_err("its wait ends");
    let cancelled = tokio::spawn(shared.guard());
    fake.until(|received| count(received, "/v1/acquire-lock") == 3).await;
    cancelled.abort();

    let received = fake.until(|received| count(received, "/v1/withdraw") > 0).await;
    let ids: Vec<_> = received.iter().map(|it| it.json()["request_id"].clone()).collect();
    assert_eq!(ids.len(), 4, "{received:?}");
    assert_eq!(ids[3], ids[2], "the cancelled copy withdraws its own request");
    assert_ne!(ids[3], ids[0]);
    assert_eq!(guard.state(), State::Held);
}

#[tokio::test]
async fn without_the_withdraw_route_a_cancelled_waiter_releases_what_was_granted_meanwhile() {
    let mut acquires = 0;
    let (fake, client) = fake(move |received| match received.path() {
        "/v1/acquire-lock" => {
            acquires += 1;
            if acquires == 1 { Reply::Silence } else { Reply::grant(received, 34, 60_000) }
        }
        "/v1/withdraw" | "/v1/cancel-wait" => Reply::code(404, Code::NotFound),
        _ => Reply::json(200, &Released::now()),
    })
    .await;
    let waiting = tokio::spawn(client.acquire("r").wait(Duration::from_secs(600)).guard());
    fake.until(|received| count(received, "/v1/acquire-lock") == 1).await;
    waiting.abort();
    let received = fake.until(|received| count(received, "/v1/release-lock") == 1).await;
    let found = &received[3];
    assert_eq!(found.json()["request_id"], received[0].json()["request_id"]);
    assert_eq!(found.json().get("wait_ms"), None, "it must not stand in line again");
    let release: Release<'_> = leasehold_client::wire::parse(&received[4].body).expect("a release");
    assert_eq!((release.resource.as_ref(), release.token), ("r", 34));
}

#[tokio::test]
async fn a_call_out_of_time_is_tidied_up_behind() {
    let (fake, client) = fake(|received| match received.path() {
        "/v1/acquire-lock" => Reply::Bytes(Vec::new()),
        _ => withdrawn(received),
    })
    .await;
    let client = client.with_budget(Duration::from_millis(100));
    let error = client.acquire("r").grant().await.expect_err("no answer");
    assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error:?}");
    fake.until(|received| count(received, "/v1/withdraw") > 0).await;
}

#[tokio::test]
async fn a_fault_of_the_service_is_tidied_up_behind() {
    let (fake, client) = fake(|_| Reply::code(500, Code::Internal)).await;
    let error = client.acquire("r").grant().await.expect_err("a fault");
    assert_eq!(error.code(), Some(Code::Internal));
    let received = fake.until(|received| count(received, "/v1/withdraw") == 2).await;
    assert_eq!(count(&received, "/v1/acquire-lock"), 1);
}

#[tokio::test]
async fn a_clean_up_leaves_the_grant_of_a_request_that_the_caller_can_repeat() {
    let (fake, client) = fake(|received| match received.path() {
        "/v1/acquire-lock" => Reply::code(500, Code::Internal),
        _ => Reply::json(200, &WaitCancelled { cancelled: false }),
    })
    .await;
    client.acquire("r").request_id("mine").grant().await.expect_err("a fault");
    let _ = client.close(Duration::from_secs(60)).await;
    let received = fake.received();
    let paths: Vec<_> = received.iter().map(|it| it.path()).collect();
    assert_eq!(paths, ["/v1/acquire-lock", "/v1/cancel-wait"]);
}

#[tokio::test]
async fn clock_tokens_rise_from_fake_to_fake() {
    let mut last = u64::from(u32::MAX);
    for _ in 0..3 {
        let client = leasehold_client::testing::Fake::new().clock_tokens().client();
        let token = client.acquire("r").await.expect("it is free").token();
        assert!(token > last);
        last = token;
    }
}

#[tokio::test]
async fn a_grant_that_comes_too_late_is_confirmed_or_not_believed() {
    let mut answers = [0, 60_000].into_iter();
    let (fake, client) =
        fake(move |received| Reply::grant(received, 34, answers.next().unwrap_or(0))).await;
    let granted = client.acquire("r").grant().await.expect("the repeat confirmed it");
    assert_eq!(granted.valid_for_ms, 60_000);
    let ids: Vec<_> =
        fake.received().iter().map(|asked| asked.json()["request_id"].clone()).collect();
    assert_eq!(ids.len(), 2);
    assert_eq!(ids[0], ids[1]);

    let client = client.with_budget(Duration::from_millis(200));
    let error = client.acquire("r").grant().await.expect_err("never valid");
    assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error:?}");
    fake.until(|received| count(received, "/v1/withdraw") > 0).await;
}

#[tokio::test]
async fn a_claim_that_a_wait_has_shortened_is_started_anew() {
    let claim = Duration::from_millis(900);
    let mut is_first = true;
    let (fake, client) = fake(move |received| {
        if !std::mem::take(&mut is_first) {
            return Reply::grant(received, 34, 60_000);
        }
        let short = Reply::grant(received, 34, 1_400);
        Reply::Later(Box::pin(async move {
            tokio::time::sleep(claim).await;
            short
        }))
    })
    .await;
    let request = client.acquire("r").wait(Duration::from_secs(20)).claim(claim);
    assert_eq!(request.grant().await.expect("a grant").valid_for_ms, 60_000);
    let received = fake.received();
    assert_eq!(received[0].json()["request_id"], received[1].json()["request_id"]);
}

#[tokio::test]
async fn all_that_can_be_asked_for_is_sent() {
    let (fake, client) = fake(|received| Reply::grant(received, 34, 60_000)).await;
    client
        .acquire("r")
        .ttl(Duration::from_micros(1_500_001))
        .shared()
        .wait(Duration::from_secs(1))
        .metadata("build", "7")
        .holding_token("other", 33)
        .claim(Duration::from_millis(500))
        .hold_target(Duration::from_millis(2_500))
        .request_id("mine")
        .grant()
        .await
        .expect("a grant");
    let asked = fake.received()[0].json();
    for (field, value) in [
        ("resource", serde_json::json!("r")),
        ("client_id", "c".into()),
        ("ttl_ms", 1_501.into()),
        ("mode", "shared".into()),
        ("wait_ms", 1_000.into()),
        ("metadata", serde_json::json!({"build": "7"})),
        ("holding", serde_json::json!([{"resource": "other", "token": 33}])),
        ("claim_ms", 500.into()),
        ("hold_target_ms", 2_500.into()),
        ("request_id", "mine".into()),
    ] {
        assert_eq!(asked[field], value, "{field}");
    }
}

#[tokio::test]
async fn a_full_line_is_tried_again_only_within_a_wait_and_if_the_service_advises_it() {
    for (wait_ms, retry_after_ms, repeated) in
        [(0, Some(1), false), (60_000, None, false), (300, Some(3_600_000), true)]
    {
        let mut full = Problem::new(429, Code::Shed, "full");
        full.retry_after_ms = retry_after_ms;
        let (fake, client) = fake(move |_| Reply::problem(&full)).await;
        let refused = client.acquire("r").wait(Duration::from_millis(wait_ms)).grant().await;
        assert!(matches!(refused, Err(Error::Shed(_))), "{refused:?}");
        assert_eq!(fake.received().len(), if repeated { 2 } else { 1 }, "{wait_ms}");
    }
}

#[tokio::test]
async fn a_hold_target_is_sent_only_if_it_is_set() {
    let (fake, client) = fake(|received| Reply::grant(received, 34, 60_000)).await;
    let request = client.acquire("r").max_hold(Duration::from_secs(5));
    for target_ms in [0, 50] {
        let target = Duration::from_millis(target_ms);
        request.clone().hold_target(target).grant().await.expect("a grant");
    }
    request.grant().await.expect("a grant");
    let target_of = |asked: &Received| asked.json()["hold_target_ms"].as_u64();
    let sent: Vec<_> = fake.received().iter().map(target_of).collect();
    assert_eq!(sent, [Some(0), Some(50), None]);
}

#[tokio::test]
async fn a_delay_is_retried_with_a_wait_and_the_same_target_even_with_shed_early() {
    let mut delay = Problem::new(429, Code::Shed, "the holders have stalled");
    delay.reason = Some(Problem::HOLDERS_STALLED.into());
    delay.retry_after_ms = Some(1);
    let mut replies = vec![Reply::problem(&delay), Reply::problem(&delay)];
    let (fake, client) =
        fake(move |received| replies.pop().unwrap_or_else(|| Reply::grant(received, 34, 60_000)))
            .await;
    // Only the last part of a long wait carries `shed_early`, so the service may delay the others.
    let request = client.acquire("r").wait(Duration::from_secs(600)).shed_early();
    request.hold_target(Duration::from_secs(1)).grant().await.expect("a grant");

    let asked: Vec<_> = fake.received().iter().map(Received::json).collect();
    assert_eq!(asked.len(), 3);
    for part in &asked {
        assert_eq!(part["wait_ms"], 25_000);
        assert_eq!(part["hold_target_ms"], 1_000);
    }
}
