//! Hands batches to Raft, on the thread that queued a command or finished the previous batch.
//!
//! No task stands between a request and Raft. On an idle node this saves one thread wake-up per
//! request, a large part of the cost beside the sync.

use crate::answer::{ANSWER_WITHIN, Failure};
use crate::cluster::replica::Replica;
use crate::config::QueueSettings;
use crate::leader::hub::cell::{Committed, ReplyTo, Resolution};
use crate::leader::hub::{Hub, InFlight, SILENT};
use crate::leader::propose::{Class, Proposal, Proposals};
use crate::metrics::{LogStage, Metrics};
use crate::runtime;
use crate::storage::state::Shared;
use crate::types::{Batch, CallBack, CommittedLeader, TypeConfig};
use futures_util::FutureExt as _;
use leasehold_core::command::{Action, GrantRef};
use leasehold_core::{Command, LeaseId};
use openraft::errors::{ClientWriteError, ForwardReason};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot, watch};

/// How long a batch is retried while Raft reports an expired leader lease.
const RETRY_FOR: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_millis(10);

type Written = openraft::raft::ClientWriteResult<TypeConfig>;

pub(crate) struct Batcher {
    proposals: Proposals,
    hub: Arc<Hub>,
    raft: crate::Raft,
    metrics: Metrics,
    shared: Arc<Shared>,
    /// A lower bound of the command level, which never falls. It saves a read of the table.
    level: AtomicU16,
    /// The leadership to propose under, if there is one.
    leading: watch::Receiver<Option<CommittedLeader>>,
    /// Held while a batch is cut and handed over, so that batches enter Raft in the order in
    /// which they were cut.
    flight: Mutex<Flight>,
    alarm_set: Notify,
    /// Raft is done with a batch.
    settled: Notify,
    spawner: runtime::Spawner,
}

#[derive(Debug, Default)]
struct Flight {
    in_flight: usize,
    seq: u64,
    /// Raft did not take the last batch at once; nothing may overtake it.
    blocked: bool,
    /// Nothing is handed over while leadership changes hands.
    held: bool,
    /// When the task looks for commands whose patience has ended.
    alarm: Option<Instant>,
}

/// While it lives, commands stay in the queue.
pub(crate) struct Held(Arc<Batcher>);

