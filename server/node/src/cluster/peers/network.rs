//! Implements openraft's network traits, through which Raft sends entries, heartbeats, vote
//! requests and snapshots to the other members.
//!
//! An *append* is a request with log entries, or without any as a heartbeat. Appends are pipelined:
//! several can be in flight on one connection, and their responses come in the same order. An
//! append that is too large for one frame of the peer protocol is split into several.

use super::Identity;
use super::client::PeerClient;
use super::connection::{Connection, PeerError};
use super::snapshot;
use crate::cluster::staleness::Contact;
use crate::cluster::witness::{Answer, Witnesses};
use crate::codec::{self, AppendResponse, AppendTiming, Reply};
use crate::config::Timing;
use crate::runtime;
use crate::storage::state::{Snapshot, SnapshotData};
use crate::types::{
    AppendRequest, AppendResult, LogId, Member, TransferRequest, TransferResponse, TypeConfig,
    Vote, VoteRequest, VoteResponse,
};
use futures_util::{Stream, StreamExt as _, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendError, SnapshotResponse};
use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

/// The most append frames that may be unanswered on one connection to a follower.
const WINDOW: usize = 64;
/// How long to wait for the response to entries or to a vote request. The peer responds only after
/// it has synced its disk, which may be slow. With the shorter timeouts that openraft suggests,
/// every stall of a disk would look like a broken connection.
const SYNCED_WITHIN: Duration = Duration::from_secs(10);
/// How many more disk writes an election may need after this node has saved a vote.
///
/// An election has four writes in a row: the candidate saves its vote, the voters save theirs, the
/// winner saves the result, and the voters save the result.
const SAVES_LEFT: u32 = 3;
const CONNECTED_WITHIN: Duration = Duration::from_secs(2);
/// The pause before dialling an unreachable peer again.
const CONNECT_AGAIN: Duration = Duration::from_millis(200);
/// How often a leader checks whether it may now send to a voter that has restarted since the
/// election. That voter may run on old data, so the leader first waits until a quorum has
/// acknowledged a later heartbeat (W4 in `cluster::witness`).
const ADMIT_AGAIN: Duration = Duration::from_millis(10);

type RpcError = RPCError<TypeConfig>;

/// Creates a [`Peer`] for each of openraft's tasks.
#[derive(Debug, Clone)]
pub(crate) struct Peers {
    pub(crate) us: Arc<Identity>,
    pub(crate) contact: Arc<Contact>,
    pub(crate) witnesses: Arc<Witnesses>,
    pub(crate) timing: Timing,
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &Member) -> Peer {
        let client = PeerClient::new(self.us.clone(), target, node);
        Peer { id: target, client, peers: self.clone(), not_before: None }
    }
}

