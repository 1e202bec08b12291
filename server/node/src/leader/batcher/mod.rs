//! Hands batches to Raft, on the thread that queued a command or finished the previous batch.
//!
//! No other thread stands between a request and Raft. On an idle node this saves one wake-up per
//! request, a large part of the cost beside the sync.
//!
//! The next batch builds up in the gate while one is synced, so the disk sets the pace without a timer.
//! Between distant nodes the gate lets several batches travel at once.
//! Nothing queues inside Raft, whose large channel would hide seconds of latency from the gate.
//!
//! A batch never follows while Raft may still refuse the one before it. An acquire that can only queue
//! waits a millisecond for other commands to share its batch.

mod admission;
mod gathering;

pub(crate) use admission::{Admission, await_commit};

use crate::answer::Failure;
use crate::cluster::network_state::SharedNetworkState;
use crate::cluster::replica::Replica;
use crate::leader::hub::cell::ReplyTo;
use crate::leader::hub::{Hub, InFlight, SILENT};
use crate::leader::propose::Proposal;
use crate::metrics::{LogStage, Metrics};
use crate::runtime;
use crate::storage::state::Shared;
use crate::types::{Batch, CallBack, CommittedLeader, TypeConfig};
use futures_util::FutureExt as _;
use leasehold_core::{Command, LeaseId};
use leasehold_gate::{Cut, Gate, Settings, State, Status};
use openraft::errors::{ClientWriteError, ForwardReason};
use parking_lot::Mutex;
use prometheus::IntCounter;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::thread::ThreadId;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot, watch};

/// How long a batch is retried while Raft reports an expired leader lease.
const RETRY_FOR: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_millis(10);

type Written = openraft::raft::ClientWriteResult<TypeConfig>;

pub(crate) struct Batcher {
    /// Taken after `flight`.
    gate: Mutex<Gate<Proposal>>,
    pub(crate) queue_max: usize,
    /// Set by a refusal, and cleared when the gauges are.
    is_shedding: AtomicBool,
    refusals: IntCounter,
    hub: Arc<Hub>,
    raft: crate::Raft,
    metrics: Metrics,
    shared: Arc<Shared>,
    network: SharedNetworkState,
    /// A lower bound of the command version, which never falls. It saves a read of the table.
    command_version: AtomicU16,
    /// The leadership to propose under, if there is one.
    leading: watch::Receiver<Option<CommittedLeader>>,
    /// Held while a batch is cut and handed over, so that batches enter Raft in the order in
    /// which they were cut.
    flight: Mutex<Flight>,
    /// The threads that gather.
    gathering: Mutex<Vec<ThreadId>>,
    /// Whether the last batch had several commands. Only then does gathering promise more.
    is_busy: AtomicBool,
    alarm_set: Notify,
    /// Raft is done with a batch.
    settled: Notify,
    spawner: runtime::Spawner,
}

#[derive(Debug, Default)]
struct Flight {
    /// Raft has not yet taken the last batch, or may still refuse it; nothing may overtake it.
    blocked: bool,
    /// The batch that Raft has refused and gets again; nothing may overtake that either.
    retried: Option<u64>,
    /// Nothing is handed over while leadership changes hands.
    held: bool,
    last_commit: Option<Instant>,
    /// When the task looks for commands that had to wait.
    alarm: Option<Instant>,
}

/// While it lives, commands stay in the queue.
pub(crate) struct Held(Arc<Batcher>);

impl Held {
    /// Returns when no batch is in flight.
    pub(crate) async fn idle(&self) {
        while self.0.gate.lock().batches_in_flight() > 0 {
            self.0.settled.notified().await;
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.0.flight.lock().held = false;
        self.0.kick();
    }
}

/// A batch that Raft has.
#[derive(Clone)]
struct Handed {
    batch: Arc<Batch>,
    leader: CommittedLeader,
    /// When it was cut. Commit latency and the retry limit count from here.
    cut: Instant,
}

impl Batcher {
    /// Must be called on the node's own runtime.
    pub(crate) fn new(
        settings: Settings,
        hub: Arc<Hub>,
        replica: &Replica,
        metrics: Metrics,
    ) -> Arc<Self> {
        Arc::new(Self {
            gate: Mutex::new(Gate::new(settings, runtime::now())),
            queue_max: settings.queue_max,
            is_shedding: AtomicBool::new(false),
            refusals: metrics.refusals.with_label_values(&["proposals"]),
            hub,
            raft: replica.raft.clone(),
            metrics,
            shared: replica.shared.clone(),
            network: replica.network.clone(),
            command_version: AtomicU16::new(0),
            leading: replica.leading.clone(),
            flight: Mutex::default(),
            gathering: Mutex::default(),
            is_busy: AtomicBool::new(false),
            alarm_set: Notify::new(),
            settled: Notify::new(),
            spawner: runtime::Spawner::here(),
        })
    }

