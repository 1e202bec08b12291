//! The leader's timer: it measures outages, and ends the leases whose deadlines have passed.
//!
//! An outage is time in which the process was frozen or could not commit. Clients cannot renew
//! then, so that time is added to every lease. The timer also drives the other periodic work, so
//! that nothing is proposed before an outage has been counted.

use crate::cluster::confirm::Confirmer;
use crate::cluster::replica::Replica;
use crate::leader::batcher::Batcher;
use crate::leader::chores::Chores;
use crate::leader::due_commands::{AGAIN, DueCommands};
use crate::leader::hub::cell::Resolution;
use crate::leader::hub::{Hub, SILENT};
use crate::leader::propose::Class;
use crate::leader::retention::Trimmer;
use crate::metrics::Metrics;
use crate::runtime;
use leasehold_core::{Command, LeaseId};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The lease timer wakes at least this often.
const TICK: Duration = Duration::from_millis(100);
/// If the timer wakes up more than this much too late, the process was frozen or starved of
/// processor time. Clients could not renew meanwhile, so the delay counts as an outage.
const LATE: Duration = TICK.saturating_mul(2);
/// The most leases in one `Expire` command. When many leases expire at once, clients' requests can
/// then be committed between those commands.
const EXPIRE_MAX: usize = 64;
/// The most rounds of up to `EXPIRE_MAX` leases that the timer checks for expiry in one wake-up.
const EXPIRE_PASS: usize = 2_000;
/// The interval of snapshot checks and gauge updates.
const CHORES: Duration = Duration::from_secs(1);

pub(crate) struct LeaseTimer {
    pub(crate) hub: Arc<Hub>,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) confirmer: Confirmer,
    pub(crate) replica: Arc<Replica>,
    pub(crate) metrics: Metrics,
    pub(crate) due_commands: DueCommands,
    pub(crate) trimmer: Trimmer,
    pub(crate) chores: Chores,
}

impl LeaseTimer {
    pub(crate) async fn run(mut self) {
        let mut woke = runtime::now();
        let mut chores_at = woke;
        let mut trim_at = woke;
        let mut stamp_at = woke;
        let mut confirmed_at = woke;
        while !self.replica.stopped.is_set() {
            let wake_at = self.next_wake(woke);
            tokio::select! {
                () = runtime::sleep_until(wake_at) => {}
                () = self.hub.changed.notified() => {}
            }
            let now = runtime::now();
            // Count the outage before anything expires. Otherwise a process that was frozen would,
            // on resuming, expire leases that their clients had no chance to renew.
            let lateness = now.saturating_duration_since(wake_at);
            if lateness > LATE {
                self.add_outage(lateness, now);
            }
            woke = now;
            if now >= chores_at {
                chores_at = now + CHORES;
                self.chores.run().await;
            }
            let Some(term) = self.hub.term() else {
                confirmed_at = now;
                continue;
            };
            if !self.confirm(&mut confirmed_at).await {
                continue;
            }
            // A stalled commit is counted as an outage only once it is applied. Until then the
            // deadlines lack that time, so nothing may expire.
            if !self.hub.memory().is_stalled(now) {
                self.expire(term, now);
            }
            self.due_commands.propose(term, now);
            if now >= stamp_at {
                stamp_at = now + CHORES;
                self.trimmer.stamp_if_needed();
                self.trimmer.sweep_if_needed();
            }
            if now >= trim_at {
                trim_at = now + self.trimmer.trim(term).await;
            }
        }
    }

    fn next_wake(&self, woke: Instant) -> Instant {
        let memory = self.hub.memory();
        let due = memory.due.next().into_iter().chain(memory.clock.next_due()).min();
        let tick = woke + TICK;
        due.map_or(tick, |due| due.clamp(woke + Duration::from_millis(1), tick))
    }

    fn add_outage(&self, length: Duration, end: Instant) {
        self.hub.memory().clock.add_outage(length, end);
        self.metrics.outage_seconds.inc_by(length.as_secs_f64());
        tracing::warn!(
            length_ms = runtime::ms(length),
            "extending every lease by the time that the service was unavailable"
        );
    }

    /// Asks a quorum to confirm that this node still leads, and returns whether it did.
    ///
    /// Clients cannot renew while the leader has no quorum. So the caller expires nothing without
    /// this confirmation, and a long gap since the previous one, at `confirmed_at`, counts as an
    /// outage.
    async fn confirm(&self, confirmed_at: &mut Instant) -> bool {
        let confirmed = self.confirmer.confirm().await.is_ok();
        let now = runtime::now();
        if confirmed {
            let silent = now.saturating_duration_since(*confirmed_at);
            *confirmed_at = now;
            if silent > SILENT {
                self.add_outage(silent, now);
            }
        }
        confirmed
    }

    /// Proposes the expiry of the leases whose deadlines have passed at `now`.
    fn expire(&self, term: u64, now: Instant) {
        for _ in 0..EXPIRE_PASS {
            let (expired, next) = {
                let mut memory = self.hub.memory();
                let expired = memory.clock.expired(now, EXPIRE_MAX);
                // `now` was read before `term`, so no deadline of a later term has passed by `now`.
                debug_assert!(
                    expired.is_empty() || memory.term == Some(term),
                    "invariant 16: an expiry carries the term in which it was decided"
                );
                (expired, memory.clock.next_due())
            };
            if expired.is_empty() {
                // The heap entries of this round were all for renewed or ended leases. Overdue
                // leases may still follow, so stop only if the next entry is not due.
                if next.is_none_or(|next| next > now) {
                    return;
                }
                continue;
            }
            let leases = expired.len() as u64;
            let command = Command::Expire { leases: expired.clone(), term };
            match self.batcher.propose(Class::Background, command) {
                Some(answer) => {
                    let (hub, metrics) = (self.hub.clone(), self.metrics.clone());
                    runtime::spawn(async move {
                        match answer.await {
                            Ok(Resolution::Outcome(_)) => metrics.expired.inc_by(leases),
                            // The expiry was not applied, or its outcome is unknown. Propose it
                            // again for as long as this term lasts.
                            _ => retry_expiry(&hub, &expired, term),
                        }
                    });
                }
                None => return retry_expiry(&self.hub, &expired, term),
            }
        }
    }
}

fn retry_expiry(hub: &Hub, leases: &[LeaseId], term: u64) {
    let again_at = runtime::now() + AGAIN;
    let mut memory = hub.memory();
    if memory.term == Some(term) {
        for lease in leases {
            memory.clock.retry_expiry(*lease, again_at);
        }
    }
}
