//! Serves one peer connection, passing its requests to Raft in order.

use super::append_age::FollowerSide;
use super::identity::{Caller, Trust};
use super::listener::Host;
use super::snapshot::Arriving;
use super::{Frames, HANDSHAKE_WITHIN, WITNESS_PROTOCOL};
use crate::codec::{
    self, AppendResponse, AppendTiming, DecodeError, PeerRequest, Reply, SnapshotRequest,
};
use crate::runtime;
use crate::storage::history::History;
use crate::storage::state::{Snapshot, StateMachine};
use crate::types::{AppendRequest, AppendResult, LogId, TypeConfig, Vote, VoteRequest};
use bytes::{Bytes, BytesMut};
use futures_util::stream::BoxStream;
use futures_util::{SinkExt as _, StreamExt as _, stream};
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::raft::AppendError;
use std::cmp::Ordering;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

/// Appends that may be queued for Raft.
const WINDOW: usize = 64;

/// A disk that is silent for longer has failed, and the leader must not count on its node.
const SYNC_MAX: Duration = Duration::from_secs(10);

/// How long a read waits for a new leader to serve. That takes one commit at most.
const SERVES_WITHIN: Duration = Duration::from_millis(500);

type Appended = Result<AppendResult, Fatal<TypeConfig>>;

struct Serving {
    host: Host,
    caller: Caller,
    protocol: u16,
    appends: Option<Appends>,
    clock: FollowerSide,
    snapshot: Option<Arriving>,
    /// Lives as long as the connection.
    open: Arc<()>,
}

/// The appends that Raft is processing.
struct Appends {
    asks: mpsc::Sender<AppendRequest>,
    results: BoxStream<'static, Appended>,
    /// An append that found the queue full. Reading pauses, but responses still go out, since only
    /// they free the queue.
    waiting: Option<AppendRequest>,
}

/// Serves until the peer disconnects or violates the protocol.
pub(super) async fn serve(
    mut frames: Frames,
    host: Host,
    caller: Caller,
    protocol: u16,
) -> io::Result<()> {
    let (appends, clock, snapshot, open) = Default::default();
    let mut serving = Serving { host, caller, protocol, appends, clock, snapshot, open };
    loop {
        let response = tokio::select! {
            biased;
            response = next_appended(&mut serving.appends) => serving.finish_append(response),
            frame = next_frame(&serving.host, &serving.caller, &mut frames), if serving.reads() => match frame {
                None => return Ok(()),
                Some(frame) => {
                    let us = &serving.host.us;
                    let ask = codec::decode_peer_request(&frame?, us.knows());
                    // A stranger must not be able to mark this node as outdated.
                    if let Err(DecodeError::Commands { needs, .. }) = ask
                        && us.trusts(&serving.caller) != Trust::Nothing
                    {
                        us.require_version(needs);
                    }
                    let ask = ask.map_err(io::Error::other)?;
                    match (serving.refuses(&ask), ask) {
                        (Some(why), _) => Some(Reply::Unable(why.to_owned())),
                        (None, PeerRequest::Session) => return serving.host.session(frames).await,
                        (None, ask) => serving.answer(ask).await,
                    }
                }
            }
        };
        if let Some(response) = response {
            let unable = matches!(response, Reply::Unable(_));
            frames.send(Bytes::from(codec::encode_reply(&response))).await?;
            if unable {
                return Ok(());
            }
        }
    }
}

/// An idle stranger times out, because it occupies a connection slot.
async fn next_frame(
    host: &Host,
    caller: &Caller,
    frames: &mut Frames,
) -> Option<io::Result<BytesMut>> {
    if host.us.trusts(caller) != Trust::Nothing {
        return frames.next().await;
    }
    runtime::timeout_at(runtime::now() + HANDSHAKE_WITHIN, frames.next()).await.flatten()
}

/// The result of the oldest append. Never resolves if there is none.
async fn next_appended(appends: &mut Option<Appends>) -> Option<Appended> {
    match appends {
        Some(appends) => appends.next().await,
        None => std::future::pending().await,
    }
}

