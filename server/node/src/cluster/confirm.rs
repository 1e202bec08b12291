//! The quorum round that confirms leadership for every renewal and linearizable read.
//!
//! A round serves only requests that arrived before its first message. It uses ReadIndex, never the
//! vote lease: that rests on clocks, and a leadership transfer or an early election breaks it.

use crate::answer::Failure;
use crate::coalesce::{Round, Rounds};
use crate::runtime::{self, Latch};
use openraft::ReadPolicy;
use openraft::errors::{ForwardReason, LinearizableReadError, RaftError};
use std::time::Duration;

/// The most attempts while Raft reports an expired leader lease.
const TRIES: u32 = 500;

/// The term whose leadership was confirmed.
type Confirmed = Result<u64, Failure>;

/// A handle to the task that runs the rounds.
#[derive(Debug, Clone)]
pub(crate) struct Confirmer(Rounds<(), Confirmed>);

impl Confirmer {
    /// Starts the task; it ends with the last `Confirmer`.
    pub(crate) fn start(raft: crate::Raft, stopped: Latch) -> Self {
        Self(Rounds::start(ByQuorum { raft, stopped }))
    }

    /// Waits until a quorum acknowledged a round that began after this call, and its read index is
    /// applied. Returns the confirmed term.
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
        // A request that reaches Raft while it shuts down may never be answered. The lease timer
        // would then wait for ever, and keep the node's files open.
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
