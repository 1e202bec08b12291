//! The state that a request shares with the hub.
//!
//! The client may disconnect while the log grants. The side that acts second sees here what the
//! first did.

use crate::answer::Failure;
use crate::leader::hub::due::PassOn;
use crate::leader::quota::Counted;
use leasehold_core::TicketId;
use leasehold_core::outcome::{Grant, Outcome};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::{Notify, oneshot};

/// How far a request has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Its command is in the queue of proposals or in the log.
    Proposed,
    /// It waits in the resource's queue.
    Queued { ticket: TicketId, attachment: u32 },
    /// Granted but not yet delivered. The grant passes on if the client leaves first.
    Granted(PassOn),
    /// It was answered, or its grant went to several attempts. A hang-up ends nothing.
    Over,
    /// The client is gone.
    Abandoned { at: Instant },
}

/// Shared by the request's future and the hub.
#[derive(Debug)]
pub(crate) struct Cell {
    /// The request counts against its client's quota until its command has an outcome.
    progress: Mutex<(Phase, Option<Counted>)>,
    changed: Notify,
    /// Its ticket was called.
    pub(crate) call: Notify,
}

impl Cell {
    pub(crate) fn new(counted: Option<Counted>) -> Arc<Self> {
        Arc::new(Self {
            progress: Mutex::new((Phase::Proposed, counted)),
            changed: Notify::new(),
            call: Notify::new(),
        })
    }

    pub(crate) fn phase(&self) -> Phase {
        self.progress.lock().0
    }

    /// Moves to the next phase. Returns false if the client is gone.
    pub(crate) fn advance(&self, next: Phase) -> bool {
        let mut progress = self.progress.lock();
        progress.1 = None;
        if matches!(progress.0, Phase::Abandoned { .. }) {
            return false;
        }
        progress.0 = next;
        drop(progress);
        self.changed.notify_one();
        true
    }

    /// Waits for an advance. One before this call counts too.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Marks the client as gone. Returns the previous phase.
    pub(crate) fn abandon(&self, at: Instant) -> Phase {
        match &mut self.progress.lock().0 {
            Phase::Over => Phase::Over,
            phase => std::mem::replace(phase, Phase::Abandoned { at }),
        }
    }
}

/// How a proposal ended.
#[derive(Debug)]
pub(crate) enum Resolution {
    /// A grant, and the anchor of its validity.
    Granted(GrantedAt),
    /// Any other outcome of a command.
    Outcome(Committed),
    /// There is no outcome, or none is known.
    Failed(Failure),
}

/// The outcome of a committed command.
#[derive(Debug)]
pub(crate) struct Committed {
    pub(crate) outcome: Outcome,
    /// When the entry was handed to Raft.
    pub(crate) handed: Instant,
    pub(crate) revision: u64,
}

#[derive(Debug)]
pub(crate) struct GrantedAt {
    pub(crate) grant: Arc<Grant>,
    pub(crate) ttl_ms: u64,
    /// When the granting entry was handed to Raft.
    pub(crate) handed: Instant,
    /// Until when the client may count on it.
    pub(crate) promised: Instant,
    /// When the service may end it.
    pub(crate) deadline: Instant,
    pub(crate) revision: u64,
}

/// Where an outcome goes.
#[derive(Debug)]
pub(crate) enum ReplyTo {
    /// A request that ends with its command's outcome.
    Once(oneshot::Sender<Resolution>),
    /// The same, for a command that counts against a quota until then.
    Counted(oneshot::Sender<Resolution>, Box<Counted>),
    /// An acquire, which may wait in a queue first.
    Acquire(Acquirer),
}

/// An acquire whose client may hang up.
#[derive(Debug)]
pub(crate) struct Acquirer {
    pub(crate) cell: Arc<Cell>,
    pub(crate) answer: oneshot::Sender<Resolution>,
    /// With a request id, its ticket stays for the claim window.
    pub(crate) has_request_id: bool,
}

impl ReplyTo {
    pub(crate) fn fail(self, failure: Failure) {
        self.finish(Resolution::Failed(failure));
    }

    /// Ends the request without a grant.
    pub(crate) fn finish(self, resolution: Resolution) {
        let answer = match self {
            Self::Once(answer) => answer,
            Self::Counted(answer, counted) => {
                drop(counted);
                answer
            }
            Self::Acquire(acquirer) => {
                acquirer.cell.advance(Phase::Over);
                acquirer.answer
            }
        };
        // Fails only if the client is gone.
        let _ = answer.send(resolution);
    }
}
