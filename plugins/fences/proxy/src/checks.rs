//! Verifies fencing tokens with the lock service.
//!
//! The proxy's fence records the highest token that it has seen for each resource. If a client sent
//! an invented high token, the fence would refuse the real holder from then on. So a token that is
//! higher than the fence's is first checked with the service. Later requests with the same token
//! normally need no check, because the fence remembers it.
//!
//! That is not enough if another proxy may have served the upstream, because this fence does not
//! know the tokens that the other proxy saw. Two more rules then apply:
//!
//! - Every token below a bound is *suspect*, even if it is the highest in the fence. A suspect
//!   token is checked once, and a good result is cached.
//! - For as long as the other proxy may still be running, this proxy *distrusts* all results. It
//!   checks each token on every use and caches nothing, because the other proxy could admit a newer
//!   token right after the check.

use crate::fencing::Fencing;
use crate::metrics::Metrics;
use crate::problem::{Code, Problem};
use crate::settings::Limits;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared, WeakShared};
use leasehold_client::Client;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// The `Retry-After` for a check that could not be made, unless the service names another delay.
const AGAIN: Duration = Duration::from_secs(1);

/// The cache of verified tokens is cleared at this size.
const GOOD_MAX: usize = 10_000;

type PendingCheck = BoxFuture<'static, Result<(), Problem>>;

#[derive(Debug)]
pub(crate) struct Checks {
    client: Client,
    /// The setting `--check-tokens`.
    on: bool,
    /// Tokens below this bound are suspect: another proxy may have seen a newer token for the same
    /// resource.
    suspect_below: AtomicU64,
    /// For each resource, the suspect token that has been verified since the bound last rose.
    good: Mutex<HashMap<String, u64>>,
    /// Until this instant another proxy may still admit newer tokens, so no result is cached.
    distrust_until: Mutex<Option<Instant>>,
    /// Limits the concurrent requests to the service (`--checks-max`).
    permits: Arc<Semaphore>,
    /// The checks in progress, so that concurrent checks of one token share a request. The
    /// references are weak, so that a check is cancelled when all its callers have gone.
    pending: Mutex<HashMap<Fencing, WeakShared<PendingCheck>>>,
    metrics: Arc<Metrics>,
    /// How long a check may wait for a permit, and how long it may then wait for the response.
    within: Duration,
}

impl Checks {
    pub(crate) fn new(client: &Client, on: bool, limits: &Limits, metrics: &Arc<Metrics>) -> Self {
        Self {
            client: client.with_budget(limits.check_timeout),
            on,
            suspect_below: AtomicU64::new(0),
            good: Mutex::default(),
            distrust_until: Mutex::new(None),
            permits: Arc::new(Semaphore::new(limits.checks_max)),
            within: limits.check_timeout,
            pending: Mutex::default(),
            metrics: Arc::clone(metrics),
        }
    }

    /// Requires one check of each token below `token`, even if the fence has seen it.
    pub(crate) fn suspect_below(&self, token: u64) {
        let mut good = self.good.lock();
        if self.suspect_below.fetch_max(token, Ordering::AcqRel) < token {
            good.clear();
        }
    }

    /// Checks every token on every use for `span`, and once more afterwards.
    pub(crate) fn distrust_for(&self, span: Duration) {
        let mut until = self.distrust_until.lock();
        // Add the longest time that a check can take: one timeout for its permit, and one for the
        // response. A later check may share a request that began before `span` was over.
        *until = (*until).max(Instant::now().checked_add(span + 2 * self.within));
    }

    /// Whether a token needs a check even if the fence admits it.
    pub(crate) fn is_suspect(&self, fencing: &Fencing) -> bool {
        let below = self.suspect_below.load(Ordering::Acquire);
        let is_good = || self.good.lock().get(&fencing.resource) == Some(&fencing.token);
        self.on && fencing.token < below && !is_good()
    }

    fn distrusts(&self) -> bool {
        self.distrust_until.lock().is_some_and(|until| Instant::now() < until)
    }

    /// Caches that a suspect token was found good. `asked_below` is the value that `suspect_below`
    /// had when the check began.
    fn remember(&self, fencing: &Fencing, asked_below: u64) {
        let mut good = self.good.lock();
        // If the bound rose meanwhile, another proxy may have admitted a newer token since the
        // service answered.
        if fencing.token < asked_below && self.suspect_below.load(Ordering::Acquire) == asked_below
        {
            if good.len() >= GOOD_MAX {
                good.clear();
            }
            good.insert(fencing.resource.clone(), fencing.token);
        }
    }

