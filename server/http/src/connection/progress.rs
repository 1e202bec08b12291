//! Tracks the stage of the current request on a connection: whether its head (request line and
//! headers) or body is arriving, or it is being served.
//!
//! The wrapper around the socket sees only bytes, and `origins::socket` sees only parsed requests,
//! so both update this shared state. The wrapper needs it for three jobs that actix does badly.
//! Actix does not apply a timeout to every head, it does not limit the input that arrives while a
//! request is served, and it would create a new idle timer after each response.

use leasehold_access::Channel;
use leasehold_node::Portion;
use std::cell::{Cell, OnceCell};
use std::time::Instant;

/// The state of one connection. The connection and its requests run on the same thread, so cells
/// are enough.
#[derive(Debug)]
pub(crate) struct Progress {
    stage: Cell<Stage>,
    /// Whether the connection is beyond `connections_max`, and so is closed after one response.
    pub(crate) surplus: bool,
    /// Whether the connection uses TLS, and the client's certificate if it has shown one.
    pub(crate) channel: Channel,
    /// Counts the connection against the quota of the first team (callers whose credentials are
    /// limited to the same resources) that uses it.
    pub(crate) portion: OnceCell<Portion>,
    /// The client has closed the connection. Requests that it sent before may still be parsed.
    pub(crate) hung_up: Cell<bool>,
    /// The body of an answer is being sent.
    pub(crate) sending: Cell<bool>,
    /// When actix took the last byte of the last response. The idle timeout counts from then.
    sent_at: Cell<Option<Instant>>,
    /// Whether the last response exceeds the limit on unread responses, but could not be refused.
    /// It then gets a short write timeout.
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
    /// The request was answered before its chunked body had ended, and the rest is still arriving.
    Rest { since: Instant },
    /// The request is complete and unanswered.
    Serving,
}

impl Progress {
    /// Starts in the stage of the head, so that a client that connects and sends nothing hits the
    /// head's timeout.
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

    /// Notes that bytes have arrived. On an idle connection, they begin the next head.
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

    /// Since when the rest of an answered request's body has been outstanding. It needs a timeout,
    /// because actix would wait for it for ever.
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

    /// Notes that the body of the response has ended.
    pub(crate) fn sent(&self) {
        self.sending.set(false);
        self.sent_at.set(Some(Instant::now()));
    }

    /// Stops the idle timeout, because the connection is being closed.
    pub(crate) fn stop_timing(&self) {
        self.sent_at.set(None);
    }

    /// Notes that the head is complete, and whether the body that follows is chunked.
    pub(crate) fn entered(&self, chunked: bool) {
        self.stage.set(Stage::Body { chunked });
    }

    /// Notes that the whole request has arrived.
    pub(crate) fn serving(&self) {
        self.stage.set(Stage::Serving);
    }

    /// Notes that the response is ready. Call it before the response is written, because the next
    /// request may arrive before that write has finished.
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
