//! The calling end of a peer connection. It connects on first use and again after a failure.

use super::append_age::LeaderSide;
use super::{Frames, HANDSHAKE_WITHIN, Identity, Link, PROTOCOLS, framed};
use crate::codec::{
    self, AppendTiming, DecodeError, Hello, MembershipView, NodeInfo, Reply, SessionMessage,
    Unwelcome, Welcome,
};
use crate::runtime;
use crate::types::{AppendRequest, Member};
use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{SinkExt as _, StreamExt as _};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The delay between attempts at successive addresses of a peer.
const HEAD_START: Duration = Duration::from_millis(100);

/// An address that accepts no connection for this long has no node behind it.
const CONNECT_WITHIN: Duration = Duration::from_secs(2);

/// A peer that reads nothing for this long counts as gone, even if TCP keeps retrying.
const SENT_WITHIN: Duration = Duration::from_secs(10);

type Greeted = (Connection, NodeInfo, MembershipView);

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
    #[error("{address} sent what has no meaning here")]
    Decode {
        address: String,
        #[source]
        cause: DecodeError,
    },
    #[error("{address} and this node do not talk: {why}")]
    Unwelcome { address: String, why: Unwelcome },
    #[error("{address} could not: {why}")]
    Unable { address: String, why: String },
    #[error("{address} answered another question")]
    OtherAnswer { address: String },
}

impl PeerError {
    /// Callers take any failure for a node that is down, so a wrong key is logged here.
    fn noted(self) -> Self {
        let is_of_key = match &self {
            Self::Connect { cause, .. } | Self::Broken { cause, .. } => {
                cause.kind() == io::ErrorKind::PermissionDenied
            }
            other => matches!(other, Self::Unwelcome { why: Unwelcome::NoKey, .. }),
        };
        if is_of_key {
            super::link::warn(format_args!("{}", leasehold_util::error_chain(&self)));
        }
        self
    }
}

/// Calls one peer over at most one connection.
#[derive(Debug)]
pub(crate) struct PeerClient {
    us: Arc<Identity>,
    peer: u64,
    /// The address that the caller gave.
    entered: String,
    /// The address that worked last.
    address: String,
    /// The expected incarnation, if the peer is a member.
    incarnation: Option<u128>,
    connection: Option<Connection>,
    probe: bool,
}

impl PeerClient {
    /// A client for a member.
    pub(crate) fn new(us: Arc<Identity>, peer: u64, member: &Member) -> Self {
        let client = Self::by_address(us, peer, member.peer.clone());
        Self { incarnation: Some(member.incarnation), ..client }
    }

    /// A client for a node whose incarnation is unknown.
    pub(crate) fn by_address(us: Arc<Identity>, peer: u64, address: String) -> Self {
        let entered = address.clone();
        Self { us, peer, entered, address, incarnation: None, connection: None, probe: false }
    }

    /// Asks which process answers as the peer. That one does not probe back.
    pub(super) async fn probe(self) -> Result<NodeInfo, PeerError> {
        Ok(Self { probe: true, ..self }.connect().await?.1)
    }

    /// Connects and returns the peer's side of the handshake.
    pub(crate) async fn greet(&mut self) -> Result<(NodeInfo, MembershipView), PeerError> {
        let (connection, info, membership_view) = self.connect().await?;
        self.put_back(connection);
        Ok((info, membership_view))
    }

    /// Takes the connection, and connects if needed. Call [`Self::put_back`] only when every
    /// request has its response; otherwise drop the connection.
    pub(super) async fn take(&mut self, within: Duration) -> Result<Connection, PeerError> {
        if let Some(connection) = self.connection.take() {
            return Ok(connection);
        }
        let opened = runtime::timeout_at(runtime::now() + within, self.connect()).await;
        Ok(opened.ok_or_else(|| self.silent(within))??.0)
    }

    pub(super) fn put_back(&mut self, connection: Connection) {
        self.connection = Some(connection);
    }

    /// Sends one request and waits for its response.
    pub(crate) async fn call(
        &mut self,
        message: Vec<u8>,
        within: Duration,
    ) -> Result<Reply, PeerError> {
        let mut connection = self.take(within).await?;
        let exchange = async {
            connection.send(message).await?;
            connection.receive().await
        };
        let response = runtime::timeout_at(runtime::now() + within, exchange).await;
        let response = response.ok_or_else(|| self.silent(within))??;
        self.put_back(connection);
        Ok(response)
    }

    /// Opens a forwarding session. Returns only after the peer has accepted it.
    pub(super) async fn begin_session(&mut self, within: Duration) -> Result<Frames, PeerError> {
        let mut connection = self.take(within).await?;
        let taken = async {
            connection.send(codec::encode_session()).await?;
            connection.receive_heartbeat().await
        };
        let taken = runtime::timeout_at(runtime::now() + within, taken).await;
        taken.ok_or_else(|| self.silent(within))??;
        Ok(connection.frames)
    }

    fn silent(&self, within: Duration) -> PeerError {
        PeerError::Silent { address: self.address.clone(), within }
    }

