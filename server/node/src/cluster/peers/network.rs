//! Implements openraft's network traits.

use super::Identity;
use super::client::PeerClient;
use super::connection::{Connection, PeerError};
use super::snapshot;
use crate::cluster::staleness::Contact;
use crate::codec::{self, AppendTiming, Reply};
use crate::runtime;
use crate::storage::log::LogStore;
use crate::storage::state::{Snapshot, SnapshotData};
use crate::types::{
    AppendRequest, AppendResponse, LogId, Member, TransferRequest, TransferResponse, TypeConfig,
    Vote, VoteRequest, VoteResponse,
};
use futures_util::{Stream, StreamExt as _, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{SnapshotResponse, StreamAppendResult};
use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

/// Appends in flight to one follower.
const WINDOW: usize = 64;
/// A follower responds after its sync, which a slow disk delays. openraft's own time-out, the
/// heartbeat interval, would treat every stall as a broken connection.
const APPENDED_WITHIN: Duration = Duration::from_secs(10);
const CONNECTED_WITHIN: Duration = Duration::from_secs(2);
/// The pause before dialling an unreachable peer again.
const CONNECT_AGAIN: Duration = Duration::from_millis(200);

type RpcError = RPCError<TypeConfig>;

/// Creates a [`Peer`] for each of openraft's tasks.
#[derive(Debug, Clone)]
pub(crate) struct Peers {
    us: Arc<Identity>,
    contact: Arc<Contact>,
}

impl Peers {
    pub(crate) fn new(us: Arc<Identity>, contact: Arc<Contact>) -> Self {
        Self { us, contact }
    }
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &Member) -> Peer {
        let client = PeerClient::new(self.us.clone(), target, node);
        Peer { client, contact: self.contact.clone(), log: self.us.log.clone(), not_before: None }
    }
}

