//! Messages between peers.
//!
//! Layout: version byte, CRC-32 of all that follows (little endian), kind byte, postcard head.
//! Entries, chunks and history rows follow the head in their stored form. Message versions change
//! with the protocol that [`Hello`] negotiates.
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
    About, Hello, Standing, Unwelcome, Welcome, decode_hello, decode_welcome, encode_hello,
    encode_welcome,
};
pub(crate) use raft::{Dating, encode_append, encode_transfer, encode_vote_ask};
pub(crate) use reply::{Reply, decode_reply, encode_reply};
pub(crate) use snapshot::{SnapshotAsk, encode_chunk, encode_parcel, encode_snapshot};

use super::DecodeError;
use super::status::StatusAsk;
use crate::codec::Parcel;
use crate::types::{AppendRequest, TransferRequest, VoteRequest};
use frame::{
    APPEND, CHUNK, DIGESTS, PARCEL, PRE_VOTE, READ_INDEX, SESSION, SNAPSHOT, TRANSFER, VOTE,
};
use raft::{append_in, transfer_in, vote_ask_in};
use snapshot::{parcel_in, snapshot_in};

/// A request from a peer.
#[derive(Debug)]
pub(crate) enum Ask {
    Append(AppendRequest, Dating),
    Vote(VoteRequest),
    PreVote(VoteRequest),
    Transfer(TransferRequest),
    /// Starts a snapshot transfer. History parcels follow, then chunks, one per message.
    Snapshot(SnapshotAsk),
    Parcel(Parcel),
    Chunk(Vec<u8>),
    /// Turns the connection into a session for forwarded requests.
    Session,
    /// Requests the log index that a linearizable read must wait for.
    ReadIndex,
    /// Requests the node's status.
    Status(StatusAsk),
    /// Requests the state digests that the node remembers.
    Digests,
}

pub(crate) fn encode_session() -> Vec<u8> {
    message(SESSION, &(), &[])
}

pub(crate) fn encode_read_index() -> Vec<u8> {
    message(READ_INDEX, &(), &[])
}

pub(crate) fn encode_digests_ask() -> Vec<u8> {
    message(DIGESTS, &(), &[])
}

/// Decodes a request unless it needs a command version above `knows`.
pub(crate) fn decode_ask(bytes: &[u8], knows: u16) -> Result<Ask, DecodeError> {
    let (kind, rest) = open(bytes)?;
    Ok(match kind {
        APPEND => {
            let (ask, dating) = append_in(rest, knows)?;
            Ask::Append(ask, dating)
        }
        VOTE => Ask::Vote(vote_ask_in(read_all(rest)?)),
        PRE_VOTE => Ask::PreVote(vote_ask_in(read_all(rest)?)),
        TRANSFER => Ask::Transfer(transfer_in(read_all(rest)?)),
        SNAPSHOT => Ask::Snapshot(snapshot_in(rest, knows)?),
        PARCEL => Ask::Parcel(parcel_in(rest)?),
        CHUNK => Ask::Chunk(rest.to_vec()),
        SESSION => read_all(rest).map(|()| Ask::Session)?,
        READ_INDEX => read_all(rest).map(|()| Ask::ReadIndex)?,
        STATUS => Ask::Status(read_all(rest)?),
        DIGESTS => read_all(rest).map(|()| Ask::Digests)?,
        _ => return Err(DecodeError::Unused { what: MESSAGE.what }),
    })
}
