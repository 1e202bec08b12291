//! The in-memory lock table behind [`crate::testing::Fake`].
//!
//! The transport hands each request to [`Memory::answer`] instead of sending it, so an
//! application's tests run the real client code. The table has no timer and no queue: locks never
//! expire, and all waiters try again whenever a lock is freed.

use crate::belief::Belief;
use crate::encode::now;
use crate::validity::Lost;
use hyper::Uri;
use leasehold_wire::api::{
    self, Acquire, Code, HexId, Mode, OpenLease, Problem, Renew, Time, WorkOutcome,
};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// The validity of every grant and lease: a day, so that a test that pauses loses no lock.
const VALID_FOR_MS: u64 = 86_400_000;
/// How many runs of a job can refuse a request, as in the service.
const RUNS_MAX: usize = 20;

type Answered = Result<Value, Box<Problem<'static>>>;

#[derive(Debug, Default)]
pub(crate) struct Memory {
    table: Mutex<Table>,
    /// Wakes all waiting acquires when any lock is freed.
    freed: Notify,
}

#[derive(Debug, Default)]
struct Table {
    /// The live grants, by token.
    grants: BTreeMap<u64, Held>,
    /// The tokens of the grants that `Fake::lose` has ended. Releasing such a grant fails.
    forced: BTreeSet<u64>,
    /// The runs of all jobs, by token.
    runs: BTreeMap<u64, Run>,
    /// The error that a test has set for every acquire of a resource.
    refusals: BTreeMap<String, Problem<'static>>,
    last_token: u64,
    /// Whether tokens come from the clock instead of counting from 1, so that they keep rising from
    /// one test to the next.
    has_clock_tokens: bool,
}

#[derive(Debug)]
struct Held {
    resource: String,
    mode: Mode,
    slot: Option<u64>,
    /// What readers of the lock see.
    holder: Value,
    lease_id: String,
    /// The guard's view of the lock, through which `force` marks the guard as lost.
    belief: Option<Belief>,
}

/// A grant whose acquire had the field `job`.
#[derive(Debug)]
struct Run {
    resource: String,
    period: Option<String>,
    due_at: Option<Time>,
    granted_at: Time,
    at_least_ms: u64,
    has_succeeded: bool,
}

impl Memory {
    pub(crate) fn use_clock_tokens(&self) {
        self.table.lock().has_clock_tokens = true;
    }

    pub(crate) async fn answer(&self, method: &str, uri: &Uri, body: &[u8]) -> Answered {
        let path = uri.path();
        let invalid = |why: api::Invalid| problem(400, Code::InvalidRequest, why.to_string());
        match (method, path, path.strip_prefix("/v1/leases/")) {
            ("POST", "/v1/acquire-lock", _) => {
                self.acquire(&api::parse(body).map_err(invalid)?).await
            }
            ("POST", "/v1/renew-lock", _) => self.renew(&api::parse(body).map_err(invalid)?),
            ("POST", "/v1/release-lock", _) => self.release(&api::parse(body).map_err(invalid)?),
            ("GET", "/v1/lock", _) => Ok(self.read(uri.query().unwrap_or_default())),
            // A wait ends when its future is dropped, so there is never anything to cancel.
            ("POST", "/v1/cancel-wait", _) => Ok(json!({ "cancelled": true })),
            ("POST", "/v1/withdraw", _) => {
                let asked: api::Withdraw<'_> = api::parse(body).map_err(invalid)?;
                Ok(json!(api::Withdrawn::new(&asked.request_id, "unknown")))
            }
            ("POST", "/v1/leases", _) => {
                let OpenLease { client_id, ttl_ms, .. } = api::parse(body).map_err(invalid)?;
                Ok(valid(
                    json!({ "lease_id": new_lease_id(), "client_id": client_id, "ttl_ms": ttl_ms }),
                ))
            }
            ("POST", _, Some(rest)) => Ok(valid(json!({ "lease_id": rest.split('/').next() }))),
            ("DELETE", _, Some(lease_id)) => {
                self.table.lock().grants.retain(|_, held| held.lease_id != lease_id);
                self.freed.notify_waiters();
                Ok(json!({ "ended": true }))
            }
            _ => Err(problem(
                404,
                Code::NotFound,
                format!("the in-memory fake service does not support {method} {path}"),
            )),
        }
    }

