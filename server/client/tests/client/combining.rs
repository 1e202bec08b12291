//! Concurrent calls that share a request.
//!
//! Which calls of a burst share one depends on the timing, so the tests read that from the batch.

use crate::{acquires, count, requests_to};
use futures_util::future::join_all;
use leasehold_client::api::Problem;
use leasehold_client::renewal::{Renewal, Renewer};
use leasehold_client::wire::{Code, Grant, Released, Renewed};
use leasehold_client::{Answer, BootInstant, Builder, Client, Error};
use leasehold_client_fake::{Fake, Received, Reply};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

const BATCH: &str = "/v1/batch";
const RENEW: &str = "/v1/renew-lock";
const RELEASE: &str = "/v1/release-lock";
const WITHDRAW: &str = "/v1/withdraw";

/// The calls of a burst. They are enough for a batch even if a busy machine delays some.
const CALLS: usize = 12;
const TOKEN: u64 = 34;
const VALID_MS: u64 = 3_600_000;
/// The client's time limits, so that none of them ends a call.
const HOUR: Duration = Duration::from_secs(3_600);
/// Only a hung test reaches this.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Running calls, by the names of their locks.
type Burst<T> = BTreeMap<String, JoinHandle<Result<T, Error>>>;

/// Starts a server that answers batches with `on_batch`, and serves all other requests.
async fn server(mut on_batch: impl FnMut(&Received) -> Reply + Send + 'static) -> Fake {
    let handler = move |received: &Received| match received.path() {
        BATCH => on_batch(received),
        RELEASE => Reply::json(200, &json!({"released": true})),
        RENEW => Reply::renewed(VALID_MS),
        WITHDRAW => {
            let request_id = received.json()["request_id"].clone();
            Reply::json(200, &json!({"request_id": request_id, "was": "unknown"}))
        }
        _ => Reply::grant(received, TOKEN, VALID_MS),
    };
    Fake::start(handler).await.expect("a port")
}

/// Like [`server`], but it answers no batch until the sender has sent `true`.
async fn gated_server() -> (Fake, watch::Sender<bool>) {
    let (opener, gate) = watch::channel(false);
    let fake = server(move |batch| {
        let reply = served(batch);
        let mut gate = gate.clone();
        Reply::Later(Box::pin(async move {
            let is_open = gate.wait_for(|is_open| *is_open).await.is_ok();
            if is_open { reply } else { Reply::Silence }
        }))
    })
    .await;
    (fake, opener)
}

fn builder(fake: &Fake) -> Builder {
    Client::builder().server(fake.url()).client_id("c").attempt_timeout(HOUR).budget(HOUR)
}

fn client_of(fake: &Fake) -> Client {
    builder(fake).build().expect("legal settings")
}

fn operations(batch: &Received) -> Vec<Value> {
    batch.json()["operations"].as_array().expect("a list").clone()
}

/// The answer to a batch whose operations all succeed.
fn served(batch: &Received) -> Reply {
    let results: Vec<Value> = operations(batch).iter().map(|it| success(batch, it)).collect();
    Reply::json(200, &json!({"results": results}))
}

fn success(batch: &Received, operation: &Value) -> Value {
    if operation["op"] == "release" {
        return json!({"status": 200, "released": {"released": true}, "revision": "9"});
    }
    if operation["op"] == "renew" {
        return json!({"status": 200, "renewed": Renewed::new(VALID_MS, VALID_MS)});
    }
    let alone = Received { body: operation.to_string().into_bytes(), ..batch.clone() };
    let Reply::Answer { body, .. } = Reply::grant(&alone, TOKEN, VALID_MS) else {
        panic!("a grant is a whole answer");
    };
    let grant: Value = serde_json::from_slice(&body).expect("JSON");
    json!({"status": 200, "grant": grant, "revision": "9"})
}

