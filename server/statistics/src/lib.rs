//! The statistics and the health of a cluster. Each node keeps its own figures in memory, and a
//! reader merges those of all members.
//!
//! | module | answers |
//! | --- | --- |
//! | `recorder`, `report`, `merge` | how fast requests were in the last hour, and why some were refused |
//! | `series` | the same for Prometheus |
//! | `health` | which locks, clients and domains keep failing |
//! | `stale` | who has used a grant after its end |
//! | `attention` | what needs an operator |
//! | `gate`, `for_policies` | the state of admission control, and the latency that policies are told |
//!
//! A request is counted once. The leader counts what it answers with 200, operation by operation.
//! Any other answer is counted by the node that sends it to the client: only that node knows which
//! of several attempts was the last. A request whose client hangs up is not counted, nor is a part of a
//! wait that keeps its place.
//!
//! A node loses its figures when it stops. Each notes who leads, so the others know which time is lost.

mod attention;
mod audited;
mod figures;
mod for_policies;
mod gate;
mod health;
mod histogram;
mod merge;
mod recent;
mod recorder;
mod refusal;
mod report;
mod ring;
mod series;
mod stale;
mod strain;

pub use attention::ServerFacts;
pub use figures::Measure;
pub use for_policies::LatencyForPolicies;
pub use refusal::{Cause, Subject};
pub use stale::StaleFilter;

use attention::AttentionGauges;
use health::Health;
use leasehold_core::{ClientId, ResourceName, Scope};
use leasehold_node::{Granted, LogStage, Node, Topic};
use leasehold_util::metrics::Maker;
use leasehold_wire::api::{
    self, ChangeKind, Gate, HealthReport, Performance, Problem, Refusals, Stage, Time,
};
use merge::Merged;
use prometheus::Registry;
use recorder::Recorder;
use report::{Question, decode};
use series::Operations;
use stale::StaleHolders;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// How long readers share a result. Less than the dashboard's tick, so that each shows news.
const SHARED_FOR: Duration = Duration::from_millis(1_800);
const SHARED_MAX: usize = 16;
/// How long a refusal's client is looked for: a follower may learn late that the grant has ended.
const NAMING_MS: u64 = 10_000;
/// A node that is further behind does not sample its locks.
const STALENESS_MAX: Duration = Duration::from_secs(2);

/// Results, newest first. Locked during a collection, so that only one runs.
type Results<T> = Mutex<VecDeque<(Question, Instant, Arc<T>)>>;

/// The figures of one node.
#[expect(missing_debug_implementations, reason = "it holds thousands of histograms")]
pub struct Statistics {
    stale_holders: StaleHolders,
    gauges: AttentionGauges,
    recorder: Arc<Recorder>,
    node: Node,
    gate: parking_lot::Mutex<gate::Samples>,
    performance: Results<Performance>,
    refusals: Results<Refusals>,
}

impl Statistics {
    /// Subscribes to the node's stages, and reports to the other members.
    pub fn new(node: Node, registry: &Registry) -> prometheus::Result<Self> {
        let recorder = Arc::new(Recorder::new(node.wall_clock_ms(), Operations::new(registry)?));
        let observer = Arc::clone(&recorder);
        node.observe_stages(move |stage, took| {
            let stage = match stage {
                LogStage::Propose => Stage::Propose,
                LogStage::Fsync => Stage::Fsync,
                LogStage::Quorum => Stage::Quorum,
                LogStage::Apply => Stage::Apply,
            };
            observer.stage(stage, took);
        });
        let observer = Arc::clone(&recorder);
        node.observe_endings(move |resource, owner, ending| {
            observer.ended(resource, owner, ending)
        });
        recorder.changed(ChangeKind::Start, node.id());
        let source = Arc::clone(&recorder);
        node.report_with(Topic::Statistics, move |question| {
            let report = source.report(&decode(question)?, source.now_ms())?;
            Some(report.into_answer(question))
        });
        Ok(Self {
            stale_holders: StaleHolders::new(node.clone(), registry)?,
            gauges: AttentionGauges::new(Maker(registry))?,
            recorder,
            node,
            gate: Default::default(),
            performance: Default::default(),
            refusals: Default::default(),
        })
    }

