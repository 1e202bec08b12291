//! Decides whether a proxy that has just acquired the upstream's lock must wait.
//!
//! A takeover is *clean* only if this directory was left in order (fence closed, lock released),
//! the service is the same cluster, and the previous grant is this directory's own, or neither it
//! nor the service knows of one. A process that regains the lock right after its own grant still
//! tracks its writes, so that is clean too. After any other takeover, newer tokens wait for one
//! settle time plus one lock TTL, and the service verifies every token from before.
//!
//! Why this is safe:
//!
//! 1. The fence closes in order only with no write in flight and no wait pending. That covers all
//!    earlier proxies. With no grant in between, the directory has also missed no token.
//! 2. Any other proxy stops sending within its TTL, and its writes end within its settle time.
//!    Each grant announces both. The wait uses the longest of ours and of all unsettled grants.
//! 3. A restored service may have forgotten grants. It has a new cluster id and a history that does
//!    not reach back, so it proves nothing. Neither does a failed request.
//!
//! A grant that the service has forgotten takes its announced times with it; then ours apply.

use crate::handler::Handler;
use crate::home::Home;
use crate::settings::TIME_MAX;
use crate::upstream_lock::{SETTLE_MS, TTL_MS, UpstreamLock};
use leasehold_client::GrantsFilter;
use leasehold_client::api::{GrantRecord, Time};
use std::time::Duration;

/// How many grants of the lock are read.
const HISTORY: usize = 64;

/// What a new grant of the lock inherits.
#[derive(Debug)]
pub(crate) struct Takeover {
    /// The token of the new grant.
    token: u64,
    cluster: Option<String>,
    predecessor: Predecessor,
    clean: bool,
    /// The longest TTL and settle time of any proxy that may still have writes in flight.
    ttl: Duration,
    settle: Duration,
}

/// Who served the upstream last.
#[derive(Debug, PartialEq, Eq)]
enum Predecessor {
    Absent,
    ThisDirectory,
    OtherDirectory,
    /// The history is unreadable or too short.
    Unknown,
    /// The directory was used with another cluster. Holds its id, if recorded.
    OtherCluster(Option<String>),
}

impl Takeover {
    /// Applies the rule to the grant with `token`. `in_order` says that this directory's last
    /// tenure left no untracked write. `last_ttl` is the TTL of a grant that it never released.
    pub(crate) async fn assess(
        lock: &UpstreamLock,
        token: u64,
        in_order: bool,
        last_ttl: Option<Duration>,
    ) -> Self {
        let stats = lock.client.stats().await.inspect_err(|error| {
            tracing::warn!(%error, "the proxy could not read the cluster id from the lock service");
        });
        let cluster = stats.ok().and_then(|stats| stats.value.cluster_id).map(|id| id.into_owned());
        let grants = read_grants(lock, None).await.unwrap_or_default();
        let now = grants.iter().find(|grant| grant.token == token).map(|grant| grant.granted_at);
        let earlier: Vec<_> = grants.iter().filter(|grant| grant.token < token).collect();
        let predecessor = identify(lock, cluster.as_deref(), earlier.first().copied(), now).await;

        let (mut ttl, mut settle) = (lock.ttl.max(last_ttl.unwrap_or_default()), lock.settle);
        // A short tenure must not hide an unsettled one before it.
        for (age, grant) in earlier.iter().enumerate() {
            let its_ttl = lock.ttl.max(announced_time(grant, TTL_MS));
            let its_settle = lock.settle.max(announced_time(grant, SETTLE_MS));
            let settled = grant.ended_at.zip(now).is_some_and(|(ended, now)| {
                Duration::from_millis(now.0.saturating_sub(ended.0)) > its_ttl + its_settle
            });
            if age == 0 || !settled {
                (ttl, settle) = (ttl.max(its_ttl), settle.max(its_settle));
            }
        }
        let alone = matches!(predecessor, Predecessor::Absent | Predecessor::ThisDirectory);
        let clean = alone && in_order && last_ttl.is_none();
        Self { token, cluster, predecessor, clean, ttl, settle }
    }

    /// How long newer tokens wait. `None` after a clean takeover.
    pub(crate) fn wait(&self) -> Option<Duration> {
        (!self.clean).then(|| self.ttl + self.settle)
    }

