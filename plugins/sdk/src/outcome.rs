//! The constructors of an [`Outcome`]: a policy's verdict on a request, with optional notes for
//! operators.

use crate::{Backoff, Changes, Decision, Denial, Outcome};

impl Changes {
    /// Changes nothing.
    pub const NONE: Self = Self { ttl_ms: None, wait_ms: None, priority: None };
}

impl Outcome {
    fn new(decision: Decision) -> Self {
        Self { decision, notes: Vec::new() }
    }

    /// Lets the request pass as it is.
    pub fn allow() -> Self {
        Self::new(Decision::Allow)
    }

    /// Refuses the request. The client gets the code, cut to 64 bytes, and the reason, cut to 512
    /// bytes.
    pub fn deny(code: &str, reason: impl Into<String>) -> Self {
        Self::new(Decision::Deny(Denial { code: code.into(), reason: reason.into() }))
    }

    /// Refuses the request for the next `remaining_ms`. A client that is willing to wait retries
    /// after that time.
    ///
    /// For a renewal, and on a leader before release 0.7.0, this is an ordinary denial.
    pub fn not_yet(remaining_ms: u64, reason: impl Into<String>) -> Self {
        Self::deny(&format!("leasehold:not_yet:{remaining_ms}"), reason)
    }

    /// Allows the request, but with a limit on its TTL, a shorter wait or another priority. With
    /// [`Changes::NONE`], this is the same as [`Self::allow`].
    ///
    /// `ttl_ms` is an upper limit: it never lengthens a lease, and it also limits later renewals.
    pub fn adjust(changes: Changes) -> Self {
        if changes == Changes::NONE { Self::allow() } else { Self::new(Decision::Adjust(changes)) }
    }

    /// Refuses the request because of load, and tells the client to retry later.
    pub fn shed(retry_after_ms: u32, reason: impl Into<String>) -> Self {
        Self::new(Decision::Shed(Backoff { retry_after_ms, reason: reason.into() }))
    }

    /// Adds a note for operators.
    #[must_use]
    pub fn note(mut self, note: impl Into<String>) -> Self {
        self.notes.push(note.into());
        self
    }
}
