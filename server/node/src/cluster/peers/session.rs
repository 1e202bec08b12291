//! A session multiplexes the requests that a follower forwards to the leader over one connection.
//!
//! Each end sends a frame at least every [`HEARTBEAT`], and ends the session after [`IDLE_TIMEOUT`]
//! of silence. The leader then cancels the requests, so clients that wait for a lock through them
//! count as disconnected. The follower reports their outcome as unknown. If the leader has missed
//! two heartbeats and Raft no longer names it as the leader, the follower ends the session at once,
//! so that its clients can retry at the new leader sooner.
//!
//! Both ends bound requests in number and in bytes (`bodies`). An excess request is refused as
//! `overloaded`, and the session continues.

use super::bodies::{Assembled, Bodies, Reservation, Room, protocol_violation};
use super::{Frames, Identity, PeerClient};
use crate::answer::Failure;
use crate::codec::{self, SessionMessage};
use crate::forwarded::{AnswerForwarded, Forwarded, ForwardedAnswer};
use crate::metrics::Metrics;
use crate::runtime;
use crate::types::Member;
use bytes::{Bytes, BytesMut};
use futures_util::{Sink, SinkExt as _, Stream, StreamExt as _};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

const HEARTBEAT: Duration = Duration::from_millis(250);
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// Once the leader has missed two heartbeats, a follower checks at this interval whether Raft still
/// names that node as the leader.
const LOOK_EVERY: Duration = Duration::from_millis(10);
const CONNECTED_WITHIN: Duration = Duration::from_secs(1);
/// The most frames that may wait to be sent at one end of a session.
const OUT_MAX: usize = 4_096;
/// The most requests that may be in flight in one session.
pub(super) const FORWARDED_MAX: usize = 16_384;
/// The longest body of a request or an answer.
pub(super) const BODY_BYTES_MAX: u64 = 32 << 20;

type Message = Vec<u8>;

/// Forwards requests to the leader.
#[derive(Debug)]
pub(crate) struct Forwarder {
    us: Arc<Identity>,
    session: Mutex<Option<Arc<Session>>>,
    /// The id of the leader that was last dialled, and the lock that a request holds while it dials
    /// that leader.
    dialing: Mutex<(u64, Arc<Dialing>)>,
}

/// A lock that is held while the leader is dialled, so that concurrent requests share one attempt.
/// It contains the time of the last failure, so that the requests which waited for a failed attempt
/// fail too, instead of each dialling in turn.
type Dialing = tokio::sync::Mutex<Option<Instant>>;

#[derive(Debug)]
struct Session {
    leader: u64,
    out: mpsc::Sender<Message>,
    waiting: Arc<Mutex<Waiting>>,
    room: Room,
}

/// Requests that have no answer yet.
#[derive(Debug, Default)]
struct Waiting {
    next: u64,
    over: bool,
    answers: HashMap<u64, oneshot::Sender<ForwardedAnswer>>,
}

impl Forwarder {
    pub(crate) fn new(us: Arc<Identity>) -> Self {
        Self { us, session: Mutex::new(None), dialing: Mutex::default() }
    }

    /// Opens the session if there is none, and returns how long that took.
    pub(crate) async fn connect(&self, leader: u64, member: &Member) -> Result<Duration, Failure> {
        let began = runtime::now();
        self.session(leader, member).await?;
        Ok(runtime::since(began))
    }

    /// Forwards a request. Dropping the future tells the leader that the client is gone.
    pub(crate) async fn forward(
        &self,
        leader: u64,
        member: &Member,
        mut request: Forwarded,
    ) -> Result<ForwardedAnswer, Failure> {
        if request.body.len() as u64 > BODY_BYTES_MAX {
            // Refuse the request here. The leader would treat it as a violation of the protocol and
            // end the session, which would fail all other requests in flight.
            return Err(Failure::Internal(
                "the request is too large to forward to the leader".to_owned(),
            ));
        }
        let began = runtime::now();
        let session = self.session(leader, member).await?;
        request.elapsed += runtime::since(began);
        let reservation =
            session.room.take(request.body.len() as u64).ok_or(Failure::Overloaded)?;
        let (mut pending, answer) = Pending::begin(session, reservation)?;
        pending.send(&request)?;
        let answered = answer.await;
        pending.needs_hang_up = false;
        answered.map_err(|_| Failure::OutcomeUnknown { request_id: None })
    }

    async fn session(&self, leader: u64, member: &Member) -> Result<Arc<Session>, Failure> {
        if let Some(session) = self.live(leader) {
            return Ok(session);
        }
        let asked = runtime::now();
        let dialing = self.dialing(leader);
        let mut failed = dialing.lock().await;
        if let Some(session) = self.live(leader) {
            return Ok(session);
        }
        if failed.is_some_and(|at| at >= asked) {
            return Err(Failure::NoLeader);
        }
        let mut client = PeerClient::new(self.us.clone(), leader, member);
        let frames = client.begin_session(CONNECTED_WITHIN).await.map_err(|cause| {
            tracing::debug!(%cause, "the leader is unreachable");
            *failed = Some(runtime::now());
            Failure::NoLeader
        })?;
        let session = Arc::new(start(frames, Arc::clone(&self.us), leader));
        *self.session.lock() = Some(Arc::clone(&session));
        Ok(session)
    }