impl Appends {
    fn begin(raft: &crate::Raft) -> Self {
        let (asks, taken) = mpsc::channel(WINDOW);
        let taken =
            stream::unfold(taken, |mut taken| async move { Some((taken.recv().await?, taken)) });
        Self { asks, results: raft.stream_append(taken).boxed(), waiting: None }
    }

    fn ask(&mut self, ask: AppendRequest) {
        // A closed channel means that Raft has stopped, which the result stream reports.
        if let Err(TrySendError::Full(ask)) = self.asks.try_send(ask) {
            self.waiting = Some(ask);
        }
    }

    async fn next(&mut self) -> Option<Appended> {
        loop {
            tokio::select! {
                biased;
                response = self.results.next() => return response,
                room = self.asks.reserve(), if self.waiting.is_some() => {
                    if let (Ok(room), Some(ask)) = (room, self.waiting.take()) {
                        room.send(ask);
                    }
                }
            }
        }
    }
}

impl Serving {
    /// Whether there is room for another request.
    fn reads(&self) -> bool {
        self.appends.as_ref().is_none_or(|appends| appends.waiting.is_none())
    }

    /// Checked for every request, because the membership may change.
    fn refuses(&self, ask: &PeerRequest) -> Option<&'static str> {
        if !is_plausible(ask) {
            return Some("the log index or term is out of range");
        }
        if self.lacks_space_for(ask) {
            return Some("the receiving node's disk is full");
        }
        // Raft answers heartbeats without the disk, and so would go on for ever.
        if matches!(ask, PeerRequest::Append(..)) && self.host.reporter.log.busy_for() >= SYNC_MAX {
            return Some("the receiving node's disk does not respond");
        }
        match (self.host.us.trusts(&self.caller), ask) {
            // A removed node learns of its removal from the status, and may not know its cluster
            // id.
            (Trust::Everything, _) | (_, PeerRequest::Status(_)) => None,
            (_, PeerRequest::Session | PeerRequest::ReadIndex | PeerRequest::Report(..)) => {
                Some("only members of the cluster may send this request")
            }
            (Trust::Raft, _) => None,
            (Trust::Nothing, _) => Some("the caller is not a member of the cluster"),
        }
    }

    /// Heartbeats and votes always pass. The leader retries the rest.
    fn lacks_space_for(&self, ask: &PeerRequest) -> bool {
        let reserve = &self.host.reporter.reserve;
        match ask {
            PeerRequest::Append(ask, _) => !ask.entries.is_empty() && reserve.is_spent(),
            PeerRequest::Snapshot(_) | PeerRequest::Parcel(_) | PeerRequest::Chunk(_) => {
                reserve.is_spent() || reserve.has_backlog()
            }
            _ => false,
        }
    }

    async fn answer(&mut self, ask: PeerRequest) -> Option<Reply> {
        // A refusal would cost the candidate a whole time-out.
        if matches!(ask, PeerRequest::Append(..) | PeerRequest::Vote(_)) {
            self.host.guard.has_asked().await;
        }
        match ask {
            PeerRequest::Append(ask, timing) => {
                let ids = ask.prev_log_id.into_iter().chain(ask.entries.iter().map(|it| it.log_id));
                if let Err(why) = self.host.check_committed(&ask.vote, ids) {
                    return Some(Reply::Unable(why.to_owned()));
                }
                self.append(ask, timing);
                None
            }
            PeerRequest::Vote(ask) | PeerRequest::TransferVote(ask) | PeerRequest::PreVote(ask)
                if let Some(refusal) = self.host.guard.refuse(&ask) =>
            {
                Some(Reply::Vote(refusal))
            }
            PeerRequest::Vote(ask) => Some(self.host.vote(ask, self.protocol).await),
            PeerRequest::TransferVote(ask) => {
                let leadership_transfer_from = self.host.leader_before(&ask.vote);
                let ask = VoteRequest { leadership_transfer_from, ..ask };
                Some(self.host.vote(ask, self.protocol).await)
            }
            PeerRequest::PreVote(ask) if let Some(grant) = (self.host.early_pre_vote)(&ask) => {
                Some(Reply::Vote(grant))
            }
            PeerRequest::PreVote(ask) => {
                Some(respond(self.host.raft.pre_vote(ask).await, Reply::Vote))
            }
            // Raft would stand, whatever the vote guard has told it.
            PeerRequest::Transfer(ask)
                if ask.last_log_id().is_none() && !self.host.guard.lets_stand() =>
            {
                Some(Reply::Unable("this node cannot stand for election now".to_owned()))
            }
            PeerRequest::Transfer(ask) => {
                Some(respond(self.host.raft.handle_transfer_leader(ask).await, Reply::Transfer))
            }
            PeerRequest::Snapshot(ask) => Some(self.snapshot(ask).await),
            PeerRequest::Parcel(parcel) => {
                let Some(arriving) = &mut self.snapshot else {
                    return Some(Reply::Unable(
                        "lock history data arrived while no snapshot transfer was in progress"
                            .to_owned(),
                    ));
                };
                Some(respond(arriving.add_parcel(parcel).await, |()| Reply::GoOn))
            }
            PeerRequest::Chunk(chunk) => Some(self.chunk(chunk).await),
            PeerRequest::ReadIndex => Some(respond(self.host.read_index().await, Reply::ReadIndex)),
            PeerRequest::Status(ask) => {
                self.host.us.note(&self.caller, &ask.info);
                Some(Reply::Status(Box::new(self.host.reporter.report())))
            }
            PeerRequest::Digests => Some(Reply::Digests(self.host.shared.digests.recent())),
            PeerRequest::Report(topic, question) => {
                Some(Reply::Report(self.host.sources.report(topic, question).await))
            }
            PeerRequest::Session => Some(Reply::Unable(
                "a session for forwarding client requests cannot be opened by this request"
                    .to_owned(),
            )),
        }
    }

    /// Opens a new stream after a rejection. The peer knows that its earlier appends are void.
    fn append(&mut self, ask: AppendRequest, timing: AppendTiming) {
        let current_as_of = self.clock.current_as_of(timing);
        self.host.note_leader(&ask, current_as_of, &self.open);
        self.appends.get_or_insert_with(|| Appends::begin(&self.host.raft)).ask(ask);
    }

    fn finish_append(&mut self, response: Option<Appended>) -> Option<Reply> {
        // Taken before the send, so that staleness is never underestimated.
        self.clock.record_response(runtime::now());
        match response {
            Some(Ok(Ok(upto))) => Some(Reply::Append(AppendResponse::PartialSuccess(upto))),
            Some(Ok(Err(AppendError::Conflict { .. }))) => {
                self.appends = None;
                Some(Reply::Append(AppendResponse::Conflict))
            }
            Some(Ok(Err(AppendError::HigherVote(vote)))) => {
                self.appends = None;
                Some(Reply::Append(AppendResponse::HigherVote(vote)))
            }
            Some(Err(fatal)) => Some(Reply::Unable(fatal.to_string())),
            None => Some(Reply::Unable("raft has stopped".to_owned())),
        }
    }

    async fn snapshot(&mut self, ask: SnapshotRequest) -> Reply {
        let history = match self.host.history().await {
            Ok(history) => history,
            Err(fatal) => return Reply::Unable(fatal.to_string()),
        };
        match Arriving::begin(ask, &self.host.dir, history).await {
            Ok((arriving, reach)) => {
                self.snapshot = Some(arriving);
                Reply::Reach(reach)
            }
            Err(error) => Reply::Unable(error.to_string()),
        }
    }

    async fn chunk(&mut self, chunk: Vec<u8>) -> Reply {
        let Some(arriving) = &mut self.snapshot else {
            return Reply::Unable(
                "a snapshot chunk arrived while no snapshot transfer was in progress".to_owned(),
            );
        };
        match arriving.add_chunk(chunk).await {
            Ok(None) => Reply::GoOn,
            Ok(Some((vote, snapshot))) => {
                self.snapshot = None;
                self.host.install(vote, snapshot).await
            }
            Err(error) => Reply::Unable(error.to_string()),
        }
    }
}

