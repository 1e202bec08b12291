//! Confirms with a quorum that this node still leads, for every renewal and linearizable read.
//!
//! A deposed leader may not know that it was deposed, and would renew a lease that its successor
//! lets expire. So a request waits for a round of heartbeats that began after the request arrived.
//! Concurrent requests share a round.
//!
//! The round uses Raft's ReadIndex, and never Raft's *leader lease*, the time after a heartbeat in
//! which followers vote for nobody else. That lease depends on clocks, and a leadership transfer or
//! an early election (`failover`) elects a successor before it ends.

use crate::answer::Failure;
use crate::coalesce::{Round, Rounds};
use crate::runtime::{self, Latch};
use openraft::ReadPolicy;
use openraft::errors::{ForwardReason, LinearizableReadError, RaftError};
use std::time::Duration;

/// The most attempts, 10 ms apart, while Raft refuses the round because its leader lease has
/// expired. The next heartbeat that a quorum answers renews that lease.
const TRIES: u32 = 500;

/// The term in which a quorum has confirmed this node as the leader.
type Confirmed = Result<u64, Failure>;

/// A handle to the task that runs the rounds.
#[derive(Debug, Clone)]
pub(crate) struct Confirmer(Rounds<(), Confirmed>);

impl Confirmer {
    /// Starts the task that runs the rounds. The task ends when the last `Confirmer` is dropped.
    pub(crate) fn start(raft: crate::Raft, stopped: Latch) -> Self {
        Self(Rounds::start(ByQuorum { raft, stopped }))
    }

    /// Waits until a quorum has acknowledged a round that began after this call, and this node has
    /// applied all that was committed before that round. Returns the confirmed term.
    pub(crate) async fn confirm(&self) -> Confirmed {
        self.0.ask(()).await?
    }
}

struct ByQuorum {
    raft: crate::Raft,
    stopped: Latch,
}

impl Round<()> for ByQuorum {
    type Output = Confirmed;

    async fn run(&mut self, (): ()) -> Confirmed {
        // Raft may never answer a request that reaches it during its shutdown. Without the second
        // branch, the task that expires clients' leases would wait here for ever, and keep the
        // node's files open.
        tokio::select! {
            biased;
            confirmed = self.ask_quorum() => confirmed,
            () = self.stopped.wait() => Err(Failure::ShuttingDown),
        }
    }
}

impl ByQuorum {
    async fn ask_quorum(&self) -> Confirmed {
        for _ in 0..TRIES {
            match self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
                Ok(read) => return Ok(read.committed_leader_id().term),
                Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))
                    if forward.reason == ForwardReason::LeaseExpired =>
                {
                    runtime::sleep(Duration::from_millis(10)).await;
                }
                Err(RaftError::APIError(_)) => return Err(Failure::NoLeader),
                Err(RaftError::Fatal(_)) => return Err(Failure::ShuttingDown),
            }
        }
        Err(Failure::NoLeader)
    }
}
