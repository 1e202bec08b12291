//! The health of each lock, client, job and domain.
//!
//! The leader sees every grant and every verdict, so it keeps the streaks that become concerns. It
//! copies them to the other members, so that they outlive it. The lists of `/v1/health` add up the
//! journal's refusals.

mod concerns;
mod lists;
mod streaks;
mod table;

pub(crate) use concerns::shedding;
pub(crate) use lists::{WINDOW_MS, report};

use crate::journal::entry::Entry;
use crate::refusal::{Cause, Shed};
use crate::slow_holders::HoldMonitors;
use leasehold_core::{ClientId, ResourceName, Scope};
use leasehold_node::{LongestHeld, Node, OldestGrant, Topic};
use leasehold_wire::api::{Code, Concern, HealthReport, LongHolder, ShedDomain};
use lists::LISTED;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use streaks::{Event, Handover, MINUTE_MS, Streaks, Trouble, Unit};

/// Where the clock starts. It leaves room for the streaks of a leader that started earlier.
const START_MS: u64 = 1 << 40;
/// A crash of the leader loses the events of this time.
const HAND_OVER_EVERY: Duration = Duration::from_secs(2);
/// Longer than an election. A follower's streaks that are older may have ended long ago.
const HANDOVER_VALID_MS: u64 = MINUTE_MS;

/// The first byte of a message; postcard follows. Raise it when their fields or variants change. A
/// member with another format counts as missing.
const FORMAT: u8 = 2;

fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(message, vec![FORMAT]).unwrap_or_default()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes.strip_prefix(&[FORMAT])?).ok()
}

/// A scope as one node names it to another. The whole scope takes no bytes.
pub(crate) fn encode_scope(scope: &Scope) -> Vec<u8> {
    if scope.is_whole() { Vec::new() } else { encode(&scope.parts().collect::<Vec<_>>()) }
}

pub(crate) fn decode_scope(bytes: &[u8]) -> Option<Scope> {
    if bytes.is_empty() {
        Some(Scope::default())
    } else {
        decode::<Vec<String>>(bytes).map(Scope::of)
    }
}

#[derive(Serialize, Deserialize)]
enum Message {
    /// Asks for a report on an encoded scope.
    Report(Vec<u8>),
    /// Brings the streaks of the leader with this id.
    Handover(u64, Handover),
    /// Brings what the leader with this id knows of hold times. Release 0.7.0 ignores it.
    HoldMonitors(u64, HoldMonitors),
}

pub(crate) struct Health {
    started: Instant,
    streaks: Streaks,
    pub(crate) monitors: parking_lot::Mutex<HoldMonitors>,
    /// When this node last led, or got the leader's streaks.
    current_ms: AtomicU64,
}

impl Health {
    pub(super) fn new() -> Self {
        Self {
            started: Instant::now(),
            streaks: Streaks::default(),
            monitors: Default::default(),
            current_ms: AtomicU64::new(START_MS),
        }
    }

    fn now_ms(&self) -> u64 {
        START_MS + self.started.elapsed().as_millis() as u64
    }

    pub(crate) fn granted(&self, resource: &ResourceName, client: &ClientId) {
        self.streaks.end(&[Trouble::Denied, Trouble::Shed, Trouble::Held], resource, client);
    }

    pub(super) fn released(&self, resource: &ResourceName, client: &ClientId) {
        self.streaks.end(&[Trouble::Expired, Trouble::Held], resource, client);
    }

    pub(super) fn expired(&self, resource: &ResourceName, client: &ClientId, held: Duration) {
        // One crash ends many grants, so only one that began after the last expiry counts. The
        // margin is for a waiter that got the lock by that very expiry.
        let apart_ms = held.as_millis() as u64 / 10 * 9;
        let event = Event { resource, client, binding: None, apart_ms };
        self.streaks.count(Trouble::Expired, &event, self.now_ms());
    }

    /// Notes a refusal on the leader, whichever node sends it.
    pub(crate) fn refused(&self, resource: &ResourceName, client: &ClientId, cause: &Cause<'_>) {
        let trouble = match cause.problem.code {
            Code::PolicyDenied => Trouble::Denied,
            Code::Held | Code::WaitTimeout => Trouble::Held,
            // Slow holders have a concern of their own.
            _ if cause.shed.is_some_and(|shed| shed != Shed::Holders) => Trouble::Shed,
            _ => return,
        };
        let mut event = Event { resource, client, binding: None, apart_ms: 0 };
        if trouble == Trouble::Held {
            // The request has passed the policies, and was not shed.
            self.streaks.end(&[Trouble::Denied, Trouble::Shed], resource, client);
        } else {
            event.binding = cause.problem.binding.as_deref();
        }
        self.streaks.count(trouble, &event, self.now_ms());
    }

    /// Call it once a second.
    pub(super) fn tick(&self, is_leading: bool) {
        let now_ms = self.now_ms();
        if is_leading {
            self.current_ms.store(now_ms, Relaxed);
        } else if now_ms > self.current_ms.load(Relaxed) + HANDOVER_VALID_MS {
            self.streaks.take_over(Handover::default(), now_ms);
        }
        self.streaks.trim(now_ms);
    }

