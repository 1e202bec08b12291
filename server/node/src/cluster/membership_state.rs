//! Tracks whether this node is still starting or joining, is a member, or was removed from its
//! cluster.
//!
//! While the node waits, the state holds a text that says what for. That text is logged, and is
//! part of the node's status.

use std::fmt;
use tokio::sync::watch;

#[derive(Debug, Clone)]
pub(crate) struct MembershipState {
    state: watch::Sender<Stage>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Stage {
    /// `what` ends with the `advice`, if there is any.
    Waiting {
        what: String,
        advice: Option<&'static str>,
    },
    Member,
    Removed(Removed),
}

/// A node that was removed from its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removed {
    /// The id of the removed node.
    pub id: u64,
    /// The member that reported the removal. `None` if the node found the removal in its own log.
    pub by: Option<u64>,
}

impl fmt::Display for Removed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} was removed from its cluster", self.id)?;
        if let Some(by) = self.by {
            write!(f, ", as node {by} reports")?;
        }
        f.write_str(", which keeps the data; to add it again, empty its data directory and join under a new id")
    }
}

impl MembershipState {
    pub(crate) fn new() -> Self {
        let what = "startup to complete".to_owned();
        Self { state: watch::Sender::new(Stage::Waiting { what, advice: None }) }
    }

    /// Sets and logs what the node waits for.
    pub(crate) fn wait_for(&self, what: &str) {
        self.wait_with_advice(what, None);
    }

    /// Like [`Self::wait_for`], with a sentence that tells an admin how to end the wait.
    pub(crate) fn wait_with_advice(&self, what: &str, advice: Option<&'static str>) {
        let what = advice.map_or_else(|| what.to_owned(), |advice| format!("{what}. {advice}"));
        let news = self.state.send_if_modified(|state| match state {
            Stage::Waiting { what: known, advice: given } if *known != what => {
                known.clone_from(&what);
                *given = advice;
                true
            }
            _ => false,
        });
        if news {
            tracing::info!("waiting for {what}");
        }
    }

    /// Logs again what the node is waiting for, if it is still waiting.
    pub(crate) fn remind(&self) {
        if let Stage::Waiting { what, .. } = &*self.state.borrow() {
            tracing::info!("still waiting for {what}");
        }
    }

    /// Ends the wait, and marks this node as a member. Does nothing if the node was removed.
    pub(crate) fn admit(&self) {
        self.state.send_if_modified(|state| {
            let waiting = matches!(state, Stage::Waiting { .. });
            if waiting {
                *state = Stage::Member;
            }
            waiting
        });
    }

    /// Marks this node as removed. No later call of `admit` or `wait_for` undoes that, and the
    /// first report of the removal is the one that is kept.
    pub(crate) fn remove(&self, removed: Removed) {
        self.state.send_if_modified(|state| {
            let news = !matches!(state, Stage::Removed(_));
            if news {
                *state = Stage::Removed(removed);
            }
            news
        });
    }

    pub(crate) fn is_removed(&self) -> bool {
        matches!(*self.state.borrow(), Stage::Removed(_))
    }

    pub(crate) fn waits_for(&self) -> Option<String> {
        match &*self.state.borrow() {
            Stage::Waiting { what, .. } => Some(what.clone()),
            Stage::Member => None,
            Stage::Removed(removed) => Some(format!("shutdown: {removed}")),
        }
    }

    /// The advice of the present wait.
    pub(crate) fn advice(&self) -> Option<&'static str> {
        match *self.state.borrow() {
            Stage::Waiting { advice, .. } => advice,
            Stage::Member | Stage::Removed(_) => None,
        }
    }

    pub(crate) async fn removed(&self) -> Removed {
        let mut state = self.state.subscribe();
        loop {
            if let Stage::Removed(removed) = &*state.borrow_and_update() {
                return removed.clone();
            }
            if state.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_lasts_only_as_long_as_its_wait() {
        let state = MembershipState::new();
        state.wait_with_advice("a leader", Some("Confirm the move"));
        assert_eq!(state.waits_for().as_deref(), Some("a leader. Confirm the move"));
        assert_eq!(state.advice(), Some("Confirm the move"));
        state.wait_for("a leader");
        assert_eq!(state.advice(), None);
    }

    #[test]
    fn a_place_once_lost_is_never_taken_again() {
        let state = MembershipState::new();
        state.wait_for("a quorum");
        assert_eq!(state.waits_for().as_deref(), Some("a quorum"));
        state.admit();
        state.wait_for("a leader");
        assert_eq!(state.waits_for(), None, "it serves from the first time on");
        state.remove(Removed { id: 3, by: Some(1) });
        state.remove(Removed { id: 3, by: None });
        state.admit();
        let reason = state.waits_for().expect("it is not there any more");
        assert!(state.is_removed() && reason.contains("node 3 was removed"), "{reason}");
        assert!(reason.contains("as node 1 reports"), "the first word counts: {reason}");
    }
}