    /// Returns the lock to hold while dialling `leader`. Each new leader gets a new lock, so that
    /// no request waits for a hanging dial to the old leader.
    fn dialing(&self, leader: u64) -> Arc<Dialing> {
        let mut dialing = self.dialing.lock();
        if dialing.0 != leader {
            *dialing = (leader, Arc::default());
        }
        Arc::clone(&dialing.1)
    }

    fn live(&self, leader: u64) -> Option<Arc<Session>> {
        let session = self.session.lock();
        let live = session.as_ref().filter(|s| s.leader == leader && !s.waiting.lock().over);
        live.cloned()
    }
}

/// A forwarded request that awaits its answer. If it is dropped before the answer arrives, it sends
/// a hang-up, which tells the leader that the client is gone.
struct Pending {
    session: Arc<Session>,
    id: u64,
    needs_hang_up: bool,
    _reservation: Reservation,
}

impl Pending {
    fn begin(
        session: Arc<Session>,
        reservation: Reservation,
    ) -> Result<(Self, oneshot::Receiver<ForwardedAnswer>), Failure> {
        let (reply, answer) = oneshot::channel();
        let mut waiting = session.waiting.lock();
        if waiting.over {
            return Err(Failure::NoLeader);
        }
        if waiting.answers.len() >= FORWARDED_MAX {
            return Err(Failure::Overloaded);
        }
        waiting.next += 1;
        let id = waiting.next;
        waiting.answers.insert(id, reply);
        drop(waiting);
        Ok((Self { session, id, needs_hang_up: false, _reservation: reservation }, answer))
    }

    /// Queues all frames of the request, or none of them. If only some were sent, the leader would
    /// keep the incomplete request in memory for as long as the session lasts.
    fn send(&mut self, request: &Forwarded) -> Result<(), Failure> {
        let messages: Vec<Message> = codec::encode_request(self.id, request).collect();
        let permits = self.session.out.try_reserve_many(messages.len());
        let permits = permits.map_err(|full| match full {
            mpsc::error::TrySendError::Full(()) => Failure::Overloaded,
            mpsc::error::TrySendError::Closed(()) => Failure::NoLeader,
        })?;
        permits.zip(messages).for_each(|(permit, message)| permit.send(message));
        self.needs_hang_up = true;
        Ok(())
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.session.waiting.lock().answers.remove(&self.id);
        if self.needs_hang_up && self.session.out.try_send(codec::encode_hang_up(self.id)).is_err()
        {
            // The hang-up does not fit into the send queue, so end the whole session. The leader
            // then cancels all of its requests, including this one.
            self.session.waiting.lock().over = true;
        }
    }
}

fn start(frames: Frames, us: Arc<Identity>, leader: u64) -> Session {
    let (out, messages) = mpsc::channel(OUT_MAX);
    let waiting = Arc::new(Mutex::new(Waiting::default()));
    let theirs = Arc::clone(&waiting);
    runtime::spawn(async move {
        let mut bodies = Bodies::new(None);
        let is_deposed = move || !us.follows(leader);
        let running = run(frames, messages, is_deposed, |decoded, bytes| {
            match bodies.take(decoded, bytes)? {
                Some(Assembled::Answer(id, answer)) => {
                    let reply = theirs.lock().answers.remove(&id);
                    // A failed send is ignored, because it only means that the client has stopped
                    // waiting.
                    let _ = reply.map(|reply| reply.send(answer));
                }
                // The answer did not fit into the memory budget. Dropping its sender gives the
                // client `outcome_unknown`.
                Some(Assembled::NoRoom(id)) => drop(theirs.lock().answers.remove(&id)),
                Some(Assembled::Request(..) | Assembled::HangUp(_)) => {
                    return Err(protocol_violation());
                }
                None => {}
            }
            Ok(!theirs.lock().over)
        });
        if let Err(why) = running.await {
            tracing::debug!(%why, leader, "the forwarding connection to the leader ended");
        }
        let mut waiting = theirs.lock();
        waiting.over = true;
        // Dropping the senders gives `outcome_unknown` to every request that still waits, because
        // the leader may have executed it.
        waiting.answers.clear();
    });
    Session { leader, out, waiting, room: Room::default() }
}

/// Runs the leader's end of a session. The first heartbeat tells the follower that the session is
/// accepted.
pub(super) async fn serve(
    mut frames: Frames,
    answers: Arc<dyn AnswerForwarded>,
    metrics: Metrics,
) -> io::Result<()> {
    frames.send(Bytes::from(codec::encode_beat())).await?;
    let (out, messages) = mpsc::channel(OUT_MAX);
    let mut bodies = Bodies::new(Some(metrics.passed_on_bytes.clone()));
    let mut handlers = Handlers { answers, metrics, out, tasks: HashMap::new(), sweep_at: 64 };
    let is_deposed = || false;
    run(frames, messages, is_deposed, |decoded, bytes| {
        match bodies.take(decoded, bytes)? {
            Some(Assembled::Request(id, request, reservation)) if handlers.has_room() => {
                handlers.begin(id, request, reservation);
            }
            Some(Assembled::Request(id, ..) | Assembled::NoRoom(id)) => handlers.refuse(id)?,
            Some(Assembled::HangUp(id)) => handlers.hang_up(id),
            Some(Assembled::Answer(..)) => return Err(protocol_violation()),
            None => {}
        }
        Ok(true)
    })
    .await
}