    /// The last renewals of the leases whose grants this batch may end, for the history.
    fn last_renewals(&self, proposals: &[Proposal], now_ms: u64) -> Vec<(LeaseId, u64)> {
        if self.command_version.load(Ordering::Relaxed) < Command::SECOND {
            return Vec::new();
        }
        let leases = proposals.iter().flat_map(|proposal| match &proposal.command {
            Command::Expire { leases, .. } => leases.as_slice(),
            _ => proposal.lease.as_slice(),
        });
        let memory = self.hub.memory();
        leases.filter_map(|id| Some((*id, memory.clock.renewed_at_ms(*id, || now_ms)?))).collect()
    }

    pub(crate) fn queued(&self) -> usize {
        self.gate.lock().queued()
    }

    /// The requests in flight, and the limit.
    pub(crate) fn in_flight_and_limit(&self) -> (usize, usize) {
        self.gate.lock().in_flight_and_limit(runtime::now())
    }

    pub(crate) fn status(&self) -> Status {
        let status = self.gate.lock().status(runtime::now());
        self.is_shedding.store(status.state != State::Normal, Ordering::Relaxed);
        status
    }

    /// Fails every queued proposal.
    pub(crate) fn fail_queued(&self, failure: &Failure) {
        let queued = self.gate.lock().drain();
        for proposal in queued {
            proposal.reply.fail(failure.clone());
        }
    }

    /// Hands over what is ready, as far as there is room in flight. Raft then runs on this thread,
    /// so neither the table nor the hub may be locked here, or around a `commit` or `propose`.
    pub(crate) fn kick(self: &Arc<Self>) {
        debug_assert!(runtime::held::is_none(), "a kick under the lock of table or hub");
        runtime::inline::scope(|| self.hand_over_ready());
    }

    /// Pauses hand-overs until the guard is dropped; `None` if they are already paused.
    pub(crate) fn hold(self: &Arc<Self>) -> Option<Held> {
        let was_held = std::mem::replace(&mut self.flight.lock().held, true);
        (!was_held).then(|| Held(self.clone()))
    }

    /// Whether a transfer of leadership is in progress.
    pub(crate) fn is_held(&self) -> bool {
        self.flight.lock().held
    }

    fn hand_over_ready(self: &Arc<Self>) {
        let mut flight = self.flight.lock();
        loop {
            // Checked first: without a leader, nothing may wait for a batch of an earlier term.
            let Some(leader) = *self.leading.borrow() else {
                return self.fail_queued(&Failure::NoLeader);
            };
            if flight.blocked || flight.retried.is_some() || flight.held {
                return;
            }
            let (now, mut gate) = (runtime::now(), self.gate.lock());
            // Without room in flight, the next kick follows when a batch has settled.
            let Some(at) = gate.ready_at() else { return };
            if at > now {
                drop(gate);
                return self.kick_by(&mut flight, at);
            }
            let Cut { number, commands, refused } = gate.cut(now);
            drop(gate);
            for (proposal, refusal) in refused {
                proposal.reply.fail(self.refused(refusal));
            }
            if !commands.is_empty() {
                self.hand_over(&mut flight, leader, (number, commands), now);
            }
        }
    }

    /// Has the task kick at this time, or before.
    fn kick_by(&self, flight: &mut Flight, at: Instant) {
        if flight.alarm.is_none_or(|set| at < set) {
            flight.alarm = Some(at);
            self.alarm_set.notify_one();
        }
    }

    fn hand_over(
        self: &Arc<Self>,
        flight: &mut Flight,
        leader: CommittedLeader,
        (seq, proposals): (u64, Vec<Proposal>),
        cut: Instant,
    ) {
        self.is_busy.store(proposals.len() > 1, Ordering::Relaxed);
        let mut commands = Vec::with_capacity(proposals.len());
        let mut replies = Vec::with_capacity(proposals.len());
        let at_ms = runtime::wall_clock_ms();
        let renewals = self.last_renewals(&proposals, at_ms);
        if !renewals.is_empty() {
            commands.push(Command::NoteRenewals(renewals));
            replies.push(ReplyTo::Once(oneshot::channel().0));
        }
        for proposal in proposals {
            let queued = cut - proposal.queued;
            self.metrics.queued.observe(queued.as_secs_f64());
            self.metrics.stages.record(LogStage::Propose, queued);
            commands.push(proposal.command);
            replies.push(proposal.reply);
        }
        self.metrics.batch_commands.observe(commands.len() as f64);
        let batch = Arc::new(Batch { proposer: self.hub.proposer, seq, at_ms, commands });
        // The anchor of every validity in this batch: read before Raft can have it.
        self.hub.memory().batches.insert(seq, InFlight { handed: runtime::now(), replies });
        let mut write = self.write(Handed { batch, leader, cut });
        if self.gate.lock().pipelines() {
            let raft = self.raft.clone();
            write = Box::pin(async move {
                write.await;
                // Raft works in order. When it answers this, it has appended the batch or refused it.
                let _ = raft.with_raft_state(|_| ()).await;
            });
        }
        if write.as_mut().now_or_never().is_none() {
            // The calling request may be dropped at any time, so a task finishes the write.
            flight.blocked = true;
            let this = self.clone();
            self.spawner.spawn(async move {
                write.await;
                this.flight.lock().blocked = false;
                this.kick();
            });
        }
    }

