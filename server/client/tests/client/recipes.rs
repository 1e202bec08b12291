//! Several locks, semaphores and leader election.

use crate::{acquires, fake, requests_to};
use leasehold_client::testing::Fake;
use leasehold_client::wire::{Code, Mode, Problem};
use leasehold_client::{Error, Lost};
use leasehold_client_fake::{Received, Reply};
use serde_json::json;
use std::future::pending;
use std::time::Duration;

const LONG: Duration = Duration::from_secs(60);

#[tokio::test]
async fn several_locks_are_sorted_declared_and_all_released() {
    let (server, client) = fake(|received| match received.path() {
        "/v1/acquire-lock" => Reply::grant(received, 7, 60_000),
        _ => Reply::code(403, Code::Forbidden),
    })
    .await;
    let guards = client.acquire_all(["a", "Z", "a"]).await.expect("granted");
    let asked: Vec<_> = acquires(&server).iter().map(Received::json).collect();
    assert_eq!(asked.len(), 2);
    assert_eq!(asked[1]["holding"], json!([{"resource": "Z", "token": 7}]));
    assert_ne!(asked[0]["request_id"], asked[1]["request_id"]);
    assert_eq!(guards.token("a"), Ok(7));
    assert!(matches!(guards.token("b"), Err(Error::Invalid(_))));
    assert!(matches!(guards.release().await, Err(Error::Denied(_))));
    assert_eq!(requests_to(&server, "/v1/release-lock").len(), 2);
}

#[tokio::test]
async fn several_locks_are_all_or_none() {
    let fake = Fake::new();
    let client = fake.client();
    let other = fake.client().acquire_all(["c", "d"]).await.expect("free");
    assert!(matches!(client.acquire_all(["a", "c"]).await, Err(Error::Held(_))));
    assert_eq!(fake.held(), ["c", "d"]);

    let waiter = client.acquire_all(["a", "b", "c"]).wait(LONG).guards();
    let (waited, was_held) = tokio::join!(waiter, async { fake.lose("a") });
    assert!(was_held && matches!(waited, Err(Error::Ended(_))), "{waited:?}");
    assert_eq!(fake.held(), ["c", "d"]);

    fake.lose("d");
    assert!(matches!(other.lost().await, Lost::Ended { .. }));
}

#[tokio::test]
async fn bad_lists_and_permits_are_not_sent() {
    let (server, client) = fake(|_| Reply::code(409, Code::Held)).await;
    let too_many: Vec<String> = (0..17).map(|number| format!("r{number}")).collect();
    for names in [Vec::new(), too_many, vec!["a".to_owned(), "z".repeat(513)]] {
        assert!(matches!(client.acquire_all(names).await, Err(Error::Invalid(_))));
    }
    for (permits, mode) in [(0, Mode::Shared), (1025, Mode::Shared), (2, Mode::Exclusive)] {
        let outcome = client.acquire("pool").mode(mode).permits(permits).await;
        assert!(matches!(outcome, Err(Error::Invalid(_))), "{outcome:?}");
    }
    assert!(server.received().is_empty());
}

#[tokio::test]
async fn a_permit_has_the_lowest_free_slot() {
    let request = Fake::new().client().acquire("pool").permits(2);
    let first = request.clone().await.expect("free");
    let second = request.clone().await.expect("free");
    assert_eq!((first.slot(), second.slot()), (Some(0), Some(1)));
    assert!(matches!(request.clone().await, Err(Error::Held(_))));
    let nested = request.clone().holding(&first).holding(&second).wait(LONG).await;
    assert!(matches!(nested, Err(Error::WouldDeadlock(_))), "{nested:?}");
    first.release().await.expect("released");
    assert_eq!(request.await.expect("free").slot(), Some(0));
}

#[tokio::test]
async fn a_semaphore_never_becomes_a_plain_shared_lock() {
    let mut unknown = Problem::new(400, Code::InvalidRequest, "no such field");
    unknown.field = Some("permits".into());
    let mut is_first = true;
    let (server, client) = fake(move |received| match std::mem::take(&mut is_first) {
        true => Reply::grant(received, 1, 60_000),
        false => Reply::problem(&unknown),
    })
    .await;
    let error = client.acquire("pool").permits(2).await.expect_err("the grant has no slot");
    assert_eq!(error.problem().and_then(|problem| problem.field.as_deref()), Some("permits"));
    assert!(acquires(&server).iter().all(|asked| asked.json()["permits"] == 2));
}

#[tokio::test]
async fn a_leader_stands_again_after_a_loss() {
    let fake = Fake::new();
    let client = fake.client();
    let call = client.lead("a job").metadata("url", "here").run(async |guard| {
        if guard.token() == 1 {
            fake.lose("a job");
            pending::<()>().await;
        }
        client.leader("a job").await.expect("an answer").expect("a leader")
    });
    let leader = call.await.expect("no error").expect("not closed");
    assert_eq!((leader.client_id.as_str(), leader.token), (client.client_id(), 2));
    assert_eq!(json!(leader.metadata), json!({"url": "here"}));
    assert_eq!(client.leader("a job").await, Ok(None));
}

#[tokio::test]
async fn only_a_lasting_error_ends_a_candidacy() {
    let mut refusals = vec![(403, Code::Forbidden), (429, Code::Shed), (410, Code::GrantEnded)];
    let (server, client) = fake(move |received| match received.path() {
        "/v1/acquire-lock" => {
            let (status, code) = refusals.pop().unwrap_or((403, Code::Forbidden));
            Reply::code(status, code)
        }
        _ => Reply::json(200, &json!({"cancelled": true})),
    })
    .await;
    assert!(matches!(client.lead("job").run(async |_| ()).await, Err(Error::Denied(_))));
    assert_eq!(acquires(&server)[2].json()["metadata"], json!({"leasehold.election": "true"}));
}
