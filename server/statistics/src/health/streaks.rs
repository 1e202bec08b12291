//! Counts *streaks*: the failures of one kind in a row that no success has interrupted.
//!
//! A failure (a [`Trouble`]) can extend four streaks, one for each [`Unit`]: its lock, its client,
//! its job and its domain. A *job* is the requests whose lock and client names differ only in
//! numbers and ids.
//!
//! Only a failure adds a row, and a success removes it. So healthy workloads take no memory, and
//! one job's streak is not hidden by the successes of others.

use super::table::{RowGroups, Table};
use crate::keys::{job, key};
use leasehold_core::{ClientId, ResourceName};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub(super) const MINUTE_MS: u64 = 60_000;
/// How long a streak is kept after its last failure: long enough for a weekly job to continue it.
const MEMORY_MS: u64 = 8 * 24 * 60 * MINUTE_MS;
/// The most bytes that each kind of trouble takes in a [`Handover`], so that the whole fits into
/// one frame of the peer protocol.
const HANDOVER_BYTES_MAX: usize = 12 << 10;
/// An upper estimate of the encoded size of a streak without its names.
const NUMBERS_BYTES: usize = 40;

/// A kind of failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Trouble {
    /// A grant has expired instead of being released.
    Expired,
    /// A policy has denied a request.
    Denied,
    /// A request was refused because of load.
    Shed,
    /// An acquire has found the lock held, or its wait has timed out.
    Held,
}

/// What the events of a streak have in common. All of them are in one domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Unit {
    Lock,
    Client,
    Job,
    Domain,
}

impl Trouble {
    pub(super) const ALL: [Self; 4] = [Self::Expired, Self::Denied, Self::Shed, Self::Held];

    /// The units for which streaks of this trouble are counted. If two streaks are equally long,
    /// the one whose unit comes first here is reported.
    pub(super) fn units(self) -> &'static [Unit] {
        match self {
            Self::Expired | Self::Denied => &[Unit::Lock, Unit::Client, Unit::Job, Unit::Domain],
            // An overload has many lock and client names, and the leader then has no time to keep a
            // streak for each.
            Self::Shed => &[Unit::Domain, Unit::Job],
            Self::Held => &[Unit::Lock],
        }
    }
}

impl Unit {
    fn key(self, resource: &ResourceName, client: &ClientId, job: impl FnOnce() -> u64) -> u64 {
        match self {
            Self::Lock => key((self as u8, resource)),
            Self::Client => key((self as u8, resource.domain(), client)),
            Self::Job => key((self as u8, resource.domain(), job())),
            Self::Domain => key((self as u8, resource.domain())),
        }
    }
}

/// One expiry or refusal.
pub(super) struct Event<'a> {
    pub(super) resource: &'a ResourceName,
    pub(super) client: &'a ClientId,
    pub(super) binding: Option<&'a str>,
    /// If a streak's last event is less than this long ago, this event is not counted in it. So the
    /// many expiries of one crash count as one failure. It is 0 for a refusal.
    pub(super) apart_ms: u64,
}

/// The failures in a row of one lock, client, job or domain. The lock, client and binding are those
/// of the last failure.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Streak {
    pub(super) unit: Unit,
    pub(super) resource: ResourceName,
    pub(super) client: ClientId,
    pub(super) binding: Option<String>,
    pub(super) count: u64,
    /// The time from the first event to the last.
    pub(super) span_ms: u64,
    /// The longest time between two events.
    pub(super) gap_ms: u64,
    last_ms: u64,
}

impl Streak {
    fn new(unit: Unit, event: &Event<'_>, now_ms: u64) -> Self {
        Self {
            unit,
            resource: event.resource.clone(),
            client: event.client.clone(),
            binding: None,
            count: 0,
            span_ms: 0,
            gap_ms: 0,
            last_ms: now_ms,
        }
    }

    fn extend(&mut self, event: &Event<'_>, now_ms: u64) {
        self.resource.clone_from(event.resource);
        self.client.clone_from(event.client);
        let gap_ms = self.idle_ms(now_ms);
        if self.count > 0 && gap_ms < event.apart_ms {
            return;
        }
        self.count = self.count.saturating_add(1);
        self.span_ms = self.span_ms.saturating_add(gap_ms);
        self.gap_ms = self.gap_ms.max(gap_ms);
        self.last_ms += gap_ms;
        if self.binding.as_deref() != event.binding {
            self.binding = event.binding.map(str::to_owned);
        }
    }

    pub(super) fn idle_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.last_ms)
    }

    /// How much the streak is worth keeping when the table is full. The weight falls with the time
    /// since the last failure, or old streaks would leave no room for new ones of the same job.
    fn weight(&self, now_ms: u64) -> u64 {
        self.count.saturating_mul(MEMORY_MS) / (MINUTE_MS + self.idle_ms(now_ms))
    }

    fn bytes(&self) -> usize {
        let binding = self.binding.as_ref().map_or(0, String::len);
        NUMBERS_BYTES + self.resource.as_str().len() + self.client.as_str().len() + binding
    }
}

