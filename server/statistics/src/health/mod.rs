//! The health of single workloads: finds the lock, client, job or domain that keeps failing among
//! healthy traffic. A *job* is the requests whose names differ only in numbers and ids.
//!
//! The leader sees every grant and every refusal, so it counts the *streaks*: the failures in a row
//! that no success has interrupted. A long streak becomes a concern in `leasehold attention`. The
//! streaks are not in the Raft log. The leader sends a copy, the [`Handover`], to the other members
//! every few seconds, so that the next leader can continue them. The list of slow holders is
//! copied in the same way.
//!
//! The lists of `/v1/health` are added up from the journal's refusals instead. The leader adds the
//! longest holders and the domains whose acquires are all *shed* (refused because of load).

mod concerns;
mod lists;
mod streaks;
mod table;

pub(crate) use concerns::{shedding, shorten};
pub(crate) use lists::{WINDOW_MS, report};

use crate::journal::entry::Entry;
use crate::refusal::{Cause, Shed};
use leasehold_core::{ClientId, ResourceName, Scope};
use leasehold_gate::SlowHolders;
use leasehold_node::{LongestHeld, Node, OldestGrant, Topic};
use leasehold_wire::api::{Code, Concern, HealthReport, LongHolder, ShedDomain};
use lists::LISTED;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use streaks::{Event, Handover, MINUTE_MS, Streaks, Trouble, Unit};

/// The first value of this module's clock. It is far above 0, so that a streak from a leader that
/// has run for longer than this process can be dated before this process began.
const START_MS: u64 = 1 << 40;
/// How often the leader sends its streaks. If it crashes, the failures since then are lost.
const HAND_OVER_EVERY: Duration = Duration::from_secs(2);
/// A follower drops its copy of the streaks if it has got no new one for this long, because they
/// may have ended meanwhile. It is longer than an election takes.
const HANDOVER_VALID_MS: u64 = MINUTE_MS;

/// The first byte of a message, which postcard data follows. Raise it when the fields or variants
/// of the messages change. A member with another format counts as missing.
const FORMAT: u8 = 2;

fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::serialize_with_flavor(message, vec![FORMAT]).unwrap_or_default()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes.strip_prefix(&[FORMAT])?).ok()
}

/// Encodes a caller's scope (the locks that it may see) for another member. The scope of all locks
/// is encoded as no bytes.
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
    /// A leader of 0.8.0 sends a message with this number, which means something else.
    Reserved,
    /// Brings the holders that the leader with this id finds slow.
    SlowHolders(u64, Vec<SlowHolders>),
}

pub(crate) struct Health {
    started: Instant,
    streaks: Streaks,
    /// When this node last led, or got the leader's streaks.
    current_ms: AtomicU64,
}

impl Health {
    pub(super) fn new() -> Self {
        Self {
            started: Instant::now(),
            streaks: Streaks::default(),
            current_ms: AtomicU64::new(START_MS),
        }
    }

    fn now_ms(&self) -> u64 {
        START_MS + self.started.elapsed().as_millis() as u64
    }

    /// Ends the streaks of refusals that this grant interrupts.
    pub(crate) fn granted(&self, resource: &ResourceName, client: &ClientId) {
        self.streaks.end(&[Trouble::Denied, Trouble::Shed, Trouble::Held], resource, client);
    }

    /// Ends the streaks that a release interrupts: those of expiries, and of finding the lock held.
    pub(super) fn released(&self, resource: &ResourceName, client: &ClientId) {
        self.streaks.end(&[Trouble::Expired, Trouble::Held], resource, client);
    }

    /// Counts the expiry of a grant that was `held` for this long.
    pub(super) fn expired(&self, resource: &ResourceName, client: &ClientId, held: Duration) {
        // One crash makes many grants expire, which must count as one failure. So an expiry counts
        // only if its grant began after the previous expiry. A waiter that got the lock through
        // that very expiry is right at the border, and should count. So the previous expiry need
        // only be 90 % of `held` ago.
        let apart_ms = held.as_millis() as u64 / 10 * 9;
        let event = Event { resource, client, binding: None, apart_ms };
        self.streaks.count(Trouble::Expired, &event, self.now_ms());
    }

    /// Counts a refusal on the leader, even if a follower sends the response to the client.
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
            // The request has got as far as the lock, so it was neither denied nor shed, and ends
            // those streaks.
            self.streaks.end(&[Trouble::Denied, Trouble::Shed], resource, client);
        } else {
            event.binding = cause.problem.binding.as_deref();
        }
        // Nobody holds the lock of a job that has already run, so nobody is stuck.
        if !cause.has_already_run() {
            self.streaks.count(trouble, &event, self.now_ms());
        }
    }

    /// Drops the streaks that are outdated or too many. Call it once a second.
    pub(super) fn tick(&self, is_leading: bool) {
        let now_ms = self.now_ms();
        if is_leading {
            self.current_ms.store(now_ms, Relaxed);
        } else if now_ms > self.current_ms.load(Relaxed) + HANDOVER_VALID_MS {
            self.streaks.take_over(Handover::default(), now_ms);
        }
        self.streaks.trim(now_ms);
    }

    /// Sends the streaks to the other members while this node leads and has any. After the last
    /// streak has ended, one empty list clears the members' copies. It never returns.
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

    /// Tells all members, also this one, which holders are slow.
    pub(crate) async fn share_slow_holders(node: &Node, slow: Vec<SlowHolders>) {
        node.note_slow_holders(slow.clone());
        node.reports(Topic::Health, encode(&Message::SlowHolders(node.id(), slow))).await;
    }

    /// The streaks that need attention. Only the leader reports them.
    pub(crate) fn concerns(&self, node: &Node, scope: &Scope) -> Vec<Concern<'static>> {
        if !node.is_leading() {
            return Vec::new();
        }
        // A job with a period is polled throughout each run, however long that takes. And one with
        // an alert has said how long is too long. So neither counts as a stuck holder.
        let holder = |lock: &_| node.oldest_grant(lock).filter(|_| !node.is_in_pinned_run(lock));
        concerns::of_streaks(&self.streaks, scope, holder, self.now_ms())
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
            Message::Reserved => Some(Vec::new()),
            Message::SlowHolders(sender, slow) => {
                if node.leader() == Some(sender) {
                    node.note_slow_holders(slow);
                }
                Some(Vec::new())
            }
        }
    }

    /// Adds what only the leader knows: the longest holders, and the domains that are shed
    /// entirely.
    fn add_leaders_part(&self, report: &mut HealthReport, node: &Node, scope: &Scope) {
        let LongestHeld { locks, elections, is_complete } = node.longest_held(scope, LISTED);
        let holder = |lock| Some(long_holder(lock, &node.oldest_grant(lock)?));
        report.capped |= !is_complete;
        report.longest_holders = locks.iter().filter_map(holder).collect();
        report.elections = elections.iter().filter_map(holder).collect();
        report.shedding.extend(self.wholly_shed(scope, self.now_ms()));
    }

    /// A row for each domain whose recent acquires were all shed (refused because of load). The
    /// rows have no counts, because those come from the journal.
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

/// Builds the report from the journal's refusals of all nodes, and from the leader's report.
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
