//! [`Acquire`], the request for one lock, and the loop that sends it until it is granted or
//! refused.
//!
//! An acquire that waits has a *ticket*, its place in the lock's queue. Proxies cut a request that
//! is silent for long, so a long wait is sent as several requests, called *parts*. All parts and
//! all retries carry the same request id. The service therefore continues the same ticket, or
//! returns the same grant, provided that the next request arrives within its *claim window* (2 s by
//! default).
//!
//! If the caller drops the future, or the outcome stays unknown, the service may still grant the
//! lock, and nobody would use or release it. So the module `withdrawal` then tells the service to
//! end the ticket or the grant.

mod job;
mod withdrawal;

use crate::answer::Answer;
use crate::backoff;
use crate::call::{Call, Done, LockCall};
use crate::client::{Client, SPAN_MAX};
use crate::clock::BootInstant;
use crate::encode::ms;
use crate::error::Error;
use crate::failure::Failure;
use crate::guard::Guard;
use crate::lease::{self, Lease};
use crate::nesting;
use crate::renewal::is_short_after_wait;
use crate::semaphore::{self, Granted};
use crate::sent::Sent;
use crate::verbs::new_request_id;
use leasehold_wire::api::batch::Verb;
use leasehold_wire::api::{self, Code, Grant, Holding, Metadata, Mode, Problem, RunRequest};
use std::future::IntoFuture;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};
use withdrawal::Cleanup;

/// The TTL of a request that sets none.
const TTL: Duration = Duration::from_secs(10);
/// The longest wait of one part. Proxies and load balancers commonly cut a silent request after 30
/// to 60 s.
const PART_MAX: Duration = Duration::from_secs(25);
/// One part is retried for at most this long, plus the client's budget (its time limit for a call).
/// Otherwise a caller with a wait of hours would not learn that the service is down.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
/// The shortest wait of one part. The service would take a wait of zero for a request that does not
/// wait: it would answer `held` instead of `wait_timeout`, and keep the ticket.
const PART_MIN: Duration = Duration::from_millis(1);
/// Caps the count of failures from which `backoff::pause` computes the pause between two parts.
/// That gives a pause of up to 400 ms, so the next part arrives well within the claim window.
const BACKOFF_STEP_MAX: u32 = 3;
/// Caps the `retry_after` of a request that was shed (refused because of load). For a full queue,
/// the service estimates that time from the last hold times, so one long hold makes it far too
/// long.
pub(crate) const SHED_PAUSE_MAX: Duration = Duration::from_secs(5);

/// A lock request; await it for a [`Guard`].
///
/// Dropping the future is safe: the client withdraws the request in the background.
#[derive(Debug, Clone)]
#[must_use = "no request is sent until it is awaited"]
pub struct Acquire {
    client: Client,
    resource: String,
    basis: Basis,
    mode: Option<Mode>,
    permits: Option<u16>,
    wait: Duration,
    metadata: Vec<(String, String)>,
    holding: Vec<(String, u64)>,
    claim: Option<Duration>,
    max_hold: Option<Duration>,
    hold_target: Option<Duration>,
    /// `None` unless the lock is a scheduled job.
    job: Option<Box<RunRequest<'static>>>,
    request_id: Option<String>,
    keep_place: bool,
    shed_early: bool,
    /// Set for a candidate in a leader election; see `Call::is_standby`.
    is_standby: bool,
}

/// The lease that the grant will belong to.
#[derive(Debug, Clone)]
enum Basis {
    /// A new lease for this grant alone, which the guard renews.
    Ttl(Duration),
    /// A `Lease` of this client, which renews all its grants together.
    Lease(Arc<lease::Shared>),
    /// A lease that the caller keeps alive.
    LeaseId(String),
}