/// Far above any real term or index, and safe from overflow.
const NUMBER_MAX: u64 = 1 << 62;

/// Whether terms and indexes are in range and entries are consecutive.
fn is_plausible(ask: &PeerRequest) -> bool {
    let vote = |vote: &Vote| vote.leader_id.term < NUMBER_MAX;
    let id = |id: Option<LogId>| {
        id.is_none_or(|id| id.index < NUMBER_MAX && id.leader_id.term < NUMBER_MAX)
    };
    match ask {
        PeerRequest::Append(ask, _) => {
            let next = ask.prev_log_id.map_or(0, |id| id.index.saturating_add(1));
            let follows = (next..).zip(&ask.entries).all(|(at, entry)| entry.log_id.index == at);
            let ids = [ask.prev_log_id, ask.leader_commit].into_iter();
            let mut ids = ids.chain(ask.entries.iter().map(|entry| Some(entry.log_id)));
            vote(&ask.vote) && ids.all(id) && follows
        }
        PeerRequest::Vote(ask) | PeerRequest::TransferVote(ask) | PeerRequest::PreVote(ask) => {
            vote(&ask.vote) && id(ask.last_log_id)
        }
        PeerRequest::Transfer(ask) => vote(ask.from_leader()) && id(ask.last_log_id().copied()),
        PeerRequest::Snapshot(ask) => vote(&ask.vote) && id(ask.meta.last_log_id),
        _ => true,
    }
}

