//! An acquire between its admission and its answer, and what happens if its client hangs up.

use crate::answer::Failure;
use crate::leader::batcher::Admission;
use crate::leader::hub::cell::{Cell, Phase, Resolution};
use crate::leader::hub::due::Due;
use crate::node::Node;
use crate::runtime;
use leasehold_core::TicketId;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// An admitted acquire. Dropping it before it is answered reports the client as gone.
pub(crate) struct PendingAcquire<'a> {
    pub(super) resolution: oneshot::Receiver<Resolution>,
    pub(super) node: &'a Node,
    pub(super) admission: Admission<'a>,
    pub(super) cell: Arc<Cell>,
    /// With an id, its ticket or its grant waits for a repeat during the claim window.
    pub(super) has_request_id: bool,
}

/// What the log has made of an acquire.
pub(super) enum Applied {
    Queued { ticket: TicketId, attachment: u32 },
    Resolved(Resolution),
}

impl PendingAcquire<'_> {
    pub(super) async fn resolved(&mut self) -> Result<Resolution, Failure> {
        (&mut self.resolution).await.map_err(|_| Failure::UNKNOWN)
    }

    pub(super) async fn resolve_by(&mut self, deadline: Instant) -> Result<Resolution, Failure> {
        let resolution = runtime::timeout_at(deadline, &mut self.resolution).await;
        resolution.ok_or_else(|| self.admission.give_up())?.map_err(|_| Failure::UNKNOWN)
    }

    /// Waits until the acquire has a ticket or a resolution. `None` if `deadline` comes first.
    pub(super) async fn applied_by(
        &mut self,
        deadline: Instant,
    ) -> Result<Option<Applied>, Failure> {
        loop {
            if let Phase::Queued { ticket, attachment } = self.cell.phase() {
                return Ok(Some(Applied::Queued { ticket, attachment }));
            }
            tokio::select! {
                biased;
                sent = &mut self.resolution => {
                    let resolution = sent.map_err(|_| Failure::UNKNOWN)?;
                    return Ok(Some(Applied::Resolved(resolution)));
                }
                () = self.cell.changed() => {}
                () = runtime::sleep_until(deadline) => return Ok(None),
            }
        }
    }

    /// From here on a grant counts as handed out.
    pub(super) fn mark_answered(&mut self) {
        self.cell.advance(Phase::Over);
        self.admission.leave();
    }
}

impl Drop for PendingAcquire<'_> {
    fn drop(&mut self) {
        let now = runtime::now();
        match self.cell.abandon(now) {
            Phase::Over | Phase::Abandoned { .. } => return,
            // Dropping the admission withdraws it. If it is in the log already, the hub will see
            // that its client is gone.
            Phase::Proposed => return,
            Phase::Queued { ticket, attachment } => {
                let window_ms = self.node.limits().claim_window_ms;
                let mut memory = self.node.hub().memory();
                memory.disconnect(ticket, attachment, self.has_request_id, window_ms);
            }
            Phase::Granted(pass_on) => {
                let window_ms =
                    if self.has_request_id { self.node.limits().claim_window_ms } else { 0 };
                let at = now + Duration::from_millis(window_ms);
                let mut memory = self.node.hub().memory();
                // Never before the end of an earlier promise.
                let promised = memory.due.cancel_pass_on(pass_on.token);
                memory
                    .due
                    .add(promised.map_or(at, |promised| promised.max(at)), Due::PassOn(pass_on));
            }
        }
        self.node.hub().changed.notify_one();
    }
}
