//! Callers that share one Rust client, so that their acquires and releases share requests.
//!
//! They cancel some calls at random moments. Once the client has closed, those must have left nothing.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use leasehold_client::{Client, Error};
use leasehold_harness::{Cluster, Random, Roaming, Value, encode, within};
use tokio::time::{sleep, timeout};

use super::caller::{Caller, Request};
use super::library::{BUDGET, Work, is_ordinary};
use super::worker::{SLACK, persist};
use crate::TIMEOUT;
use crate::faults::scene::Scene;
use crate::faults::workload::Feature;

const CALLERS: usize = 6;
/// The numbers of the first callers under load and after it. All other callers have lower ones.
const FIRST_UNDER_LOAD: usize = 100;
const FIRST_AFTER_LOAD: usize = 200;
/// A process is shorter than a TTL, so that a grant which it leaves behind is still there at its end.
const ROUNDS_PER_PROCESS: usize = 5;
const PAUSE: Duration = Duration::from_millis(200);
/// The metadata by which a grant or a waiter names its call. A given request id would send it alone.
const CALL: &str = "call";

type Callers<'a> = [Caller<'a>; CALLERS];

pub(in crate::faults) fn compete(scene: &Scene, random: Random) {
    let mut callers = callers(scene, FIRST_UNDER_LOAD, random);
    while scene.goes_on() {
        run_process(scene, &mut callers);
    }
}

/// Asserts that the nodes serve batches for such callers. Call it when the load has ended, because
/// the metric also counts the batches of other callers.
pub(in crate::faults) fn prove_batches(cluster: &Cluster, scene: &Scene, random: Random) {
    let mut callers = callers(scene, FIRST_AFTER_LOAD, random);
    let before = batches(cluster);
    within(TIMEOUT, "the Rust client combines its calls", || {
        run_process(scene, &mut callers);
        (batches(cluster) > before).then_some(())
    });
}

fn batches(cluster: &Cluster) -> u64 {
    let labels = [("route", "batch"), ("outcome", "ok")];
    let mut sum = 0;
    for id in cluster.up() {
        sum += cluster.client(id).get("/metrics").total("leasehold_http_requests_total", &labels);
    }
    sum
}

fn callers(scene: &Scene, first: usize, mut random: Random) -> Callers<'_> {
    std::array::from_fn(|index| Caller::new(scene, first + index, random.fork()))
}

fn run_process(scene: &Scene, callers: &mut Callers<'_>) {
    let servers = callers[0].random.shuffled(scene.book.read());
    if servers.is_empty() {
        return std::thread::sleep(PAUSE);
    }
    let can_withdraw = scene.has_todays_rules.load(Ordering::Relaxed);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let (cancelled, is_all_freed) = runtime.expect("a runtime").block_on(async {
        let urls = servers.iter().map(|address| format!("http://{address}"));
        let client = Client::builder().servers(urls).budget(BUDGET);
        let client = client.build().expect("the settings are sound");
        let cancelled = run_rounds(scene, &client, callers).await;
        (cancelled, client.close(BUDGET).await)
    });
    // A client that an outage has kept from its withdrawals says so, and leaves them to the TTL.
    if can_withdraw && is_all_freed {
        for request in &cancelled {
            judge_cancelled(scene, request);
        }
    }
    for caller in callers {
        caller.restart();
    }
}

/// Runs at least one round. Returns the acquires that were cancelled.
async fn run_rounds(scene: &Scene, client: &Client, callers: &mut Callers<'_>) -> Vec<Request> {
    let mut cancelled = Vec::new();
    for _ in 0..ROUNDS_PER_PROCESS {
        // The jobs begin together, or they would rarely meet in a batch.
        let [a, b, c, d, e, f] = &mut *callers;
        let (a, b, c, d, e, f) = tokio::join!(
            run_job(a, client),
            run_job(b, client),
            run_job(c, client),
            run_job(d, client),
            run_job(e, client),
            run_job(f, client),
        );
        cancelled.extend([a, b, c, d, e, f].into_iter().flatten());
        if !scene.goes_on() {
            break;
        }
        sleep(PAUSE).await;
    }
    cancelled
}

/// Returns the request if its acquire was cancelled.
async fn run_job(caller: &mut Caller<'_>, client: &Client) -> Option<Request> {
    let scene = caller.scene;
    let request = draw_request(caller);
    // The checker tells waiters apart by their clients' names.
    let acquire = client.with_client_id(&request.client).acquire(&request.resource);
    let acquire = acquire.ttl(request.ttl).wait(request.wait).metadata(CALL, &request.id);

    let asked = Instant::now();
    let time_limit = draw_timeout(caller);
    let guard = match timeout(time_limit, acquire.guard()).await {
        Ok(Ok(guard)) => guard,
        Ok(Err(error)) => {
            judge_error(scene, &request, &error);
            return None;
        }
        Err(_) => {
            judge_time_out(scene, &request, time_limit);
            return Some(request);
        }
    };
    // Few lengths, so that several releases fall together.
    let hold = Duration::from_millis(caller.random.pick(&[0, 0, 10]));
    Work::begin(scene, &request, asked, &guard).go_on_for(hold).await;

    let token = guard.token();
    let time_limit = draw_timeout(caller);
    match timeout(time_limit, guard.release()).await {
        Ok(Ok(_)) => scene.history.released(&request.resource, token),
        Ok(Err(error)) => judge_error(scene, &request, &error),
        Err(_) => judge_time_out(scene, &request, time_limit),
    }
    None
}

/// Most requests are for the caller's own lock, and the others for one that all share.
fn draw_request(caller: &mut Caller<'_>) -> Request {
    let request = if caller.random.chance(25) { caller.draw_hot() } else { caller.draw_own() };
    Request { wait: Duration::from_millis(caller.random.pick(&[0, 200])), ..request }
}

/// When a call is cancelled. The scales meet it in the client's queue, in its batch and in a wait.
fn draw_timeout(caller: &mut Caller<'_>) -> Duration {
    if !caller.random.chance(25) {
        return TIMEOUT;
    }
    let most_ms = caller.random.pick(&[2, 10, 100]);
    caller.time(0..most_ms)
}

fn judge_error(scene: &Scene, request: &Request, error: &Error) {
    if !is_ordinary(error) {
        scene.history.broken(request.about(), format!("the client failed {request:?}: {error:?}"));
    }
}

fn judge_time_out(scene: &Scene, request: &Request, time_limit: Duration) {
    if time_limit == TIMEOUT {
        scene.history.broken(request.about(), format!("the client never finished {request:?}"));
    }
}

/// Reads the lock as soon as the cluster serves, and checks that the call neither holds nor waits.
fn judge_cancelled(scene: &Scene, request: &Request) {
    let path = format!("/v1/lock?resource={}", encode(&request.resource));
    let mut roaming = Roaming::by(scene.book.clone());
    let answer = persist(scene, &mut roaming, SLACK, |it| it.try_call("GET", &path, &[], b""));
    let Some(answer) = answer.filter(|answer| answer.status == 200) else { return };
    let lock = answer.json();
    let is_own = |party: &Value| {
        party["client_id"] == request.client.as_str()
            && party["metadata"][CALL] == request.id.as_str()
    };
    for list in ["holders", "queue"] {
        if lock[list].as_array().expect("a list").iter().any(is_own) {
            scene.history.broken(
                request.about(),
                format!("the cancelled {request:?} is left in {list}: {lock}"),
            );
        }
    }
    scene.count_use(Feature::Combining);
}
