//! Tracks this node's last contact with the cluster, and how stale its state may be.
//!
//! For a leader, the last contact is when it sent the newest heartbeat that a quorum has
//! acknowledged. For a follower, it is when the newest message from its leader arrived.
//!
//! The bound on the staleness assumes nothing about network delay. A follower therefore does not
//! count from the arrival of a message, which may have been delayed. It counts from one of its own
//! earlier replies, which the leader had received before it sent the message, and adds the time
//! since the leader last heard from a quorum (`peers::append_age`). Time in which the machine is
//! suspended is not counted.

use crate::runtime;
use crate::types::{DataMetrics, LeaderId};
use openraft::async_runtime::{Instant as _, WatchReceiver as _};
use parking_lot::Mutex;
use std::fmt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

/// This node's last contact with a leader or a quorum.
pub(crate) struct Contact {
    heard: Mutex<Heard>,
    /// Raft's metrics, which tell when a quorum last acknowledged this leader. Set once Raft runs.
    raft: OnceLock<DataMetrics>,
}

#[derive(Debug)]
struct Heard {
    /// Which leader sent the newest heartbeat or append, and when it arrived.
    leader: Option<(LeaderId, Instant)>,
    /// Can be upgraded for as long as the connection that brought the leader's newest message is
    /// open.
    connection: Weak<()>,
    /// When this node last had contact with a quorum, as the leader, or with its leader, as a
    /// follower.
    touched: Instant,
    /// The latest instant for which this node's state is known to have everything that was
    /// committed by then.
    fresh: Option<Instant>,
    /// A commit index of the leader that this node has not applied yet, and the instant at which
    /// that index was current. Once the index is applied, the instant becomes `fresh`. Newer
    /// heartbeats do not replace it, or a follower that always lags a little would never reach it.
    awaited: Option<(u64, Instant)>,
}

impl fmt::Debug for Contact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.heard.fmt(f)
    }
}

impl Contact {
    pub(crate) fn new() -> Self {
        let touched = runtime::now();
        let heard =
            Heard { leader: None, connection: Weak::new(), touched, fresh: None, awaited: None };
        Self { heard: Mutex::new(heard), raft: OnceLock::new() }
    }

    pub(crate) fn follow(&self, raft: DataMetrics) {
        self.raft.get_or_init(|| raft);
    }

    /// When this leader sent the newest message that a quorum acknowledged.
    pub(crate) fn last_quorum_acked(&self) -> Option<Instant> {
        // The clock is read before `elapsed` reads it again, so the result can only be too early. A
        // result that is too late would overstate how recently this leader was confirmed.
        let now = runtime::now();
        let acked = self.raft.get()?.borrow_watched().last_quorum_acked?;
        now.checked_sub(acked.elapsed())
    }

    pub(crate) fn quorum_age(&self) -> Option<Duration> {
        self.last_quorum_acked().map(runtime::since)
    }

    /// Records a heartbeat or an append from `leader`.
    ///
    /// `committed` is the leader's commit index and an instant at which that index was current, if
    /// both are known. `applied` is the last index that this node has applied.
    pub(crate) fn note_heartbeat(
        &self,
        now: Instant,
        leader: LeaderId,
        committed: Option<(u64, Instant)>,
        applied: u64,
    ) {
        let mut heard = self.heard.lock();
        heard.leader = Some((leader, now));
        heard.touched = now;
        heard.applied(applied);
        match committed {
            Some((committed, at)) if committed <= applied => {
                heard.fresh = heard.fresh.max(Some(at));
            }
            Some(_) if heard.awaited.is_none() => heard.awaited = committed,
            _ => {}
        }
    }

    pub(crate) fn note_connection(&self, open: &Arc<()>) {
        self.heard.lock().connection = Arc::downgrade(open);
    }

    /// Whether the connection that brought the leader's newest message is closed.
    pub(crate) fn is_disconnected(&self) -> bool {
        self.heard.lock().connection.strong_count() == 0
    }

    /// When the newest message of any leader arrived.
    pub(crate) fn last_heartbeat(&self) -> Option<Instant> {
        self.heard.lock().leader.map(|(_, at)| at)
    }

