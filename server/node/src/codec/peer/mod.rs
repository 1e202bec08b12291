//! Encodes the messages between peers, and decodes a peer's request by its kind.
//!
//! A message consists of a version byte, the CRC-32 of all that follows (little endian), one byte
//! for its kind, and a *head* in postcard. Log entries, snapshot chunks and history rows follow the
//! head, encoded as they are on disk. The format of a message may change only with the protocol
//! version, which the peers agree on in their [`Hello`].
//!
//! | file | holds |
//! | --- | --- |
//! | `frame` | version, checksum and kind |
//! | `hello` | the handshake |
//! | `raft` | appends, votes, leadership transfers |
//! | `snapshot` | a snapshot and its history |
//! | `reply` | replies |

mod frame;
mod hello;
mod raft;
mod reply;
mod snapshot;

pub(super) use frame::{MESSAGE, STATUS, message, open, read_all, read_head};
pub(crate) use hello::{
    Hello, MembershipView, NodeInfo, Standing, Unwelcome, Welcome, decode_hello, decode_welcome,
    encode_hello, encode_welcome,
};
pub(crate) use raft::{AppendTiming, encode_append, encode_transfer, encode_vote_request};
pub(crate) use reply::{AppendResponse, Reply, decode_reply, encode_reply};
pub(crate) use snapshot::{SnapshotRequest, encode_chunk, encode_parcel, encode_snapshot};

use super::DecodeError;
use super::status::StatusRequest;
use crate::codec::Parcel;
use crate::types::{AppendRequest, TransferRequest, VoteRequest};
use frame::{
    APPEND, CHUNK, DIGESTS, PARCEL, PRE_VOTE, READ_INDEX, REPORT, SESSION, SNAPSHOT, TRANSFER, VOTE,
};
use raft::{SentVote, append_in, transfer_in, vote_request_in};
use snapshot::{parcel_in, snapshot_in};

/// A request from a peer.
#[derive(Debug)]
pub(crate) enum PeerRequest {
    Append(AppendRequest, AppendTiming),
    Vote(VoteRequest),
    /// Asks for a vote even though the voter has recently heard from the leader of the previous
    /// term. That leader is handing over, or a quorum has found that it is gone.
    TransferVote(VoteRequest),
    PreVote(VoteRequest),
    Transfer(TransferRequest),
    /// Starts a snapshot transfer. The lock history follows in *parcels*, and then the snapshot in
    /// *chunks*, one per message.
    Snapshot(SnapshotRequest),
    Parcel(Parcel),
    Chunk(Vec<u8>),
    /// Turns the connection into a session for forwarded requests.
    Session,
    /// Requests the log index that a linearizable read must wait for.
    ReadIndex,
    /// Requests the node's status.
    Status(StatusRequest),
    /// Requests the *digests* (hashes of the lock table at recent log indexes) that the node
    /// remembers.
    Digests,
    /// Requests a report from a higher layer, such as the statistics. It holds the number of the
    /// topic, and a question that only that layer can decode.
    Report(u8, Vec<u8>),
}

pub(crate) fn encode_session() -> Vec<u8> {
    message(SESSION, &(), &[])
}

pub(crate) fn encode_read_index() -> Vec<u8> {
    message(READ_INDEX, &(), &[])
}

pub(crate) fn encode_digests_request() -> Vec<u8> {
    message(DIGESTS, &(), &[])
}

pub(crate) fn encode_report_request(topic: u8, question: &[u8]) -> Vec<u8> {
    message(REPORT, &(topic, question), &[])
}

/// Decodes a request. Refuses one with log entries or a snapshot from a newer release: `knows` is
/// the highest version of the set of commands that this node can apply.
pub(crate) fn decode_peer_request(bytes: &[u8], knows: u16) -> Result<PeerRequest, DecodeError> {
    let (kind, rest) = open(bytes)?;
    Ok(match kind {
        APPEND => {
            let (ask, timing) = append_in(rest, knows)?;
            PeerRequest::Append(ask, timing)
        }
        VOTE => match read_all::<SentVote>(rest)? {
            sent if sent.transfer => PeerRequest::TransferVote(vote_request_in(sent)),
            sent => PeerRequest::Vote(vote_request_in(sent)),
        },
        PRE_VOTE => PeerRequest::PreVote(vote_request_in(read_all(rest)?)),
        TRANSFER => PeerRequest::Transfer(transfer_in(read_all(rest)?)),
        SNAPSHOT => PeerRequest::Snapshot(snapshot_in(rest, knows)?),
        PARCEL => PeerRequest::Parcel(parcel_in(rest)?),
        CHUNK => PeerRequest::Chunk(rest.to_vec()),
        SESSION => read_all(rest).map(|()| PeerRequest::Session)?,
        READ_INDEX => read_all(rest).map(|()| PeerRequest::ReadIndex)?,
        STATUS => PeerRequest::Status(read_all(rest)?),
        DIGESTS => read_all(rest).map(|()| PeerRequest::Digests)?,
        REPORT => read_all(rest).map(|(topic, question)| PeerRequest::Report(topic, question))?,
        _ => return Err(DecodeError::Unused { what: MESSAGE.what }),
    })
}