impl Host {
    /// Records contact with the leader that this node follows, or will follow after this append. It
    /// counts at receipt, because the response may wait for the disk. The leader knows every commit
    /// up to `current_as_of`.
    fn note_leader(&self, ask: &AppendRequest, current_as_of: Option<Instant>, open: &Arc<()>) {
        let leader = ask.vote.leader_id;
        let ours = self.raft.server_metrics().borrow_watched().vote;
        let later = leader.term > ours.leader_id.term;
        let elected = leader.term == ours.leader_id.term && !ours.committed;
        if leader == ours.leader_id || later || elected {
            let applied = self.shared.applied().map_or(0, |id| id.index);
            // A leader's commit index is current only once it has committed in its own term.
            let own = ask.leader_commit.filter(|id| id.leader_id.term == leader.term);
            let committed = own.zip(current_as_of).map(|(id, at)| (id.index, at));
            self.contact.note_heartbeat(runtime::now(), leader, committed, applied);
            self.contact.note_connection(open);
        }
    }

    async fn vote(&self, ask: VoteRequest, protocol: u16) -> Reply {
        // Both before and after, so that it holds for the log that the response names.
        let was_witness = self.witnesses.is_witness();
        let voted = self.raft.vote(ask).await;
        let is_witness = was_witness && self.witnesses.is_witness();
        match is_witness && protocol >= WITNESS_PROTOCOL {
            true => respond(voted, Reply::WitnessVote),
            false => respond(voted, Reply::Vote),
        }
    }

    /// This node's vote, if it is of the term before the candidate's. Raft wants the vote of the
    /// leader that has called an election. The message omits it, because a term has one leader.
    fn leader_before(&self, candidate: &Vote) -> Option<Vote> {
        let own = self.raft.server_metrics().borrow_watched().vote;
        (own.leader_id.term + 1 == candidate.leader_id.term).then_some(own)
    }

    async fn session(self, frames: Frames) -> io::Result<()> {
        match self.answers.get() {
            Some(answers) => {
                super::session::serve(frames, Arc::clone(answers), self.metrics.clone()).await
            }
            // The node is still starting. The peer sees the connection close.
            None => Ok(()),
        }
    }

