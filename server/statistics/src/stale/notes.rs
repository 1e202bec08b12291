//! What this node has seen of stale holders, and its report of that.

use super::fair;
use leasehold_convert::to_wire::history::ended_word;
use leasehold_core::LeaseId;
use leasehold_core::outcome::GrantRecord;
use leasehold_node::{LostLease, StaleObserver, StaleUse};
use leasehold_util::metrics::Maker;
use leasehold_wire::api::{StaleHolder, Time, Window};
use parking_lot::Mutex;
use prometheus::{IntCounterVec, Registry};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Instant;
use tokio::sync::Notify;

/// With the longest names, this many still fit into a report.
pub(super) const HOLDERS_MAX: usize = 320;
/// A trim makes room for many, so that few requests pay for one.
const HOLDERS_KEPT: usize = 256;
/// Leases that wait for their look-up. A whole fleet may come back at once after a partition.
const LEASES_MAX: usize = 4_096;
/// The first byte of a report. JSON would not fit, so postcard follows: raise this when the fields
/// of [`Report`] or [`StaleHolder`] change. A member with another format counts as missing.
const FORMAT: u8 = 1;

pub(super) struct Notes {
    started: Instant,
    seen: Mutex<Report>,
    leases: Mutex<BTreeMap<(LeaseId, StaleUse), UsedLease>>,
    has_leases: Notify,
    uses: IntCounterVec,
}

/// Its times, and `at` of each holder, count from the node's start.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) now_ms: u64,
    pub(super) holders: Vec<StaleHolder>,
    /// The time of the newest use that a bound has dropped.
    pub(super) dropped_ms: Option<u64>,
}

/// Uses of one kind, of one grant or lease.
#[derive(Clone, Copy)]
pub(super) struct Uses {
    kind: StaleUse,
    count: u64,
    /// How late the last one was.
    late_ms: u64,
}

pub(super) struct UsedLease {
    pub(super) lease: LostLease,
    pub(super) uses: Uses,
}

impl Notes {
    pub(super) fn new(registry: &Registry) -> prometheus::Result<Self> {
        let uses = Maker(registry).counters_by(
            "leasehold_stale_uses_total",
            "Late renewals, late releases and failed fence checks of grants that had ended.",
            "kind",
            ["renewal", "release", "fence_check"],
        )?;
        Ok(Self {
            started: Instant::now(),
            seen: Mutex::default(),
            leases: Mutex::default(),
            has_leases: Notify::new(),
            uses,
        })
    }

    pub(super) fn add(&self, record: &GrantRecord, uses: Uses) {
        let mut holder = StaleHolder::new(
            record.grant.resource.as_str(),
            record.grant.token.0,
            record.grant.owner.client.as_str(),
            ended_word(record.how),
            Time(record.ended_at_ms),
        );
        holder.at = Time(self.now_ms());
        holder.late_ms = uses.late_ms;
        let (label, count) = match uses.kind {
            StaleUse::Renewal => ("renewal", &mut holder.renewals),
            StaleUse::Release => ("release", &mut holder.releases),
            StaleUse::FenceCheck => ("fence_check", &mut holder.fence_checks),
        };
        *count = uses.count;
        self.uses.with_label_values(&[label]).inc_by(uses.count);
        self.seen.lock().add(holder);
    }

    /// Lets readers know that the list is incomplete.
    pub(super) fn note_dropped(&self) {
        self.seen.lock().dropped_ms = Some(self.now_ms());
    }

    /// Waits until a lost lease is used, and takes all that wait for their look-up.
    pub(super) async fn take_leases(&self) -> Vec<UsedLease> {
        self.has_leases.notified().await;
        let leases = std::mem::take(&mut *self.leases.lock());
        leases.into_values().collect()
    }

    pub(super) fn report(&self) -> Report {
        let mut seen = self.seen.lock();
        seen.advance(self.now_ms());
        Report::clone(&seen)
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}

impl StaleObserver for Notes {
    fn grant_used(&self, kind: StaleUse, record: &GrantRecord, late_ms: u64) {
        self.add(record, Uses { kind, count: 1, late_ms });
    }

    fn lease_used(&self, kind: StaleUse, lease: LostLease, late_ms: u64) {
        let key = (lease.id, kind);
        let mut leases = self.leases.lock();
        let earlier = leases.get(&key).map_or(0, |it| it.uses.count);
        if earlier == 0 && leases.len() >= LEASES_MAX {
            self.note_dropped();
            return;
        }
        let uses = Uses { kind, count: earlier + 1, late_ms };
        leases.insert(key, UsedLease { lease, uses });
        self.has_leases.notify_one();
    }
}

impl Report {
    pub(super) fn add(&mut self, holder: StaleHolder) {
        self.advance(holder.at.0);
        merge_into(&mut self.holders, holder);
        if self.holders.len() > HOLDERS_MAX {
            let dropped = fair::trim(&mut self.holders, HOLDERS_KEPT);
            let newest_ms = dropped.iter().map(|it| it.at.0).max();
            self.dropped_ms = self.dropped_ms.max(newest_ms);
        }
    }

    /// Forgets those that no window reaches.
    fn advance(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        self.holders.retain(|it| now_ms.saturating_sub(it.at.0) <= Window::MAX_MS);
    }

    pub(super) fn encode(&self) -> Option<Vec<u8>> {
        postcard::to_extend(self, vec![FORMAT]).ok()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes.strip_prefix(&[FORMAT])?).ok()
    }
}

/// Keeps one entry for each grant.
pub(super) fn merge_into(holders: &mut Vec<StaleHolder>, new: StaleHolder) {
    let Some(known) = holders.iter_mut().find(|it| it.token == new.token) else {
        holders.push(new);
        return;
    };
    known.at = known.at.max(new.at);
    known.late_ms = known.late_ms.max(new.late_ms);
    known.renewals = known.renewals.saturating_add(new.renewals);
    known.releases = known.releases.saturating_add(new.releases);
    known.fence_checks = known.fence_checks.saturating_add(new.fence_checks);
}
