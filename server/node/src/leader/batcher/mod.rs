//! Groups proposed commands into batches, and hands each batch to Raft as one log entry.
//!
//! Commands queue in the *gate*, which is admission control. A *kick* takes the next batch from the
//! gate and hands it to Raft, if one is ready. It runs on the thread that queued a command or
//! finished the previous batch, so no other thread stands between a request and Raft. On an idle
//! node this saves one wake-up per request, which is a large part of a commit's time apart from the
//! disk sync.
//!
//! The next batch builds up in the gate while one is synced, so the disk sets the pace without a
//! timer. Between distant nodes the gate lets several batches be in flight at once. Nothing queues
//! inside Raft, whose large channel would hide seconds of latency from the gate.
//!
//! A batch is never handed over while Raft may still refuse the one before it, because the retry of
//! that one would then be logged out of order. An acquire that can only join a lock's queue waits a
//! millisecond for other commands to share its batch.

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

/// How long a batch is retried while Raft reports an expired leader lease, which means that no
/// quorum has answered this leader recently.
const RETRY_FOR: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_millis(10);

type Written = openraft::raft::ClientWriteResult<TypeConfig>;

pub(crate) struct Batcher {
    /// The queue of commands, with admission control. Code that needs both mutexes locks `flight`
    /// first.
    gate: Mutex<Gate<Proposal>>,
    pub(crate) queue_max: usize,
    /// Whether the gate may be refusing requests, readable without locking it. Each refusal sets
    /// this flag, and [`Batcher::status`] clears it once the gate is back to normal.
    is_shedding: AtomicBool,
    refusals: IntCounter,
    hub: Arc<Hub>,
    raft: crate::Raft,
    metrics: Metrics,
    shared: Arc<Shared>,
    network: SharedNetworkState,
    /// The cluster's command version (the format of its log entries) when it was last read, cached
    /// to save a read of the table. The version never falls, so a command that fits this value fits
    /// the current one too.
    command_version: AtomicU16,
    /// The term in which this node serves as the leader; `None` while it does not.
    leading: watch::Receiver<Option<CommittedLeader>>,
    /// The state of the hand-over to Raft. This mutex is held from taking a batch out of the gate
    /// until Raft has it, so that batches enter the log in the order in which they were formed.
    flight: Mutex<Flight>,
    /// The threads that are collecting more commands before they kick. See the module `gathering`.
    gathering: Mutex<Vec<ThreadId>>,
    /// Whether the last batch had several commands. Only then is it worth waiting for more commands
    /// before handing over the next batch.
    is_busy: AtomicBool,
    /// Wakes the background task when `Flight::alarm` is set or moved earlier.
    alarm_set: Notify,
    /// Notified whenever Raft has applied a batch, or has failed it for good.
    settled: Notify,
    spawner: runtime::Spawner,
}

#[derive(Debug, Default)]
struct Flight {
    /// Whether Raft has not yet taken the last batch, or may still refuse it. No other batch is
    /// handed over meanwhile, because it could overtake that one.
    blocked: bool,
    /// The number of a batch that Raft has refused and that is being retried. No other batch is
    /// handed over meanwhile, because it would overtake that one.
    retried: Option<u64>,
    /// Whether a [`Held`] guard has paused all hand-overs, as it does during a leadership transfer.
    held: bool,
    last_commit: Option<Instant>,
    /// When the background task, [`Batcher::run`], must next kick for commands that had to wait.
    alarm: Option<Instant>,
}

/// A guard that pauses the batcher. Until it is dropped, commands stay in the queue and no new
/// batch goes to Raft.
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

/// A batch that was handed to Raft, with what is needed to retry it.
#[derive(Clone)]
struct Handed {
    batch: Arc<Batch>,
    leader: CommittedLeader,
    /// When the batch was taken out of the gate. The commit latency and `RETRY_FOR` count from
    /// here.
    cut: Instant,
}

impl Batcher {
    /// Creates the batcher. Call this on the node's own runtime, because the batcher spawns its
    /// later tasks on the runtime that is current here.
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

