//! Clients that ask at planned times, whatever became of earlier requests. A latency counts from the
//! planned time, so a stall of the generator shows too.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use hyper::Request;
use hyper::header::{CONNECTION, CONTENT_TYPE};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::connection::Connection;

/// A release has no deadline, but no run may hang.
const RELEASE_WITHIN: Duration = Duration::from_secs(20);

/// The acquires of one domain. Times are in seconds from the start.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub(super) domain: &'static str,
    pub(super) times: Vec<f64>,
    /// The client hangs up after this.
    pub(super) deadline: f64,
    /// It says so in `Leasehold-Timeout-Ms`.
    pub(super) tells_deadline: bool,
    /// Further fields. With a `resource` all ask for one lock.
    pub(super) fields: Value,
    /// How long a lock is held, by the time of its grant.
    pub(super) hold: fn(f64) -> f64,
}

impl Plan {
    pub(super) fn burst(domain: &'static str, count: usize) -> Self {
        let (times, fields) = (vec![0.0; count], json!({}));
        Self { domain, times, deadline: 1.0, tells_deadline: true, fields, hold: |_| 0.0 }
    }

    /// Poisson arrivals, the same in every run.
    pub(super) fn steady(domain: &'static str, rate: f64, seconds: f64) -> Self {
        let mut random = fastrand::Rng::with_seed(domain.bytes().map(u64::from).sum());
        let times =
            std::iter::successors(Some(0.0), |at| Some(at - (1.0 - random.f64()).ln() / rate));
        Self { times: times.take_while(|at| *at < seconds).collect(), ..Self::burst(domain, 0) }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Granted,
    /// `shed` or `overloaded`.
    Refused,
    WaitTimeout,
    /// Any other answer.
    Failed,
    Unanswered,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Attempt {
    pub(super) at: f64,
    pub(super) took: f64,
    pub(super) outcome: Outcome,
}

/// The attempts with this outcome that were planned in a span of time.
pub(super) fn those<'a>(
    all: &'a [Attempt],
    outcome: Outcome,
    span: &'a Range<f64>,
) -> impl Iterator<Item = &'a Attempt> {
    all.iter().filter(move |it| it.outcome == outcome && span.contains(&it.at))
}

pub(super) fn count(all: &[Attempt], outcome: Outcome) -> f64 {
    all.iter().filter(|it| it.outcome == outcome).count() as f64
}

/// Grants a second. They come in batches, so those near the ends of the span count in part.
pub(super) fn goodput(all: &[Attempt], span: &Range<f64>) -> f64 {
    const RAMP: f64 = 0.7;
    let weight = |it: &Attempt| ((it.at - span.start).min(span.end - it.at) / RAMP).min(1.0);
    those(all, Outcome::Granted, span).map(weight).sum::<f64>() / (span.end - span.start - RAMP)
}

