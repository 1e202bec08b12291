//! A command on its way to the log. Admission control (`leasehold_gate`) queues such proposals, and
//! groups them into batches.

pub(crate) use leasehold_gate::Class;

use crate::leader::hub::cell::ReplyTo;
use crate::{codec, runtime};
use leasehold_core::{Command, LeaseId};
use std::time::Instant;

/// The most bytes that one lease id and one time take in a `NoteRenewals` command.
///
/// The batcher adds such a pair to the batch for each lease that a command may end, so a proposal
/// counts these bytes as part of its own size.
const RENEWAL_BYTES: usize = 16 + 10;

/// A command and the receiver of its outcome.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub(crate) command: Command,
    pub(crate) reply: ReplyTo,
    pub(crate) queued: Instant,
    bytes: usize,
    /// The lease that the command may end, or whose grant it may end. The batcher writes the time
    /// of that lease's last renewal to the log, for the history.
    pub(crate) lease: Option<LeaseId>,
}

impl Proposal {
    pub(crate) fn new(command: Command, reply: ReplyTo) -> Self {
        let leases = if let Command::Expire { leases, .. } = &command { leases.len() } else { 1 };
        let bytes = codec::command_bytes(&command) + leases * RENEWAL_BYTES;
        Self { command, reply, queued: runtime::now(), bytes, lease: None }
    }
}

impl leasehold_gate::Work for Proposal {
    fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposal_counts_the_renewals_that_are_noted_for_it() {
        let leases: Vec<LeaseId> = (0..64).map(|id| LeaseId(u128::MAX - id)).collect();
        let noted = Command::NoteRenewals(leases.iter().map(|lease| (*lease, u64::MAX)).collect());
        let expire = Command::Expire { leases, term: 1 };
        let bytes = codec::command_bytes(&expire) + codec::command_bytes(&noted);
        let proposal = Proposal::new(expire, ReplyTo::Once(tokio::sync::oneshot::channel().0));
        // The tag and the length of the note are there once for a whole batch.
        assert_eq!(proposal.bytes, bytes - 2);
    }
}