    /// Records that a quorum acknowledged a message sent at `at`.
    pub(crate) fn touch(&self, at: Instant) {
        let mut heard = self.heard.lock();
        heard.touched = heard.touched.max(at);
    }

    /// Records that a quorum has acknowledged a message sent at `at`, and that the state was up to
    /// date then. Call this only on a leader that has applied everything from earlier terms. Until
    /// it has, call `touch` instead, which does not claim that the state is up to date.
    pub(crate) fn note_quorum(&self, at: Instant) {
        let mut heard = self.heard.lock();
        heard.touched = heard.touched.max(at);
        heard.fresh = heard.fresh.max(Some(at));
        heard.awaited = None;
    }

    /// Whether the newest message came from `leader`, and arrived less than `within` before `now`.
    pub(crate) fn hears(&self, now: Instant, leader: u64, within: Duration) -> bool {
        let heard = self.heard.lock().leader.filter(|(of, _)| of.voted_for == leader);
        heard.is_some_and(|(_, at)| now.saturating_duration_since(at) < within)
    }

    /// An upper bound on how far the state, applied up to the index `applied`, is behind the
    /// cluster's. `None` if the state was never known to be up to date.
    pub(crate) fn age(&self, now: Instant, applied: u64) -> Option<Duration> {
        let mut heard = self.heard.lock();
        heard.applied(applied);
        heard.fresh.map(|at| now.saturating_duration_since(at))
    }

    pub(crate) fn touched(&self) -> Instant {
        self.heard.lock().touched
    }
}

impl Heard {
    fn applied(&mut self, applied: u64) {
        if let Some((_, at)) = self.awaited.filter(|(committed, _)| *committed <= applied) {
            self.fresh = self.fresh.max(Some(at));
            self.awaited = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Timing;

    const LEADER: LeaderId = LeaderId { term: 3, voted_for: 2 };
    const S: Duration = Duration::from_secs(1);

    #[test]
    fn a_state_is_as_old_as_the_word_whose_entries_it_holds() {
        let (contact, start) = (Contact::new(), Instant::now());
        assert_eq!(contact.age(start, 0), None, "nothing was ever heard");
        let report = |at, committed, applied| {
            contact.note_heartbeat(start + 4 * S, LEADER, Some((committed, at)), applied);
        };
        report(start, 10, 10);
        report(start + S, 20, 10);
        report(start + 2 * S, 30, 15);
        assert_eq!(contact.age(start + 2 * S, 15), Some(2 * S), "what came later is missing");
        assert_eq!(contact.age(start + 2 * S, 20), Some(S));
        report(start + 3 * S, 30, 30);
        assert_eq!(contact.age(start + 3 * S, 30), Some(Duration::ZERO));
        report(start + S, 30, 30);
        assert_eq!(contact.age(start + 3 * S, 30), Some(Duration::ZERO), "an older word");
    }

    #[test]
    fn a_word_of_unknown_age_says_who_leads_and_no_more() {
        let (contact, start) = (Contact::new(), Instant::now());
        contact.note_heartbeat(start, LEADER, None, 7);
        assert!(contact.hears(start, 2, S));
        assert_eq!(contact.age(start, 7), None);
    }

    #[test]
    fn the_state_of_a_leader_is_as_old_as_the_last_word_of_a_quorum() {
        let (contact, start) = (Contact::new(), Instant::now());
        contact.note_quorum(start + S);
        contact.note_quorum(start);
        assert_eq!(contact.age(start + 5 * S, 7), Some(4 * S));
        contact.touch(start + 3 * S);
        assert_eq!(contact.age(start + 5 * S, 7), Some(4 * S), "it may lack something");
        assert_eq!(contact.touched(), start + 3 * S);
    }

    #[test]
    fn a_silent_leader_is_not_named() {
        let (contact, start) = (Contact::new(), Instant::now());
        let timeout = Timing::LAN.election_begins();
        contact.note_heartbeat(start, LEADER, None, 0);
        assert!(contact.hears(start, 2, timeout) && !contact.hears(start, 1, timeout));
        assert!(!contact.hears(start + timeout, 2, timeout));
    }
}
