//! A caller that uses the Rust client. The history takes what its guards believe.

use std::time::{Duration, Instant};

use leasehold_client::{Acquire, Client, Error, Guard, Lease};
use leasehold_harness::{Response, json};
use tokio::time::{sleep, timeout};

use super::caller::{Caller, Request};
use crate::TIMEOUT;
use crate::faults::scene::Scene;
use crate::faults::workload::{Feature, Kind, priority_of};

/// How often a holder records the validity of its guard. Several looks fall between two renewals.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// After so many jobs the application restarts, and so learns the addresses of new members.
const JOBS_PER_PROCESS: usize = 12;
/// The limit of a call with its retries, and of a shutdown. Some storms last longer.
pub(super) const BUDGET: Duration = Duration::from_secs(5);

pub(super) fn compete(mut caller: Caller<'_>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        while caller.scene.goes_on() {
            run_process(&mut caller).await;
            caller.restart();
        }
    });
}

async fn run_process(caller: &mut Caller<'_>) {
    let servers = caller.random.shuffled(caller.scene.book.read());
    if servers.is_empty() {
        return sleep(LOOK_EVERY).await;
    }
    let urls = servers.iter().map(|address| format!("http://{address}"));
    let client = Client::builder().servers(urls).client_id(caller.name()).budget(BUDGET);
    let client = client.build().expect("the settings are sound");
    for _ in 0..JOBS_PER_PROCESS {
        if !caller.scene.goes_on() {
            break;
        }
        let request = caller.draw_first();
        let outcome = match request.kind {
            Kind::Election => lead(caller, &client, &request).await,
            _ => lock(caller, &client, &request).await,
        };
        if let Err(error) = outcome {
            if !is_ordinary(&error) {
                caller
                    .scene
                    .history
                    .broken(request.about(), format!("the client failed {request:?}: {error:?}"));
            }
            sleep(caller.time(0..50)).await;
        }
    }
    client.close(BUDGET).await;
}

pub(super) fn is_ordinary(error: &Error) -> bool {
    matches!(
        error,
        Error::Held(_)
            | Error::WaitTimeout(_)
            | Error::WouldDeadlock(_)
            | Error::Ended(_)
            | Error::Shed(_)
            | Error::Unavailable { .. }
            | Error::OutcomeUnknown { .. }
    )
}

async fn lock(caller: &mut Caller<'_>, client: &Client, request: &Request) -> Result<(), Error> {
    let history = &caller.scene.history;
    let mut lease = None;
    if caller.uses(Feature::Leases, 25) {
        lease = Some(client.open_lease(request.ttl).await?);
    }
    let mut acquire = to_acquire(client, lease.as_ref(), request);
    // The checker can follow only an id that the application has chosen.
    if caller.random.chance(50) {
        acquire = acquire.request_id(&request.id).metadata("request", &request.id);
        acquire = acquire.metadata("priority", priority_of(&request.client).to_string());
    }
    let cancels = caller.uses(Feature::Cancellations, 25);
    let time_limit = if cancels { caller.time(0..300) } else { TIMEOUT };

    let asked = Instant::now();
    let Ok(outcome) = timeout(time_limit, acquire.guard()).await else {
        if !cancels {
            history.broken(request.about(), format!("the client never finished {request:?}"));
        }
        return Ok(());
    };
    let guard = outcome?;
    let token = guard.token();
    caller.scene.count_use(Feature::RustClient);
    let work = Work::begin(caller.scene, request, asked, &guard);
    work.go_on_for(draw_hold(caller, request)).await;
    guard.release().await?;
    history.released(&request.resource, token);
    Ok(())
}

fn to_acquire(client: &Client, lease: Option<&Lease>, request: &Request) -> Acquire {
    let mut acquire = match lease {
        Some(lease) => lease.acquire(&request.resource),
        None => client.acquire(&request.resource).ttl(request.ttl),
    };
    if request.is_shared {
        acquire = acquire.shared();
    }
    if let Some(permits) = request.permits {
        acquire = acquire.permits(permits);
    }
    if let Some(claim) = request.claim {
        acquire = acquire.claim(claim);
    }
    acquire.wait(request.wait)
}

/// Stands for election, and resigns after one term of work or when its time is over.
async fn lead(caller: &mut Caller<'_>, client: &Client, request: &Request) -> Result<(), Error> {
    let request = Request { claim: None, ..request.clone() };
    let hold = draw_hold(caller, &request);
    let asked = Instant::now();
    let term = async |guard: &Guard| {
        caller.scene.count_use(Feature::RustClient);
        Work::begin(caller.scene, &request, asked, guard).go_on_for(hold).await;
    };
    let standing = client.lead(&request.resource).ttl(request.ttl).run(term);
    timeout(request.wait + hold, standing).await.unwrap_or(Ok(None)).map(drop)
}

/// Some holds need renewals.
fn draw_hold(caller: &mut Caller<'_>, request: &Request) -> Duration {
    if caller.random.chance(15) { request.ttl + caller.time(0..3_000) } else { caller.time(0..150) }
}

/// The work under a guard. It ends on drop, because the client drops the task of a deposed leader.
pub(super) struct Work<'a> {
    scene: &'a Scene,
    guard: &'a Guard,
}

impl<'a> Work<'a> {
    pub(super) fn begin(
        scene: &'a Scene,
        request: &Request,
        asked: Instant,
        guard: &'a Guard,
    ) -> Self {
        let work = Self { scene, guard };
        scene.history.granted_since(asked, &request.client, &work.belief());
        if request.claim.is_some() {
            scene.history.must_claim(guard.resource(), guard.token());
        }
        scene.count_grant();
        work
    }

    pub(super) async fn go_on_for(self, time: Duration) {
        let over = Instant::now() + time;
        while self.scene.goes_on() && Instant::now() < over {
            sleep(LOOK_EVERY.min(time)).await;
            let belief = self.belief();
            if belief.valid_for().is_zero() {
                return;
            }
            self.scene.history.renewed(self.guard.resource(), self.guard.token(), &belief);
        }
    }

    /// The grant, with the validity that the guard claims from now on.
    fn belief(&self) -> Response {
        let now = Instant::now();
        let mut grant = json!(self.guard.grant());
        grant["valid_for_ms"] = json!(self.guard.remaining().as_millis());
        Response::of_outcome(200, &grant, now, now)
    }
}

impl Drop for Work<'_> {
    fn drop(&mut self) {
        self.scene.history.releasing(self.guard.resource(), self.guard.token());
    }
}