    pub(crate) fn are_on(&self) -> bool {
        self.on
    }

    /// Whether a token needs a check before the fence sees it. `highest` is the highest token that
    /// the fence has for the resource.
    pub(crate) fn is_new(&self, fencing: &Fencing, highest: Option<u64>) -> bool {
        let unseen = highest.is_none_or(|highest| fencing.token > highest);
        self.on && (unseen || self.distrusts() || self.is_suspect(fencing))
    }

    /// Asks the service about a token. Succeeds only if it is the token of the resource's newest
    /// exclusive grant.
    pub(crate) async fn check(&self, fencing: &Fencing) -> Result<(), Problem> {
        if self.distrusts() {
            // Make this token suspect, so that it is checked once more after the distrust ends.
            self.suspect_below(fencing.token.saturating_add(1));
        }
        let trusted = !self.distrusts();
        let below = self.suspect_below.load(Ordering::Acquire);
        let pending = self.ask(fencing);
        let verdict = pending.await;
        if trusted && verdict.is_ok() {
            self.remember(fencing, below);
        }
        // Remove the finished check, unless a new check of the same token has replaced it.
        let mut all = self.pending.lock();
        if all
            .get(fencing)
            .is_some_and(|pending| pending.upgrade().is_none_or(|pending| pending.peek().is_some()))
        {
            all.remove(fencing);
        }
        verdict
    }

    /// Joins the check of this token that is in progress, or starts one.
    fn ask(&self, fencing: &Fencing) -> Shared<PendingCheck> {
        let mut all = self.pending.lock();
        if let Some(pending) = all.get(fencing).and_then(WeakShared::upgrade)
            && pending.peek().is_none()
        {
            return pending;
        }
        // Drop checks whose callers have gone.
        all.retain(|_, pending| pending.upgrade().is_some());
        let question = ask(
            self.client.clone(),
            Arc::clone(&self.permits),
            self.within,
            fencing.clone(),
            Arc::clone(&self.metrics),
        );
        let pending = question.boxed().shared();
        if let Some(weak) = pending.downgrade() {
            all.insert(fencing.clone(), weak);
        }
        pending
    }
}

/// Sends one check to the service, as soon as a permit is free.
async fn ask(
    client: Client,
    permits: Arc<Semaphore>,
    within: Duration,
    fencing: Fencing,
    metrics: Arc<Metrics>,
) -> Result<(), Problem> {
    // The semaphore is never closed, so `acquire_owned` cannot fail.
    let verdict = match timeout(within, permits.acquire_owned()).await {
        Err(_) => {
            let why = format!(
                "the check timed out after {} ms of waiting at the limit on concurrent token \
                 checks (--checks-max)",
                within.as_millis()
            );
            Err(unavailable(&fencing, &why).retry_after(AGAIN))
        }
        Ok(_permit) => {
            let _asking = metrics.asking();
            match client.fence_check(&fencing.resource, fencing.token).await {
                Ok(checked) => judge(&fencing, checked.highest_token),
                Err(error) => Err(unavailable(&fencing, &error.to_string())
                    .retry_after(error.retry_after().unwrap_or(AGAIN))),
            }
        }
    };
    metrics.checked(verdict.as_ref().err().map(|problem| problem.code));
    verdict
}

fn unavailable(fencing: &Fencing, why: &str) -> Problem {
    let detail = format!(
        "the token could not be checked with the lock service, and nothing was written: {why}"
    );
    Problem::about(Code::CheckUnavailable, &fencing.resource, fencing.token, detail)
}

