//! The progress of the current request, shared by the connection and `origins::socket`.
//!
//! Actix neither times every head nor bounds the input that arrives while a request is served, and it
//! would set a new timer for the idle time after each answer. The connection does all three with this state.

use leasehold_access::Channel;
use leasehold_node::Portion;
use std::cell::{Cell, OnceCell};
use std::time::Instant;

/// Shared by a connection and its requests, which live on the same thread.
#[derive(Debug)]
pub(crate) struct Progress {
    stage: Cell<Stage>,
    /// The connection is beyond `connections_max`: it gets one answer.
    pub(crate) surplus: bool,
    pub(crate) channel: Channel,
    /// The connection counts for the first team that uses it.
    pub(crate) portion: OnceCell<Portion>,
    /// The client has closed the connection. Requests that it sent before may still be parsed.
    pub(crate) hung_up: Cell<bool>,
    /// The body of an answer is being sent.
    pub(crate) sending: Cell<bool>,
    /// When the last answer was handed to the HTTP layer in full.
    sent_at: Cell<Option<Instant>>,
    /// The last answer is beyond `answers_max`, and could not be refused.
    pub(crate) over_bound: Cell<bool>,
    /// The answer has neither a length nor chunks: it ends where the connection ends.
    pub(crate) ends_by_close: Cell<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// No byte of the next request has arrived.
    Idle,
    /// The head is arriving.
    Head { since: Instant },
    /// The body is arriving.
    Body { chunked: bool },
    /// The request was answered before its chunked body ended.
    Rest { since: Instant },
    /// The request is complete and unanswered.
    Serving,
}

impl Progress {
    /// The first head is timed from the accept.
    pub(crate) fn new(surplus: bool, channel: Channel) -> Self {
        Self {
            stage: Cell::new(Stage::Head { since: Instant::now() }),
            surplus,
            channel,
            portion: OnceCell::new(),
            hung_up: Cell::new(false),
            sending: Cell::new(false),
            sent_at: Cell::new(None),
            over_bound: Cell::new(false),
            ends_by_close: Cell::new(false),
        }
    }

    /// Bytes arrived.
    pub(crate) fn received(&self) {
        if self.stage.get() == Stage::Idle {
            self.stage.set(Stage::Head { since: Instant::now() });
        }
    }

    /// Whether a request is being served or answered, so that no input is needed.
    pub(crate) fn is_busy(&self) -> bool {
        self.stage.get() == Stage::Serving || self.sending.get()
    }

    /// When the incomplete head began.
    pub(crate) fn head_since(&self) -> Option<Instant> {
        match self.stage.get() {
            Stage::Head { since } => Some(since),
            _ => None,
        }
    }

    /// Since when the rest of an answered request is outstanding. Actix would wait for ever.
    pub(crate) fn rest_since(&self) -> Option<Instant> {
        match self.stage.get() {
            Stage::Rest { since } => Some(since),
            _ => None,
        }
    }

    /// Since when the connection has had nothing to do.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        let is_idle = self.stage.get() == Stage::Idle && !self.sending.get();
        if is_idle { self.sent_at.get() } else { None }
    }

    /// The body of the answer has ended.
    pub(crate) fn sent(&self) {
        self.sending.set(false);
        self.sent_at.set(Some(Instant::now()));
    }

    /// The connection is being closed, so it is not idle.
    pub(crate) fn stop_timing(&self) {
        self.sent_at.set(None);
    }

    /// The head is complete.
    pub(crate) fn entered(&self, chunked: bool) {
        self.stage.set(Stage::Body { chunked });
    }

    /// The body is complete too.
    pub(crate) fn serving(&self) {
        self.stage.set(Stage::Serving);
    }

    /// This is called before the write: the next request may arrive before it.
    pub(crate) fn answered(&self) {
        let next = match self.stage.get() {
            Stage::Body { chunked: true } => Stage::Rest { since: Instant::now() },
            _ => Stage::Idle,
        };
        self.stage.set(next);
        self.sent_at.set(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_is_timed_from_its_first_byte_until_it_is_complete() {
        let progress = Progress::new(false, Default::default());
        assert!(progress.head_since().is_some(), "a new connection is timed from its start");
        progress.answered();
        assert_eq!(progress.head_since(), None);
        progress.received();
        let since = progress.head_since().expect("a head has begun");
        progress.received();
        assert_eq!(progress.head_since(), Some(since));
        progress.entered(false);
        progress.received();
        assert_eq!(progress.head_since(), None);
        progress.answered();
        assert_eq!(progress.head_since(), None);
    }

    #[test]
    fn the_rest_of_a_chunked_body_is_timed_after_the_answer() {
        let progress = Progress::new(false, Default::default());
        progress.entered(true);
        assert_eq!(progress.rest_since(), None);
        progress.answered();
        assert!(progress.rest_since().is_some());
        progress.entered(true);
        progress.serving();
        progress.answered();
        assert_eq!(progress.rest_since(), None, "all of it was there");
        progress.entered(false);
        progress.answered();
        assert_eq!(progress.rest_since(), None, "there is none");
    }
}