    async fn acquire(&self, asked: &Acquire<'_>) -> Answered {
        let deadline = Instant::now() + Duration::from_millis(asked.wait_ms);
        loop {
            let freed = self.freed.notified();
            if let Some(answered) = self.table.lock().try_acquire(asked) {
                return answered;
            }
            if timeout_at(deadline, freed).await.is_err() {
                return Err(problem(409, Code::WaitTimeout, format!("{} is held", asked.resource)));
            }
        }
    }

    fn read(&self, query: &str) -> Value {
        let encoded = query.strip_prefix("resource=").unwrap_or_default();
        let resource = percent_decode_str(encoded).decode_utf8_lossy();
        let table = self.table.lock();
        let held = table.grants.values().filter(|held| held.resource == resource);
        let holders: Vec<_> = held.map(|held| &held.holder).collect();
        let state = if holders.is_empty() { "free" } else { "held" };
        json!({
            "resource": resource,
            "state": state,
            "holders": holders,
            "queue": [],
            "queue_length": 0,
        })
    }

    fn renew(&self, asked: &Renew<'_>) -> Answered {
        if !self.table.lock().grants.contains_key(&asked.token) {
            return Err(ended(asked.token));
        }
        Ok(valid(json!({})))
    }

    fn release(&self, asked: &api::Release<'_>) -> Answered {
        let mut table = self.table.lock();
        if table.forced.contains(&asked.token) {
            return Err(ended(asked.token));
        }
        let released = table.grants.remove(&asked.token).is_some();
        if released && let Some(run) = table.runs.get_mut(&asked.token) {
            run.has_succeeded = asked.outcome == Some(WorkOutcome::Succeeded);
        }
        self.freed.notify_waiters();
        Ok(json!({ "released": released }))
    }

    /// Registers a guard's belief, so that [`Memory::force`] can mark the guard as lost at once,
    /// and not only at its next renewal.
    pub(crate) fn attach(&self, token: u64, belief: &Belief) {
        match self.table.lock().grants.get_mut(&token) {
            Some(held) => held.belief = Some(belief.clone()),
            None => belief.end(forced()),
        }
    }

    /// Ends all grants of a resource, as an operator's force-release does. Returns whether there
    /// were any.
    pub(crate) fn force(&self, resource: &str) -> bool {
        let table = &mut *self.table.lock();
        let before = table.grants.len();
        for (token, held) in table.grants.extract_if(.., |_, held| held.resource == resource) {
            table.forced.insert(token);
            if let Some(belief) = held.belief {
                belief.end(forced());
            }
        }
        self.freed.notify_waiters();
        table.grants.len() < before
    }

    pub(crate) fn set_refusal(&self, resource: &str, refusal: Option<Problem<'static>>) {
        let refusals = &mut self.table.lock().refusals;
        match refusal {
            Some(problem) => refusals.insert(resource.to_owned(), problem),
            None => refusals.remove(resource),
        };
    }

    pub(crate) fn held(&self) -> Vec<String> {
        let table = self.table.lock();
        let held: BTreeSet<_> = table.grants.values().map(|held| &held.resource).collect();
        held.into_iter().cloned().collect()
    }
}

impl Table {
    /// Grants or refuses the request, or returns `None` if it must wait. A wait counts as a
    /// deadlock if the grants that the request declares in `holding` are enough to block it.
    fn try_acquire(&mut self, asked: &Acquire<'_>) -> Option<Answered> {
        if let Some(refusal) = self.refusals.get(&*asked.resource) {
            return Some(Err(Box::new(refusal.clone())));
        }
        if !is_blocked(asked, self.grants.values()) {
            if self.has_run(asked) {
                let detail = format!("the job {} has already run", asked.resource);
                let refusal = Problem::new(409, Code::Held, detail);
                return Some(Err(Box::new(refusal.with_reason(Problem::ALREADY_RAN))));
            }
            return Some(Ok(self.grant(asked)));
        }
        let tokens: BTreeSet<u64> = asked.holding.iter().map(|it| it.token).collect();
        let declared = tokens.iter().filter_map(|token| self.grants.get(token));
        let code = match (asked.wait_ms, is_blocked(asked, declared)) {
            (0, _) => Code::Held,
            (_, true) => Code::WouldDeadlock,
            (_, false) => return None,
        };
        Some(Err(problem(409, code, format!("{} is held", asked.resource))))
    }

