//! Serves one peer connection after its handshake: checks each request, and passes it to Raft or
//! answers it here.
//!
//! *Appends*, the requests with log entries or heartbeats, are pipelined: the next one is read
//! while Raft still works on earlier ones, and their responses go out in order. Any other request
//! is answered before the next is read. A refusal (`Reply::Unable`) closes the connection.

use super::append_age::FollowerSide;
use super::identity::{Caller, Trust};
use super::listener::Host;
use super::snapshot::Arriving;
use super::{Frames, HANDSHAKE_WITHIN};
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

/// The most appends from one connection that may be queued for Raft.
const WINDOW: usize = 64;

/// Once a write of the log has taken this long, the disk counts as failed. The node then refuses
/// all appends, heartbeats included, so that the leader stops counting it towards its quorum.
const SYNC_MAX: Duration = Duration::from_secs(10);

/// How long a follower's request for a *read index* (the log index that its read must wait for)
/// waits for this node, newly elected, to begin serving. That takes at most one commit.
const SERVES_WITHIN: Duration = Duration::from_millis(500);

type Appended = Result<AppendResult, Fatal<TypeConfig>>;

struct Serving {
    host: Host,
    caller: Caller,
    appends: Option<Appends>,
    /// When the recent responses were sent. That bounds the age of each append (`append_age`).
    clock: FollowerSide,
    snapshot: Option<Arriving>,
    /// Is dropped when the connection closes. `Contact` keeps a weak reference to it, and so can
    /// tell that the leader has disconnected.
    open: Arc<()>,
}

/// The appends that Raft is processing.
struct Appends {
    asks: mpsc::Sender<AppendRequest>,
    results: BoxStream<'static, Appended>,
    /// An append that did not fit into the queue. While there is one, no further requests are read.
    /// Responses are still sent, because the queue drains only as Raft's results are taken.
    waiting: Option<AppendRequest>,
}

