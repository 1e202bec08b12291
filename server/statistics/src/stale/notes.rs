//! Records each use of a grant that has already ended, in a Prometheus counter and in the journal,
//! the week of events that every node keeps.
//!
//! The node reports such uses on the thread of the request. A use of a grant is recorded at once. A
//! use of a *lost* lease, one that has expired or otherwise ended without its owner asking, is only
//! queued here, because its grants must first be searched in the history, which a background task
//! does (see `leases.rs`).

use super::word;
use crate::journal::entry::{Entry, Event, GrantEnd, Names};
use crate::recorder::Recorder;
use leasehold_convert::to_wire;
use leasehold_core::LeaseId;
use leasehold_core::outcome::GrantRecord;
use leasehold_node::date_of;
use leasehold_node::{LostLease, StaleObserver, StaleUse};
use leasehold_util::metrics::Maker;
use parking_lot::Mutex;
use prometheus::{IntCounterVec, Registry};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;

/// The most queued leases. It is large because a whole fleet of clients may come back at once after
/// a partition.
const LEASES_MAX: usize = 4_096;

pub(crate) struct Notes {
    recorder: Arc<Recorder>,
    /// The lost leases whose grants have not been looked up yet.
    leases: Mutex<BTreeMap<(LeaseId, StaleUse), UsedLease>>,
    has_leases: Notify,
    uses: IntCounterVec,
}

/// The uses of one kind, such as renewals, of one grant or lease.
#[derive(Clone, Copy)]
pub(super) struct Uses {
    kind: StaleUse,
    count: u64,
    /// How long after the end of the grant or lease the last use came.
    late_ms: u64,
}

pub(super) struct UsedLease {
    pub(super) lease: LostLease,
    pub(super) uses: Uses,
}

impl Notes {
    pub(crate) fn new(recorder: Arc<Recorder>, registry: &Registry) -> prometheus::Result<Self> {
        let uses = Maker(registry).counters_by(
            "leasehold_stale_uses_total",
            "Uses of ended grants by stale holders.",
            "kind",
            [StaleUse::Renewal, StaleUse::Release, StaleUse::FenceCheck].map(word),
        )?;
        Ok(Self { recorder, leases: Mutex::default(), has_leases: Notify::new(), uses })
    }

    pub(super) fn add(&self, record: &GrantRecord, uses: Uses) {
        let grant = &record.grant;
        self.uses.with_label_values(&[word(uses.kind)]).inc_by(uses.count);
        let ended = GrantEnd {
            how: to_wire::ended_how(record.how).into(),
            at_ms: date_of(record.ended_at_ms),
        };
        let entry = self.entry(Names::of(&grant.resource, &grant.owner.client), Some(ended), uses);
        self.recorder.note(Entry { token: Some(grant.token.0), ..entry });
    }

    /// Counts uses whose grants were not found, so that readers know that their list is incomplete.
    pub(super) fn note_dropped(&self, uses: Uses) {
        self.recorder.note(self.entry(Names::Counted(Box::default()), None, uses));
    }

    fn entry(&self, names: Names, ended: Option<GrantEnd>, uses: Uses) -> Entry {
        let event = Event::StaleUse { attempt: word(uses.kind).into(), ended };
        Entry {
            count: uses.count,
            took_ms: Some(uses.late_ms),
            ..Entry::new(event, names, self.recorder.now_ms())
        }
    }

    /// Waits until a lost lease is used, and then takes all leases out of the queue.
    pub(super) async fn take_leases(&self) -> Vec<UsedLease> {
        self.has_leases.notified().await;
        let leases = std::mem::take(&mut *self.leases.lock());
        leases.into_values().collect()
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
        let uses = Uses { kind, count: earlier + 1, late_ms };
        if earlier == 0 && leases.len() >= LEASES_MAX {
            return self.note_dropped(uses);
        }
        leases.insert(key, UsedLease { lease, uses });
        self.has_leases.notify_one();
    }
}