    /// Whether the request would repeat a run. A request that waits never does.
    fn has_run(&self, asked: &Acquire<'_>) -> bool {
        let job = asked.job.as_deref().cloned().unwrap_or_default();
        let due_at = job.due_at.as_deref().and_then(Time::read);
        let runs = self.runs.values().rev().filter(|run| run.resource == asked.resource);
        let counted = runs.take(RUNS_MAX).filter(|run| run.has_succeeded || !job.until_success);
        let is_repeated = |(age, run): (usize, &Run)| {
            let is_near = |(one, other): (Time, Time)| one.0.abs_diff(other.0) < run.at_least_ms;
            (job.period.is_some() && job.period.as_deref() == run.period.as_deref())
                || due_at.zip(run.due_at).is_some_and(is_near)
                || (age == 0 && is_near((now(), run.granted_at)))
        };
        asked.wait_ms == 0 && counted.enumerate().any(is_repeated)
    }

    fn grant(&mut self, asked: &Acquire<'_>) -> Value {
        self.last_token = if self.has_clock_tokens { clock_token() } else { self.last_token + 1 };
        let lease_id = asked.lease_id.as_deref().map_or_else(new_lease_id, str::to_owned);
        let holders = self.grants.values().filter(|held| held.resource == asked.resource);
        let taken: BTreeSet<u64> = holders.filter_map(|held| held.slot).collect();
        let slot = (0..asked.permits.unwrap_or(0)).find(|slot| !taken.contains(slot));
        let holder = json!({
            "client_id": asked.client_id,
            "token": self.last_token,
            "mode": asked.mode,
            "granted_at": Time(0),
            "metadata": asked.metadata,
        });
        let grant = json!({
            "resource": asked.resource,
            "token": self.last_token,
            "lease_id": lease_id,
            "client_id": asked.client_id,
            "mode": asked.mode,
            "ttl_ms": asked.ttl_ms.unwrap_or(VALID_FOR_MS),
            "granted_at": Time(0),
            "waited_ms": 0,
            "policies": [],
            "slot": slot,
            "permits": asked.permits,
        });
        let held = Held {
            resource: asked.resource.to_string(),
            mode: asked.mode,
            slot,
            holder,
            lease_id,
            belief: None,
        };
        self.grants.insert(self.last_token, held);
        if let Some(job) = &asked.job {
            let run = Run {
                resource: asked.resource.to_string(),
                period: job.period.as_deref().map(str::to_owned),
                due_at: job.due_at.as_deref().and_then(Time::read),
                granted_at: now(),
                at_least_ms: job.at_least_ms.unwrap_or(0),
                has_succeeded: false,
            };
            self.runs.insert(self.last_token, run);
        }
        valid(grant)
    }
}

/// Whether the request conflicts with `grants`, or they have taken all permits of its semaphore.
fn is_blocked<'a>(asked: &Acquire<'_>, grants: impl Iterator<Item = &'a Held>) -> bool {
    let holders: Vec<_> = grants.filter(|held| held.resource == asked.resource).collect();
    let is_full = asked.permits.is_some_and(|permits| holders.len() as u64 >= permits);
    is_full || holders.iter().any(|held| [held.mode, asked.mode].contains(&Mode::Exclusive))
}

/// Adds the fields that state a validity to a response.
fn valid(mut answer: Value) -> Value {
    answer["expires_in_ms"] = VALID_FOR_MS.into();
    answer["valid_for_ms"] = VALID_FOR_MS.into();
    answer
}

/// The microseconds since 1970, raised if necessary above the last token that any fake in this
/// process has taken from the clock.
fn clock_token() -> u64 {
    static LAST: Mutex<u64> = Mutex::new(0);
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_micros();
    let mut last = LAST.lock();
    *last = u64::try_from(now).unwrap_or_default().max(*last + 1);
    *last
}

fn new_lease_id() -> String {
    HexId(fastrand::u128(..)).to_string()
}

fn forced() -> Lost {
    Lost::Ended { code: Code::GrantEnded, how: Some("forced".to_owned()) }
}

fn ended(token: u64) -> Box<Problem<'static>> {
    problem(410, Code::GrantEnded, format!("the grant with token {token} has ended"))
}

fn problem(status: u16, code: Code, detail: String) -> Box<Problem<'static>> {
    Box::new(Problem::new(status, code, detail))
}
