//! Encodes the replies to a peer's requests.
//!
//! The node works with `Reply`, which contains openraft's types. `SentReply` is the encoded form.
//! Its variants are sent as their positions, so new ones must go at the end.

use super::frame::{REPLY, message, open_kind, read_all};
use crate::codec::raft::{StoredLogId, StoredVote, log_id_in, log_id_out, vote_in, vote_out};
use crate::codec::status::{Report, status_in, status_out};
use crate::codec::{DecodeError, KnownDigests, Reach};
use crate::types::{LogId, TransferRefusal, TransferResponse, Vote, VoteResponse};
use serde::{Deserialize, Serialize};

/// The reply to a `PeerRequest`.
#[derive(Debug)]
pub(crate) enum Reply {
    Append(AppendResponse),
    Vote(VoteResponse),
    /// The answer to a vote request from a [witness](crate::cluster::witness): a process that has
    /// had all committed entries, and has kept running since.
    WitnessVote(VoteResponse),
    Transfer(TransferResponse),
    /// The receiver's vote after it installed the snapshot.
    Snapshot(Vote),
    /// The extent of the receiver's history. The sender continues from there.
    Reach(Reach),
    /// The receiver has taken a part of a snapshot or of its history, and the sender may send the
    /// next.
    GoOn,
    /// The log index that a reader must wait for.
    ReadIndex(u64),
    Status(Box<Report>),
    Digests(KnownDigests),
    Report(Option<Vec<u8>>),
    /// The peer refuses the request or could not handle it, for this reason. It then closes the
    /// connection.
    Unable(String),
}

/// A follower's answer to an append.
#[derive(Debug)]
pub(crate) enum AppendResponse {
    /// The follower has all entries of the append.
    Success,
    /// The follower has the leader's entries up to this log id.
    PartialSuccess(Option<LogId>),
    /// The follower lacks the entry that precedes those of the append, so the leader must send
    /// earlier ones.
    Conflict,
    HigherVote(Vote),
}

#[derive(Serialize, Deserialize)]
enum SentReply {
    Appended,
    AppendedTo(Option<StoredLogId>),
    Conflict,
    HigherVote(StoredVote),
    Vote(SentVoteResponse),
    Transferred,
    VoteChanged {
        expected: StoredVote,
        actual: StoredVote,
    },
    LogNotFlushed {
        expected: Option<StoredLogId>,
        actual: Option<StoredLogId>,
    },
    Installed(StoredVote),
    GoOn,
    Unable(String),
    ReadIndex(u64),
    Reach(Reach),
    /// An encoded status report. It is nested as bytes, so that a later release can append fields
    /// that earlier ones ignore.
    Status(Vec<u8>),
    Digests(KnownDigests),
    Report(Option<Vec<u8>>),
    WitnessVote(SentVoteResponse),
}

#[derive(Serialize, Deserialize)]
struct SentVoteResponse {
    vote: StoredVote,
    granted: bool,
    last: Option<StoredLogId>,
}

fn vote_response_out(response: &VoteResponse) -> SentVoteResponse {
    SentVoteResponse {
        vote: vote_out(&response.vote),
        granted: response.vote_granted,
        last: response.last_log_id.map(log_id_out),
    }
}

fn vote_response_in(sent: SentVoteResponse) -> VoteResponse {
    VoteResponse::new(vote_in(sent.vote), sent.last.map(log_id_in), sent.granted)
}

pub(crate) fn encode_reply(reply: &Reply) -> Vec<u8> {
    message(REPLY, &reply_out(reply), &[])
}

pub(crate) fn decode_reply(bytes: &[u8]) -> Result<Reply, DecodeError> {
    reply_in(read_all(open_kind(REPLY, bytes)?)?)
}

fn reply_out(reply: &Reply) -> SentReply {
    match reply {
        Reply::Append(AppendResponse::Success) => SentReply::Appended,
        Reply::Append(AppendResponse::PartialSuccess(to)) => {
            SentReply::AppendedTo(to.map(log_id_out))
        }
        Reply::Append(AppendResponse::Conflict) => SentReply::Conflict,
        Reply::Append(AppendResponse::HigherVote(vote)) => SentReply::HigherVote(vote_out(vote)),
        Reply::Vote(response) => SentReply::Vote(vote_response_out(response)),
        Reply::WitnessVote(response) => SentReply::WitnessVote(vote_response_out(response)),
        Reply::Transfer(Ok(())) => SentReply::Transferred,
        Reply::Transfer(Err(TransferRefusal::VoteChanged { expected, actual })) => {
            SentReply::VoteChanged { expected: vote_out(expected), actual: vote_out(actual) }
        }
        Reply::Transfer(Err(TransferRefusal::LogNotFlushed { expected, actual })) => {
            SentReply::LogNotFlushed {
                expected: expected.map(log_id_out),
                actual: actual.map(log_id_out),
            }
        }
        Reply::Snapshot(vote) => SentReply::Installed(vote_out(vote)),
        Reply::GoOn => SentReply::GoOn,
        Reply::ReadIndex(index) => SentReply::ReadIndex(*index),
        Reply::Digests(digests) => SentReply::Digests(digests.clone()),
        Reply::Report(report) => SentReply::Report(report.clone()),
        Reply::Unable(why) => SentReply::Unable(why.clone()),
        Reply::Reach(reach) => SentReply::Reach(*reach),
        Reply::Status(report) => SentReply::Status(status_out(report)),
    }
}

fn reply_in(sent: SentReply) -> Result<Reply, DecodeError> {
    let id = |id: Option<StoredLogId>| -> Option<LogId> { id.map(log_id_in) };
    Ok(match sent {
        SentReply::Appended => Reply::Append(AppendResponse::Success),
        SentReply::AppendedTo(to) => Reply::Append(AppendResponse::PartialSuccess(id(to))),
        SentReply::Conflict => Reply::Append(AppendResponse::Conflict),
        SentReply::HigherVote(vote) => Reply::Append(AppendResponse::HigherVote(vote_in(vote))),
        SentReply::Vote(sent) => Reply::Vote(vote_response_in(sent)),
        SentReply::WitnessVote(sent) => Reply::WitnessVote(vote_response_in(sent)),
        SentReply::Transferred => Reply::Transfer(Ok(())),
        SentReply::VoteChanged { expected, actual } => {
            let (expected, actual) = (vote_in(expected), vote_in(actual));
            Reply::Transfer(Err(TransferRefusal::VoteChanged { expected, actual }))
        }
        SentReply::LogNotFlushed { expected, actual } => {
            let (expected, actual) = (id(expected), id(actual));
            Reply::Transfer(Err(TransferRefusal::LogNotFlushed { expected, actual }))
        }
        SentReply::Installed(vote) => Reply::Snapshot(vote_in(vote)),
        SentReply::GoOn => Reply::GoOn,
        SentReply::ReadIndex(index) => Reply::ReadIndex(index),
        SentReply::Digests(digests) => Reply::Digests(digests),
        SentReply::Report(report) => Reply::Report(report),
        SentReply::Unable(why) => Reply::Unable(why),
        SentReply::Reach(reach) => Reply::Reach(reach),
        SentReply::Status(bytes) => Reply::Status(Box::new(status_in(&bytes)?)),
    })
}