/// Starts one call for each of some locks. On this runtime, all begin before any request is sent.
fn burst<T, F>(prefix: &str, call: impl Fn(String) -> F) -> Burst<T>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Error>> + Send + 'static,
{
    let names = (0..CALLS).map(|number| format!("{prefix}/{number}"));
    names.map(|name| (name.clone(), tokio::spawn(call(name)))).collect()
}

fn acquire_all(client: &Client, prefix: &str) -> Burst<Answer<Grant<'static>>> {
    burst(prefix, |name| client.acquire(name).grant())
}

fn release_all(client: &Client, prefix: &str) -> Burst<Answer<Released>> {
    burst(prefix, |name| {
        let client = client.clone();
        async move { client.release(&name, TOKEN).await }
    })
}

/// Waits for all calls, which must succeed.
async fn finish<T>(calls: Burst<T>) -> BTreeMap<String, T> {
    let mut answers = BTreeMap::new();
    for (name, call) in calls {
        let outcome = timeout(TIMEOUT, call).await.expect("the call ends").expect("no panic");
        answers.insert(name, outcome.expect("the call succeeds"));
    }
    answers
}

/// The operations of all batches so far.
fn shared(fake: &Fake) -> Vec<Value> {
    requests_to(fake, BATCH).iter().flat_map(operations).collect()
}

/// Waits until every call of a burst has reached the server, and returns those that are in batches.
async fn shared_of_burst(fake: &Fake) -> Vec<Value> {
    let calls = |it: &Received| if it.path() == BATCH { operations(it).len() } else { 1 };
    fake.until(|received| received.iter().map(calls).sum::<usize>() >= CALLS).await;
    shared(fake)
}

fn name_of(operation: &Value) -> &str {
    operation["resource"].as_str().expect("a name")
}

fn withdrawals(received: &[Received], operation: &Value) -> usize {
    let all = received.iter().filter(|it| it.path() == WITHDRAW);
    all.filter(|it| it.json()["request_id"] == operation["request_id"]).count()
}

/// Asserts that each acquire of a batch came once more alone, with the same id.
fn assert_repeated_alone(fake: &Fake) {
    let alone: Vec<Value> = acquires(fake).iter().map(Received::json).collect();
    assert!(!shared(fake).is_empty());
    for operation in shared(fake) {
        let repeats = alone.iter().filter(|it| name_of(it) == name_of(&operation));
        let ids: Vec<&Value> = repeats.map(|it| &it["request_id"]).collect();
        assert!(operation["request_id"].is_string(), "{operation}");
        assert_eq!(ids, [&operation["request_id"]]);
    }
}

#[tokio::test]
async fn a_new_client_splits_its_first_burst_into_halves() {
    let fake = server(served).await;
    finish(acquire_all(&client_of(&fake), "a")).await;

    let mut sizes = Vec::from_iter(requests_to(&fake, BATCH).iter().map(|it| operations(it).len()));
    sizes.sort_unstable();
    // The first call has no company yet.
    assert_eq!(acquires(&fake).len(), 1);
    assert_eq!(sizes, [CALLS / 2 - 1, CALLS / 2]);
}

#[tokio::test]
async fn concurrent_calls_share_a_request() {
    let fake = server(served).await;
    let client = client_of(&fake);
    let acquiring = acquire_all(&client, "b");
    let releasing = release_all(&client, "a");
    let grants = finish(acquiring).await;
    let releases = finish(releasing).await;

    let batches = requests_to(&fake, BATCH);
    assert!(batches.iter().all(|batch| batch.json()["independent"] == true));
    let releases_first = |batch| operations(batch).is_sorted_by_key(|it| it["op"] != "release");
    assert!(batches.iter().all(releases_first));
    let alone = fake.received().len() - batches.len();
    assert_eq!(shared(&fake).len() + alone, 2 * CALLS, "each call is sent once");

    assert!(grants.iter().all(|(name, grant)| grant.value.resource == name.as_str()));
    assert!(releases.values().all(|answer| answer.value.released));
    assert!(releases.values().any(|answer| answer.revision.as_deref() == Some("9")));
}

