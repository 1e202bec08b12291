//! Decides whether a proxy that has just acquired its own lock must make newer tokens wait.
//!
//! Only one proxy may serve an upstream, so each proxy holds a lock on it. Acquiring that lock is a
//! *takeover*, and the time under one grant is a *tenure*. The previous proxy may have left two
//! dangers behind. Its writes may still be running in the upstream, for up to its *settle time*
//! after it stopped sending. And if it had another data directory, it has seen tokens that this
//! proxy does not know.
//!
//! A takeover is *clean*, and free of both dangers, only if all of these hold:
//!
//! - This data directory was left in order: its *fence* (the file of the highest tokens) was closed
//!   cleanly, and its grant released. A process that regains a lost lock still tracks its own
//!   writes, so that counts as in order too.
//! - The lock service is still the same cluster.
//! - The previous grant of the lock was this directory's own. Or the directory is new, and the
//!   service knows of no previous grant.
//!
//! After any other takeover, newer tokens wait for one lock TTL plus one settle time, and every
//! token from before the takeover is verified with the service.
//!
//! Why this is safe:
//!
//! 1. The fence closes cleanly only if no write is in flight and its own takeover wait is over. So
//!    the writes of all earlier proxies have ended. If no other grant came in between, this
//!    directory has not missed any token either.
//! 2. Any other proxy stops sending within its TTL, and its writes end within its settle time. Each
//!    grant announces both times in its metadata. The wait uses the longest times among this proxy
//!    and all earlier grants whose writes may not have ended.
//! 3. A restored service may have forgotten grants. But it has a new cluster id, and its history
//!    does not reach back before the restore, so it is never taken as proof of a clean takeover.
//!    Nor is a failed request to the service.
//!
//! If the service has forgotten a grant, the times that it announced are unknown, and this proxy's
//! own times are used instead.

use crate::handler::Handler;
use crate::home::Home;
use crate::settings::TIME_MAX;
use crate::upstream_lock::{SETTLE_MS, TTL_MS, UpstreamLock};
use leasehold_client::GrantsFilter;
use leasehold_client::api::{GrantRecord, Time};
use std::time::Duration;

/// How many of the lock's latest grants are read from the service's history.
const HISTORY: usize = 64;

/// What is known about earlier proxies at the moment when this proxy gets the lock.
#[derive(Debug)]
pub(crate) struct Takeover {
    /// The token of the new grant.
    token: u64,
    /// The id of the cluster that issued the grant, if it could be read.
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
    /// Nobody: this directory is new, and the service's history has no earlier grant.
    Absent,
    ThisDirectory,
    OtherDirectory,
    /// The history is unreadable or too short.
    Unknown,
    /// The directory was used with another cluster. Holds its id, if recorded.
    OtherCluster(Option<String>),
}

impl Takeover {
    /// Decides whether the takeover by the grant with `token` is clean.
    ///
    /// `in_order` says that this directory's last tenure left no write that this process does not
    /// track. `last_ttl` is the TTL of this directory's previous grant, if that was never released.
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
        // The latest earlier grant (`age` 0) always counts. If its tenure was short, the writes of
        // the proxy before it may still be running. So an older grant counts too, unless it is
        // `settled`: it ended more than its TTL plus its settle time ago.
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

    /// Acts on the decision. Unless the takeover is clean, this makes newer tokens wait and has
    /// older tokens verified. It then records the new tenure in the data directory.
    ///
    /// Call it before writes are admitted. If a step fails, the tenure is not recorded, so the next
    /// takeover is not clean.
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
            // Every token below `below` must be verified once. That also holds after a crash on
            // this same directory, because a directory that was rolled back looks just the same.
            // The new grant's token alone is not enough as a bound, because a new lock service may
            // issue lower tokens than this directory has seen.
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

    /// Logs why this directory may have missed tokens, and what the operator should do. `seen` is
    /// the highest token in the fence, and tokens under `below` will be verified.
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

/// Works out who served the upstream last. `last` is the lock's previous grant in the service's
/// history, and `now` is the time of the new grant.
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
            // Finding no earlier grant proves something only if the history goes back for as long
            // as a write can last. The service refuses a query for a time that its history does not
            // reach, so ask for that time.
            let span = u64::try_from((lock.ttl + lock.settle).as_millis()).unwrap_or(u64::MAX);
            let reached = read_grants(lock, Some(Time(now.0.saturating_sub(span)))).await;
            if reached.is_some() { Predecessor::Absent } else { Predecessor::Unknown }
        }
        _ => Predecessor::Unknown,
    }
}

/// The latest grants of the lock, newest first, or with `at` the grants that were valid at that
/// time. `None` if the request fails.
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
