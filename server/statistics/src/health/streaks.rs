//! Trouble that no success has interrupted, for each lock, client, job and domain.
//!
//! Only trouble adds a row, and a success removes it. So healthy names take no memory, and a streak
//! does not depend on the traffic beside it.

use super::table::{RowGroups, Table};
use crate::keys::{job, key};
use leasehold_core::{ClientId, ResourceName};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub(super) const MINUTE_MS: u64 = 60_000;
/// Long enough for a weekly job to continue its streak.
const MEMORY_MS: u64 = 8 * 24 * 60 * MINUTE_MS;
/// What each kind of trouble may take of a [`Handover`], so that it fits into a frame.
const HANDOVER_BYTES_MAX: usize = 12 << 10;
/// More than the numbers of a streak take when they are encoded.
const NUMBERS_BYTES: usize = 40;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Trouble {
    Expired,
    Denied,
    Shed,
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

    /// Of equally long streaks, that of the first unit describes the trouble best.
    pub(super) fn units(self) -> &'static [Unit] {
        match self {
            Self::Expired | Self::Denied => &[Unit::Lock, Unit::Client, Unit::Job, Unit::Domain],
            // A flood has many names, and comes when there is no time for them.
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
    /// If the last event of a streak is more recent than this, the two count as one.
    pub(super) apart_ms: u64,
}

/// Its names are those of its last event.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Streak {
    pub(super) unit: Unit,
    pub(super) resource: ResourceName,
    pub(super) client: ClientId,
    pub(super) binding: Option<String>,
    pub(super) count: u64,
    /// From the first event to the last.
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
        let gap_ms = self.idle_ms(now_ms);
        if self.count > 0 && gap_ms < event.apart_ms {
            return;
        }
        self.count = self.count.saturating_add(1);
        self.span_ms = self.span_ms.saturating_add(gap_ms);
        self.gap_ms = self.gap_ms.max(gap_ms);
        self.last_ms += gap_ms;
        self.resource.clone_from(event.resource);
        self.client.clone_from(event.client);
        if self.binding.as_deref() != event.binding {
            self.binding = event.binding.map(str::to_owned);
        }
    }

    pub(super) fn idle_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.last_ms)
    }

    /// It fades, or old streaks would leave no room for new ones of the same job.
    fn weight(&self, now_ms: u64) -> u64 {
        self.count.saturating_mul(MEMORY_MS) / (MINUTE_MS + self.idle_ms(now_ms))
    }

    fn bytes(&self) -> usize {
        let binding = self.binding.as_ref().map_or(0, String::len);
        NUMBERS_BYTES + self.resource.as_str().len() + self.client.as_str().len() + binding
    }
}

/// The leader's streaks, for whichever node leads next.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Handover {
    /// The time on the sender's clock.
    now_ms: u64,
    pub(super) streaks: Vec<(Trouble, Streak)>,
}

#[derive(Default)]
struct OfTrouble {
    table: Mutex<Table<Streak>>,
    /// Has the [`bit`] of each domain in the table. It changes only under the table's lock.
    domains: AtomicU64,
}

/// Domains may share a bit, which only costs their successes a lookup.
fn bit(resource: &ResourceName) -> u64 {
    let sum: u32 = resource.domain().bytes().map(u32::from).sum();
    1 << (sum % u64::BITS)
}

#[derive(Default)]
pub(super) struct Streaks([OfTrouble; Trouble::ALL.len()]);

impl Streaks {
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

    /// Ends the streaks that a success interrupts. In a domain without any, it takes no lock.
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

    pub(super) fn hand_over(&self, now_ms: u64) -> Handover {
        let mut streaks = Vec::new();
        for trouble in Trouble::ALL {
            let table = self.0[trouble as usize].table.lock();
            let mut bytes = 0;
            for streak in table.ranked(|it| it.weight(now_ms)) {
                // Ordinary contention is not worth a message.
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

    /// Replaces all streaks. Their times move to this node's clock by their age.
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