/// Compares a token with `highest`, the token of the resource's newest exclusive grant according to
/// the service.
fn judge(fencing: &Fencing, highest: Option<u64>) -> Result<(), Problem> {
    match highest {
        Some(highest) if fencing.token == highest => Ok(()),
        Some(highest) if fencing.token < highest => {
            Err(Problem::stale(&fencing.resource, fencing.token, highest))
        }
        highest => {
            let (resource, token) = (&fencing.resource, fencing.token);
            let detail = match highest {
                Some(_) => format!(
                    "no exclusive grant of {resource} with token {token} is known to the lock \
                     service"
                ),
                None => format!(
                    "the lock service cannot confirm that token {token} is the newest of \
                     {resource}: the service never issued that token, or may have lost a newer \
                     one, for example in a restore"
                ),
            };
            let problem =
                Problem::about(Code::UnknownToken, &fencing.resource, fencing.token, detail);
            Err(Problem { highest_token: highest, ..problem })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use leasehold_client::api::FenceChecked;
    use leasehold_client_fake::{Fake, Reply};

    #[test]
    fn only_the_highest_that_was_issued_is_good() {
        let fencing = Fencing { resource: "a".to_owned(), token: 34 };
        let judged = |highest| judge(&fencing, highest).map_err(|problem| problem.code);
        assert_eq!(judged(Some(34)), Ok(()));
        assert_eq!(judged(Some(35)), Err(Code::StaleToken));
        assert_eq!(judged(Some(33)), Err(Code::UnknownToken));
        assert_eq!(judged(None), Err(Code::UnknownToken));
    }

    #[tokio::test]
    async fn those_who_ask_the_same_at_the_same_time_share_one_answer() {
        let (service, checks) = checks().await;
        let fencing = |token| Fencing { resource: "a".to_owned(), token };
        let (good, stale) = (fencing(34), fencing(33));
        let pending = (0..50).map(|_| checks.check(&good)).collect::<Vec<_>>();
        assert!(join_all(pending).await.iter().all(Result::is_ok));
        assert_eq!(service.received().len(), 1);
        assert_eq!(
            checks.check(&stale).await.map_err(|problem| problem.code),
            Err(Code::StaleToken)
        );
        assert!(checks.pending.lock().is_empty());
        // The fence remembers good tokens; this cache does not.
        assert!(checks.check(&good).await.is_ok());
        assert_eq!(service.received().len(), 3);
    }

    #[test]
    fn what_another_directory_let_through_is_not_trusted() {
        let client = Client::new("http://127.0.0.1:1").expect("a client");
        let limits = Limits::default();
        let metrics = Metrics::new(&limits).expect("metrics");
        let checks = Checks::new(&client, true, &limits, &metrics);
        let fencing = Fencing { resource: "a".to_owned(), token: 34 };
        assert!(checks.is_new(&fencing, None) && checks.is_new(&fencing, Some(33)));
        assert!(!checks.is_new(&fencing, Some(34)));
        checks.suspect_below(35);
        assert!(checks.is_new(&fencing, Some(34)));
        checks.suspect_below(2);
        assert!(checks.is_new(&fencing, Some(34)), "it never goes down");
    }

    async fn checks() -> (Fake, Checks) {
        let service = Fake::start(|_| {
            let checked = FenceChecked { current: true, highest_token: Some(34) };
            Reply::json(200, &checked)
        });
        let service = service.await.expect("a port");
        let client = Client::new(service.url()).expect("a client");
        let limits = Limits { check_timeout: Duration::from_secs(60), ..Limits::default() };
        let metrics = Metrics::new(&limits).expect("metrics");
        (service, Checks::new(&client, true, &limits, &metrics))
    }

    #[tokio::test]
    async fn a_token_from_before_is_asked_about_once() {
        let (_service, checks) = checks().await;
        let fencing = |resource: &str, token| Fencing { resource: resource.to_owned(), token };
        checks.suspect_below(100);
        let (good, stale) = (fencing("a", 34), fencing("b", 33));
        assert!(checks.is_new(&good, Some(34)) && checks.is_suspect(&good));
        assert!(checks.check(&good).await.is_ok() && checks.check(&stale).await.is_err());
        assert!(!checks.is_new(&good, Some(34)) && !checks.is_suspect(&good));
        // Other tokens stay suspect.
        assert!(checks.is_suspect(&fencing("a", 33)) && checks.is_suspect(&stale));
        checks.suspect_below(100);
        assert!(!checks.is_suspect(&good));
        checks.suspect_below(101);
        assert!(checks.is_suspect(&good), "somebody else has been here since");
    }

    #[tokio::test]
    async fn no_answer_stays_good_while_another_proxy_may_go_on() {
        let (_service, checks) = checks().await;
        let fencing = Fencing { resource: "a".to_owned(), token: 34 };
        checks.distrust_for(Duration::ZERO);
        for _ in 0..2 {
            assert!(checks.is_new(&fencing, Some(34)));
            assert!(checks.check(&fencing).await.is_ok());
            assert!(checks.is_suspect(&fencing), "it is asked about again before it goes on");
        }
    }
}