/// In milliseconds, of all attempts: one without an answer counts with its deadline.
pub(super) fn p99<'a>(attempts: impl IntoIterator<Item = &'a Attempt>) -> f64 {
    let mut all: Vec<_> = attempts.into_iter().map(|it| it.took * 1e3).collect();
    all.sort_by(f64::total_cmp);
    all.get(all.len() * 99 / 100).copied().unwrap_or(f64::NAN)
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Answer {
    code: String,
    token: u64,
    valid_for_ms: u64,
}

/// A pool of connections that grows as needed.
#[derive(Clone)]
pub(super) struct Clients(Rc<Pool>);

struct Pool {
    addr: SocketAddr,
    idle: RefCell<Vec<Connection>>,
    closed_by_refusal: Cell<u64>,
}

impl Clients {
    pub(super) fn new(addr: SocketAddr) -> Self {
        Self(Rc::new(Pool { addr, idle: RefCell::default(), closed_by_refusal: Cell::new(0) }))
    }

    /// Opens connections ahead, so that a burst arrives together.
    pub(super) async fn connect(&self, count: usize) -> anyhow::Result<()> {
        for _ in 0..count {
            let mut connection = Connection::open(self.0.addr).await?;
            connection.get("/livez").await?;
            self.0.idle.borrow_mut().push(connection);
        }
        Ok(())
    }

    pub(super) fn closed_by_refusal(&self) -> f64 {
        self.0.closed_by_refusal.get() as f64
    }

    /// Runs a plan on a thread of its own, so that other clients do not delay it.
    pub(super) async fn run_apart(addr: SocketAddr, plan: Plan) -> anyhow::Result<Vec<Attempt>> {
        let run = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            Ok(runtime.block_on(Self::new(addr).run(plan)))
        };
        tokio::task::spawn_blocking(run).await?
    }

    /// Returns when every lock is released.
    pub(super) async fn run(&self, plan: Plan) -> Vec<Attempt> {
        let (start, plan) = (Instant::now(), Rc::new(plan));
        let all = async {
            let mut attempts = JoinSet::new();
            for (nth, at) in plan.times.iter().enumerate() {
                let due = start + Duration::from_secs_f64(*at);
                if due > Instant::now() {
                    sleep_until(due).await;
                }
                attempts.spawn_local(self.clone().attempt(Rc::clone(&plan), nth, start));
            }
            attempts.join_all().await
        };
        LocalSet::new().run_until(all).await
    }

    async fn attempt(self, plan: Rc<Plan>, nth: usize, start: Instant) -> Attempt {
        let at = plan.times[nth];
        let (resource, client_id) = (format!("{}/{nth:06}", plan.domain), format!("w{nth:06}"));
        let body = json!({"resource": resource, "client_id": client_id, "ttl_ms": 60_000});
        let body = leasehold_harness::with(body, plan.fields.clone());
        let timeout_ms = plan.tells_deadline.then_some((plan.deadline * 1e3) as u64);
        let deadline = start + Duration::from_secs_f64(at + plan.deadline);
        let answer = self.post("/v1/acquire-lock", &body, timeout_ms, deadline).await;
        let now = start.elapsed().as_secs_f64();
        let outcome = match answer.as_ref().map(|answer| &*answer.code) {
            None => Outcome::Unanswered,
            Some("") => Outcome::Granted,
            Some("shed" | "overloaded") => Outcome::Refused,
            Some("wait_timeout") => Outcome::WaitTimeout,
            Some(_) => Outcome::Failed,
        };
        if let Some(Answer { token: token @ 1.., .. }) = answer {
            if (plan.hold)(now) > 0.0 {
                sleep(Duration::from_secs_f64((plan.hold)(now))).await;
            }
            let body = json!({"resource": body["resource"], "token": token});
            self.post("/v1/release-lock", &body, None, Instant::now() + RELEASE_WITHIN).await;
        }
        Attempt { at, took: now - at, outcome }
    }

    /// Holds a lock with a TTL of 3 s and renews it each second, without repeats. Returns whether
    /// it stayed valid, and the slowest renewal in milliseconds.
    pub(super) async fn hold(&self, nth: u32, seconds: u32) -> (bool, f64) {
        sleep(Duration::from_millis(u64::from(nth) * 10)).await;
        let (start, resource) = (Instant::now(), format!("held/{nth}"));
        let body = json!({"resource": resource, "client_id": resource, "ttl_ms": 3_000});
        let granted = self.post("/v1/acquire-lock", &body, None, start + RELEASE_WITHIN).await;
        let Answer { token, valid_for_ms, .. } = granted.unwrap_or_default();
        let (mut valid_until, mut slowest) = (start + Duration::from_millis(valid_for_ms), 0.0_f64);
        let body = json!({"resource": resource, "token": token});
        for second in 1..=seconds {
            sleep_until(start + Duration::from_secs(second.into())).await;
            let sent = Instant::now();
            let renewed = self.post("/v1/renew-lock", &body, None, valid_until).await;
            slowest = slowest.max(sent.elapsed().as_secs_f64() * 1e3);
            let Some(renewed) = renewed else { return (false, slowest) };
            valid_until = valid_until.max(sent + Duration::from_millis(renewed.valid_for_ms));
        }
        (true, slowest)
    }

    /// Hangs up at the deadline.
    async fn post(
        &self,
        path: &str,
        body: &Value,
        timeout_ms: Option<u64>,
        deadline: Instant,
    ) -> Option<Answer> {
        let exchange = async {
            let idle =
                std::iter::from_fn(|| self.0.idle.borrow_mut().pop()).find(|it| !it.is_closed());
            let mut connection = match idle {
                Some(connection) => connection,
                None => Connection::open(self.0.addr).await.ok()?,
            };
            let mut head = Request::post(path).header(CONTENT_TYPE, "application/json");
            if let Some(ms) = timeout_ms {
                head = head.header("leasehold-timeout-ms", ms);
            }
            let response = connection.exchange(head, body.to_string().into()).await.ok()?;
            if response.headers().contains_key(CONNECTION) && !response.status().is_success() {
                self.0.closed_by_refusal.update(|count| count + 1);
            }
            self.0.idle.borrow_mut().push(connection);
            serde_json::from_slice(response.body()).ok()
        };
        timeout_at(deadline, exchange).await.ok().flatten()
    }
}