#[tokio::test]
async fn a_lone_call_has_a_request_of_its_own() {
    let fake = server(served).await;
    let client = client_of(&fake);
    finish(acquire_all(&client, "a")).await;
    let before = fake.received().len();

    client.acquire("r").grant().await.expect("a grant");
    client.release("r", TOKEN).await.expect("a release");

    let received = fake.received();
    let paths: Vec<&str> = received[before..].iter().map(Received::path).collect();
    assert_eq!(paths, ["/v1/acquire-lock", RELEASE]);
}

#[tokio::test]
async fn combining_can_be_turned_off() {
    let fake = server(served).await;
    let client = builder(&fake).combine(false).build().expect("legal settings");
    finish(acquire_all(&client, "a")).await;
    finish(release_all(&client, "a")).await;
    assert_eq!(count(&fake.received(), BATCH), 0);
}

#[tokio::test]
async fn an_acquire_with_a_given_request_id_goes_alone() {
    let fake = server(served).await;
    let client = client_of(&fake);
    finish(burst("a", |name| client.acquire(name.clone()).request_id(name).grant())).await;
    assert_eq!(count(&fake.received(), BATCH), 0);
}

#[tokio::test]
async fn a_call_with_a_trace_context_goes_alone() {
    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let fake = server(served).await;
    let traced = builder(&fake).trace_context(|| Some(PARENT.to_owned()));
    let client = traced.build().expect("legal settings");
    finish(acquire_all(&client, "a")).await;
    finish(release_all(&client, "a")).await;

    let received = fake.received();
    assert_eq!(count(&received, BATCH), 0);
    assert!(received.iter().all(|it| it.header("traceparent") == Some(PARENT)));
}

#[tokio::test]
async fn after_a_307_an_acquire_continues_alone_with_the_same_id() {
    let result = |index| json!({"status": 307, "held": index % 2 == 0});
    let results = move |batch: &Received| Vec::from_iter((0..operations(batch).len()).map(result));
    let fake = server(move |batch| Reply::json(200, &json!({"results": results(batch)}))).await;
    let client = client_of(&fake);
    finish(burst("a", |name| client.acquire(name).wait(HOUR).grant())).await;

    assert_repeated_alone(&fake);
    assert!(client.close(TIMEOUT).await);
    assert_eq!(count(&fake.received(), WITHDRAW), 0);
}

#[tokio::test]
async fn after_a_refused_batch_all_calls_go_alone() {
    for status in [400, 403, 404] {
        // An earlier release answers 400, and the others come from gateways.
        let fake = server(move |_| match status {
            400 => Reply::code(400, Code::InvalidRequest),
            _ => Reply::json(status, &json!({"message": "no such route"})),
        })
        .await;
        let client = client_of(&fake);
        finish(acquire_all(&client, "a")).await;
        assert_repeated_alone(&fake);
        let batches = count(&fake.received(), BATCH);

        finish(acquire_all(&client, "b")).await;
        finish(release_all(&client, "a")).await;
        assert_eq!(count(&fake.received(), BATCH), batches, "{status}");
    }
}

#[tokio::test]
async fn a_first_batch_that_fails_starts_a_pause() {
    // A gateway that has no backend for the route.
    let fake = server(|_| Reply::json(503, &json!({"message": "no server"}))).await;
    let client = client_of(&fake);
    finish(acquire_all(&client, "a")).await;
    let batches = count(&fake.received(), BATCH);
    finish(acquire_all(&client, "b")).await;
    assert_eq!(count(&fake.received(), BATCH), batches);
}