/// The tasks that handle the requests of one session.
struct Handlers {
    answers: Arc<dyn AnswerForwarded>,
    metrics: Metrics,
    out: mpsc::Sender<Message>,
    tasks: HashMap<u64, runtime::Task>,
    /// Finished tasks are removed when the map reaches this size.
    sweep_at: usize,
}

impl Handlers {
    fn has_room(&mut self) -> bool {
        if self.tasks.len() >= self.sweep_at {
            self.tasks.retain(|_, task| !task.is_over());
            self.sweep_at = (2 * self.tasks.len()).clamp(64, FORWARDED_MAX);
        }
        self.tasks.len() < FORWARDED_MAX
    }

    fn begin(&mut self, id: u64, request: Forwarded, reservation: Reservation) {
        let (answers, out) = (Arc::clone(&self.answers), self.out.clone());
        let task = runtime::Task::spawn(async move {
            let mut answer = answers.answer(request).await;
            if answer.body.len() as u64 > BODY_BYTES_MAX {
                answer = answers.failed(Failure::AnswerTooLarge);
            }
            drop(reservation);
            for message in codec::encode_answer(id, &answer) {
                if out.send(message).await.is_err() {
                    return;
                }
            }
        });
        self.tasks.insert(id, task);
    }

    /// Answers a request with `overloaded`, without having started it.
    fn refuse(&self, id: u64) -> io::Result<()> {
        self.metrics.refusals.with_label_values(&["passed_on"]).inc();
        let answer = self.answers.failed(Failure::Overloaded);
        let mut messages = codec::encode_answer(id, &answer);
        // A full queue means that the peer sends without reading. End the session.
        messages.try_for_each(|message| self.out.try_send(message)).map_err(io::Error::other)
    }

    fn hang_up(&mut self, id: u64) {
        self.tasks.remove(&id);
    }
}

/// Runs one end of a session: sends `messages`, and passes each received frame to `take`. Returns
/// after a disconnect, a timeout or an invalid frame, or when `take` returns false.
///
/// `is_deposed` tells whether the node at the other end has stopped being the leader. If so, two
/// missed heartbeats end the session, instead of the whole `IDLE_TIMEOUT`.
async fn run(
    frames: Frames,
    messages: mpsc::Receiver<Message>,
    is_deposed: impl Fn() -> bool,
    take: impl FnMut(SessionMessage, u64) -> io::Result<bool>,
) -> io::Result<()> {
    let (sink, stream) = frames.split();
    tokio::select! {
        ended = read_loop(stream, is_deposed, take) => ended,
        ended = write_loop(sink, messages) => ended,
    }
}

async fn read_loop(
    mut stream: impl Stream<Item = io::Result<BytesMut>> + Unpin,
    is_deposed: impl Fn() -> bool,
    mut take: impl FnMut(SessionMessage, u64) -> io::Result<bool>,
) -> io::Result<()> {
    loop {
        let heard = runtime::now();
        let mut received = runtime::timeout_at(heard + 2 * HEARTBEAT, stream.next()).await;
        while received.is_none() && runtime::since(heard) < IDLE_TIMEOUT && !is_deposed() {
            received = runtime::timeout_at(runtime::now() + LOOK_EVERY, stream.next()).await;
        }
        let bytes = match received {
            None => return Err(io::ErrorKind::TimedOut.into()),
            Some(None) => return Ok(()),
            Some(Some(bytes)) => bytes?.freeze(),
        };
        let decoded = codec::decode_session_message(&bytes).map_err(io::Error::other)?;
        if !take(decoded, bytes.len() as u64)? {
            return Ok(());
        }
    }
}

async fn write_loop(
    mut sink: impl Sink<Bytes, Error = io::Error> + Unpin,
    mut messages: mpsc::Receiver<Message>,
) -> io::Result<()> {
    loop {
        let next = runtime::timeout_at(runtime::now() + HEARTBEAT, messages.recv()).await;
        match next {
            None => sink.feed(codec::encode_beat().into()).await?,
            Some(None) => return Ok(()),
            Some(Some(message)) => sink.feed(message.into()).await?,
        }
        // Yield, so that other tasks which were woken at the same time can queue their messages
        // too, and all of them go out in one write.
        runtime::inline::leave().await;
        while let Ok(message) = messages.try_recv() {
            sink.feed(message.into()).await?;
        }
        sink.flush().await?;
    }
}

#[cfg(test)]
#[path = "session_tests.rs"]
mod tests;
