//! The last contact with the cluster, and the staleness of this node's state.
//!
//! A leader's last contact is the sending of the newest heartbeat that a quorum acknowledged. A
//! follower's is the newest message from its leader.
//!
//! The staleness bound assumes nothing about network delay. A follower counts from one of its own
//! replies that the leader had received before it sent, and from the leader's last quorum
//! (`peers::append_age`). Time in which the machine is suspended is not counted.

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
    /// Set once Raft runs.
    raft: OnceLock<DataMetrics>,
}

#[derive(Debug)]
struct Heard {
    /// The sender and the arrival of the newest heartbeat.
    leader: Option<(LeaderId, Instant)>,
    /// Lives as long as the connection that brought it.
    connection: Weak<()>,
    /// The last contact with a quorum or its leader.
    touched: Instant,
    /// The state holds everything that was committed at this instant.
    fresh: Option<Instant>,
    /// The leader's commit index at an instant, until it is applied here.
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
        // Read first, so that the result errs on the early side.
        let now = runtime::now();
        let acked = self.raft.get()?.borrow_watched().last_quorum_acked?;
        now.checked_sub(acked.elapsed())
    }

    pub(crate) fn quorum_age(&self) -> Option<Duration> {
        self.last_quorum_acked().map(runtime::since)
    }

    /// Records a message from `leader`, with its commit index at a known instant.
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

    /// Like `touch`, for a leader that has applied everything from earlier terms.
    pub(crate) fn note_quorum(&self, at: Instant) {
        let mut heard = self.heard.lock();
        heard.touched = heard.touched.max(at);
        heard.fresh = heard.fresh.max(Some(at));
        heard.awaited = None;
    }

    pub(crate) fn hears(&self, now: Instant, leader: u64, within: Duration) -> bool {
        let heard = self.heard.lock().leader.filter(|(of, _)| of.voted_for == leader);
        heard.is_some_and(|(_, at)| now.saturating_duration_since(at) < within)
    }

    /// An upper bound on the staleness, if there ever was contact.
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
        let patience = Timing::LAN.election_begins();
        contact.note_heartbeat(start, LEADER, None, 0);
        assert!(contact.hears(start, 2, patience) && !contact.hears(start, 1, patience));
        assert!(!contact.hears(start + patience, 2, patience));
    }
}
