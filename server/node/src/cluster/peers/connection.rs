//! One connection to a peer, from the calling end, and the errors with which a call can fail.
//!
//! The connection sends encoded requests and reads the responses, which come in the same order. The
//! *greeting* is the first message of a connection, with which the caller identifies itself.

use super::Frames;
use super::append_age::LeaderSide;
use crate::codec::{self, AppendTiming, DecodeError, Reply, SessionMessage, Unwelcome};
use crate::runtime::{self, Latch};
use crate::types::AppendRequest;
use bytes::Bytes;
use futures_util::{FutureExt as _, SinkExt as _, StreamExt as _};
use rustix::io::Errno;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// A peer that reads nothing for this long counts as gone, even if TCP keeps retrying.
const SENT_WITHIN: Duration = Duration::from_secs(10);

/// Why a call to a peer failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerError {
    #[error("no connection to {address}")]
    Connect {
        address: String,
        #[source]
        cause: io::Error,
    },
    #[error("no answer from {address} within {} ms", within.as_millis())]
    Silent { address: String, within: Duration },
    #[error("the connection to {address} broke")]
    Broken {
        address: String,
        #[source]
        cause: io::Error,
    },
    #[error("{address} sent an invalid message")]
    Decode {
        address: String,
        #[source]
        cause: DecodeError,
    },
    #[error("the handshake with the peer at {address} failed: {why}")]
    Unwelcome { address: String, why: Unwelcome },
    #[error("{address} could not handle the request: {why}")]
    Unable { address: String, why: String },
    #[error(
        "the process at {address} runs on a copy of a member's data directory, and the original \
         node still runs at {original}"
    )]
    Copy { address: String, original: SocketAddr },
    #[error("the process at {address} is new, and no quorum has confirmed this leader since")]
    NotAdmitted { address: String },
    #[error("{address} sent a reply that does not match the request")]
    OtherAnswer { address: String },
}

impl PeerError {
    /// Whether the error shows that no node listens at the address: the connection was refused,
    /// reset or closed. A closed connection counts because a proxy in front of a stopped node
    /// accepts first, and then closes.
    pub(super) fn is_refusal(&self) -> bool {
        use io::ErrorKind::{ConnectionRefused, ConnectionReset, UnexpectedEof};
        match self {
            Self::Connect { cause, .. } | Self::Broken { cause, .. } => {
                matches!(cause.kind(), ConnectionRefused | ConnectionReset | UnexpectedEof)
            }
            _ => false,
        }
    }

    /// Whether the peer's process may still be running despite this error.
    ///
    /// That is so if the peer is silent, as a frozen process is, or if it has no free connection
    /// slot. It is so if we reached a process on a copy of the member's data directory, and the
    /// real member still runs elsewhere. It is also so if this node has run out of file
    /// descriptors, and so could not even try.
    pub(crate) fn peer_may_run(&self) -> bool {
        match self {
            Self::Silent { .. }
            | Self::Copy { .. }
            | Self::Unwelcome { why: Unwelcome::Full, .. } => true,
            Self::Connect { cause, .. } => {
                matches!(Errno::from_io_error(cause), Some(Errno::MFILE | Errno::NFILE))
            }
            _ => false,
        }
    }

    /// Logs this error if the cluster key or the peer's release has caused it, and returns it
    /// unchanged. Callers treat every failure as a node that is down, so the cause would otherwise
    /// go unnoticed.
    pub(super) fn noted(self) -> Self {
        let needs_operator = match &self {
            Self::Connect { cause, .. } | Self::Broken { cause, .. } => {
                cause.kind() == io::ErrorKind::PermissionDenied
            }
            Self::Unwelcome { why, .. } => matches!(why, Unwelcome::NoKey | Unwelcome::TooOld),
            _ => false,
        };
        if needs_operator {
            super::link::warn(format_args!("{}", leasehold_util::error_chain(&self)));
        }
        self
    }
}

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) frames: Frames,
    pub(super) address: String,
    /// The id of the process at the other end, or 0 until it has answered the greeting.
    pub(super) process: u64,
    pub(super) opened: Instant,
    appends: LeaderSide,
    /// Is set when all current connections to this member are given up, because one of them was
    /// found dead or the member has restarted.
    pub(super) abandoned: Latch,
}

