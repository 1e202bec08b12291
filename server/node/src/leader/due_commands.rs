//! Proposes the commands whose timers have fired in the hub, which is the leader's memory.
//!
//! [`Due`] describes each kind of timer. Most clean up after a client that has disconnected: they
//! end its grant, or its *ticket* (place in a queue). Others end a *drained* grant, whose renewals
//! an operator has stopped, or a *grant pause*, the time without new grants after a restore or a
//! possible loss of log entries.
//!
//! To *pass on* a grant is to end it because its client never received or confirmed it, so that
//! the next waiter gets the lock. A command that fails is proposed again for as long as this node
//! leads the same term.

use crate::answer::Failure;
use crate::leader::batcher::Batcher;
use crate::leader::hub::cell::{Committed, Resolution};
use crate::leader::hub::due::{Due, PassOn};
use crate::leader::hub::{Hub, Memory};
use crate::leader::propose::Class;
use crate::metrics::Metrics;
use crate::runtime;
use leasehold_core::Command;
use leasehold_core::command::LeftHow;
use leasehold_core::outcome::{Outcome, Refusal};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// The retry delay of a failed proposal.
pub(super) const AGAIN: Duration = Duration::from_millis(50);

pub(crate) struct DueCommands {
    pub(crate) hub: Arc<Hub>,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) metrics: Metrics,
}

impl DueCommands {
    pub(super) fn propose(&self, term: u64, now: Instant) {
        loop {
            // Hold the lock from taking the timer until its lease is marked as passing on. A
            // renewal in between would find neither a timer to cancel nor the mark, and would
            // promise time for a grant that is about to end.
            let mut memory = self.hub.memory();
            let Some(due) = memory.due.pop(now) else { return };
            let Some((class, command)) = Self::command(&mut memory, due, term, now) else {
                continue;
            };
            drop(memory);
            match self.batcher.propose(class, command) {
                Some(answer) => {
                    let hub = self.hub.clone();
                    let metrics = self.metrics.clone();
                    runtime::spawn(async move { settle(&hub, &metrics, due, term, answer.await) });
                }
                None => self.hub.add_due(term, now + AGAIN, due),
            }
        }
    }

    /// The command to propose for a timer that has fired; `None` if the timer was set again for
    /// later.
    ///
    /// A pass-on is postponed while a renewal of its lease is in progress, because that renewal may
    /// confirm that the client has the grant. The end of a drained grant is postponed, like the
    /// deadline of a lease, by the *outages* since its timer was set: the time in which the service
    /// was unavailable.
    fn command(memory: &mut Memory, due: Due, term: u64, now: Instant) -> Option<(Class, Command)> {
        Some(match due {
            Due::Leave { ticket, attachment } => (
                Class::Release,
                Command::Leave { ticket, attachment, how: LeftHow::Disconnected, term },
            ),
            Due::Detach { ticket, attachment, .. } => {
                (Class::Release, Command::Detach { ticket, attachment, term })
            }
            Due::PassOn(PassOn { token, attachment, lease, single, .. }) => {
                if memory.is_renewing(lease) {
                    memory.due.add(now + AGAIN, due);
                    return None;
                }
                // The lease exists only for this grant and ends with it, so stop its renewals.
                if single {
                    memory.set_passing_on(lease, true);
                }
                (Class::Release, Command::PassOn { token, attachment, term })
            }
            Due::EndDrained { token, outages } => {
                let added = memory.clock.outages().saturating_sub(outages);
                if !added.is_zero() {
                    let outages = memory.clock.outages();
                    memory.due.add(
                        now + added.min(Duration::from_secs(30)),
                        Due::EndDrained { token, outages },
                    );
                    return None;
                }
                (Class::Release, Command::EndDrained { token, term })
            }
            Due::EndGrantPause => (Class::Release, Command::EndGrantPause { term }),
            Due::Continue(lease) => (Class::Background, Command::Continue { lease }),
        })
    }
}

/// Handles the result of a timer's command: retries it after a failure, or does what follows from
/// its outcome.
fn settle(
    hub: &Hub,
    metrics: &Metrics,
    due: Due,
    term: u64,
    answer: Result<Resolution, oneshot::error::RecvError>,
) {
    let now = runtime::now();
    let outcome = match answer {
        Ok(Resolution::Outcome(Committed { outcome, .. })) => outcome,
        // A node that shuts down retries nothing. After any other failure the command may not be in
        // the log, so its timer is set again for as long as this term lasts.
        Ok(Resolution::Failed(Failure::ShuttingDown)) => return,
        _ => return hub.add_due(term, now + AGAIN, due),
    };
    match (due, outcome) {
        (Due::Detach { ticket, attachment, window_ends }, Outcome::Done { .. }) => {
            hub.add_due(term, window_ends, Due::Leave { ticket, attachment });
        }
        (Due::PassOn(_), Outcome::Done { .. }) => metrics.passed_on.inc(),
        // The command had no effect, so the lease may be renewed again.
        (Due::PassOn(PassOn { lease, single: true, .. }), Outcome::Refused(Refusal::Void)) => {
            hub.memory().set_passing_on(lease, false);
        }
        _ => {}
    }
}