/// A copy of the leader's streaks, which it sends to the other members so that the next leader can
/// continue them.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Handover {
    /// The time on the sender's clock.
    now_ms: u64,
    pub(super) streaks: Vec<(Trouble, Streak)>,
}

/// The streaks of one kind of trouble.
#[derive(Default)]
struct OfTrouble {
    table: Mutex<Table<Streak>>,
    /// A bit set with the [`bit`] of each domain in the table, so that a success in a healthy
    /// domain need not lock the table. It is changed only while the table is locked.
    domains: AtomicU64,
}

/// The bit for the domain of `resource`. Two domains may share a bit, which only costs a needless
/// lookup after a success.
fn bit(resource: &ResourceName) -> u64 {
    let sum: u32 = resource.domain().bytes().map(u32::from).sum();
    1 << (sum % u64::BITS)
}

#[derive(Default)]
pub(super) struct Streaks([OfTrouble; Trouble::ALL.len()]);

impl Streaks {
    /// Extends or begins the streak of each unit, as far as the table has room.
    pub(super) fn count(&self, trouble: Trouble, event: &Event<'_>, now_ms: u64) {
        let OfTrouble { table, domains } = &self.0[trouble as usize];
        let groups = RowGroups::of(event.resource, event.client);
        let mut table = table.lock();
        domains.fetch_or(bit(event.resource), Relaxed);
        for &unit in trouble.units() {
            let key = unit.key(event.resource, event.client, || groups.job);
            if let Some(streak) = table.entry(key, || groups, || Streak::new(unit, event, now_ms)) {
                streak.extend(event, now_ms);
            }
        }
    }

    /// Ends the streaks of these `troubles` that a success of `client` on `resource` interrupts.
    pub(super) fn end(&self, troubles: &[Trouble], resource: &ResourceName, client: &ClientId) {
        for &trouble in troubles {
            let OfTrouble { table, domains } = &self.0[trouble as usize];
            let domains = domains.load(Relaxed);
            if domains == 0 || domains & bit(resource) == 0 {
                continue;
            }
            for unit in trouble.units() {
                let key = unit.key(resource, client, || job(resource, Some(client)));
                table.lock().remove(key);
            }
        }
    }

    pub(super) fn select(&self, trouble: Trouble, wanted: impl Fn(&Streak) -> bool) -> Vec<Streak> {
        let table = self.0[trouble as usize].table.lock();
        table.values().filter(|it| wanted(it)).cloned().collect()
    }

    /// Forgets the streaks that are too old, or too many.
    pub(super) fn trim(&self, now_ms: u64) {
        for trouble in Trouble::ALL {
            let OfTrouble { table, domains } = &self.0[trouble as usize];
            let mut table = table.lock();
            table.trim(|it| it.idle_ms(now_ms) < MEMORY_MS, |it| it.weight(now_ms));
            domains.store(table.values().fold(0, |bits, it| bits | bit(&it.resource)), Relaxed);
        }
    }

    /// Copies the streaks that are most worth keeping, as many as fit into a message.
    pub(super) fn hand_over(&self, now_ms: u64) -> Handover {
        let mut streaks = Vec::new();
        for trouble in Trouble::ALL {
            let table = self.0[trouble as usize].table.lock();
            let mut bytes = 0;
            for streak in table.ranked(|it| it.weight(now_ms)) {
                // A lock that was refused for less than a minute is ordinary contention, which is
                // not worth a message.
                if trouble == Trouble::Held && streak.span_ms < MINUTE_MS {
                    continue;
                }
                bytes += streak.bytes();
                if bytes > HANDOVER_BYTES_MAX {
                    break;
                }
                streaks.push((trouble, streak.clone()));
            }
        }
        Handover { now_ms, streaks }
    }

    /// Replaces all streaks with the leader's copy. The two nodes' clocks are not comparable, so
    /// each streak is dated on this node's clock by its age.
    pub(super) fn take_over(&self, handover: Handover, now_ms: u64) {
        for OfTrouble { table, .. } in &self.0 {
            *table.lock() = Table::default();
        }
        for (trouble, mut streak) in handover.streaks {
            streak.last_ms = now_ms.saturating_sub(streak.idle_ms(handover.now_ms));
            let groups = RowGroups::of(&streak.resource, &streak.client);
            let key = streak.unit.key(&streak.resource, &streak.client, || groups.job);
            let OfTrouble { table, domains } = &self.0[trouble as usize];
            let mut table = table.lock();
            domains.fetch_or(bit(&streak.resource), Relaxed);
            table.entry(key, || groups, || streak);
        }
    }
}
