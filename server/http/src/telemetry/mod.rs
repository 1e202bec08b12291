//! Latency and refusals of the last hour, kept in memory on each node and merged on demand.
//!
//! A request is counted once. The leader counts what it answers with 200, operation by operation.
//! Any other answer is counted by the node that sends it to the client: only that node knows which
//! of several attempts was the last. A request whose client hangs up is not counted, nor is a part of a
//! wait that keeps its place.
//!
//! A node loses its figures when it stops. Each notes who leads, so the others know which time is lost.

mod audited;
mod figures;
mod gate;
pub(crate) mod health;
mod histogram;
mod merge;
mod recent;
mod recorder;
mod refusal;
mod report;
mod ring;
mod strain;

pub(crate) use figures::Measure;
pub(crate) use histogram::Histogram;
pub(crate) use recorder::Recorder;
pub(crate) use refusal::{Cause, Subject};
pub(crate) use ring::Ring;

use crate::metrics::Operations;
use leasehold_node::{Granted, LogStage, Node, Topic};
use leasehold_wire::api::{ChangeKind, Code, Gate, Performance, Problem, Refusals, Stage, Time};
use merge::Merged;
use report::{Question, decode};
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

pub(crate) struct Telemetry {
    pub(crate) recorder: Arc<Recorder>,
    node: Node,
    gate: parking_lot::Mutex<gate::Samples>,
    performance: Results<Performance>,
    refusals: Results<Refusals>,
}

impl Telemetry {
    /// Subscribes to the node's stages, and reports to the other members.
    pub(crate) fn new(node: Node, metrics: Operations) -> Self {
        let recorder = Arc::new(Recorder::new(node.wall_clock_ms(), metrics));
        let (observer, source) = (Arc::clone(&recorder), Arc::clone(&recorder));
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
        node.report_with(Topic::Telemetry, move |question| {
            let report = source.report(&decode(question)?, source.now_ms())?;
            Some(report.into_answer(question))
        });
        let (gate, performance, refusals) = Default::default();
        Self { recorder, node, gate, performance, refusals }
    }

    /// Ticks at the start of every second. It never returns.
    pub(crate) async fn run(&self) {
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
    pub(crate) async fn note_elections(&self) {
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
    pub(crate) async fn name_late_clients(&self) {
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
    pub(crate) fn granted(&self, granted: &Granted, took: Duration) {
        let took =
            if granted.grant.ticket.is_some() { took.saturating_sub(granted.waited) } else { took };
        self.recorder.served(Some(granted.grant.resource.domain()), &[(Measure::Acquire, took)]);
        self.recorder.health.granted(&granted.grant.resource, &granted.grant.owner.client);
    }

    /// Counts one operation of many.
    pub(crate) fn operated<T>(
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
    pub(crate) fn refused(
        &self,
        body: &[u8],
        cause: &Cause<'_>,
        caller: Option<&leasehold_access::Identity>,
    ) {
        if cause.code == Code::WaitTimeout && cause.policy.is_none() && refusal::keeps_place(body) {
            return;
        }
        for subject in Subject::all_in(body) {
            let is_foreign = subject
                .resource
                .as_ref()
                .zip(caller)
                .is_some_and(|(it, caller)| !caller.scope.covers(it.as_str()));
            self.recorder.refused(&if is_foreign { Subject::default() } else { subject }, cause);
        }
    }

    /// `None` unless this node leads.
    pub(crate) fn gate(&self, window_ms: u64) -> Option<Gate> {
        let (status, now) = (self.node.gate()?, Time(self.node.wall_clock_ms()));
        Some(self.gate.lock().shape(
            &status,
            window_ms,
            (self.recorder.now_ms(), now),
            self.node.id(),
        ))
    }

    pub(crate) async fn performance(
        &self,
        window_ms: u64,
        domain: Option<&str>,
    ) -> Arc<Performance> {
        let question = Question::new(window_ms, domain, true);
        self.collect(&self.performance, question, Merged::into_performance).await
    }

    pub(crate) async fn refusals(&self, window_ms: u64, domain: Option<&str>) -> Arc<Refusals> {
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
        let reports = self.node.reports(Topic::Telemetry, question.to_bytes()).await;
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