    /// The time of the last renewal of each lease that these proposals may end, or end a grant of.
    ///
    /// Only the leader knows these times. It adds them to the batch, so that every node can show
    /// them in its history.
    fn last_renewals(&self, proposals: &[Proposal], now_ms: u64) -> Vec<(LeaseId, u64)> {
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

    /// How many requests admission control counts as in flight, and how many it currently allows.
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

    /// Hands the queued commands to Raft, as far as the gate allows more batches in flight.
    ///
    /// Raft may then run on this thread and apply entries, which locks the table and the hub. So
    /// the caller must hold neither lock, or it would deadlock. The same goes for callers of
    /// `commit` and `propose`, which kick.
    pub(crate) fn kick(self: &Arc<Self>) {
        debug_assert!(runtime::held::is_none(), "a kick under the lock of table or hub");
        runtime::inline::scope(|| self.hand_over_ready());
        runtime::polling::stay_awake();
    }

    /// Pauses hand-overs until the guard is dropped; `None` if they are already paused.
    pub(crate) fn hold(self: &Arc<Self>) -> Option<Held> {
        let was_held = std::mem::replace(&mut self.flight.lock().held, true);
        (!was_held).then(|| Held(self.clone()))
    }

    /// Whether a [`Held`] guard has paused the batcher, as it does during a leadership transfer.
    pub(crate) fn is_held(&self) -> bool {
        self.flight.lock().held
    }

    fn hand_over_ready(self: &Arc<Self>) {
        let mut flight = self.flight.lock();
        loop {
            // Check the leadership first. If this node no longer leads, queued commands must fail
            // at once, and not wait behind a batch of the lost term.
            let Some(leader) = *self.leading.borrow() else {
                return self.fail_queued(&Failure::NoLeader);
            };
            if flight.blocked || flight.retried.is_some() || flight.held {
                return;
            }
            let (now, mut gate) = (runtime::now(), self.gate.lock());
            // Nothing is queued, or no more batches may be in flight. In the second case, the next
            // batch that finishes kicks again.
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

    /// Makes the background task kick no later than `at`.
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
            debug_assert!(
                matches!(proposal.command, Command::RaiseCommandVersion { .. })
                    || proposal.command.version() <= self.command_version.load(Ordering::Relaxed),
                "the log holds no command above the command version"
            );
            let queued = cut - proposal.queued;
            self.metrics.queued.observe(queued.as_secs_f64());
            self.metrics.stages.record(LogStage::Propose, queued);
            commands.push(proposal.command);
            replies.push(proposal.reply);
        }
        self.metrics.batch_commands.observe(commands.len() as f64);
        let batch = Arc::new(Batch { proposer: self.hub.proposer, seq, at_ms, commands });
        // Every lease that this batch starts or renews counts its TTL from `handed`. The time is
        // read before Raft has the batch, so it precedes the quorum's acknowledgement, and thus the
        // election of any later leader (invariant 17).
        self.hub.memory().batches.insert(seq, InFlight { handed: runtime::now(), replies });
        let mut write = self.write(Handed { batch, leader, cut });
        if self.gate.lock().pipelines() {
            let raft = self.raft.clone();
            write = Box::pin(async move {
                write.await;
                // Raft handles its requests in order. Once it has answered this empty one, it has
                // appended or refused the batch, and the next batch may follow.
                let _ = raft.with_raft_state(|_| ()).await;
            });
        }
        if write.as_mut().now_or_never().is_none() {
            // The write could not finish at once. The request on this thread may be cancelled at
            // any time, so a task of its own finishes the write.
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
                // A proposal may race with an ordinary shutdown, which is not worth an error in the
                // log.
                if !matches!(fatal, openraft::errors::Fatal::Stopped) {
                    tracing::error!(error = %fatal, "raft has stopped");
                }
                this.give_up(seq, &Failure::UNKNOWN);
            }
        })
    }

    /// Handles Raft's result for a batch, and lets the next batch go.
    ///
    /// If the batch was applied, the hub has already answered its requests. Otherwise the batch is
    /// retried, or its requests fail here.
    fn settle(self: &Arc<Self>, handed: Handed, written: Written) {
        let (now, seq, applied) = (runtime::now(), handed.batch.seq, written.is_ok());
        match written {
            Ok(_) => {
                let took = now - handed.cut;
                self.metrics.committed.observe(took.as_secs_f64());
                // Several batches in flight may have waited through the same outage. Counting only
                // the time since the previous commit adds that outage to the metric once.
                let before = self.flight.lock().last_commit.replace(now);
                let silence = before.map_or(took, |before| took.min(now - before));
                if silence > SILENT {
                    self.metrics.outage_seconds.inc_by(silence.as_secs_f64());
                }
            }
            // This node still leads, but has not heard from a quorum lately, so Raft refused the
            // batch without appending it. That usually passes, so retry.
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

    /// Tells the gate that batch `seq` is no longer in flight.
    fn make_room(&self, seq: u64, applied: bool, now: Instant) {
        let round_trip = self.network.lock().round_trip;
        let mut flight = self.flight.lock();
        flight.retried.take_if(|retried| *retried == seq);
        let mut gate = self.gate.lock();
        gate.settle(seq, applied, now);
        // A long round trip makes the gate allow several batches in flight. It is updated only
        // here, when a batch has finished. At another time, a second batch could follow one that
        // Raft may still refuse.
        if let Some(round_trip) = round_trip {
            gate.set_round_trip(round_trip);
        }
    }

    fn offer_again(self: &Arc<Self>, handed: Handed) {
        let this = self.clone();
        self.spawner.spawn(async move {
            runtime::sleep(RETRY_AFTER).await;
            let seq = handed.batch.seq;
            // Raft refused the batch before appending it, so no follower has seen it. Its leases
            // may therefore count their TTL from this new attempt.
            if let Some(batch) = this.hub.memory().batches.get_mut(&seq) {
                batch.handed = runtime::now();
            }
            this.write(handed).await;
        });
    }

    /// Fails all requests of batch `seq`, unless they have been answered already.
    fn give_up(&self, seq: u64, failure: &Failure) {
        let Some(batch) = self.hub.memory().batches.remove(&seq) else { return };
        for reply in batch.replies {
            reply.fail(failure.clone());
        }
    }

    /// The batcher's background task, which runs until the node stops. It kicks when commands that
    /// had to wait become due, and whenever this node gains or loses the leadership.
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