    /// Sends the streaks to the other members while this node leads and has any. It never returns.
    pub(crate) async fn keep_handing_over(&self, node: &Node) {
        let mut had_any = false;
        loop {
            tokio::time::sleep(HAND_OVER_EVERY).await;
            let handover = self.streaks.hand_over(self.now_ms());
            let has_any = !handover.streaks.is_empty();
            if node.is_leading() && (has_any || had_any) {
                let message = encode(&Message::Handover(node.id(), handover));
                node.reports(Topic::Health, message).await;
            }
            had_any = has_any;
        }
    }

    /// Lets the other members know the usual hold times, so that a slowdown outlives this leader.
    pub(crate) async fn share_monitors(node: &Node, monitors: HoldMonitors) {
        node.reports(Topic::Health, encode(&Message::HoldMonitors(node.id(), monitors))).await;
    }

    /// The streaks that need attention. Only the leader reports them.
    pub(crate) fn concerns(&self, node: &Node, scope: &Scope) -> Vec<Concern<'static>> {
        if !node.is_leading() {
            return Vec::new();
        }
        concerns::of_streaks(&self.streaks, scope, |it| node.oldest_grant(it), self.now_ms())
    }

    /// Asks the members for their reports, and returns that of the leader.
    pub(crate) async fn of_leader(node: &Node, scope: &Scope) -> Option<HealthReport> {
        let question = encode(&Message::Report(encode_scope(scope)));
        let answers = node.reports(Topic::Health, question).await;
        let (_, bytes) = answers.into_iter().find(|(id, _)| node.leader() == Some(*id))?;
        serde_json::from_slice(&bytes?).ok()
    }

    /// Answers a member's message on [`Topic::Health`].
    pub(crate) fn answer(&self, node: &Node, message: &[u8]) -> Option<Vec<u8>> {
        match decode::<Message>(message)? {
            Message::Report(scope) => {
                let scope = decode_scope(&scope)?;
                let mut report = HealthReport::default();
                if node.is_leading() {
                    self.add_leaders_part(&mut report, node, &scope);
                }
                serde_json::to_vec(&report).ok()
            }
            Message::Handover(sender, handover) => {
                if sender != node.id() && node.leader() == Some(sender) {
                    self.current_ms.store(self.now_ms(), Relaxed);
                    self.streaks.take_over(handover, self.now_ms());
                }
                Some(Vec::new())
            }
            Message::HoldMonitors(sender, monitors) => {
                if sender != node.id() && node.leader() == Some(sender) {
                    *self.monitors.lock() = monitors;
                }
                Some(Vec::new())
            }
        }
    }

    fn add_leaders_part(&self, report: &mut HealthReport, node: &Node, scope: &Scope) {
        let LongestHeld { locks, elections, is_complete } = node.longest_held(scope, LISTED);
        let holder = |lock| Some(long_holder(lock, &node.oldest_grant(lock)?));
        report.capped |= !is_complete;
        report.longest_holders = locks.iter().filter_map(holder).collect();
        report.elections = elections.iter().filter_map(holder).collect();
        report.shedding.extend(self.wholly_shed(scope, self.now_ms()));
    }

    /// Rows without counts, for the domains that get no grant at all.
    fn wholly_shed(&self, scope: &Scope, now_ms: u64) -> Vec<ShedDomain> {
        let mut streaks = self.streaks.select(Trouble::Shed, |it| {
            it.unit == Unit::Domain
                && concerns::is_concern(Trouble::Shed, it, now_ms)
                && scope.covers_domain(it.resource.domain())
        });
        streaks.sort_by_key(|it| it.count);
        let rows = streaks.iter().rev().take(LISTED).map(|streak| {
            let mut row = ShedDomain::default();
            row.domain = streak.resource.domain().to_owned();
            row.whole = true;
            row
        });
        rows.collect()
    }
}

/// Joins the refusals of all nodes with what only the leader knows.
pub(crate) fn of_cluster(entries: &[&Entry], of_leader: HealthReport) -> HealthReport {
    let mut report = report(entries);
    report.capped |= of_leader.capped;
    report.elections = of_leader.elections;
    report.longest_holders = of_leader.longest_holders;
    for holder in &mut report.longest_holders {
        holder.refused = lists::held(entries, &holder.resource);
    }
    for row in &mut report.shedding {
        row.whole = of_leader.shedding.iter().any(|it| it.whole && it.domain == row.domain);
    }
    report
}

fn long_holder(resource: &ResourceName, grant: &OldestGrant) -> LongHolder {
    let mut holder = LongHolder::default();
    holder.resource = resource.to_string();
    holder.client_id = grant.client.to_string();
    holder.token = grant.token.0;
    holder.held_ms = grant.held_ms;
    holder.waiters = grant.waiters;
    holder
}

#[cfg(test)]
mod tests;