    /// Lets the other members read this node's health.
    pub fn report_to_members(self: &Arc<Self>) {
        let weak = Arc::downgrade(self);
        self.node.report_with(Topic::Health, move |message| {
            let this = weak.upgrade()?;
            this.recorder.health.answer(&this.node, message)
        });
    }

    /// Does the periodic work. It never returns.
    pub async fn run(&self) {
        tokio::join!(
            self.keep_ticking(),
            self.note_elections(),
            self.name_late_clients(),
            self.stale_holders.run(),
            self.recorder.health.keep_handing_over(&self.node),
        );
    }

    /// Ticks at the start of every second. It never returns.
    async fn keep_ticking(&self) {
        let Self { recorder, node, .. } = self;
        let mut ticked_ms = recorder.now_ms();
        loop {
            let since_ms = recorder.now_ms() - std::mem::replace(&mut ticked_ms, recorder.now_ms());
            if let Some(leader) = node.leader() {
                recorder.led(leader, since_ms);
            }
            let current = node.age().is_some_and(|age| age < STALENESS_MAX);
            let sizes = current.then(|| node.locks_and_waiters());
            recorder.tick(recorder.now_ms(), sizes);
            recorder.health.tick(node.is_leading());
            if let Some(status) = node.gate() {
                self.gate.lock().push(recorder.now_ms(), &status);
            }
            tokio::time::sleep(Duration::from_millis(1_000 - recorder.now_ms() % 1_000)).await;
        }
    }

    /// Notes each new leader at once, because it may be gone by the next tick. It never returns.
    async fn note_elections(&self) {
        let mut leader = self.first_leader().await;
        // Another leader that a node finds at its start may be an old one.
        if leader == self.node.id() {
            self.recorder.changed(ChangeKind::Election, leader);
        }
        while let Some(successor) = self.node.successor_of(leader).await {
            self.recorder.changed(ChangeKind::Election, successor);
            leader = successor;
        }
        std::future::pending::<()>().await;
    }

