//! The metrics of grants and waits, which the leader counts when it applies a log entry.
//!
//! The leader also passes the end of each wait and grant to an observer, from which the statistics
//! crate builds the dashboard's figures. Leader elections among clients are treated apart: the
//! winner holds its lock indefinitely and the *standbys* wait as long, which would distort those
//! figures.

use leasehold_core::command::{EndedHow, LeftHow};
use leasehold_core::{ClientId, Owner, ResourceName, Token};
use leasehold_util::metrics::Maker;
use prometheus::{Histogram, IntCounter};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The end of a wait or a grant, as the leader sees it in the log. This includes ends that no
/// response reports, such as an expiry.
#[derive(Debug, Clone, Copy)]
pub enum Ending<'a> {
    /// A waiter left its queue, with or without a grant. The wait of a standby in a leader election
    /// is not reported.
    Wait(EndedWait<'a>),
    /// The grant with this token expired after this time.
    Expiry(Token, Duration),
    /// A holder released its grant, or ended its lease, after this time. The time is `None` for the
    /// winner of an election, and if it is unknown.
    Release(Option<Duration>),
}

/// A wait that is over.
#[derive(Debug, Clone, Copy)]
pub struct EndedWait<'a> {
    /// The time in the queue, over all attempts of the request.
    pub waited: Duration,
    /// The token that the waiter got, or why it got none.
    pub outcome: Result<Token, LeftHow>,
    /// The client that held the lock longest during the wait. `None` if that is unknown, or the
    /// waiter got the lock sooner than [`EndedWait::NOTABLE`].
    pub behind: Option<&'a ClientId>,
}

impl EndedWait<'_> {
    /// A wait that ends with a grant in less than this time is ordinary contention, and nobody is
    /// named as its cause.
    pub const NOTABLE: Duration = Duration::from_secs(1);
}

type Observer = Box<dyn Fn(&ResourceName, &Owner, Ending<'_>) + Send + Sync>;

/// Passes endings to their observer, once there is one.
#[derive(Clone, Default)]
pub(crate) struct Endings(pub(crate) Arc<OnceLock<Observer>>);

impl Endings {
    pub(crate) fn record(
        &self,
        resource: &ResourceName,
        owner: &Owner,
        ending: Option<Ending<'_>>,
    ) {
        if let Some((observer, ending)) = self.0.get().zip(ending) {
            observer(resource, owner, ending);
        }
    }
}

impl std::fmt::Debug for Endings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Endings")
    }
}

// The upper bounds of the histograms' buckets, in seconds.
const WAITS: &[f64] =
    &[0.001, 0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0, 900.0, 3_600.0];
const HOLDS: &[f64] =
    &[0.01, 0.05, 0.25, 1.0, 2.5, 10.0, 30.0, 60.0, 300.0, 900.0, 3_600.0, 14_400.0, 86_400.0];
const HANDOVERS: &[f64] = &[0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.1, 0.5, 2.5];

#[derive(Debug, Clone)]
pub(crate) struct LockEvents {
    pub(crate) endings: Endings,
    pub(crate) issued: IntCounter,
    pub(crate) handover: Histogram,
    grants_ended: [IntCounter; 5],
    waits_ended: [IntCounter; 7],
    hold: Histogram,
    wait: Histogram,
}

impl LockEvents {
    pub(super) fn new(make: Maker<'_>) -> prometheus::Result<Self> {
        let grants = make.counters("leasehold_grants_ended_total", "Ended grants", &["how"])?;
        let waits =
            make.counters("leasehold_waits_ended_total", "Waiters that left a queue", &["how"])?;
        Ok(Self {
            endings: Endings::default(),
            issued: make
                .counter("leasehold_grants_issued_total", "Grants, each with a new token")?,
            handover: make.histogram(
                "leasehold_handover_seconds",
                "Time from proposing the entry that frees a lock to waking its next holder",
                HANDOVERS,
            )?,
            grants_ended: ["released", "expired", "forced", "revoked", "passed_on"]
                .map(|how| grants.with_label_values(&[how])),
            waits_ended: [
                "granted",
                "timed_out",
                "disconnected",
                "cancelled",
                "lease_ended",
                "deadlock",
                "denied",
            ]
            .map(|how| waits.with_label_values(&[how])),
            hold: make.histogram(
                "leasehold_hold_seconds",
                "Time for which a lock was held",
                HOLDS,
            )?,
            wait: make.histogram(
                "leasehold_wait_seconds",
                "Time in a queue, however it ended",
                WAITS,
            )?,
        })
    }

    /// Counts the end of a grant. `held` is `None` on a deposed leader, which may still apply its
    /// own entries but has forgotten when the grants began.
    pub(crate) fn end_grant(&self, how: EndedHow, held: Option<Duration>) {
        let [released, expired, forced, revoked, passed_on] = &self.grants_ended;
        match how {
            EndedHow::Released => released.inc(),
            EndedHow::Expired => expired.inc(),
            EndedHow::Forced => forced.inc(),
            EndedHow::Revoked => revoked.inc(),
            EndedHow::PassedOn => passed_on.inc(),
            // Neither case occurs here: a restore runs without a leader, and `Cancelled` is only
            // the end of a request that had no grant.
            EndedHow::Restored | EndedHow::Cancelled => {}
        }
        if let Some(held) = held {
            self.hold.observe(held.as_secs_f64());
        }
    }

    /// Counts the end of a wait. `left` is why the waiter left its queue, or `None` if it got the
    /// lock.
    pub(crate) fn end_wait(&self, left: Option<LeftHow>, waited: Option<Duration>) {
        let [granted, timed_out, disconnected, cancelled, lease_ended, deadlock, denied] =
            &self.waits_ended;
        match left {
            None => granted.inc(),
            Some(LeftHow::TimedOut) => timed_out.inc(),
            Some(LeftHow::Disconnected) => disconnected.inc(),
            Some(LeftHow::Cancelled) => cancelled.inc(),
            Some(LeftHow::LeaseEnded) => lease_ended.inc(),
            Some(LeftHow::Deadlock) => deadlock.inc(),
            Some(LeftHow::Denied) => denied.inc(),
        }
        if let Some(waited) = waited {
            self.wait.observe(waited.as_secs_f64());
        }
    }
}