    /// An index that covers every write acknowledged before this request, and what the leader has
    /// had to commit before it could serve.
    async fn read_index(&self) -> Result<u64, &'static str> {
        const NOT_LEADING: &str = "this node is not the leader";

        let term = self.confirmer.confirm().await.map_err(|_| NOT_LEADING)?;
        let mut leading = self.leading.clone();
        let serves =
            async { leading.wait_for(|it| it.is_some_and(|it| it.term == term)).await.is_ok() };
        if runtime::timeout_at(runtime::now() + SERVES_WITHIN, serves).await != Some(true) {
            return Err(NOT_LEADING);
        }
        Ok(self.shared.applied().map_or(0, |id| id.index))
    }

    async fn history(&self) -> Result<History, Fatal<TypeConfig>> {
        let history = self.raft.with_state_machine(|machine: &mut StateMachine| {
            let history = machine.history().clone();
            Box::pin(async move { history })
        });
        history.await
    }

    async fn install(&self, vote: Vote, snapshot: Snapshot) -> Reply {
        // A later transfer may have superseded this one. Installing would then leave a history gap.
        let upto = snapshot.meta.last_log_id.map_or(0, |id| id.index);
        match self.history().await {
            Ok(history) if history.is_whole(upto) => {}
            Ok(_) => {
                return Reply::Unable(
                    "the lock history that belongs to the snapshot is no longer available on this \
                     node"
                        .to_owned(),
                );
            }
            Err(fatal) => return Reply::Unable(fatal.to_string()),
        }
        // openraft panics on a snapshot that no leader of this cluster could have sent.
        if let Err(why) = self.check_snapshot(&vote, snapshot.meta.last_log_id) {
            return Reply::Unable(why.to_owned());
        }
        respond(self.raft.install_full_snapshot(vote, snapshot).await, |response| {
            Reply::Snapshot(response.vote)
        })
    }

    fn check_snapshot(&self, vote: &Vote, last: Option<LogId>) -> Result<(), &'static str> {
        let Some(last) = last else { return Err("the snapshot has no last log entry") };
        if last.leader_id.term > vote.leader_id.term {
            return Err(
                "invalid snapshot: its last entry has a higher Raft term than the leader that \
                 sent it",
            );
        }
        self.check_committed(vote, [last].into_iter())
    }

    /// Stops this node if its leader has other entries than those that are applied here. openraft
    /// would go on with both.
    fn check_committed(
        &self,
        leader: &Vote,
        mut ids: impl Iterator<Item = LogId>,
    ) -> Result<(), &'static str> {
        let Some(ours) = self.shared.applied() else { return Ok(()) };
        let differs = |id: LogId| match id.index.cmp(&ours.index) {
            Ordering::Less => id > ours,
            Ordering::Equal => id != ours,
            Ordering::Greater => false,
        };
        // Raft turns a deposed leader away, whose last entries may well differ.
        let is_deposed = || *leader < self.raft.server_metrics().borrow_watched().vote;
        if !ids.any(differs) || leader.leader_id.term < ours.leader_id.term || is_deposed() {
            return Ok(());
        }
        self.us.stop_barred(format!(
            "log entry {} is committed on node {}, but the log of its leader, node {}, conflicts \
             with it: other members have lost acknowledged writes, or were restored from copies. \
             Run `leasehold cluster remove {1}`, and join an empty node under a new id. Unless \
             `leasehold cluster status` shows the token jump as on, tokens may be issued twice: \
             restart the other members with `--token-floor auto --fence-url URL` or \
             `--token-floor N` above {}",
            ours.index,
            self.us.id(),
            leader.leader_id.voted_for,
            self.shared.table.read().last_token().0,
        ));
        Err("the leader's log conflicts with an entry that this node has committed")
    }
}

fn respond<T, E: std::fmt::Display>(result: Result<T, E>, wrap: impl FnOnce(T) -> Reply) -> Reply {
    match result {
        Ok(answer) => wrap(answer),
        Err(error) => Reply::Unable(error.to_string()),
    }
}
