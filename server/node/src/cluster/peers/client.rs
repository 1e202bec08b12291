//! The client that calls a peer. On first use, and again after a failure, it takes an idle
//! connection from the pool or dials a new one.
//!
//! A new connection begins with a handshake: the caller sends a *greeting* that says who it is and
//! which node it wants, and the peer answers with a *welcome* or a refusal. A *probe* is a greeting
//! that only asks who answers at an address. A member is identified by its id and its
//! *incarnation*, a random number that is new for each data directory. Two *processes* can still
//! share both, if one runs on a copy of the other's directory.

use super::connection::{Connection, PeerError};
use super::pool::{Pool, Reach};
use super::{Frames, HANDSHAKE_WITHIN, Identity, Link, PROTOCOLS, framed};
use crate::codec::{self, Hello, MembershipView, NodeInfo, Reply, Unwelcome, Welcome};
use crate::config::NodeConfig;
use crate::runtime;
use crate::types::Member;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use leasehold_util::dial::{host_and_port, race};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;

/// If an address accepts no connection within this time, it is assumed that no node runs there.
const CONNECT_WITHIN: Duration = Duration::from_secs(2);
/// How long a probe tries to connect to a member that has already stopped answering, counted from
/// when it stopped.
///
/// If that member has restarted at a new address, it is not admitted until the probe of its old
/// address has failed, so the wait should be short. It is still above 1 s, after which TCP resends
/// a lost SYN.
const PROBE_LOST_WITHIN: Duration = Duration::from_millis(1_200);
/// The least time that a probe gets to connect: the longest round trip that any Raft profile
/// allows.
const PROBE_MIN: Duration = Duration::from_millis(500);

type Greeted = (Connection, NodeInfo, MembershipView);

/// A node that has answered at an address. It is either empty or belongs to this node's cluster.
#[derive(Debug)]
pub(crate) struct Occupant {
    pub(crate) id: u64,
    pub(crate) info: NodeInfo,
    pub(crate) is_empty: bool,
}

impl Occupant {
    /// Whether `self` and `other` are the same process, reached at two addresses or at two times.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.info.process() == other.info.process()
    }
}

/// Whether a caller includes its own peer address in its greeting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Introduction {
    WithAddress,
    /// The greeting has no address. When two clusters find each other, one of them may stop, so
    /// that both do not grant the same locks. A node that cannot call back never stops because of
    /// this caller.
    WithoutAddress,
}