#[tokio::test]
async fn batches_without_an_answer_do_not_hold_back_later_calls() {
    let fake = server(|_| Reply::Silence).await;
    let client = client_of(&fake);
    let _stuck = acquire_all(&client, "a");
    shared_of_burst(&fake).await;

    let later = timeout(TIMEOUT, client.acquire("r").grant()).await;
    later.expect("the call ends").expect("a grant");
}

#[tokio::test]
async fn only_releases_leave_while_the_most_batches_are_open() {
    const OPEN_MAX: usize = 64;
    let (fake, opener) = gated_server().await;
    let client = client_of(&fake);
    let mut bursts = Vec::new();
    while count(&fake.received(), BATCH) < OPEN_MAX {
        let earlier = count(&fake.received(), BATCH);
        bursts.push(acquire_all(&client, &format!("a{earlier}")));
        fake.until(|received| count(received, BATCH) > earlier).await;
    }
    bursts.push(acquire_all(&client, "last"));
    tokio::task::yield_now().await;

    timeout(TIMEOUT, client.release("r", TOKEN)).await.expect("the call ends").expect("a release");
    assert_eq!(count(&fake.received(), BATCH), OPEN_MAX);
    opener.send_replace(true);
    for burst in bursts {
        finish(burst).await;
    }
}

#[tokio::test]
async fn a_cancelled_acquire_is_withdrawn_at_once_and_again_after_its_batch() {
    let (fake, opener) = gated_server().await;
    let client = client_of(&fake);
    let mut calls = acquire_all(&client, "a");
    let shared = shared_of_burst(&fake).await;

    calls.remove(name_of(&shared[0])).expect("its call").abort();
    fake.until(|received| withdrawals(received, &shared[0]) == 1).await;
    opener.send_replace(true);
    fake.until(|received| withdrawals(received, &shared[0]) == 2).await;

    // The other calls of the batch keep their grants.
    finish(calls).await;
    assert!(client.close(TIMEOUT).await);
    assert_eq!(count(&fake.received(), WITHDRAW), 2);
    assert_eq!(acquires(&fake).len(), CALLS - shared.len());
}

#[tokio::test]
async fn closing_waits_for_the_withdrawals_after_an_open_batch() {
    let (fake, opener) = gated_server().await;
    let client = client_of(&fake);
    let _calls = acquire_all(&client, "a");
    let shared = shared_of_burst(&fake).await;

    // Closing cancels the acquires.
    let closer = client.clone();
    let closing = tokio::spawn(async move { closer.close(TIMEOUT).await });
    fake.until(|received| shared.iter().all(|it| withdrawals(received, it) > 0)).await;
    // During these round trips, the client reads the answers to its withdrawals.
    for _ in 0..CALLS {
        client.release("r", TOKEN).await.expect("a release");
    }
    assert!(!closing.is_finished());
    assert!(shared.iter().all(|it| withdrawals(&fake.received(), it) == 1));

    opener.send_replace(true);
    assert!(closing.await.expect("no panic"));
    assert!(shared.iter().all(|it| withdrawals(&fake.received(), it) == 2));
}

#[tokio::test]
async fn the_acquires_of_a_failed_batch_are_retried_with_the_same_ids() {
    let fake = server(|_| Reply::code(503, Code::ShuttingDown)).await;
    finish(acquire_all(&client_of(&fake), "a")).await;
    assert_repeated_alone(&fake);
}

#[tokio::test]
async fn the_releases_of_a_failed_batch_go_alone_at_once() {
    // A retry after this pause would be beyond the budget.
    let problem = Problem::new(503, Code::StorageFull, "full").with_retry_after_ms(2 * VALID_MS);
    let refusal = json!(problem);
    let fake = server(move |_| Reply::json(503, &refusal)).await;
    finish(release_all(&client_of(&fake), "a")).await;

    let received = fake.received();
    assert!(count(&received, BATCH) > 0);
    assert_eq!(count(&received, RELEASE), CALLS);
}