    /// Writes a batch to Raft, which calls `settle` with the result.
    fn write(self: &Arc<Self>, handed: Handed) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let this = self.clone();
        Box::pin(async move {
            let (batch, leader, seq) = (handed.batch.clone(), handed.leader, handed.batch.seq);
            let back = this.clone();
            let respond = CallBack::new(move |written| back.settle(handed, written));
            let sent = this.raft.write(batch).with_leader(leader).responder(respond).await;
            if let Err(fatal) = sent {
                // A proposal may cross an ordinary shutdown.
                if !matches!(fatal, openraft::errors::Fatal::Stopped) {
                    tracing::error!(error = %fatal, "raft has stopped");
                }
                this.give_up(seq, &Failure::UNKNOWN);
            }
        })
    }

    /// Handles Raft's result. The hub already resolved an applied batch; this fails the others.
    fn settle(self: &Arc<Self>, handed: Handed, written: Written) {
        let (now, seq, applied) = (runtime::now(), handed.batch.seq, written.is_ok());
        match written {
            Ok(_) => {
                let took = now - handed.cut;
                self.metrics.committed.observe(took.as_secs_f64());
                // The batches in flight have waited through the same outage.
                let before = self.flight.lock().last_commit.replace(now);
                let silence = before.map_or(took, |before| took.min(now - before));
                if silence > SILENT {
                    self.metrics.outage_seconds.inc_by(silence.as_secs_f64());
                }
            }
            // The leader is unchanged, but its last quorum is too old: retry.
            Err(ClientWriteError::ForwardToLeader(forward))
                if forward.reason == ForwardReason::LeaseExpired
                    && now < handed.cut + RETRY_FOR =>
            {
                self.flight.lock().retried = Some(seq);
                return self.offer_again(handed);
            }
            Err(ClientWriteError::ForwardToLeader(_)) => {
                self.give_up(handed.batch.seq, &Failure::NoLeader)
            }
            Err(_) => {
                self.give_up(handed.batch.seq, &Failure::UNKNOWN);
            }
        }
        self.make_room(seq, applied, now);
        self.settled.notify_one();
        self.kick_unless_gathering(now);
    }

    fn make_room(&self, seq: u64, applied: bool, now: Instant) {
        let round_trip = self.network.lock().round_trip;
        let mut flight = self.flight.lock();
        flight.retried.take_if(|retried| *retried == seq);
        let mut gate = self.gate.lock();
        gate.settle(seq, applied, now);
        // Only here, so that pipelining never begins behind a batch that Raft may still refuse.
        if let Some(round_trip) = round_trip {
            gate.set_round_trip(round_trip);
        }
    }

    fn offer_again(self: &Arc<Self>, handed: Handed) {
        let this = self.clone();
        self.spawner.spawn(async move {
            runtime::sleep(RETRY_AFTER).await;
            let seq = handed.batch.seq;
            // It was refused before it was appended, so its anchor may move to now.
            if let Some(batch) = this.hub.memory().batches.get_mut(&seq) {
                batch.handed = runtime::now();
            }
            this.write(handed).await;
        });
    }

    fn give_up(&self, seq: u64, failure: &Failure) {
        let Some(batch) = self.hub.memory().batches.remove(&seq) else { return };
        for reply in batch.replies {
            reply.fail(failure.clone());
        }
    }

    /// Hands over commands that had to wait, and those queued around a leader change, until the node stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut leading = self.leading.clone();
        self.kick();
        loop {
            let alarm = self.flight.lock().alarm;
            let rings = async {
                match alarm {
                    Some(at) => runtime::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = self.alarm_set.notified() => continue,
                () = rings => self.flight.lock().alarm = None,
                changed = leading.changed() => if changed.is_err() { return },
            }
            self.kick();
        }
    }
}