impl Connection {
    pub(super) fn new(frames: Frames, address: String) -> Self {
        Self {
            frames,
            address,
            process: 0,
            opened: runtime::now(),
            appends: LeaderSide::default(),
            abandoned: Latch::default(),
        }
    }

    /// Returns this idle connection, unless it was given up or the peer has closed it. No response
    /// is due on an idle connection, so anything that can be read means that it is unusable.
    pub(super) fn if_usable(mut self) -> Option<Self> {
        let is_dead = self.abandoned.is_set() || self.frames.next().now_or_never().is_some();
        (!is_dead).then_some(self)
    }

    pub(super) async fn send(&mut self, message: Vec<u8>) -> Result<(), PeerError> {
        let sending = self.frames.send(Bytes::from(message));
        match runtime::timeout_at(runtime::now() + SENT_WITHIN, sending).await {
            Some(sent) => sent.map_err(|cause| self.broken(cause)),
            None => Err(self.silent(SENT_WITHIN)),
        }
    }

    /// Returns the timing for the next *append* (log entries or a heartbeat), from which the
    /// follower bounds the append's age. See `append_age`.
    pub(super) fn date(&mut self, quorum_age: Option<Duration>) -> AppendTiming {
        self.appends.date_append(quorum_age)
    }

    /// Sends as many entries as fit into a frame, and returns their number.
    pub(super) async fn append(
        &mut self,
        ask: &AppendRequest,
        timing: AppendTiming,
    ) -> Result<usize, PeerError> {
        let (message, count) = codec::encode_append(ask, timing);
        self.send(message).await?;
        Ok(count)
    }

    pub(super) async fn receive(&mut self) -> Result<Reply, PeerError> {
        let bytes = self.next().await?;
        match codec::decode_reply(&bytes).map_err(|cause| self.undecodable(cause))? {
            Reply::Unable(why) => Err(PeerError::Unable { address: self.address.clone(), why }),
            response => {
                if matches!(response, Reply::Append(_)) {
                    self.appends.count_response();
                }
                Ok(response)
            }
        }
    }

    /// Waits for the peer's answer to a request for a forwarding session. The peer accepts by
    /// sending the session's first heartbeat, and refuses with `Reply::Unable`.
    pub(super) async fn receive_heartbeat(&mut self) -> Result<(), PeerError> {
        let bytes = self.next().await?.freeze();
        match (codec::decode_session_message(&bytes), codec::decode_reply(&bytes)) {
            (Ok(SessionMessage::Beat), _) => Ok(()),
            (_, Ok(Reply::Unable(why))) => {
                Err(PeerError::Unable { address: self.address.clone(), why })
            }
            _ => Err(self.other_answer()),
        }
    }

    pub(super) fn other_answer(&self) -> PeerError {
        PeerError::OtherAnswer { address: self.address.clone() }
    }

    pub(super) fn silent(&self, within: Duration) -> PeerError {
        PeerError::Silent { address: self.address.clone(), within }
    }

    pub(super) async fn next(&mut self) -> Result<bytes::BytesMut, PeerError> {
        match self.frames.next().await {
            Some(Ok(bytes)) => Ok(bytes),
            Some(Err(cause)) => Err(self.broken(cause)),
            None => Err(self.broken(io::ErrorKind::UnexpectedEof.into())),
        }
    }

    pub(super) fn undecodable(&self, cause: DecodeError) -> PeerError {
        PeerError::Decode { address: self.address.clone(), cause }
    }

    pub(super) fn unwelcome(&self, why: Unwelcome) -> PeerError {
        PeerError::Unwelcome { address: self.address.clone(), why }
    }

    pub(super) fn broken(&self, cause: io::Error) -> PeerError {
        PeerError::Broken { address: self.address.clone(), cause }
    }
}