/// Each has its own connection, so a snapshot never delays a heartbeat.
#[derive(Debug)]
pub(crate) struct Peer {
    client: PeerClient,
    contact: Arc<Contact>,
    log: LogStore,
    /// The back-off after a failed connect. openraft backs off only within an open stream.
    not_before: Option<Instant>,
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendRequest,
        _option: RPCOption,
    ) -> Result<AppendResponse, RpcError> {
        // openraft replicates through `stream_append`, so this path needs no dating.
        let (message, count) = codec::encode_append(&rpc, AppendTiming::default());
        let upto = (count < rpc.entries.len()).then(|| last_of(&rpc, count));
        match self.client.call(message, APPENDED_WITHIN).await.map_err(rpc_error)? {
            Reply::Append(response) if response.is_success() => {
                Ok(upto.map_or(response, AppendResponse::PartialSuccess))
            }
            Reply::Append(response) => Ok(response),
            other => Err(unexpected(&other)),
        }
    }

    /// Pipelines up to [`WINDOW`] appends. Responses come in request order.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RpcError>>, RpcError>,
    >
    where
        S: Stream<Item = AppendRequest> + openraft::OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            if let Some(at) = self.not_before.take() {
                runtime::sleep_until(at).await;
            }
            let connection = match self.client.take(CONNECTED_WITHIN).await {
                Ok(connection) => connection,
                Err(cause) => {
                    self.not_before = Some(runtime::now() + CONNECT_AGAIN);
                    return Err(rpc_error(cause));
                }
            };
            let contact = self.contact.clone();
            let pipeline = Pipeline::new(connection, contact, self.log.clone(), input);
            let state = Some((pipeline, &mut self.client));
            let response = stream::unfold(state, |state| async move {
                let (mut pipeline, client) = state?;
                match pipeline.next().await {
                    Some(Ok(response @ Ok(_))) => Some((Ok(response), Some((pipeline, client)))),
                    // A rejection or error ends the stream and voids the appends in flight.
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
        option: RPCOption,
    ) -> Result<VoteResponse, RpcError> {
        self.ask_vote(&rpc, false, option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse, RpcError> {
        self.ask_vote(&rpc, true, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sending = snapshot::send(&mut self.client, vote, snapshot);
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
        let message = codec::encode_transfer(&req);
        match self.client.call(message, option.soft_ttl()).await.map_err(rpc_error)? {
            Reply::Transfer(response) => Ok(response),
            other => Err(unexpected(&other)),
        }
    }
}

impl Peer {
    async fn ask_vote(
        &mut self,
        rpc: &VoteRequest,
        pre: bool,
        option: RPCOption,
    ) -> Result<VoteResponse, RpcError> {
        let message = codec::encode_vote_request(rpc, pre);
        // Use the longer time-out: the voter syncs before it responds.
        let reply = self.client.call(message, option.hard_ttl()).await;
        self.client.release();
        match reply.map_err(rpc_error)? {
            Reply::Vote(response) => Ok(response),
            other => Err(unexpected(&other)),
        }
    }
}

/// One frame in flight. `completes` marks the last frame of an append that may have been split.
struct SentAppend {
    prev: Option<LogId>,
    last: Option<LogId>,
    completes: bool,
}

/// The appends in flight on one connection.
struct Pipeline<S> {
    connection: Connection,
    contact: Arc<Contact>,
    log: LogStore,
    input: S,
    /// The input has had nothing, and will wake this task for a new entry.
    is_input_waiting: bool,
    more: bool,
    sent: VecDeque<SentAppend>,
    /// When the wait for the next response began.
    silent_since: Instant,
    /// The unsent rest of an append, with its dating.
    rest: Option<(AppendRequest, AppendTiming)>,
}

impl<S: Stream<Item = AppendRequest> + Unpin> Pipeline<S> {
    fn new(connection: Connection, contact: Arc<Contact>, log: LogStore, input: S) -> Self {
        let (sent, silent_since) = (VecDeque::new(), runtime::now());
        Self {
            connection,
            contact,
            log,
            input,
            is_input_waiting: false,
            more: true,
            sent,
            silent_since,
            rest: None,
        }
    }

    async fn next(&mut self) -> Option<Result<StreamAppendResult<TypeConfig>, PeerError>> {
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
            // While the newest entry is unanswered, the input can only have a commit update. That
            // would cost the entry a second round trip (`is_covered_by_next`), so it has to wait.
            let unanswered = self.sent.back().filter(|it| it.last > it.prev).and_then(|it| it.last);
            let next_append = poll_fn(|cx| {
                let is_newest = |entry: LogId| self.log.last_index() == Some(entry.index);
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
                        let timing = self.connection.date(self.contact.quorum_age());
                        self.rest = Some((ask, timing));
                    }
                    None => self.more = false,
                },
                response = receive(&mut self.connection, self.silent_since), if !self.sent.is_empty() => {
                    self.silent_since = runtime::now();
                    let sent = self.sent.pop_front()?;
                    match response.map(|response| interpret(response, &sent)) {
                        Ok(Some(Ok(_))) if !sent.completes || self.is_covered_by_next(&sent) => {}
                        Ok(Some(result)) => return Some(Ok(result)),
                        Ok(None) => return Some(Err(self.connection.other_answer())),
                        Err(cause) => return Some(Err(cause)),
                    }
                }
            }
        }
    }

    /// Whether the next append ends at the same entry, as a mere commit update does. openraft would
    /// credit this response to both, and could confirm a read with a response older than the read.
    /// So this response is skipped; the next one covers it.
    fn is_covered_by_next(&self, answered: &SentAppend) -> bool {
        self.sent.front().is_some_and(|next| next.last == answered.last)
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

async fn receive(connection: &mut Connection, silent_since: Instant) -> Result<Reply, PeerError> {
    let abandoned = connection.abandoned.clone();
    tokio::select! {
        biased;
        response = connection.receive() => response,
        () = abandoned.wait() => Err(connection.broken(std::io::ErrorKind::ConnectionAborted.into())),
        () = runtime::sleep_until(silent_since + APPENDED_WITHIN) => Err(connection.silent(APPENDED_WITHIN)),
    }
}

fn interpret(response: Reply, sent: &SentAppend) -> Option<StreamAppendResult<TypeConfig>> {
    match response {
        // Only a faulty peer reports a conflict without a previous entry, or entries never sent.
        Reply::Append(AppendResponse::Conflict) if sent.prev.is_none() => None,
        Reply::Append(AppendResponse::PartialSuccess(upto)) if upto > sent.last => None,
        Reply::Append(response) => Some(response.into_stream_result(sent.prev, sent.last)),
        _ => None,
    }
}

/// The last entry among the first `count`.
fn last_of(ask: &AppendRequest, count: usize) -> Option<LogId> {
    match count.checked_sub(1).and_then(|last| ask.entries.get(last)) {
        Some(entry) => Some(entry.log_id),
        None => ask.prev_log_id,
    }
}

/// openraft backs off after `Unreachable`, and retries at once after `Network`.
fn rpc_error(cause: PeerError) -> RpcError {
    match cause {
        PeerError::Connect { .. }
        | PeerError::Silent { .. }
        | PeerError::Unwelcome { .. }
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
    use crate::codec::{MembershipView, PeerRequest, Welcome, samples};
    use crate::types::{Entry, Payload};
    use bytes::Bytes;
    use futures_util::SinkExt as _;

    /// Accepts a handshake as an empty node.
    async fn greet(listener: tokio::net::TcpListener) -> Frames {
        let (stream, _) = listener.accept().await.expect("somebody calls");
        let mut frames = framed(stream);
        frames.next().await.expect("a greeting").expect("a frame");
        let info = samples::hello().caller;
        let membership_view = MembershipView { empty: true, cluster: None, member: false };
        let welcome = Welcome::Protocol { version: 1, info, membership_view };
        frames.send(Bytes::from(codec::encode_welcome(&welcome))).await.expect("it listens");
        frames
    }

    fn append(prev: u64, entries: u64) -> AppendRequest {
        let entry = |index| Entry { log_id: samples::log_id(9, index), payload: Payload::Blank };
        AppendRequest {
            vote: samples::vote(),
            prev_log_id: Some(samples::log_id(9, prev)),
            entries: (prev + 1..=prev + entries).map(entry).collect(),
            leader_commit: Some(samples::log_id(9, prev)),
        }
    }

    /// The indexes that openraft sees when the peer responds only after all appends have arrived.
    async fn reported(appends: Vec<AppendRequest>) -> Vec<u64> {
        let (_dir, node) = lone_node().await;
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let peer = listener.local_addr().expect("bound").to_string();
        let incarnation = samples::hello().caller.incarnation;
        let there = Member { peer, incarnation, ..Member::default() };
        let count = appends.len();
        let answering = tokio::spawn(async move {
            let mut frames = greet(listener).await;
            let mut sent = Vec::new();
            while sent.len() < count {
                let frame = frames.next().await.expect("it asks").expect("a frame");
                sent.push(codec::decode_peer_request(&frame, 3).expect("it makes sense"));
            }
            for ask in sent {
                let PeerRequest::Append(ask, _) = ask else { panic!("an append") };
                let last = ask.entries.last().map(|entry| entry.log_id).or(ask.prev_log_id);
                let response = Reply::Append(AppendResponse::PartialSuccess(last));
                frames.send(Bytes::from(codec::encode_reply(&response))).await.expect("it listens");
            }
            frames
        });
        let mut peer =
            Peers::new(node.inner.replica.identity.clone(), node.inner.replica.contact.clone())
                .new_client(2, &there)
                .await;
        let option = RPCOption::new(Duration::from_secs(60));
        let response =
            peer.stream_append(stream::iter(appends), option).await.expect("it is there");
        let response: Vec<_> = response.collect().await;
        answering.await.expect("it answers");
        node.shutdown().await;
        let index = |response: Result<StreamAppendResult<TypeConfig>, RpcError>| {
            response.expect("answered").expect("taken").expect("an entry").index
        };
        response.into_iter().map(index).collect()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_answer_is_not_taken_for_one_to_what_was_said_later_of_the_same_entry() {
        let appends = vec![append(5, 1), append(6, 0), append(6, 2), append(8, 0), append(8, 0)];
        assert_eq!(reported(appends).await, [6, 8]);
        assert_eq!(reported(vec![append(5, 1), append(6, 1)]).await, [6, 7]);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_peer_that_stays_away_is_not_connected_to_in_a_loop() {
        let (_dir, node) = lone_node().await;
        let peer = crate::cluster::peers::tests::free_address();
        let away = Member { peer, ..Member::default() };
        let mut peer =
            Peers::new(node.inner.replica.identity.clone(), node.inner.replica.contact.clone())
                .new_client(2, &away)
                .await;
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
