//! Nested blocks and shutdown, against the fake that applications test with.

use leasehold_client::api::{Code, Problem};
use leasehold_client::testing::Fake;
use leasehold_client::{Error, Lost, State};
use std::time::Duration;

const LONG: Duration = Duration::from_secs(60);

#[tokio::test]
async fn the_fake_excludes_waits_and_loses() {
    let fake = Fake::new();
    let first = fake.client().acquire("r").await.expect("free");
    assert!(matches!(fake.client().acquire("r").await, Err(Error::Held(_))));
    let waiter = fake.client().acquire("r").wait(LONG).guard();
    let (second, was_held) = tokio::join!(waiter, async { fake.lose("r") });
    let second = second.expect("freed");
    assert!(was_held && second.token() > first.token());
    assert_eq!((first.state(), second.state()), (State::Lost, State::Held));
    assert!(matches!(first.release().await, Err(Error::Ended(_))));

    let lease = fake.client().open_lease(LONG).await.expect("a lease");
    let _reader = lease.acquire("s").shared().await.expect("free");
    let _other = lease.acquire("s").shared().await.expect("shared");
    assert_eq!(fake.held(), ["r", "s"]);
    lease.end().await.expect("ended");
    assert_eq!(fake.held(), ["r"]);
}

#[tokio::test]
async fn the_fake_refuses_a_lock_until_it_is_allowed_again() {
    let fake = Fake::new();
    let client = fake.client();
    fake.refuse_with("r", Problem::new(403, Code::Forbidden, "out of scope"));
    assert!(matches!(client.acquire("r").await, Err(Error::Denied(_))));

    fake.allow("r");
    let guard = client.acquire("r").await.expect("allowed");
    assert_eq!(fake.held(), ["r"]);
    let belief = guard.belief();
    assert_eq!(belief.lost_now(), None);
    guard.release().await.expect("released");
    assert_eq!(belief.lost_now(), Some(Lost::Released));
}

#[tokio::test]
async fn a_lock_inside_itself_fails_and_a_spawned_task_waits() {
    let client = Fake::new().client();
    let again = client.acquire("r").wait(LONG);
    let job = client.acquire("r").run_if_free(Duration::ZERO, async move |_| {
        let spawned = tokio::spawn(again.clone().guard());
        tokio::task::yield_now().await;
        (again.await, spawned)
    });
    let ((nested, spawned), _) =
        tokio::spawn(job).await.expect("no panic").expect("an answer").expect("free");
    let error = nested.expect_err("a deadlock");
    assert!(matches!(error, Error::WouldDeadlock(_)), "{error:?}");
    assert!(error.to_string().contains("not reentrant"), "{error}");
    assert_eq!(spawned.await.expect("no panic").expect("its turn").token(), 2);
}

#[tokio::test]
async fn closing_frees_a_lock_only_when_its_work_has_ended() {
    let fake = Fake::new();
    let client = fake.client();
    let guard = client.acquire("r").await.expect("free");
    let waiter = client.acquire("r").wait(LONG).guard();
    let (waited, freed) = tokio::join!(waiter, client.close(Duration::from_millis(20)));
    assert!(matches!(waited, Err(Error::Unavailable { .. })), "{waited:?}");
    assert!(!freed);
    assert_eq!(guard.lost().await, Lost::Closed);
    assert!(matches!(client.acquire("other").await, Err(Error::Unavailable { .. })));
    assert_eq!(fake.held(), ["r"]);
    drop(guard);
    assert!(client.close(LONG).await);
    assert!(fake.held().is_empty());
}
