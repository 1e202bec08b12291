//! The statistics and the health of a cluster.
//!
//! | module | answers |
//! | --- | --- |
//! | `recorder` | what this node counts |
//! | `journal` | how fast requests were in the last week, why some were refused, and what else happened |
//! | `report`, `merge` | the figures of a period, and those of the last minutes in shorter steps |
//! | `verdicts`, `activity` | what bindings have decided in a period, and since their last change |
//! | `places` | which domains have figures of their own |
//! | `series` | the figures for Prometheus |
//! | `health` | which locks, clients and domains keep failing |
//! | `holders`, `slow_holders` | how many hold in each domain, and whether they have become slow |
//! | `stale` | who has used a grant after its end |
//! | `attention`, `strain` | what needs an operator |
//! | `gate`, `for_policies` | the state of admission control, and the latency that policies are told |
//!
//! A request is counted once. The leader counts what it answers with 200, operation by operation.
//! Any other answer is counted by the node that sends it to the client: only that node knows which
//! of several attempts was the last. A request whose client hangs up is not counted, nor is a part of a
//! wait that keeps its place.

mod activity;
mod attention;
mod figures;
mod for_policies;
mod gate;
mod health;
mod histogram;
mod holders;
mod journal;
mod keeper;
mod keys;
mod merge;
mod places;
mod recorder;
mod refusal;
mod report;
mod ring;
mod series;
mod slow_holders;
mod stale;
mod strain;
mod verdicts;

pub use activity::Activity;
pub use attention::ServerFacts;
pub use figures::Measure;
pub use for_policies::LatencyForPolicies;
pub use journal::{Filter, Forgotten, Period, newest_entries};
pub use keeper::RefusalFilter;
pub use refusal::{Cause, Subject};
pub use verdicts::VerdictHistory;

use attention::AttentionGauges;
use health::{Health, WINDOW_MS};
use journal::coverage::Role;
use journal::entry::{Entry, Kind};
use journal::filter::Found;
use journal::store::Store;
use journal::tier::MINUTE_MS;
use keeper::Keeper;
use leasehold_core::{ClientId, Principal, ResourceName, Scope};
use leasehold_node::{Granted, LogStage, Node, Topic};
use leasehold_util::metrics::Maker;
use leasehold_wire::api::{
    self, Gate, HealthReport, JournalKind, Performance, Problem, Refusal, RefusalKind, Refusals,
    Stage, Time, Verdict,
};
use merge::Merged;
use prometheus::Registry;
use recorder::Recorder;
use report::Selection;
use series::Operations;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use verdicts::Revision;

/// How long readers share a result. Less than the dashboard's tick, so that each shows news.
const SHARED_FOR: Duration = Duration::from_millis(1_800);
const SHARED_MAX: usize = 16;
/// How long a refusal's client is looked for: a follower may learn late that the grant has ended.
const NAMING_MS: u64 = 10_000;
/// A read of the journal that takes longer hangs on its disk. Silent members delay it less.
const JOURNAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Results, newest first. Locked during a collection, so that only one runs.
type Results<T> = Mutex<VecDeque<((Period, Selection), Instant, Arc<T>)>>;

struct NoMoreTicks<'a>(&'a Recorder);

impl Drop for NoMoreTicks<'_> {
    fn drop(&mut self) {
        self.0.expect_tick(None);
    }
}

/// The figures of one node.
#[expect(missing_debug_implementations, reason = "it holds thousands of histograms")]
pub struct Statistics {
    journal: Keeper,
    stale_notes: Arc<stale::Notes>,
    gauges: AttentionGauges,
    recorder: Arc<Recorder>,
    node: Node,
    gate: parking_lot::Mutex<gate::Samples>,
    performance: Results<Performance>,
    refusals: Results<Refusals>,
    verdicts: Results<VerdictHistory>,
}