/// Serves until the peer disconnects or violates the protocol.
pub(super) async fn serve(mut frames: Frames, host: Host, caller: Caller) -> io::Result<()> {
    let (appends, clock, snapshot, open) = Default::default();
    let mut serving = Serving { host, caller, appends, clock, snapshot, open };
    loop {
        let response = tokio::select! {
            biased;
            response = next_appended(&mut serving.appends) => serving.finish_append(response),
            frame = next_frame(&serving.host, &serving.caller, &mut frames), if serving.reads() => match frame {
                None => return Ok(()),
                Some(frame) => {
                    let us = &serving.host.us;
                    let ask = codec::decode_peer_request(&frame?, us.knows());
                    // A request with commands that this node does not know marks the node as
                    // outdated, which stops it. A stranger must not be able to cause that.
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

/// Reads the caller's next frame. For a caller that is not trusted, this gives up after
/// [`HANDSHAKE_WITHIN`] and returns `None`, so that idle strangers cannot occupy all connection
/// slots.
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

/// Waits for Raft's result of the oldest unanswered append. Never returns if there is no such
/// append.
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

    /// Returns why this request is refused, or `None` if it may be served. The caller's rights are
    /// checked for every request, because the membership can change while the connection is open.
    fn refuses(&self, ask: &PeerRequest) -> Option<&'static str> {
        if !is_plausible(ask) {
            return Some("the log index or term is out of range");
        }
        if self.lacks_space_for(ask) {
            return Some("the receiving node's disk is full");
        }
        // Raft answers heartbeats without touching the disk. Without this refusal, a node whose
        // disk hangs would look healthy to its leader for ever.
        if matches!(ask, PeerRequest::Append(..)) && self.host.reporter.log.busy_for() >= SYNC_MAX {
            return Some("the receiving node's disk does not respond");
        }
        match (self.host.us.trusts(&self.caller), ask) {
            // Anybody may ask for the status. That is how a removed node learns of its removal, and
            // such a node may not even know its cluster's id.
            (Trust::Everything, _) | (_, PeerRequest::Status(_)) => None,
            (_, PeerRequest::Session | PeerRequest::ReadIndex | PeerRequest::Report(..)) => {
                Some("only members of the cluster may send this request")
            }
            (Trust::Raft, _) => None,
            (Trust::Nothing, _) => Some("the caller is not a member of the cluster"),
        }
    }

    /// Whether the request carries log entries or snapshot data for which this node's disk has no
    /// room. The leader sends those again later. Heartbeats and votes are never refused for lack of
    /// space.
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
        // A starting node must ask the other voters for their terms before it follows or votes (V1
        // in `vote_guard`). The request waits for that instead of being refused, because a refusal
        // would cost a candidate a whole election timeout.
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
            PeerRequest::Vote(ask) => Some(self.host.vote(ask).await),
            PeerRequest::TransferVote(ask) => {
                let leadership_transfer_from = self.host.leader_before(&ask.vote);
                let ask = VoteRequest { leadership_transfer_from, ..ask };
                Some(self.host.vote(ask).await)
            }
            PeerRequest::PreVote(ask) if let Some(grant) = (self.host.early_pre_vote)(&ask) => {
                Some(Reply::Vote(grant))
            }
            PeerRequest::PreVote(ask) => {
                Some(respond(self.host.raft.pre_vote(ask).await, Reply::Vote))
            }
            // On a transfer, Raft stands for election even if the vote guard has switched elections
            // off. If the request names the leader's last entry, that is safe, because Raft first
            // checks that this node has the entry. A request without that entry needs the guard's
            // consent.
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

    /// Passes an append to Raft, and records the contact with its leader.
    ///
    /// A rejected append ends Raft's stream of appends, so the next append opens a new stream. The
    /// appends that were still queued get no response, and the leader expects none after a
    /// rejection.
    fn append(&mut self, ask: AppendRequest, timing: AppendTiming) {
        debug_assert!(
            !self.host.guard.is_starting(),
            "V1: a node follows no leader before it has asked the other voters for their terms"
        );
        let current_as_of = self.clock.current_as_of(timing);
        self.host.note_leader(&ask, current_as_of, &self.open);
        self.appends.get_or_insert_with(|| Appends::begin(&self.host.raft)).ask(ask);
    }

    fn finish_append(&mut self, response: Option<Appended>) -> Option<Reply> {
        // The time is recorded before the response is sent. The staleness of the state is counted
        // from this instant, and a later instant could underestimate it.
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

/// The limit for terms and log indexes in a peer's request. It is far above any real value, and low
/// enough that arithmetic on them cannot overflow.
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
    /// Records that the sender of this append is alive, if this node follows it or will follow it
    /// after the append.
    ///
    /// The contact counts when the append arrives, because the response may have to wait for the
    /// disk. `current_as_of` is an instant up to which the sender knew of every commit (see
    /// `append_age`).
    fn note_leader(&self, ask: &AppendRequest, current_as_of: Option<Instant>, open: &Arc<()>) {
        let leader = ask.vote.leader_id;
        let ours = self.raft.server_metrics().borrow_watched().vote;
        let later = leader.term > ours.leader_id.term;
        let elected = leader.term == ours.leader_id.term && !ours.committed;
        if leader == ours.leader_id || later || elected {
            let applied = self.shared.applied().map_or(0, |id| id.index);
            // A new leader's commit index may lag behind its predecessor's until it has committed
            // an entry of its own term. Before that, the index says nothing about staleness.
            let own = ask.leader_commit.filter(|id| id.leader_id.term == leader.term);
            let committed = own.zip(current_as_of).map(|(id, at)| (id.index, at));
            self.contact.note_heartbeat(runtime::now(), leader, committed, applied);
            self.contact.note_connection(open);
        }
    }

    async fn vote(&self, ask: VoteRequest) -> Reply {
        debug_assert!(
            !self.guard.is_starting(),
            "V1: a node does not vote before it has asked the other voters for their terms"
        );
        // The node claims to be a witness only if it is one both before and after the vote. Its log
        // may change meanwhile, and the claim must hold for the log whose end the response reports
        // (W2 in `witness`).
        let was_witness = self.witnesses.is_witness();
        let voted = self.raft.vote(ask).await;
        let is_witness = was_witness && self.witnesses.is_witness();
        respond(voted, if is_witness { Reply::WitnessVote } else { Reply::Vote })
    }

    /// Finds the vote of the leader that has handed over to `candidate`: this node's own vote, if
    /// that is of the term just before the candidate's.
    ///
    /// Raft ignores the old leader's lease only if the vote request names that leader's vote. The
    /// peer message does not carry it, because a term has only one leader, and so the term
    /// identifies the vote.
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

    /// Returns a log index that a follower must apply before it answers a linearizable read. Fails
    /// if this node does not serve as the leader.
    ///
    /// The index covers every write that was acknowledged before this request. It also covers any
    /// grant pause or token jump that this leader had to commit before it began to serve.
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
        // The lock history is transferred before the snapshot, and a later transfer may have
        // replaced it meanwhile. Installing this snapshot would then leave a gap in the history.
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
        // Check the snapshot first, because openraft panics on one that no leader of this cluster
        // could have sent.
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

    /// Stops this node and bars its directory if `ids`, which are entries of the leader's log,
    /// conflict with the last entry that this node has applied.
    ///
    /// Raft rules that out, unless a majority has lost committed entries or was restored from old
    /// copies. openraft would not stop, and this node would apply the leader's later entries to a
    /// state that the leader never had.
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
        // A deposed leader may have uncommitted entries that differ from the committed ones. That
        // is normal, and Raft rejects its request, so it must not stop this node.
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