    /// Races the peer's addresses. If all fail, returns the error of the likeliest.
    async fn connect(&mut self) -> Result<Greeted, PeerError> {
        let (us, peer) = (Arc::clone(&self.us), self.peer);
        let trying = self.addresses().into_iter().zip(0_u32..).map(async |(address, nth)| {
            if nth > 0 {
                runtime::sleep(nth * HEAD_START).await;
            }
            (nth, self.connect_at(address).await)
        });
        let mut trying: FuturesUnordered<_> = trying.collect();
        let mut failed: Option<(u32, PeerError)> = None;
        let opened = loop {
            match trying.next().await {
                Some((_, Ok(opened))) => break opened,
                Some((nth, Err(cause))) if failed.as_ref().is_none_or(|(of, _)| nth < *of) => {
                    failed = Some((nth, cause));
                }
                Some(_) => {}
                None => {
                    return Err(failed.map_or_else(|| self.nowhere(), |(_, cause)| cause.noted()));
                }
            }
        };
        drop(trying);
        us.note_address(peer, &opened.1);
        self.address.clone_from(&opened.0.address);
        Ok(opened)
    }

    fn addresses(&self) -> Vec<String> {
        match self.incarnation {
            Some(incarnation) => self.us.addresses(self.peer, incarnation, &self.entered),
            None => vec![self.entered.clone()],
        }
    }

    fn nowhere(&self) -> PeerError {
        let cause = io::Error::new(io::ErrorKind::NotFound, "it answers no peers");
        PeerError::Connect { address: format!("node {}", self.peer), cause }
    }

    /// Resolves the name at every attempt, because the peer may have moved.
    async fn connect_at(&self, address: String) -> Result<Greeted, PeerError> {
        let link = Link::dial(&address, &self.us.keys);
        let link = runtime::timeout_at(runtime::now() + CONNECT_WITHIN, link).await;
        let frames = match link.unwrap_or(Err(io::ErrorKind::TimedOut.into())) {
            Ok(link) => framed(link),
            Err(cause) => return Err(PeerError::Connect { address, cause }),
        };
        let mut connection = Connection { frames, address, appends: LeaderSide::default() };
        let greeting = async {
            let hello = Hello { probe: self.probe, ..self.us.hello(self.peer) };
            connection.send(codec::encode_hello(&hello)).await?;
            let bytes = connection.next().await?;
            codec::decode_welcome(&bytes).map_err(|cause| connection.undecodable(cause))
        };
        let welcome = runtime::timeout_at(runtime::now() + HANDSHAKE_WITHIN, greeting).await;
        match welcome.ok_or_else(|| connection.silent(HANDSHAKE_WITHIN))?? {
            Welcome::Refused(why) => {
                match &why {
                    Unwelcome::Commands(level) => self.us.require_version(*level),
                    Unwelcome::Twin(other) if self.incarnation.is_some() => {
                        self.us.stop_as_copy(self.peer, other);
                    }
                    Unwelcome::Forked if self.incarnation.is_some() => {
                        self.us.stop_barred(format!(
                            "node {} never had the addresses that this directory has stored, so it \
                             is from a copy of the cluster that went its own way. Start the original \
                             directory of this node, or replace the node",
                            self.peer
                        ));
                    }
                    _ => {}
                }
                Err(connection.unwelcome(why))
            }
            Welcome::Protocol { version, info, membership_view } => {
                match self.judge(version, &info, &membership_view) {
                    Ok(()) => Ok((connection, info, membership_view)),
                    Err(why) => Err(connection.unwelcome(why)),
                }
            }
        }
    }

    fn judge(
        &self,
        version: u16,
        info: &NodeInfo,
        membership_view: &MembershipView,
    ) -> Result<(), Unwelcome> {
        if !(PROTOCOLS.0..=PROTOCOLS.1).contains(&version) {
            return Err(Unwelcome::Protocol(PROTOCOLS.0, PROTOCOLS.1));
        }
        if !self.us.same_cluster(membership_view.cluster) {
            return Err(Unwelcome::OtherCluster);
        }
        if self.incarnation.is_some_and(|meant| meant != info.incarnation) {
            return Err(Unwelcome::OtherIncarnation(self.peer));
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(super) struct Connection {
    frames: Frames,
    address: String,
    appends: LeaderSide,
}

impl Connection {
    pub(super) async fn send(&mut self, message: Vec<u8>) -> Result<(), PeerError> {
        let sending = self.frames.send(Bytes::from(message));
        match runtime::timeout_at(runtime::now() + SENT_WITHIN, sending).await {
            Some(sent) => sent.map_err(|cause| self.broken(cause)),
            None => Err(self.silent(SENT_WITHIN)),
        }
    }

    /// Dates the next append; see `append_age`.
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

    /// A peer accepts a session with a heartbeat, and refuses it with a response.
    async fn receive_heartbeat(&mut self) -> Result<(), PeerError> {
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

    async fn next(&mut self) -> Result<bytes::BytesMut, PeerError> {
        match self.frames.next().await {
            Some(Ok(bytes)) => Ok(bytes),
            Some(Err(cause)) => Err(self.broken(cause)),
            None => Err(self.broken(io::ErrorKind::UnexpectedEof.into())),
        }
    }

    fn undecodable(&self, cause: DecodeError) -> PeerError {
        PeerError::Decode { address: self.address.clone(), cause }
    }

    fn unwelcome(&self, why: Unwelcome) -> PeerError {
        PeerError::Unwelcome { address: self.address.clone(), why }
    }

    fn broken(&self, cause: io::Error) -> PeerError {
        PeerError::Broken { address: self.address.clone(), cause }
    }
}