/// Calls one peer over at most one connection.
#[derive(Debug)]
pub(crate) struct PeerClient {
    us: Arc<Identity>,
    peer: u64,
    /// The address with which this client was created. For a member, newer addresses are tried too.
    entered: String,
    /// The address that worked last.
    address: String,
    /// The expected incarnation, if the peer is a member.
    incarnation: Option<u128>,
    connection: Option<Connection>,
    /// Whether the greeting only asks who answers. The peer closes the connection after its reply.
    probe: bool,
    introduction: Introduction,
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
        Self {
            us,
            peer,
            entered,
            address,
            incarnation: None,
            connection: None,
            probe: false,
            introduction: Introduction::WithAddress,
        }
    }

    /// Asks which process answers as the peer. The greeting is marked as a probe, so the peer does
    /// not probe this node in return, which could go on for ever.
    pub(super) async fn probe(self) -> Result<NodeInfo, PeerError> {
        Ok(Self { probe: true, ..self }.connect().await?.1)
    }

    /// Resolves `address`, and asks which node answers at each of its IP addresses.
    pub(crate) async fn occupants(
        us: &Arc<Identity>,
        address: &str,
        introduction: Introduction,
        within: Duration,
    ) -> Vec<Result<Occupant, PeerError>> {
        let until = runtime::now() + within;
        let silent = || Err(PeerError::Silent { address: address.to_owned(), within });
        let client = Self::by_address(Arc::clone(us), NodeConfig::AUTO_ID, address.to_owned());
        let client = Self { introduction, ..client };
        let sockets = match host_and_port(address) {
            Some((host, port)) => runtime::timeout_at(until, client.resolve(host, port)).await,
            None => Some(address.parse().map(|socket| vec![socket]).map_err(io::Error::other)),
        };
        let sockets = match sockets {
            Some(Ok(sockets)) => sockets,
            Some(Err(cause)) => return vec![Err(unreached(address, cause))],
            None => return vec![silent()],
        };
        // Each IP address is asked in parallel with its own timeout, so that a silent one does not
        // hide the answers of the others.
        let ask = |socket| runtime::timeout_at(until, client.occupant(address, socket)).boxed();
        let asked: Vec<_> = sockets.into_iter().map(ask).collect();
        join_all(asked).await.into_iter().map(|answer| answer.unwrap_or_else(silent)).collect()
    }

    /// Asks which node answers at `socket`, without knowing its id. A node refuses a greeting that
    /// is meant for another id, but names its own id in the refusal. A second greeting then uses
    /// that id.
    async fn occupant(&self, address: &str, socket: SocketAddr) -> Result<Occupant, PeerError> {
        match self.probe_as(self.peer, address, socket).await {
            Err(PeerError::Unwelcome { why: Unwelcome::OtherNode(id), .. }) => {
                self.probe_as(id, address, socket).await
            }
            answer => answer,
        }
    }

    /// Connects and returns the peer's side of the handshake.
    pub(crate) async fn greet(&mut self) -> Result<(NodeInfo, MembershipView), PeerError> {
        let (connection, info, membership_view) = self.connect().await?;
        self.put_back(connection);
        Ok((info, membership_view))
    }

    /// Takes this client's connection. If it has none, this waits for an idle one from the pool or
    /// a newly dialled one, whichever comes first.
    ///
    /// Call [`Self::put_back`] only when every request has got its response. Otherwise drop the
    /// connection, or the next request would read an old response.
    pub(super) async fn take(&mut self, within: Duration) -> Result<Connection, PeerError> {
        if let Some(connection) = self.connection.take().and_then(Connection::if_usable) {
            return Ok(connection);
        }
        let pool = self.pool().unwrap_or_default();
        tokio::select! {
            biased;
            idle = pool.take() => Ok(idle),
            opened = self.connect().boxed() => Ok(opened?.0),
            () = runtime::sleep(within) => Err(self.silent(within)),
        }
    }

    /// The process that has answered the last call.
    pub(super) fn process(&self) -> Option<u64> {
        self.connection.as_ref().map(|connection| connection.process)
    }

    /// Gives the connection to the member's pool.
    pub(crate) fn release(&mut self) {
        if let Some((pool, connection)) = self.pool().zip(self.connection.take()) {
            pool.put(connection);
        }
    }

    fn pool(&self) -> Option<Arc<Pool>> {
        self.us.pools.of_member(self.peer, self.incarnation?)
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

    /// Dials all known addresses of the peer in a race, and returns the first connection that
    /// completes its handshake. If all fail, this returns the error of the likeliest address.
    pub(super) async fn connect(&mut self) -> Result<Greeted, PeerError> {
        let addresses = self.addresses();
        let attempts = addresses.iter().map(|address| self.connect_to(address).boxed()).collect();
        let mut opened = race(attempts).await.map_err(|failures| {
            failures.into_iter().next().map_or_else(|| self.nowhere(), PeerError::noted)
        })?;
        self.us.note_address(self.peer, &opened.1);
        opened.0.abandoned = self.pool().unwrap_or_default().abandoned();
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
        let cause = io::Error::new(io::ErrorKind::NotFound, "the node does not listen for peers");
        PeerError::Connect { address: format!("node {}", self.peer), cause }
    }

    /// Connects to the peer at one address, which may be a host name.
    ///
    /// For a name, this first tries the IP address that worked last and the one from which the
    /// member last called. It asks DNS only if those do not answer quickly, so a DNS outage does
    /// not separate members that have not moved.
    async fn connect_to(&self, address: &str) -> Result<Greeted, PeerError> {
        let Some((host, port)) = host_and_port(address) else {
            let socket =
                address.parse().map_err(|why| unreached(address, io::Error::other(why)))?;
            return self.connect_at(address, socket).await;
        };
        let pool = self.pool().unwrap_or_default();
        let last = pool.reached_at(address);
        let attempt_at = |socket: SocketAddr| self.connect_at(address, socket).boxed();
        let without_dns = async {
            let source = pool.caller().map(|(ip, process)| (SocketAddr::new(ip, port), process));
            let at_source = source
                .filter(|(socket, _)| Some(*socket) != last)
                .map(|(socket, process)| self.connect_if_same(address, socket, process).boxed());
            let attempts = last.map(attempt_at).into_iter().chain(at_source).collect();
            race(attempts).await
        };
        let by_dns = async {
            let resolved = self.resolve(host, port).await;
            let sockets = resolved.map_err(|cause| vec![unreached(address, cause)])?;
            let attempts =
                sockets.into_iter().filter(|it| Some(*it) != last).map(attempt_at).collect();
            race(attempts).await
        };
        let raced = race(vec![without_dns.boxed(), by_dns.boxed()]).await;
        raced.map_err(|failures| {
            let telling = failures.into_iter().flatten().min_by_key(|it| !it.peer_may_run());
            telling.unwrap_or_else(|| self.nowhere())
        })
    }

    /// Connects to `socket`, the IP address from which the member last called, but only if the
    /// `process` that called is the one which answers there.
    ///
    /// Behind NAT, a copy of a member and its original can share a source address. Dialling it
    /// could reach the original when the copy has called, and the handshake would accept that,
    /// because both have the same identity.
    async fn connect_if_same(
        &self,
        address: &str,
        socket: SocketAddr,
        process: u64,
    ) -> Result<Greeted, PeerError> {
        if self.node_at(address, socket).await?.process() != process {
            return Err(unreached(
                address,
                io::Error::other(format!(
                    "a different process than the expected peer answers at {socket}"
                )),
            ));
        }
        self.connect_at(address, socket).await
    }

    async fn node_at(&self, address: &str, socket: SocketAddr) -> Result<NodeInfo, PeerError> {
        Ok(self.probe_as(self.peer, address, socket).await?.info)
    }

    async fn probe_as(
        &self,
        id: u64,
        address: &str,
        socket: SocketAddr,
    ) -> Result<Occupant, PeerError> {
        let anybody = Self::by_address(Arc::clone(&self.us), id, address.to_owned());
        let probe = Self { probe: true, introduction: self.introduction, ..anybody };
        let (_, info, view) = probe.shake_hands(probe.open(address, socket).await?).await?;
        Ok(Occupant { id, info, is_empty: view.empty })
    }

    /// Fails if the process that a host name now leads to may be a copy of the member.
    ///
    /// A new process at a new IP address is either the member after a move, or a copy. So this
    /// probes `last`, the IP address that worked before. It fails if another process of the same
    /// member answers there, or may be running there without answering.
    async fn check_moved(
        &self,
        address: &str,
        last: SocketAddr,
        new: &NodeInfo,
    ) -> Result<(), PeerError> {
        if !self.us.is_new_process(self.peer, new) {
            return Ok(());
        }
        match self.node_at(address, last).await {
            Ok(old) if old.incarnation == new.incarnation && old.process() != new.process() => {
                Err(PeerError::Copy { address: address.to_owned(), original: last })
            }
            Err(cause) if cause.peer_may_run() => Err(cause),
            _ => Ok(()),
        }
    }

    async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let lookup = self.us.pools.resolver.resolve(host);
        let resolved = runtime::timeout_at(runtime::now() + self.connect_within(), lookup).await;
        let silent =
            || io::Error::new(io::ErrorKind::TimedOut, "the DNS lookup of the host name timed out");
        let mut sockets = resolved.ok_or_else(silent)??;
        sockets.iter_mut().for_each(|socket| socket.set_port(port));
        Ok(sockets)
    }

    fn connect_within(&self) -> Duration {
        match self.us.pools.lost_at(self.peer) {
            Some(at) if self.probe => {
                PROBE_LOST_WITHIN.saturating_sub(runtime::since(at)).max(PROBE_MIN)
            }
            _ => CONNECT_WITHIN,
        }
    }

    /// Connects to the peer at `socket`, and records in the member's pool that it was reached or
    /// that it refuses connections. A refusal at the address that worked last also wakes
    /// `failover`.
    async fn connect_at(&self, address: &str, socket: SocketAddr) -> Result<Greeted, PeerError> {
        let greeted = async { self.shake_hands(self.open(address, socket).await?).await }.await;
        let Some(pool) = self.pool() else { return greeted };
        match &greeted {
            Ok((_, info, _)) => {
                if let Some(last) = pool.reached_at(address).filter(|last| *last != socket) {
                    self.check_moved(address, last, info).boxed().await?;
                }
                pool.note_reached(address, socket);
            }
            Err(cause) if cause.is_refusal() && pool.reached_at(address) == Some(socket) => {
                pool.note_failure(Reach::Refusing);
                self.us.pools.refused.notify_one();
            }
            Err(_) => {}
        }
        greeted
    }

    async fn open(&self, address: &str, socket: SocketAddr) -> Result<Connection, PeerError> {
        let connecting = TcpStream::connect(socket);
        let stream = runtime::timeout_at(runtime::now() + self.connect_within(), connecting).await;
        let stream = stream.unwrap_or(Err(io::ErrorKind::TimedOut.into()));
        let stream = stream.map_err(|cause| unreached(address, cause))?;

        let securing = Link::secure(stream, &self.us.keys);
        let link = runtime::timeout_at(runtime::now() + CONNECT_WITHIN, securing).await;
        let link = link.ok_or_else(|| self.silent(CONNECT_WITHIN))?;
        let link = link.map_err(|cause| unreached(address, cause))?;
        Ok(Connection::new(framed(link), address.to_owned()))
    }

    async fn shake_hands(&self, mut connection: Connection) -> Result<Greeted, PeerError> {
        let mut hello = Hello { probe: self.probe, ..self.us.hello(self.peer) };
        if self.introduction == Introduction::WithoutAddress {
            hello.caller.peer.clear();
        }
        let greeting = async {
            connection.send(codec::encode_hello(&hello)).await?;
            let bytes = connection.next().await?;
            codec::decode_welcome(&bytes).map_err(|cause| connection.undecodable(cause))
        };
        let welcome = runtime::timeout_at(runtime::now() + HANDSHAKE_WITHIN, greeting).await;
        match welcome.ok_or_else(|| connection.silent(HANDSHAKE_WITHIN))?? {
            Welcome::Refused(why) => {
                match &why {
                    Unwelcome::Commands(command_version) => {
                        self.us.require_version(*command_version)
                    }
                    Unwelcome::Twin(other) if self.incarnation.is_some() => {
                        self.us.stop_as_copy(self.peer, other);
                    }
                    Unwelcome::Forked if self.incarnation.is_some() => {
                        self.us.stop_barred(format!(
                            "this data directory is from a copy of the cluster that has diverged: \
                             it stores member addresses that the cluster of node {} never had. \
                             Start this node on its original directory, or replace the node",
                            self.peer
                        ));
                    }
                    _ => {}
                }
                Err(connection.unwelcome(why))
            }
            Welcome::Protocol { version, info, membership_view } => {
                match self.check_greeting(&hello, version, &info, &membership_view) {
                    Ok(()) => {
                        connection.process = info.process();
                        Ok((connection, info, membership_view))
                    }
                    Err(why) => Err(connection.unwelcome(why)),
                }
            }
        }
    }

    fn check_greeting(
        &self,
        hello: &Hello,
        version: u16,
        info: &NodeInfo,
        membership_view: &MembershipView,
    ) -> Result<(), Unwelcome> {
        if !(PROTOCOLS.0..=PROTOCOLS.1).contains(&version) {
            return Err(Unwelcome::Protocol(PROTOCOLS.0, PROTOCOLS.1));
        }
        if !self.us.same_cluster(membership_view.cluster) {
            return Err(Unwelcome::OtherCluster { standing: None });
        }
        if self.incarnation.is_some_and(|meant| meant != info.incarnation) {
            return Err(Unwelcome::OtherIncarnation(self.peer));
        }
        // Refuse a peer whose release lacks the command version that this node needs to serve. With
        // that peer's vote, this node could become the leader and raise the version, which would
        // stop all members on the old release, even if they are a working majority.
        //
        // The version in the peer's welcome may be lower than what the peer supports, because
        // `--command-version-max` caps it. But a peer accepts a greeting only if it supports the
        // version in that greeting, so we take the higher of the two.
        if info.commands.max(hello.command_version) < self.us.command_version_min() {
            return Err(Unwelcome::TooOld);
        }
        Ok(())
    }
}

fn unreached(address: &str, cause: io::Error) -> PeerError {
    PeerError::Connect { address: address.to_owned(), cause }
}