impl Held {
    /// Returns when no batch is in flight.
    pub(crate) async fn idle(&self) {
        while self.0.flight.lock().in_flight > 0 {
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
        settings: QueueSettings,
        hub: Arc<Hub>,
        replica: &Replica,
        metrics: Metrics,
    ) -> Arc<Self> {
        Arc::new(Self {
            proposals: Proposals::new(settings),
            hub,
            raft: replica.raft.clone(),
            metrics,
            shared: replica.shared.clone(),
            level: AtomicU16::new(0),
            leading: replica.leading.clone(),
            flight: Mutex::default(),
            alarm_set: Notify::new(),
            settled: Notify::new(),
            spawner: runtime::Spawner::here(),
        })
    }

    /// Queues a client's command. Nothing moves before [`Batcher::kick`], so related commands can
    /// share an entry. The caller must not hold the table lock.
    pub(crate) fn push(&self, class: Class, proposal: Proposal) -> Result<(), Failure> {
        let queued = self.proposals.push(class, self.prepare(proposal)?);
        queued.inspect_err(|_| self.metrics.count_refusal("proposals"))
    }

    /// Proposes a client's command and waits for its outcome.
    pub(crate) async fn commit(
        self: &Arc<Self>,
        class: Class,
        command: Command,
        deadline: Option<Instant>,
    ) -> Result<Committed, Failure> {
        let (reply, resolution) = oneshot::channel();
        self.push(class, Proposal::new(command, ReplyTo::Once(reply), deadline))?;
        self.kick();
        await_commit(resolution, deadline).await
    }

    /// Proposes a command of the service itself. Returns `None` if it was not queued.
    pub(crate) fn propose(
        self: &Arc<Self>,
        class: Class,
        command: Command,
    ) -> Option<oneshot::Receiver<Resolution>> {
        let (reply, resolution) = oneshot::channel();
        let proposal = self.prepare(Proposal::new(command, ReplyTo::Once(reply), None)).ok()?;
        self.proposals.push(class, proposal).ok()?;
        self.kick();
        Some(resolution)
    }

    /// Fits the command to the command level and finds the lease whose grant it may end.
    fn prepare(&self, mut proposal: Proposal) -> Result<Proposal, Failure> {
        if proposal.command.version().max(Command::SECOND) > self.level.load(Ordering::Relaxed) {
            let level = self.shared.table.read().level();
            self.level.fetch_max(level, Ordering::Relaxed);
            proposal.command.fit_to_level(level);
            let needs = proposal.command.version();
            if needs > level {
                return Err(Failure::AboveLevel { needs, level });
            }
        }
        proposal.lease = affected_lease(&proposal.command, &self.shared);
        Ok(proposal)
    }

    /// The last renewals of the leases whose grants this batch may end, for the history.
    fn last_renewals(&self, proposals: &[Proposal], now_ms: u64) -> Vec<(LeaseId, u64)> {
        if self.level.load(Ordering::Relaxed) < Command::SECOND {
            return Vec::new();
        }
        let leases = proposals.iter().flat_map(|proposal| match &proposal.command {
            Command::Expire { leases, .. } => leases.as_slice(),
            _ => proposal.lease.as_slice(),
        });
        let memory = self.hub.memory();
        leases.filter_map(|id| Some((*id, memory.clock.renewed_at_ms(*id, || now_ms)?))).collect()
    }

    /// Queues the only command that may exceed the level. Every member must know version `to`.
    pub(crate) fn push_raise(&self, to: u16, reply: ReplyTo) -> Result<(), Failure> {
        let raise = Proposal::new(Command::RaiseLevel { to }, reply, None);
        self.proposals.push(Class::End, raise)
    }

    pub(crate) fn queued(&self) -> usize {
        self.proposals.len()
    }

    /// How many commands wait, and how many may.
    pub(crate) fn load(&self) -> (u64, u64) {
        (self.proposals.len() as u64, self.proposals.max() as u64)
    }

    /// Fails every queued proposal.
    pub(crate) fn fail_queued(&self, failure: &Failure) {
        for proposal in self.proposals.drain() {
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

    fn hand_over_ready(self: &Arc<Self>) {
        let mut flight = self.flight.lock();
        loop {
            // Checked first: without a leader, nothing may wait for a batch of an earlier term.
            let Some(leader) = *self.leading.borrow() else {
                return self.fail_queued(&Failure::NoLeader);
            };
            if flight.in_flight >= self.proposals.in_flight_max() || flight.blocked || flight.held {
                // The thread that makes room kicks again.
                return;
            }
            let now = runtime::now();
            match self.proposals.ready_at(now) {
                None => return,
                // Only patient commands are queued. An alarm that is set already is for older ones.
                Some(at) if at > now => {
                    if flight.alarm.is_none() {
                        flight.alarm = Some(at);
                        self.alarm_set.notify_one();
                    }
                    return;
                }
                Some(_) => {}
            }
            let proposals = self.proposals.cut(now);
            if proposals.is_empty() {
                continue;
            }
            self.hand_over(&mut flight, leader, proposals, now);
        }
    }

    fn hand_over(
        self: &Arc<Self>,
        flight: &mut Flight,
        leader: CommittedLeader,
        proposals: Vec<Proposal>,
        cut: Instant,
    ) {
        flight.seq += 1;
        flight.in_flight += 1;
        let seq = flight.seq;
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
        if write.as_mut().now_or_never().is_none() {
            // Raft's channel is full, or tokio's task budget is used up. The calling request may be
            // dropped at any time, so a task of its own finishes the write.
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
                tracing::error!(error = %fatal, "raft has stopped");
                this.give_up(seq, &Failure::UNKNOWN);
            }
        })
    }

    /// Handles Raft's result. The hub already resolved an applied batch; this fails the others.
    fn settle(self: &Arc<Self>, handed: Handed, written: Written) {
        let now = runtime::now();
        match written {
            Ok(_) => {
                let took = now - handed.cut;
                self.metrics.committed.observe(took.as_secs_f64());
                if took > SILENT {
                    self.metrics.outage_seconds.inc_by(took.as_secs_f64());
                }
            }
            // The leader is unchanged, but its last quorum is too old: retry.
            Err(ClientWriteError::ForwardToLeader(forward))
                if forward.reason == ForwardReason::LeaseExpired
                    && now < handed.cut + RETRY_FOR =>
            {
                return self.offer_again(handed);
            }
            Err(ClientWriteError::ForwardToLeader(_)) => {
                self.give_up(handed.batch.seq, &Failure::NoLeader)
            }
            Err(_) => {
                self.give_up(handed.batch.seq, &Failure::UNKNOWN);
            }
        }
        self.flight.lock().in_flight -= 1;
        self.settled.notify_one();
        self.kick();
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

    /// Hands over patient commands and those queued around a leader change, until the node stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut leading = self.leading.clone();
        loop {
            self.kick();
            let alarm = self.flight.lock().alarm;
            let rings = async {
                match alarm {
                    Some(at) => runtime::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = self.alarm_set.notified() => {}
                () = rings => self.flight.lock().alarm = None,
                changed = leading.changed() => if changed.is_err() { return },
            }
        }
    }
}

/// Waits for the outcome of a queued command.
pub(crate) async fn await_commit(
    resolution: oneshot::Receiver<Resolution>,
    deadline: Option<Instant>,
) -> Result<Committed, Failure> {
    let give_up_at = deadline.unwrap_or_else(|| runtime::now() + ANSWER_WITHIN);
    match runtime::timeout_at(give_up_at, resolution).await {
        Some(Ok(Resolution::Outcome(committed))) => Ok(committed),
        Some(Ok(Resolution::Failed(failure))) => Err(failure),
        Some(Ok(Resolution::Granted(_))) => {
            Err(Failure::Internal("a grant answered another question".to_owned()))
        }
        Some(Err(_)) | None => Err(Failure::UNKNOWN),
    }
}

fn affected_lease(command: &Command, shared: &Shared) -> Option<LeaseId> {
    let of_grant = |token| shared.table.read().grant(token).map(|grant| grant.lease);
    match command {
        Command::EndLease { lease, .. } | Command::Continue { lease } => Some(*lease),
        Command::Release(GrantRef { token, .. })
        | Command::EndDrained { token, .. }
        | Command::PassOn { token, .. } => of_grant(*token),
        Command::Administer(order) => match &order.action {
            Action::ForceRelease { token, .. } => of_grant(*token),
            Action::RevokeLease { lease } => Some(*lease),
            _ => None,
        },
        _ => None,
    }
}
