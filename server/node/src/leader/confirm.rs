//! The quorum round that confirms leadership for every renewal and linearizable read.
//!
//! A round serves only requests that arrived before its first message. It uses ReadIndex, never the
//! vote lease: openraft forgets that lease on restart, and a leadership transfer breaks it.

use crate::answer::Failure;
use crate::coalesce::{Round, Rounds};
use crate::runtime;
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
    pub(crate) fn start(raft: crate::Raft) -> Self {
        Self(Rounds::start(ByQuorum(raft)))
    }

    /// Waits until a quorum acknowledged a round that began after this call, and its read index is
    /// applied. Returns the confirmed term.
    pub(crate) async fn confirm(&self) -> Confirmed {
        self.0.ask(()).await?
    }
}

struct ByQuorum(crate::Raft);

impl Round<()> for ByQuorum {
    type Output = Confirmed;

    async fn run(&mut self, (): ()) -> Confirmed {
        for _ in 0..TRIES {
            match self.0.ensure_linearizable(ReadPolicy::ReadIndex).await {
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