impl Statistics {
    /// Subscribes to the node's stages, and reports to the other members.
    pub fn new(node: Node, registry: &Registry) -> prometheus::Result<Self> {
        let store = Arc::new(Store::new(node.journal_file()));
        let metrics = Operations::new(registry)?;
        let recorder = Recorder::new(node.id(), node.wall_clock_ms(), metrics, Arc::clone(&store));
        let recorder = Arc::new(recorder);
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
        let stale_notes = Arc::new(stale::Notes::new(Arc::clone(&recorder), registry)?);
        node.observe_stale_holders(stale_notes.clone());
        Ok(Self {
            journal: Keeper::new(node.clone(), store, Arc::clone(&recorder), Maker(registry))?,
            stale_notes,
            gauges: AttentionGauges::new(Maker(registry))?,
            recorder,
            node,
            gate: Default::default(),
            performance: Default::default(),
            refusals: Default::default(),
            verdicts: Default::default(),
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
        // The ticks end with the start of a drain, which is no freeze.
        let _no_more_ticks = NoMoreTicks(&self.recorder);
        tokio::join!(
            self.keep_ticking(),
            self.note_elections(),
            self.name_late_clients(),
            self.flush_on_demand(),
            self.monitor_holders(),
            self.journal.run(),
            stale::look_up(&self.node, &self.stale_notes),
            self.recorder.health.keep_handing_over(&self.node),
        );
    }

    /// Saves the last figures and events. Call it when nothing is served any more.
    pub async fn close(&self) {
        self.note_standstill();
        self.journal.close().await;
    }

    /// Ticks at the start of every second. It never returns.
    async fn keep_ticking(&self) {
        let Self { recorder, node, .. } = self;
        loop {
            let is_leading = node.is_leading();
            if is_leading {
                recorder.clock.lead();
            }
            if let Some(right_ms) = recorder.clock.correction(node.wall_clock_ms()) {
                recorder.set_clock(right_ms);
            }
            let role = match node.leader() {
                _ if is_leading => Role::Leader,
                Some(leader) if leader != node.id() => Role::FollowerOf(leader),
                _ => Role::Leaderless,
            };
            recorder.take_role(role, recorder.now_ms());
            self.note_standstill();
            recorder.set_configured(node.configured_domains());
            recorder.tick(recorder.now_ms(), is_leading.then(|| node.locks_and_waiters()));
            recorder.health.tick(is_leading);
            self.sample_holders(is_leading);
            if let Some(status) = node.gate() {
                self.gate.lock().push(recorder.clock.steady_ms(), &status);
            }
            let now_ms = recorder.now_ms();
            let wait_ms = 1_000 - now_ms % 1_000;
            // A lone node stays the leader, and notes its freeze as a standstill.
            recorder.expect_tick((!node.other_members().is_empty()).then_some(now_ms + wait_ms));
            tokio::time::sleep(Duration::from_millis(wait_ms)).await;
        }
    }

    fn note_standstill(&self) {
        let Some(ages) = self.node.take_standstill() else { return };
        let now_ms = self.recorder.now_ms();
        let [from_ms, to_ms] = ages.map(|age| now_ms.saturating_sub(age.as_millis() as u64));
        self.recorder.note(Entry::of_standstill(self.node.id(), from_ms..to_ms));
    }

    /// Folds a flood, and ends the idleness of the journal, between two ticks. It never returns.
    async fn flush_on_demand(&self) {
        loop {
            self.recorder.needs_flush.notified().await;
            let recorder = Arc::clone(&self.recorder);
            // It fails only when the runtime ends.
            let _ = tokio::task::spawn_blocking(move || recorder.flush_now()).await;
        }
    }

    /// Notes each new leader at once, because it may be gone by the next tick. It never returns.
    async fn note_elections(&self) {
        let mut leader = self.first_leader().await;
        // Another leader that a node finds at its start may be an old one.
        if leader == self.node.id() {
            self.note_leader(leader);
        }
        while let Some(successor) = self.node.successor_of(leader).await {
            self.note_leader(successor);
            leader = successor;
        }
        std::future::pending::<()>().await;
    }

    fn note_leader(&self, leader: u64) {
        let role = if leader == self.node.id() { Role::Leader } else { Role::FollowerOf(leader) };
        self.recorder.take_role(role, self.recorder.now_ms());
        // Only the winner knows the time. Another node may learn of an election much later.
        if role == Role::Leader {
            self.recorder.elected(self.recorder.now_ms());
        }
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
            let tokens = self.recorder.without_client(from_ms);
            for token in tokens {
                if let Ok(Some(record)) = self.node.record(token).await {
                    self.recorder.name_client(token, &record.grant.owner.client);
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
    pub fn note_refusal(&self, subject: &Subject, cause: &Cause<'_>) {
        if let Subject { resource: Some(resource), client: Some(client), .. } = subject {
            self.recorder.health.refused(resource, client, cause);
        }
    }

    /// Takes over the last figures and events of a member that is about to be removed.
    pub async fn before_removal(&self, member: u64) {
        self.journal.before_removal(member).await;
    }

    /// Counts the time that the policies took for one request.
    pub fn evaluated(&self, took: Duration) {
        self.recorder.stage(Stage::Policy, took);
    }

    /// Returns what counts a binding's last verdict on an attempt. It takes the binding's name, its
    /// revision, whether that is in shadow mode, and the verdict or `None` for a failure.
    pub fn verdict_counter(&self) -> impl Fn(&Arc<str>, u64, bool, Option<Verdict>) + use<> {
        let recorder = Arc::clone(&self.recorder);
        move |binding, number, is_shadow, verdict| {
            recorder.judged(Revision { binding: Arc::clone(binding), number, is_shadow }, verdict);
        }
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
    pub fn refused(&self, subjects: &[Subject], cause: &Cause<'_>, scope: Option<&Scope>) {
        let nameless = Subject::default();
        for subject in subjects {
            let is_foreign = scope.is_some_and(|scope| subject.is_outside(scope));
            self.recorder.refused(if is_foreign { &nameless } else { subject }, cause);
        }
    }

    /// Notes a 401 or a 403 in the journal, once for a whole request. It is in no figure, where it
    /// would crowd out the domains that are served.
    pub fn kept_out(
        &self,
        subjects: &[Subject],
        problem: &Problem<'_>,
        caller: Option<(&Principal, &Scope)>,
    ) {
        let at_ms = self.recorder.now_ms();
        self.recorder.note(Cause::of(problem).access_entry(subjects, caller, at_ms));
    }

    /// The most refused locks, clients and domains of the cluster, and its longest holders.
    pub async fn health(&self, scope: &Scope) -> HealthReport {
        let kinds = &[RefusalKind::Shed, RefusalKind::Policy, RefusalKind::Contention];
        let (read, of_leader) =
            tokio::join!(self.last_refusals(scope, kinds), Health::of_leader(&self.node, scope));
        let unread = (Found { is_capped: true, ..Found::default() }, Vec::new());
        let (found, missing_nodes) = read.unwrap_or(unread);
        let entries = Vec::from_iter(&found.entries);
        let mut report = health::of_cluster(&entries, of_leader.unwrap_or_default());
        report.capped |= found.is_capped;
        report.missing_nodes = missing_nodes;
        report
    }

    /// Reads the refusals of the last [`WINDOW_MS`], and tells which members did not answer.
    async fn last_refusals(
        &self,
        scope: &Scope,
        kinds: &'static [RefusalKind],
    ) -> Option<(Found, Vec<u64>)> {
        let filter = Filter::new(scope.clone(), usize::MAX);
        let read = self.journal.read(Period::Last(WINDOW_MS), move |view, grid, round| {
            let is_wanted = |kind| matches!(kind, Kind::Refusal(kind) if kinds.contains(&kind));
            let mut found = filter.find(view, &grid, true, &is_wanted)?;
            found.entries.retain(|entry| entry.until_ms > grid.to_ms.saturating_sub(WINDOW_MS));
            Ok((found, round.missing_nodes.clone()))
        });
        tokio::time::timeout(JOURNAL_TIMEOUT, read).await.ok()?.ok()
    }

    /// The time of the journal, which follows the leader's clock.
    pub fn now(&self) -> Time {
        Time(self.recorder.now_ms())
    }

    /// The events of a period that are of these kinds, or of any, in no order and without sums.
    pub async fn journal(
        &self,
        period: Period,
        filter: Filter,
        kinds: Vec<JournalKind>,
    ) -> Result<api::Journal, Forgotten> {
        self.journal.list(period, filter, kinds).await
    }

    /// The clients that have used a grant after its end.
    pub async fn stale_holders(
        &self,
        period: Period,
        filter: Filter,
    ) -> Result<api::StaleHolders, Forgotten> {
        self.journal.stale_holders(period, filter).await
    }

    /// The newest refusals of a period.
    pub async fn recent_refusals(
        &self,
        period: Period,
        filter: Filter,
        only: RefusalFilter,
    ) -> Result<Vec<Refusal>, Forgotten> {
        self.journal.refusals(period, filter, only).await
    }

    /// The state of admission control. `None` unless this node leads.
    pub fn gate(&self, window_ms: u64) -> Option<Gate> {
        let (status, now) = (self.node.gate()?, Time(self.node.wall_clock_ms()));
        Some(self.gate.lock().shape(
            &status,
            window_ms,
            (self.recorder.clock.steady_ms(), now),
            self.node.id(),
        ))
    }

    /// The latencies of the cluster.
    pub async fn performance(
        &self,
        period: Period,
        domain: Option<&str>,
    ) -> Result<Arc<Performance>, Forgotten> {
        let selection =
            Selection { domain: domain.map(str::to_owned), timings: true, verdicts: false };
        self.collect(&self.performance, (period, selection), Merged::into_performance).await
    }

    /// The counts of the cluster's refusals, without examples.
    pub async fn refusals(
        &self,
        period: Period,
        domain: Option<&str>,
    ) -> Result<Arc<Refusals>, Forgotten> {
        let selection =
            Selection { domain: domain.map(str::to_owned), timings: false, verdicts: false };
        self.collect(&self.refusals, (period, selection), Merged::into_refusals).await
    }

    /// The verdicts of all bindings, in the same steps as the refusals.
    pub async fn verdicts(&self, period: Period) -> Result<Arc<VerdictHistory>, Forgotten> {
        let selection = Selection { domain: None, timings: false, verdicts: true };
        self.collect(&self.verdicts, (period, selection), Merged::into_verdicts).await
    }

    /// The verdicts of the revisions that were made from this time on. A disk that hangs does not
    /// hold it up for long, because a rollback reads its binding first.
    pub async fn activity(&self, since: Time) -> Activity {
        // A revision has the leader's date, which the journal's clock only follows.
        let from = Time(since.0.saturating_sub(MINUTE_MS));
        let period = Period::Between(from, Time(u64::MAX));
        let read = self.journal.read(period, |view, grid, _| Activity::read(view, &grid));
        let read = tokio::time::timeout(JOURNAL_TIMEOUT, read).await;
        read.ok().and_then(Result::ok).unwrap_or_default()
    }

    async fn collect<T>(
        &self,
        results: &Results<T>,
        question: (Period, Selection),
        shape: fn(Merged) -> T,
    ) -> Result<Arc<T>, Forgotten> {
        let mut results = results.lock().await;
        results.retain(|(_, at, _)| at.elapsed() < SHARED_FOR);
        if let Some((.., result)) = results.iter().find(|(earlier, ..)| *earlier == question) {
            return Ok(Arc::clone(result));
        }
        let began = Instant::now();
        let (period, selection) = question.clone();
        let mut merged = self.journal.figures(period, selection).await?;
        merged.configured = self.recorder.configured();
        let result = Arc::new(shape(merged));
        results.truncate(SHARED_MAX - 1);
        results.push_front((question, began, Arc::clone(&result)));
        Ok(result)
    }
}

#[cfg(test)]
mod tests;