#[tokio::test]
async fn the_validity_counts_from_the_sending_of_the_batch() {
    let (fake, opener) = gated_server().await;
    let calls = acquire_all(&client_of(&fake), "a");
    let shared = shared_of_burst(&fake).await;
    let arrived = BootInstant::now();
    opener.send_replace(true);

    let grants = finish(calls).await;
    let latest_end = arrived.saturating_add(Duration::from_millis(VALID_MS));
    for operation in &shared {
        let grant = &grants[name_of(operation)];
        assert!(grant.valid_until() <= latest_end, "{grant:?} arrived at {arrived:?}");
    }
}

/// Renews so many locks at once, with at most `attempts` each, and tells whether all were confirmed.
async fn renew_all(fake: &Fake, locks: usize, attempts: usize) -> bool {
    let client = builder(fake).attempt_timeout(TIMEOUT).build().expect("legal settings");
    let grant = client.acquire("a").ttl(Duration::from_secs(20)).grant().await.expect("a grant");
    let renewals = (0..locks).map(|_| {
        let mut renewer = Renewer::for_grant(&client, &grant).expect("a renewer");
        renewer.timeout = TIMEOUT;
        async move {
            for _ in 0..attempts {
                if matches!(renewer.renew().await, Renewal::Confirmed(_)) {
                    return true;
                }
            }
            false
        }
    });
    join_all(renewals.map(tokio::spawn)).await.into_iter().all(|it| it.expect("no panic"))
}

#[tokio::test]
async fn a_thousand_renewals_share_a_few_requests() {
    let fake = server(served).await;
    assert!(renew_all(&fake, 1_000, 1).await);
    assert!(fake.received().len() < 200, "{} requests", fake.received().len());
}

#[tokio::test]
async fn renewals_get_past_a_gateway_that_fails_batches() {
    type Gateway = fn(&Received) -> Reply;
    let gateways: [(Gateway, usize); 3] = [
        (|_| Reply::json(413, &"too large"), 1),
        (|_| Reply::Silence, 1),
        (|_| Reply::json(503, &"no upstream"), 2),
    ];
    for (on_batch, attempts) in gateways {
        let fake = server(on_batch).await;
        assert!(renew_all(&fake, CALLS, attempts).await);
        assert!(!shared(&fake).is_empty());
    }
}

#[tokio::test]
async fn the_late_answer_to_a_batch_renews_its_locks() {
    let (opener, gate) = watch::channel(false);
    let handler = move |received: &Received| match received.path() {
        BATCH => {
            let (reply, mut gate) = (served(received), gate.clone());
            Reply::Later(Box::pin(async move {
                gate.wait_for(|is_open| *is_open).await.map_or(Reply::Silence, |_| reply)
            }))
        }
        RENEW => Reply::Silence,
        _ => Reply::grant(received, TOKEN, VALID_MS),
    };
    let fake = Fake::start(handler).await.expect("a port");
    let grant = client_of(&fake).acquire("a").ttl(HOUR).grant().await.expect("a grant");
    let hurried = builder(&fake).attempt_timeout(Duration::from_millis(50));
    let client = hurried.build().expect("legal settings");
    let renewer = |_| Renewer::for_grant(&client, &grant).expect("a renewer");
    let mut renewers = Vec::from_iter((0..CALLS).map(renewer));
    // By the end of the second attempts, the first batches are well past the limit of an attempt.
    for _ in 0..2 {
        let renewals = join_all(renewers.iter_mut().map(Renewer::renew)).await;
        assert!(renewals.iter().all(|it| matches!(it, Renewal::Failed(_))));
    }

    opener.send_replace(true);
    let last = renewers.last_mut().expect("there are some");
    let renewed = async { while !matches!(last.renew().await, Renewal::Confirmed(_)) {} };
    timeout(TIMEOUT, renewed).await.expect("the answer counts");
    assert!(shared(&fake).len() < CALLS, "no later batch has renewed it");
}