impl Client {
    /// Requests a lock; await it for a [`Guard`]. Tries once unless [`Acquire::wait`] is
    /// set.
    pub fn acquire(&self, resource: impl Into<String>) -> Acquire {
        Acquire {
            client: self.clone(),
            resource: resource.into(),
            basis: Basis::Ttl(TTL),
            mode: None,
            permits: None,
            wait: Duration::ZERO,
            metadata: Vec::new(),
            holding: Vec::new(),
            claim: None,
            max_hold: None,
            hold_target: None,
            job: None,
            request_id: None,
            keep_place: false,
            shed_early: false,
            is_standby: false,
        }
    }
}

impl Lease {
    /// Asks for a lock on this lease; await it for a [`Guard`].
    pub fn acquire(&self, resource: impl Into<String>) -> Acquire {
        Acquire { basis: Basis::Lease(Arc::clone(&self.shared)), ..self.client.acquire(resource) }
    }
}

impl Acquire {
    /// How long the lock outlives the last renewal. Default 10 s. Ignored on an existing lease.
    /// A policy may shorten it: the grant has the TTL that applies.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        if let Basis::Ttl(own) = &mut self.basis {
            *own = ttl;
        }
        self
    }

    /// Sets the mode. Default exclusive.
    pub fn mode(mut self, mode: Mode) -> Self {
        self.mode = Some(mode);
        self
    }

    /// Requests a shared lock, for reading. Its token cannot be used for fencing.
    pub fn shared(self) -> Self {
        self.mode(Mode::Shared)
    }

    /// Requests a permit of a semaphore: a shared lock that is granted only while it has fewer than
    /// `permits` holders (1 to 1024). See [`Guard::slot`]. Its token cannot be used for fencing.
    pub fn permits(mut self, permits: u16) -> Self {
        self.permits = Some(permits);
        self
    }

    /// How long to wait in the lock's queue. Default zero.
    ///
    /// The client splits the wait into requests of at most 25 s, which keep the place in the queue.
    /// If the queue is full, the client retries as the service advises, until the wait ends. A
    /// policy may end the wait earlier.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = wait.min(SPAN_MAX);
        self
    }

    /// Attaches a string pair, which readers of the lock see.
    pub fn metadata(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.metadata.push((name.into(), value.into()));
        self
    }

    /// Declares a lock that this client holds, for deadlock detection. The lock of an enclosing
    /// [`Acquire::run_if_free`] needs no declaration.
    pub fn holding(mut self, guard: &Guard) -> Self {
        self.holding.push((guard.resource().to_owned(), guard.token()));
        self
    }

    /// Like [`Acquire::holding`], for a grant without a guard.
    pub fn holding_token(mut self, resource: impl Into<String>, token: u64) -> Self {
        self.holding.push((resource.into(), token));
        self
    }

    /// Passes the grant to the next waiter unless the client renews or releases within this time. A
    /// client that died while waiting then does not block others for a whole TTL.
    pub fn claim(mut self, claim: Duration) -> Self {
        self.claim = Some(claim);
        self
    }

    /// Limits how long the lock is held. After this time the guard is lost, and stops renewing. A
    /// second later the client releases the lock, even if the guard still exists.
    pub fn max_hold(mut self, max_hold: Duration) -> Self {
        self.max_hold = Some(max_hold);
        self
    }

    /// Sets the hold target: the longest hold that is still of use to this caller, from 50 ms to
    /// 1 h. Take half of your shortest time limit. Default: the domain's target, if it has one.
    ///
    /// While most holders with this target take longer, the service refuses the surplus acquires
    /// with [`Error::Shed`]. Unlike [`Acquire::max_hold`], the target never ends a hold.
    pub fn hold_target(mut self, hold_target: Duration) -> Self {
        self.hold_target = Some(hold_target);
        self
    }

    /// Sets the request id, so that the request can be repeated, also by another process. The
    /// default is a random id.
    ///
    /// With an explicit id, [`Error::OutcomeUnknown`] leaves the ticket in the queue for such a
    /// repeat. The client also never ends the request's grant after a failure or a drop, because a
    /// repeat may have received that grant. To give the request up, call [`Acquire::withdraw`].
    ///
    /// A job's request cannot be repeated in this way, because each call has its own due time.
    pub fn request_id(mut self, request_id: impl Into<String>) -> Self {
        self.request_id = Some(request_id.into());
        self
    }

    /// Puts the grant on a lease that the caller keeps alive, also during the wait: see
    /// [`Client::open_lease_raw`]. The TTL is that of the lease.
    pub fn lease_id(mut self, lease_id: impl Into<String>) -> Self {
        self.basis = Basis::LeaseId(lease_id.into());
        self
    }

    /// Keeps the ticket for the service's claim window after the wait ends, for a repeat with the
    /// same [`Acquire::request_id`].
    pub fn keep_place(mut self) -> Self {
        self.keep_place = true;
        self
    }

    /// Fails at once with [`Error::Shed`] if the lock's queue is full, or if the service predicts
    /// from recent hold times that the wait would time out. The prediction applies only to a wait
    /// of at most 25 s without [`Acquire::keep_place`].
    pub fn shed_early(mut self) -> Self {
        self.shed_early = true;
        self
    }

    pub(crate) fn resource(self, resource: String) -> Self {
        Self { resource, ..self }
    }

    pub(crate) fn standby(self) -> Self {
        Self { is_standby: true, ..self }
    }

    fn wanted_mode(&self) -> Mode {
        self.mode.unwrap_or(if self.permits.is_some() { Mode::Shared } else { Mode::Exclusive })
    }

    /// Acquires the lock and returns a guard that renews it.
    ///
    /// # Errors
    /// [`Error::Held`] without a wait, [`Error::WaitTimeout`] after one; [`Error::WouldDeadlock`],
    /// [`Error::Denied`], [`Error::Shed`], [`Error::Invalid`] when the service refuses;
    /// [`Error::Unavailable`] and [`Error::OutcomeUnknown`] when the budget is over.
    pub async fn guard(mut self) -> Result<Guard, Error> {
        let client = self.client.clone();
        // Without this, `Client::close` could return between the end of the request and the
        // creation of the guard, although the lock is still held.
        let _pending = client.inner.shutdown.pending();
        let lease = match &self.basis {
            Basis::Ttl(_) | Basis::LeaseId(_) => None,
            Basis::Lease(lease) => Some(Arc::clone(lease)),
        };
        let granted = self.ask_unless_closed().await?;
        Guard::new(&client, granted, lease, self.claim.is_some(), self.max_hold, self.job.is_some())
    }

    /// Acquires the lock without a guard. The caller must renew it with [`Client::renew`] and
    /// release it with [`Client::release`]. Fails like [`Acquire::guard`].
    pub async fn grant(mut self) -> Result<Answer<Grant<'static>>, Error> {
        self.ask_unless_closed().await
    }

    async fn ask_unless_closed(&mut self) -> Result<Granted, Error> {
        if let Some(permits) = self.permits {
            semaphore::check(permits, self.wanted_mode())?;
        }
        self.prepare_job()?;
        self.holding.extend(nesting::held_by(&self.client));
        // Pinned in place, or `select!` would copy the large future.
        let mut outcome = {
            let asking = pin!(self.ask_until_granted());
            tokio::select! {
                biased;
                _ = self.client.inner.shutdown.begun() => Err(Error::Unavailable {
                    detail: "the client is closed".to_owned(),
                    problem: None,
                }),
                outcome = asking => outcome,
            }
        };
        let own = self.holding.iter().find(|(resource, _)| *resource == self.resource);
        if let Err(error) = &mut outcome {
            job::explain(error);
            if let Some((_, token)) = own {
                nesting::explain(error, *token);
            }
        }
        outcome
    }

    /// Sends the parts of the wait one after the other, until the lock is granted or the request
    /// fails.
    async fn ask_until_granted(&self) -> Result<Granted, Error> {
        let request_id = match &self.request_id {
            Some(id) => id.clone(),
            None => new_request_id()?,
        };
        let wait_ends = Instant::now() + self.wait;
        let deadline = wait_ends + self.client.budget;
        let mut cleanup = Cleanup {
            armed: true,
            sent: Arc::default(),
            pending: self.client.inner.shutdown.pending(),
            acquire: self,
            request_id: &request_id,
            runtime: Handle::current(),
        };
        // Whether a grant has arrived with too little validity left, so that we repeat the request.
        let mut late = false;
        // The backoff step, which rises with each part that ends early.
        let mut early = 0;
        // An explicit id may belong to an earlier request that already has a ticket.
        cleanup.sent.is_waiter.store(self.request_id.is_some(), Ordering::Relaxed);
        let mut may_share = self.is_plain();
        loop {
            let asked = Instant::now();
            let left = wait_ends.saturating_duration_since(asked);
            let last = left <= PART_MAX;
            // Only the first request may go in a batch. A later one must resume its ticket or fetch
            // its grant, which it cannot do in a batch.
            let may_share = std::mem::take(&mut may_share);
            match self.ask(&request_id, &cleanup.sent, may_share, left, deadline).await {
                Ok(granted) if self.needs_repeat(&granted) => {
                    late = true;
                    continue;
                }
                Ok(granted) if !granted.valid_until().has_passed() => {
                    cleanup.armed = false;
                    return Ok(granted);
                }
                // The validity ended while the response was on its way. A repeat renews the grant.
                Ok(_) => late = true,
                // This part is over, so send the next. If a policy has shortened the wait, the
                // whole wait is over instead.
                Err(Error::WaitTimeout(problem)) if !last && problem.policy.is_none() => {}
                // The service has only delayed the request, so this is never the caller's result.
                // The pause leaves half of the remaining wait for the retry.
                Err(delay) if is_delay(&delay) && !left.is_zero() => {
                    let left = wait_ends.saturating_duration_since(Instant::now());
                    sleep(backoff::pause(0, delay.retry_after()).min(left / 2)).await;
                    continue;
                }
                // The request was shed, for example by a full queue. Retry it while the wait lasts,
                // unless the refusal has no `retry_after_ms`, which means that it is permanent.
                Err(full @ Error::Shed(_))
                    if !left.is_zero() && !self.shed_early && full.retry_after().is_some() =>
                {
                    let left = wait_ends.saturating_duration_since(Instant::now());
                    sleep(
                        backoff::pause(
                            BACKOFF_STEP_MAX,
                            full.retry_after().min(Some(SHED_PAUSE_MAX)),
                        )
                        .min(left),
                    )
                    .await;
                    continue;
                }
                Err(Error::Unavailable { .. }) if late => break,
                Err(error) => {
                    // The service makes these refusals before it looks up the request id. So they
                    // do not prove that no earlier attempt has left a ticket or a grant.
                    let is_early = matches!(error.code(), Some(Code::Shed | Code::Unauthenticated));
                    cleanup.armed =
                        self.leaves_something(&error) || is_early && self.request_id.is_none();
                    return Err(error);
                }
            }
            if asked.elapsed() < PART_MAX / 2 {
                // Avoid a busy loop if requests keep ending early.
                sleep(backoff::pause(early, None)).await;
                early = BACKOFF_STEP_MAX.min(early + 1);
            }
        }
        Err(Error::OutcomeUnknown {
            detail: "the lock was granted, but the response arrived after the grant's validity \
                     had run out"
                .to_owned(),
            problem: None,
            request_id: Some(request_id.clone()),
        })
    }

    /// Whether a long wait has left the grant too little validity to hand it to the caller. A
    /// repeat of the request restarts both the TTL and the time of [`Acquire::claim`], and the
    /// shorter of the two limits the validity.
    fn needs_repeat(&self, granted: &Granted) -> bool {
        let ttl = Duration::from_millis(granted.ttl_ms);
        let term = self.claim.map_or(ttl, |claim| claim.min(ttl));
        let took = BootInstant::now().saturating_since(granted.sent);
        is_short_after_wait(term, took, granted.remaining())
    }

    /// Whether the first attempt may go in a batch with other calls. A batch would probably send an
    /// acquire with any of these options back. An explicit request id may belong to a repeat, which
    /// must find its ticket or grant again. A node that knows no jobs would refuse the whole batch.
    fn is_plain(&self) -> bool {
        self.request_id.is_none()
            && self.permits.is_none()
            && self.claim.is_none()
            && self.holding.is_empty()
            && self.job.is_none()
    }

    /// Sends one request with the next part of the wait.
    async fn ask(
        &self,
        request_id: &str,
        sent: &Arc<Sent>,
        may_share: bool,
        left: Duration,
        deadline: Instant,
    ) -> Result<Granted, Error> {
        let wait = if self.wait.is_zero() { self.wait } else { left.clamp(PART_MIN, PART_MAX) };
        let mut call = self.call(request_id, wait, left > PART_MAX || self.keep_place)?;
        call.lock_call = Some(LockCall::new(Verb::Acquire, &self.resource, may_share));
        call.sent = Arc::clone(sent);
        call.is_standby = self.is_standby;
        let deadline = deadline.min(Instant::now() + OUTAGE_MAX + self.client.budget);
        self.client.run_until(&call, deadline, &|done| self.read_grant(done)).await
    }

    /// Parses the grant, and checks that it answers this request. A faulty proxy or cache could
    /// otherwise hand this caller the grant of another.
    fn read_grant(&self, done: Done) -> Result<Granted, Failure> {
        let grant = match self.permits {
            Some(permits) => semaphore::read(done, permits)?,
            None => done.read()?,
        };
        let is_own = grant.resource == self.resource
            && grant.client_id == self.client.client_id()
            && grant.mode == self.wanted_mode();
        if is_own { Ok(grant) } else { Err(Failure::of_other_request()) }
    }

    fn call(&self, request_id: &str, wait: Duration, keep_place: bool) -> Result<Call, Error> {
        let (ttl_ms, lease_id) = match &self.basis {
            Basis::Ttl(ttl) => (Some(ms(*ttl)), None),
            Basis::Lease(lease) => (None, Some(lease.id.to_string().into())),
            Basis::LeaseId(id) => (None, Some(id.as_str().into())),
        };
        let pair = |(name, value): &(String, String)| (name.clone().into(), value.clone().into());
        let mut body = api::Acquire::new(self.resource.as_str(), self.client.client_id());
        body.ttl_ms = ttl_ms;
        body.lease_id = lease_id;
        body.mode = self.wanted_mode();
        body.wait_ms = ms(wait);
        body.request_id = Some(request_id.into());
        body.claim_ms = self.claim.map(ms);
        body.hold_target_ms = self.hold_target.map(ms);
        body.keep_place = keep_place;
        body.shed_early = self.shed_early && !keep_place && !wait.is_zero();
        body.holding = self.holding.iter().map(held).collect();
        body.metadata =
            (!self.metadata.is_empty()).then(|| Metadata(self.metadata.iter().map(pair).collect()));
        body.permits = self.permits.map(u64::from);
        body.job = self.job.clone();
        let wait_ends = (!wait.is_zero()).then(|| Instant::now() + wait);
        Ok(Call::post("/v1/acquire-lock", &body)?.waiting(wait_ends, request_id))
    }

    /// Whether this error may have left a ticket or a grant behind.
    fn leaves_something(&self, error: &Error) -> bool {
        match error {
            Error::OutcomeUnknown { .. } => self.request_id.is_none(),
            Error::Unavailable { .. } | Error::Transport { .. } => true,
            // A fault of the service may have come after the grant.
            other => matches!(other.code(), Some(Code::RequestTimeout | Code::Internal)),
        }
    }
}

impl IntoFuture for Acquire {
    type Output = Result<Guard, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.guard())
    }
}

fn is_delay(error: &Error) -> bool {
    let Error::Shed(problem) = error else { return false };
    problem.reason.as_deref() == Some(Problem::HOLDERS_STALLED)
}

fn held((resource, token): &(String, u64)) -> Holding<'_> {
    Holding { resource: resource.into(), token: *token }
}