    /// Waits for a confirmed leader: after a restart, Raft still names the one that it last knew.
    async fn first_leader(&self) -> u64 {
        /// No event announces the confirmation. This is well below a tick.
        const POLL_EVERY: Duration = Duration::from_millis(50);
        loop {
            if let Some(leader) = self.node.leader() {
                return leader;
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// A renewal or a release need not name its client. Once a second, this adds the client from the
    /// history to those that came too late. It never returns.
    async fn name_late_clients(&self) {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let from_ms = self.recorder.now_ms().saturating_sub(NAMING_MS);
            let tokens = self.recorder.recent.lock().without_client(from_ms);
            for token in tokens {
                if let Ok(Some(record)) = self.node.record(token).await {
                    self.recorder.recent.lock().name_client(token, &record.grant.owner.client);
                }
            }
        }
    }

    /// Counts a granted acquire. Its wait ends when the entry that grants it is proposed.
    pub fn granted(&self, granted: &Granted, took: Duration) {
        let took =
            if granted.grant.ticket.is_some() { took.saturating_sub(granted.waited) } else { took };
        self.recorder.served(Some(granted.grant.resource.domain()), &[(Measure::Acquire, took)]);
        self.recorder.health.granted(&granted.grant.resource, &granted.grant.owner.client);
    }

    /// Counts any other request that was served.
    pub fn served(&self, domain: Option<&str>, timings: &[(Measure, Duration)]) {
        self.recorder.served(domain, timings);
    }

    /// Notes on the leader that a client got a lock in a batch, which ends its streaks of trouble.
    pub fn note_grant(&self, resource: &ResourceName, client: &ClientId) {
        self.recorder.health.granted(resource, client);
    }

    /// Notes on the leader that a client's operation was refused, which may extend a streak.
    pub fn note_refusal(&self, resource: &ResourceName, client: &ClientId, problem: &Problem<'_>) {
        self.recorder.health.refused(resource, client, &Cause::of(problem));
    }

    /// Marks the change of a binding on the charts.
    pub fn binding_changed(&self, name: &str) {
        self.recorder.changed(ChangeKind::Binding, name);
    }

    /// Counts the time that the policies took for one request.
    pub fn evaluated(&self, took: Duration) {
        self.recorder.stage(Stage::Policy, took);
    }

    /// Counts one operation of many.
    pub fn operated<T>(
        &self,
        subject: &Subject,
        result: &Result<T, Box<Problem<'static>>>,
        measure: fn(&T) -> Measure,
        took: Duration,
    ) {
        match result {
            Ok(value) => self.recorder.served(subject.domain(), &[(measure(value), took)]),
            Err(problem) => self.recorder.refused(subject, &Cause::of(problem)),
        }
    }

    /// Counts every operation of a request that was refused as a whole. A caller cannot put its names
    /// among those of another scope.
    pub fn refused(&self, body: &[u8], cause: &Cause<'_>, scope: Option<&Scope>) {
        if refusal::is_part_of_waiting(body, cause) {
            return;
        }
        for subject in Subject::all_in(body) {
            let named = subject.resource.as_ref().zip(scope);
            let is_foreign = named.is_some_and(|(it, scope)| !scope.covers(it.as_str()));
            self.recorder.refused(&if is_foreign { Subject::default() } else { subject }, cause);
        }
    }

    /// The most refused locks, clients and domains of the cluster, and its longest holders.
    pub async fn health(&self, scope: &Scope) -> HealthReport {
        Health::collect(&self.node, scope).await
    }

    /// The clients that have used a grant after its end.
    pub async fn stale_holders(&self, filter: &StaleFilter<'_>) -> api::StaleHolders {
        self.stale_holders.list(filter).await
    }

    /// The state of admission control. `None` unless this node leads.
    pub fn gate(&self, window_ms: u64) -> Option<Gate> {
        let (status, now) = (self.node.gate()?, Time(self.node.wall_clock_ms()));
        Some(self.gate.lock().shape(
            &status,
            window_ms,
            (self.recorder.now_ms(), now),
            self.node.id(),
        ))
    }

    /// The latencies of the cluster.
    pub async fn performance(&self, window_ms: u64, domain: Option<&str>) -> Arc<Performance> {
        let question = Question::new(window_ms, domain, true);
        self.collect(&self.performance, question, Merged::into_performance).await
    }

    /// The refusals of the cluster.
    pub async fn refusals(&self, window_ms: u64, domain: Option<&str>) -> Arc<Refusals> {
        let question = Question::new(window_ms, domain, false);
        self.collect(&self.refusals, question, Merged::into_refusals).await
    }

    async fn collect<T>(
        &self,
        results: &Results<T>,
        question: Question,
        shape: fn(Merged) -> T,
    ) -> Arc<T> {
        let mut results = results.lock().await;
        results.retain(|(_, at, _)| at.elapsed() < SHARED_FOR);
        if let Some((.., result)) = results.iter().find(|(earlier, ..)| *earlier == question) {
            return Arc::clone(result);
        }
        let (began, now) = (Instant::now(), Time(self.node.wall_clock_ms()));
        let reports = self.node.reports(Topic::Statistics, question.to_bytes()).await;
        let reports = reports.iter().map(|(id, bytes)| (*id, bytes.as_deref().and_then(decode)));
        let mut merged = Merged::of(&question, now, reports.collect());
        audited::mark_bindings(&self.node, &mut merged.window).await;
        let result = Arc::new(shape(merged));
        results.truncate(SHARED_MAX - 1);
        results.push_front((question, began, Arc::clone(&result)));
        result
    }
}

#[cfg(test)]
mod tests;