    /// Starts the wait and the token checks, then records the tenure. Call it before the gate
    /// opens. After a failure the tenure stays unrecorded, so the next takeover is not clean.
    pub(crate) async fn apply(&self, handler: &Handler, home: &Home) {
        let Handler { fence, checks, .. } = handler;
        if let Some(wait) = self.wait() {
            tracing::warn!(
                ?wait,
                "no clean shutdown with this data directory is on record: the proxy delays \
                 requests with newer tokens until earlier writes have had time to finish on the \
                 upstream"
            );
            fence.hold_newer_for(wait);
            checks.distrust_for(self.ttl);
            let seen = match fence.highest_of_all().await {
                Ok(seen) => seen.unwrap_or_default(),
                Err(error) => {
                    tracing::error!(
                        %error,
                        "could not read from the data directory which tokens this proxy has seen: \
                         no stored token is trusted without a check with the lock service (if \
                         --check-tokens is on)"
                    );
                    checks.suspect_below(u64::MAX);
                    return;
                }
            };
            // Also after our own crash, which looks like a rolled-back directory. A new service may
            // issue tokens below those seen here.
            let below = self.token.max(seen.saturating_add(1));
            self.warn_of_missed_tokens(checks.are_on(), seen, below, home);
            checks.suspect_below(below);
            if let Err(error) = home.suspect_also_below(below) {
                tracing::error!(
                    %error,
                    "could not update the proxy's data directory: the next start will not know \
                     which tokens to check with the lock service"
                );
                return;
            }
        }
        let recorded = self.cluster.as_deref().map_or(Ok(()), |id| home.set_cluster(id));
        if let Err(error) = recorded.and_then(|()| home.set_last_tenure(self.token)) {
            tracing::error!(%error, "could not record the cluster id or the token of the proxy's \
                own lock: the next start will treat this data directory as a new one");
        }
    }

    fn warn_of_missed_tokens(&self, checks_on: bool, seen: u64, below: u64, home: &Home) {
        let why = match &self.predecessor {
            Predecessor::Absent | Predecessor::ThisDirectory => return,
            Predecessor::OtherDirectory => "the previous proxy for this upstream had another data \
                directory, so the highest tokens that it saw are unknown"
                .to_owned(),
            Predecessor::Unknown => "the lock service has no record of the previous proxy for \
                this upstream: the service was recently restored or recovered, or the record has \
                expired (--history-max, --history-ms)"
                .to_owned(),
            Predecessor::OtherCluster(before) => format!(
                "this data directory was used with the cluster {}, but the lock service is now \
                 the cluster {}: the service was restored, recovered, bootstrapped again, or is a \
                 different service",
                before.as_deref().unwrap_or("(unknown)"),
                self.cluster.as_deref().unwrap_or("(unknown)"),
            ),
        };
        let lower = matches!(self.predecessor, Predecessor::OtherCluster(_)) && self.token <= seen;
        let action = match (checks_on, lower) {
            (true, false) => {
                "older tokens are checked with the service before they are accepted: no action is \
                 needed"
            }
            (true, true) => "older tokens are checked with the service before they are accepted",
            (false, _) => {
                "stale tokens may pass this proxy: restart it with --check-tokens on, or with the \
                 previous proxy's data directory if that still exists"
            }
        };
        tracing::warn!(data_dir = %home.dir().display(), below, "{why}; {action}");
        if lower {
            tracing::error!(
                token = self.token,
                seen,
                "the service issues lower tokens than this proxy has seen, and may issue the same \
                 ones again. The proxy refuses these tokens for every resource on which it has \
                 seen a higher one: restore the service with a --token-floor of at least the \
                 highest token seen"
            );
        }
    }
}

/// `last` is the previous grant of the lock, and `now` the time of the new one.
async fn identify(
    lock: &UpstreamLock,
    cluster: Option<&str>,
    last: Option<&GrantRecord<'_>>,
    now: Option<Time>,
) -> Predecessor {
    let tenure = lock.home.last_tenure().ok();
    let unused = lock.home.is_new() && tenure == Some(0);
    match lock.home.cluster() {
        Ok(Some(before)) if cluster == Some(before.as_str()) => {}
        Ok(None) if unused => {}
        before => return Predecessor::OtherCluster(before.ok().flatten()),
    }
    let us = lock.client.client_id();
    match (last, now) {
        (Some(last), Some(_)) if Some(last.token) == tenure && last.client_id == us => {
            Predecessor::ThisDirectory
        }
        (Some(_), Some(_)) => Predecessor::OtherDirectory,
        (None, Some(now)) if unused => {
            // The service refuses a query for a time that its history does not reach.
            let span = u64::try_from((lock.ttl + lock.settle).as_millis()).unwrap_or(u64::MAX);
            let reached = read_grants(lock, Some(Time(now.0.saturating_sub(span)))).await;
            if reached.is_some() { Predecessor::Absent } else { Predecessor::Unknown }
        }
        _ => Predecessor::Unknown,
    }
}

/// The latest grants of the lock, newest first, or those valid at `at`.
async fn read_grants(lock: &UpstreamLock, at: Option<Time>) -> Option<Vec<GrantRecord<'static>>> {
    let resource = Some(lock.resource.clone());
    let filter = GrantsFilter { resource, at, limit: Some(HISTORY), ..GrantsFilter::default() };
    let page = lock.client.grants(filter).next_page().await.inspect_err(|error| {
        tracing::warn!(
            %error,
            "the history of the proxy's own lock cannot be read from the lock service: an unclean \
             shutdown of the previous proxy is assumed"
        );
    });
    Some(page.ok()?.map(|page| page.value.items).unwrap_or_default())
}

/// A time from a grant's metadata. Zero if absent or malformed.
fn announced_time(grant: &GrantRecord<'_>, name: &str) -> Duration {
    let mut pairs = grant.metadata.iter().flat_map(|metadata| &metadata.0);
    let ms = pairs.find(|(key, _)| key == name).and_then(|(_, ms)| ms.parse().ok());
    Duration::from_millis(ms.unwrap_or(0)).min(TIME_MAX)
}
