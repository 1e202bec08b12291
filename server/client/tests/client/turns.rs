//! The bound on the connections of acquires and releases that go alone.

use crate::{acquires, count};
use leasehold_client::Client;
use leasehold_client::wire::Code;
use leasehold_client_fake::{Fake, Received, Reply};
use serde_json::json;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

const ACQUIRE: &str = "/v1/acquire-lock";
const TURNS_MAX: usize = 64;
const WAITING_TURNS_MAX: usize = 32;
const CALLS: usize = 100;
const HOUR: Duration = Duration::from_secs(3_600);

fn client_of(fake: &Fake) -> Client {
    let builder = Client::builder().server(fake.url()).client_id("c").combine(false);
    builder.attempt_timeout(HOUR).budget(HOUR).build().expect("legal settings")
}

fn has_wait(request: &Received) -> bool {
    request.json()["wait_ms"].as_u64().unwrap_or(0) > 0
}

#[tokio::test]
async fn acquires_take_turns_and_a_release_passes_them() {
    let (opener, gate) = watch::channel(false);
    let fake = Fake::start(move |received| {
        if received.path() != ACQUIRE {
            return Reply::json(200, &json!({"released": true}));
        }
        let grant = Reply::grant(received, 1, 3_600_000);
        let mut gate = gate.clone();
        Reply::Later(Box::pin(async move {
            let is_open = gate.wait_for(|is_open| *is_open).await.is_ok();
            if is_open { grant } else { Reply::Silence }
        }))
    });
    let fake = fake.await.expect("a port");
    let client = client_of(&fake);
    let acquire = |number| client.acquire(format!("a/{number}")).wait(HOUR).grant();
    let calls: JoinSet<_> = (0..CALLS).map(acquire).collect();
    fake.until(|received| count(received, ACQUIRE) >= TURNS_MAX).await;

    client.release("r", 1).await.expect("a release");
    assert_eq!(acquires(&fake).len(), TURNS_MAX);
    assert_eq!(acquires(&fake).iter().filter(|it| has_wait(it)).count(), WAITING_TURNS_MAX);

    opener.send_replace(true);
    assert!(calls.join_all().await.iter().all(Result::is_ok));
    assert_eq!(acquires(&fake).len(), CALLS, "a free lock takes one request");
}

#[tokio::test]
async fn releases_with_an_outcome_take_turns_of_their_own() {
    const RELEASE: &str = "/v1/release-lock";
    let fake = Fake::start(|received| match received.path() {
        ACQUIRE => Reply::grant(received, 1, 3_600_000),
        _ => Reply::Silence,
    });
    let fake = fake.await.expect("a port");
    let client = client_of(&fake);
    for number in 0..CALLS {
        client.acquire(format!("a/{number}")).await.expect("a grant").fail();
    }
    fake.until(|received| count(received, RELEASE) >= TURNS_MAX).await;
    client.acquire("other").grant().await.expect("a grant");
    assert_eq!(count(&fake.received(), RELEASE), TURNS_MAX);
}

#[tokio::test]
async fn waiters_leave_turns_for_the_acquires_of_free_locks() {
    let fake = Fake::start(|received| match received.json()["resource"].as_str() {
        Some("free") => Reply::grant(received, 1, 3_600_000),
        _ if has_wait(received) => Reply::Silence,
        _ => Reply::code(409, Code::Held),
    });
    let fake = fake.await.expect("a port");
    let client = client_of(&fake);
    let acquire = |number| client.acquire(format!("held/{number}")).wait(HOUR).grant();
    let _waiters: JoinSet<_> = (0..CALLS).map(acquire).collect();
    fake.until(|received| received.iter().filter(|it| has_wait(it)).count() == CALLS).await;

    client.acquire("free").wait(HOUR).grant().await.expect("a grant");
}