/// The client through which one of openraft's tasks calls one member. Each `Peer` has its own
/// connection, so a snapshot never delays a heartbeat.
#[derive(Debug)]
pub(crate) struct Peer {
    id: u64,
    client: PeerClient,
    peers: Peers,
    /// After a failed connection attempt, the earliest time for the next one. openraft does not
    /// back off for the heartbeats that confirm reads, so these would dial a dead peer in a busy
    /// loop.
    not_before: Option<Instant>,
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendRequest,
        option: RPCOption,
    ) -> Result<AppendResult, RpcError> {
        let mut responses = self.stream_append(stream::iter([rpc]), option).await?;
        let ended = || RPCError::Network(NetworkError::from_string("the peer sent no response"));
        responses.next().await.ok_or_else(ended)?
    }

    /// Pipelines up to [`WINDOW`] appends. Responses come in request order.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendRequest> + openraft::OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            if let Some(at) = self.not_before.take() {
                runtime::sleep_until(at).await;
            }
            let connection = match self.admitted_connection().await {
                Ok(connection) => connection,
                Err(cause) => {
                    self.not_before = Some(runtime::now() + CONNECT_AGAIN);
                    return Err(rpc_error(cause));
                }
            };
            let pipeline = Pipeline::new(connection, self.peers.clone(), input);
            let state = Some((pipeline, &mut self.client));
            let response = stream::unfold(state, |state| async move {
                let (mut pipeline, client) = state?;
                match pipeline.next().await {
                    Some(Ok(response @ Ok(_))) => Some((Ok(response), Some((pipeline, client)))),
                    // A rejection or an error ends the stream. The connection is dropped, so the
                    // responses to the other appends in flight are never read.
                    Some(last) => Some((last.map_err(rpc_error), None)),
                    None => {
                        client.put_back(pipeline.connection);
                        None
                    }
                }
            });
            let response: BoxStream<'s, _> = Box::pin(response);
            Ok(response)
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest,
        _option: RPCOption,
    ) -> Result<VoteResponse, RpcError> {
        let term = rpc.vote.leader_id.term;
        let witnesses = Arc::clone(&self.peers.witnesses);
        witnesses.note_asked(term, self.id);
        let answer = self.ask_vote(codec::encode_vote_request(&rpc, false), SYNCED_WITHIN).await;
        witnesses.note_answer(term, self.id, answer.as_ref().ok());
        Ok(answer?.response)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse, RpcError> {
        // Start no new election while the last one may still be saving its votes. On slow disks,
        // Raft's timeouts would otherwise interrupt every election before it has a result, and no
        // leader would ever be elected.
        if let Some(saved) = self.peers.us.log.vote_saved()
            && runtime::since(saved.at) < SAVES_LEFT * saved.usually_takes.min(SYNCED_WITHIN)
        {
            let why = "the last election may not be over";
            return Err(RPCError::Network(NetworkError::from_string(why)));
        }
        Ok(self.ask_vote(codec::encode_vote_request(&rpc, true), option.hard_ttl()).await?.response)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sending = async {
            let connection = self.admitted_connection().await.map_err(snapshot::SendError::Peer)?;
            self.client.put_back(connection);
            snapshot::send(&mut self.client, vote, snapshot).await
        };
        tokio::select! {
            sent = sending => sent
                .map(SnapshotResponse::new)
                .map_err(|cause| StreamingError::from(failed_to_send(cause))),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferRequest,
        option: RPCOption,
    ) -> Result<TransferResponse, RpcError> {
        // openraft announces a transfer to all voters, but only the successor gets the message
        // here. Any other voter would drop the leader's lease and stand at once, competing with the
        // successor while that is still saving its vote.
        if *req.to_node_id() != self.id {
            return Ok(Ok(()));
        }
        let message = codec::encode_transfer(&req);
        match self.client.call(message, option.soft_ttl()).await.map_err(rpc_error)? {
            Reply::Transfer(response) => Ok(response),
            other => Err(unexpected(&other)),
        }
    }
}

impl Peer {
    async fn ask_vote(&mut self, message: Vec<u8>, within: Duration) -> Result<Answer, RpcError> {
        let reply = self.client.call(message, within).await;
        let process = self.client.process().unwrap_or_default();
        self.client.release();
        match reply.map_err(rpc_error)? {
            Reply::Vote(response) => Ok(Answer { response, process, is_witness: false }),
            Reply::WitnessVote(response) => Ok(Answer { response, process, is_witness: true }),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns a connection to the peer, once this leader may count the process at the other end
    /// towards its quorum.
    ///
    /// A voter that has restarted may have forgotten a newer leader, so the other voters must first
    /// confirm this one ([W4](crate::cluster::witness)). Fails with `NotAdmitted` if they do not
    /// within two heartbeat intervals.
    async fn admitted_connection(&mut self) -> Result<Connection, PeerError> {
        let connection = self.client.take(CONNECTED_WITHIN).await?;
        let Peers { us, witnesses, timing, .. } = &self.peers;
        let since = us.first_seen(self.id, connection.process).unwrap_or(connection.opened);
        let is_admitted = || {
            witnesses.admits(self.id, connection.process, since)
                || !us.is_voter(self.id)
                || !us.screens_processes()
        };
        let give_up_at = runtime::now() + timing.awake();
        while !is_admitted() {
            if runtime::now() >= give_up_at {
                let address = connection.address.clone();
                self.client.put_back(connection);
                return Err(PeerError::NotAdmitted { address });
            }
            runtime::sleep(ADMIT_AGAIN).await;
        }
        Ok(connection)
    }
}

/// An append frame whose response is outstanding. A large append is split into several frames, and
/// `completes` is true for the last of them.
struct SentAppend {
    prev: Option<LogId>,
    last: Option<LogId>,
    completes: bool,
}

/// The appends in flight on one connection.
struct Pipeline<S> {
    connection: Connection,
    peers: Peers,
    input: S,
    /// Whether the last poll of `input` returned `Pending`. If so, `input` will wake this task when
    /// there is a new entry, even if it is not polled again.
    is_input_waiting: bool,
    /// Whether `input` may yield more appends.
    more: bool,
    sent: VecDeque<SentAppend>,
    /// When the wait for the next response began.
    silent_since: Instant,
    /// The part of an append that has not been sent yet, with the timing that all its frames carry
    /// (see `append_age`).
    rest: Option<(AppendRequest, AppendTiming)>,
}

impl<S: Stream<Item = AppendRequest> + Unpin> Pipeline<S> {
    fn new(connection: Connection, peers: Peers, input: S) -> Self {
        let (sent, silent_since) = (VecDeque::new(), runtime::now());
        Self {
            connection,
            peers,
            input,
            is_input_waiting: false,
            more: true,
            sent,
            silent_since,
            rest: None,
        }
    }

    async fn next(&mut self) -> Option<Result<AppendResult, PeerError>> {
        loop {
            let may_ask = self.sent.len() < WINDOW;
            if let Some((rest, timing)) = self.rest.take_if(|_| may_ask) {
                match self.send(rest, timing).await {
                    Ok(()) => continue,
                    Err(cause) => return Some(Err(cause)),
                }
            }
            if self.sent.is_empty() && !self.more {
                return None;
            }
            let timeout = self.timeout();
            // While the follower has not answered the log's newest entry, `input` can only yield an
            // append without entries that updates the commit index. `input` is not polled then,
            // which saves a message: the next entry will probably carry that index anyway.
            let unanswered = self.sent.back().filter(|it| it.last > it.prev).and_then(|it| it.last);
            let next_append = poll_fn(|cx| {
                let is_newest = |entry: LogId| self.peers.us.log.last_index() == Some(entry.index);
                if self.is_input_waiting && unanswered.is_some_and(is_newest) {
                    return Poll::Pending;
                }
                let polled = self.input.poll_next_unpin(cx);
                self.is_input_waiting = polled.is_pending();
                polled
            });
            tokio::select! {
                biased;
                ask = next_append, if may_ask && self.more => match ask {
                    Some(ask) => {
                        let timing = self.connection.date(self.peers.contact.quorum_age());
                        self.rest = Some((ask, timing));
                    }
                    None => self.more = false,
                },
                response = receive(&mut self.connection, self.silent_since, timeout), if !self.sent.is_empty() => {
                    self.silent_since = runtime::now();
                    let sent = self.sent.pop_front()?;
                    match response.map(|response| interpret(response, &sent)) {
                        Ok(Some(Ok(_))) if !sent.completes => {}
                        Ok(Some(result)) => {
                            debug_assert!(
                                !matches!(&result, Ok(upto) if *upto > sent.last),
                                "a follower counts towards a quorum only for entries sent to it"
                            );
                            return Some(Ok(result));
                        }
                        Ok(None) => return Some(Err(self.connection.other_answer())),
                        Err(cause) => return Some(Err(cause)),
                    }
                }
            }
        }
    }

    /// How long to wait for the next response before the connection counts as dead.
    ///
    /// Entries get a long time, because the follower must sync them. A heartbeat needs no disk, and
    /// gets only the shortest election timeout. openraft sends no further heartbeat while one is
    /// outstanding, so a longer wait on a dead connection would make the follower start an
    /// election.
    fn timeout(&self) -> Duration {
        match self.sent.front() {
            Some(oldest) if oldest.last > oldest.prev => SYNCED_WITHIN,
            _ => Duration::from_millis(self.peers.timing.election_min_ms),
        }
    }

    /// Sends as many entries as fit into a frame, and keeps the rest.
    async fn send(
        &mut self,
        mut ask: AppendRequest,
        timing: AppendTiming,
    ) -> Result<(), PeerError> {
        if self.sent.is_empty() {
            self.silent_since = runtime::now();
        }
        let count = self.connection.append(&ask, timing).await?;
        let last = last_of(&ask, count);
        let rest = ask.entries.split_off(count);
        let completes = rest.is_empty();
        self.sent.push_back(SentAppend { prev: ask.prev_log_id, last, completes });
        if !completes {
            self.rest = Some((AppendRequest { prev_log_id: last, entries: rest, ..ask }, timing));
        }
        Ok(())
    }
}

async fn receive(
    connection: &mut Connection,
    silent_since: Instant,
    timeout: Duration,
) -> Result<Reply, PeerError> {
    let abandoned = connection.abandoned.clone();
    tokio::select! {
        biased;
        response = connection.receive() => response,
        () = abandoned.wait() => Err(connection.broken(std::io::ErrorKind::ConnectionAborted.into())),
        () = runtime::sleep_until(silent_since + timeout) => Err(connection.silent(timeout)),
    }
}

/// Converts a follower's response to the frame `sent` into openraft's result. Returns `None` for a
/// response that no correct peer gives, such as one that acknowledges entries which were never
/// sent.
fn interpret(response: Reply, sent: &SentAppend) -> Option<AppendResult> {
    let Reply::Append(response) = response else { return None };
    match response {
        AppendResponse::Success => Some(Ok(sent.last)),
        AppendResponse::PartialSuccess(upto) => (upto <= sent.last).then_some(Ok(upto)),
        AppendResponse::Conflict => {
            Some(Err(AppendError::Conflict { log_id: sent.prev?, hint: None }))
        }
        AppendResponse::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
    }
}

/// The id of the last of the first `count` entries of `ask`. With a `count` of 0, this is the id of
/// the entry before the append.
fn last_of(ask: &AppendRequest, count: usize) -> Option<LogId> {
    match count.checked_sub(1).and_then(|last| ask.entries.get(last)) {
        Some(entry) => Some(entry.log_id),
        None => ask.prev_log_id,
    }
}

/// Converts a failed call into openraft's error. The variant decides how openraft retries: after a
/// pause for `Unreachable`, and at once for `Network`.
fn rpc_error(cause: PeerError) -> RpcError {
    match cause {
        PeerError::Connect { .. }
        | PeerError::Silent { .. }
        | PeerError::Unwelcome { .. }
        | PeerError::NotAdmitted { .. }
        | PeerError::Unable { .. } => RPCError::Unreachable(Unreachable::new(&cause)),
        cause => RPCError::Network(NetworkError::new(&cause)),
    }
}

fn failed_to_send(cause: snapshot::SendError) -> RpcError {
    match cause {
        snapshot::SendError::Peer(cause) => rpc_error(cause),
        cause => RPCError::Network(NetworkError::new(&cause)),
    }
}

fn unexpected(response: &Reply) -> RpcError {
    RPCError::Network(NetworkError::from_string(format!(
        "the peer's reply does not match the request: {response:?}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::peers::tests::lone_node;
    use crate::cluster::peers::{Frames, framed};
    use crate::codec::{MembershipView, Welcome, samples};
    use crate::node::Node;
    use bytes::Bytes;
    use futures_util::SinkExt as _;

    /// Accepts a handshake as an empty node.
    async fn greet(listener: tokio::net::TcpListener) -> Frames {
        let (stream, _) = listener.accept().await.expect("somebody calls");
        let mut frames = framed(stream);
        frames.next().await.expect("a greeting").expect("a frame");
        let info = codec::NodeInfo {
            commands: leasehold_core::Command::NEWEST,
            ..samples::hello().caller
        };
        let membership_view = MembershipView { empty: true, cluster: None, member: false };
        let welcome = Welcome::Protocol { version: 1, info, membership_view };
        frames.send(Bytes::from(codec::encode_welcome(&welcome))).await.expect("it listens");
        frames
    }

    async fn peer_of(node: &Node, member: &Member) -> Peer {
        let replica = &node.inner.replica;
        let mut peers = Peers {
            us: replica.identity.clone(),
            contact: replica.contact.clone(),
            witnesses: replica.witnesses.clone(),
            timing: Timing::LAN,
        };
        peers.new_client(2, member).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_unanswered_heartbeat_is_given_up_before_an_election_can_begin() {
        let (_dir, node) = lone_node().await;
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let peer = listener.local_addr().expect("bound").to_string();
        let incarnation = samples::hello().caller.incarnation;
        let silent = tokio::spawn(greet(listener));
        let mut peer = peer_of(&node, &Member { peer, incarnation, ..Member::default() }).await;
        let heartbeat = AppendRequest {
            vote: samples::vote(),
            prev_log_id: Some(samples::log_id(9, 5)),
            entries: Vec::new(),
            leader_commit: None,
        };
        let option = RPCOption::new(Duration::from_secs(3_600));
        let error = peer.append_entries(heartbeat, option).await.expect_err("nobody answers");
        assert!(error.to_string().contains("within 500 ms"), "{error}");
        drop(silent);
        node.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_peer_that_stays_away_is_not_connected_to_in_a_loop() {
        let (_dir, node) = lone_node().await;
        let peer = crate::cluster::peers::tests::free_address();
        let away = Member { peer, ..Member::default() };
        let mut peer = peer_of(&node, &away).await;
        let begun = runtime::now();
        for _ in 0..4 {
            let option = RPCOption::new(Duration::from_millis(1));
            let sent = peer.stream_append(stream::pending(), option).await;
            assert!(matches!(sent, Err(RPCError::Unreachable(_))));
        }
        assert!(runtime::since(begun) >= 3 * CONNECT_AGAIN);
        node.shutdown().await;
    }
}
