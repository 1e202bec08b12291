//! Encodes openraft's votes, log ids, memberships and snapshot metadata.
//!
//! Each is first copied into a `Stored` struct of our own, so that an upgrade of openraft cannot
//! change the bytes on disk or between peers. A function that ends in `_out` converts to such a
//! struct, and one that ends in `_in` converts back. The order of their fields is the stored
//! format.

use super::{DecodeError, Format, Totals, read, write};
use crate::types::{
    CommittedLeader, LeaderId, LogId, Member, Membership, SnapshotMeta, StoredMembership, Vote,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const VOTE: Format = Format { what: "vote", version: 1 };
pub(super) const LOG_ID: Format = Format { what: "log id", version: 1 };
pub(super) const SLOT: Format = Format { what: "snapshot head", version: 1 };

#[derive(Serialize, Deserialize, Clone, Copy)]
pub(super) struct StoredVote {
    term: u64,
    node: u64,
    committed: bool,
}

#[derive(Serialize, Deserialize, Clone, Copy)]
pub(super) struct StoredLogId {
    term: u64,
    index: u64,
}

/// A membership. `voters` has one set of ids, or two while Raft changes from one set to another.
/// `members` has every voter and learner with its addresses.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredMembers {
    voters: Vec<BTreeSet<u64>>,
    members: BTreeMap<u64, Member>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredMeta {
    last: Option<StoredLogId>,
    members_at: Option<StoredLogId>,
    members: StoredMembers,
}

/// Describes the valid snapshot in `state.redb`. That file has two tables for snapshots, called
/// *slots*, so that a new snapshot can be written while the old one stays valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SlotHead {
    /// Which of the two slots holds the chunks.
    pub(crate) slot: u8,
    pub(crate) meta: SnapshotMeta,
    pub(crate) chunks: u32,
    pub(crate) rows: u64,
    /// The total size of the snapshot's chunks, without the version byte and the checksum of each.
    pub(crate) bytes: u64,
    /// The digest of the lock table in the snapshot.
    pub(crate) digest: u128,
    /// The command version that a release must support to read the snapshot.
    pub(crate) command_version: u16,
}

pub(crate) fn encode_vote(vote: &Vote) -> Vec<u8> {
    let mut out = Vec::new();
    write(VOTE, &vote_out(vote), &mut out);
    out
}

pub(crate) fn decode_vote(bytes: &[u8]) -> Result<Vote, DecodeError> {
    read(VOTE, bytes).map(vote_in)
}

pub(crate) fn encode_log_id(id: LogId) -> Vec<u8> {
    let mut out = Vec::new();
    write(LOG_ID, &log_id_out(id), &mut out);
    out
}

pub(crate) fn decode_log_id(bytes: &[u8]) -> Result<LogId, DecodeError> {
    read(LOG_ID, bytes).map(log_id_in)
}

pub(crate) fn encode_slot(head: &SlotHead) -> Vec<u8> {
    let SlotHead { slot, ref meta, chunks, rows, bytes, digest, command_version } = *head;
    let mut out = Vec::new();
    write(
        SLOT,
        &(slot, meta_out(meta), Totals { chunks, rows, bytes, digest, command_version }),
        &mut out,
    );
    out
}

pub(crate) fn decode_slot(bytes: &[u8]) -> Result<SlotHead, DecodeError> {
    let (slot, meta, Totals { chunks, rows, bytes, digest, command_version }) = read(SLOT, bytes)?;
    Ok(SlotHead { slot, meta: meta_in(meta)?, chunks, rows, bytes, digest, command_version })
}

pub(super) fn meta_out(meta: &SnapshotMeta) -> StoredMeta {
    StoredMeta {
        last: meta.last_log_id.map(log_id_out),
        members_at: meta.last_membership.log_id().map(log_id_out),
        members: members_out(meta.last_membership.membership()),
    }
}

pub(super) fn meta_in(stored: StoredMeta) -> Result<SnapshotMeta, DecodeError> {
    let members = members_in(stored.members)?;
    Ok(SnapshotMeta {
        last_log_id: stored.last.map(log_id_in),
        last_membership: StoredMembership::new(stored.members_at.map(log_id_in), members),
    })
}

pub(super) fn vote_out(vote: &Vote) -> StoredVote {
    StoredVote {
        term: vote.leader_id.term,
        node: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

pub(super) fn vote_in(stored: StoredVote) -> Vote {
    let leader_id = LeaderId { term: stored.term, voted_for: stored.node };
    Vote { leader_id, committed: stored.committed }
}

pub(super) fn log_id_out(id: LogId) -> StoredLogId {
    StoredLogId { term: id.leader_id.term, index: id.index }
}

pub(super) fn log_id_in(stored: StoredLogId) -> LogId {
    LogId::new(CommittedLeader::new(stored.term), stored.index)
}

pub(super) fn members_out(members: &Membership) -> StoredMembers {
    StoredMembers {
        voters: members.get_joint_config().clone(),
        members: members.nodes().map(|(id, member)| (*id, member.clone())).collect(),
    }
}

pub(super) fn members_in(stored: StoredMembers) -> Result<Membership, DecodeError> {
    Membership::new(stored.voters, stored.members)
        .map_err(|cause| DecodeError::Membership(cause.to_string()))
}
