//! Encodes Raft's requests to a peer: appends, which carry log entries or serve as heartbeats, vote
//! requests, and transfers of the leadership.
//!
//! The `Sent` structs are the encoded forms, so the order of their fields must not change. A
//! function that ends in `_in` converts from that form to openraft's type.

use super::frame::{APPEND, PRE_VOTE, TRANSFER, VOTE, message, read_head};
use crate::codec::raft::{StoredLogId, StoredVote, log_id_in, log_id_out, vote_in, vote_out};
use crate::codec::{DecodeError, decode_known_entry, encode_entry};
use crate::types::{AppendRequest, TransferRequest, VoteRequest};
use serde::{Deserialize, Serialize};

/// The timing data in an append, from which a follower computes how far its state may be behind the
/// cluster's. See `cluster::peers::append_age`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct AppendTiming {
    /// How many responses to appends the leader had received on this connection when it sent the
    /// previous append.
    pub(crate) answered: u64,
    /// How many milliseconds ago, rounded up, the leader sent the newest message that a quorum has
    /// answered. `None` if no quorum has answered yet.
    pub(crate) quorum_ms: Option<u64>,
}

/// The most bytes of entries in one message. A single entry may exceed it.
const ENTRIES_BYTES: usize = 192 << 10;

#[derive(Serialize, Deserialize)]
pub(super) struct SentAppend {
    vote: StoredVote,
    prev: Option<StoredLogId>,
    commit: Option<StoredLogId>,
    answered: u64,
    quorum_ms: Option<u64>,
    /// The length of each encoded entry, in bytes. The entries follow this struct in the message.
    entries: Vec<u32>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SentVote {
    vote: StoredVote,
    last: Option<StoredLogId>,
    /// Whether the voter should vote even though it has recently heard from the leader of the
    /// previous term. It is set if that leader is handing over, or if a quorum has found that it is
    /// gone.
    pub(super) transfer: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SentTransfer {
    from: StoredVote,
    to: u64,
    last: Option<StoredLogId>,
}

/// Encodes an append with as many of its entries as fit into one message. Returns the message and
/// the number of those entries, so that the caller can send the rest in further messages.
pub(crate) fn encode_append(ask: &AppendRequest, timing: AppendTiming) -> (Vec<u8>, usize) {
    let mut entries = Vec::new();
    let mut lengths = Vec::new();
    for entry in &ask.entries {
        let before = entries.len();
        encode_entry(entry, &mut entries);
        if before > 0 && entries.len() > ENTRIES_BYTES {
            entries.truncate(before);
            break;
        }
        lengths.push(u32::try_from(entries.len() - before).unwrap_or(u32::MAX));
    }
    let count = lengths.len();
    let head = SentAppend {
        vote: vote_out(&ask.vote),
        prev: ask.prev_log_id.map(log_id_out),
        commit: ask.leader_commit.map(log_id_out),
        answered: timing.answered,
        quorum_ms: timing.quorum_ms,
        entries: lengths,
    };
    (message(APPEND, &head, &entries), count)
}

pub(crate) fn encode_vote_request(ask: &VoteRequest, pre: bool) -> Vec<u8> {
    let sent = SentVote {
        vote: vote_out(&ask.vote),
        last: ask.last_log_id.map(log_id_out),
        transfer: ask.leadership_transfer_from.is_some(),
    };
    message(if pre { PRE_VOTE } else { VOTE }, &sent, &[])
}

pub(crate) fn encode_transfer(ask: &TransferRequest) -> Vec<u8> {
    let sent = SentTransfer {
        from: vote_out(ask.from_leader()),
        to: *ask.to_node_id(),
        last: ask.last_log_id().copied().map(log_id_out),
    };
    message(TRANSFER, &sent, &[])
}

/// Decodes an append. Fails if an entry has commands of a version above `knows`, the highest that
/// this node can apply.
pub(super) fn append_in(
    bytes: &[u8],
    knows: u16,
) -> Result<(AppendRequest, AppendTiming), DecodeError> {
    let (head, mut rest): (SentAppend, _) = read_head(bytes)?;
    let mut entries = Vec::with_capacity(head.entries.len().min(1_024));
    for length in head.entries {
        entries.push(decode_known_entry(rest.take(length)?, knows)?);
    }
    rest.end()?;
    let ask = AppendRequest {
        vote: vote_in(head.vote),
        prev_log_id: head.prev.map(log_id_in),
        entries,
        leader_commit: head.commit.map(log_id_in),
    };
    Ok((ask, AppendTiming { answered: head.answered, quorum_ms: head.quorum_ms }))
}

pub(super) fn vote_request_in(sent: SentVote) -> VoteRequest {
    VoteRequest::new(vote_in(sent.vote), sent.last.map(log_id_in))
}

pub(super) fn transfer_in(sent: SentTransfer) -> TransferRequest {
    TransferRequest::new(vote_in(sent.from), sent.to, sent.last.map(log_id_in))
}
