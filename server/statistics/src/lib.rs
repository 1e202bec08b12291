//! The statistics and the health of a cluster: what the dashboard, the Prometheus metrics and
//! `leasehold attention` show. [`Statistics`] is the entry point.
//!
//! Every node records *figures* (counts and latency histograms) and notable events. They go into
//! the *journal*, which covers the last week and which the members copy to each other, so any node
//! can answer for the whole cluster. A *concern* is a problem that needs an operator.
//!
//! | modules | subject |
//! | --- | --- |
//! | `recorder` | what this node counts |
//! | `journal`, `keeper` | the figures and events of the last week, saved and copied |
//! | `merge`, `report` | the figures of a period, and those of the last minutes in shorter steps |
//! | `verdicts`, `activity` | what bindings have decided in a period, and since their last change |
//! | `places` | which domains have figures of their own |
//! | `series` | the figures for Prometheus |
//! | `health` | which locks, clients and domains keep failing |
//! | `holders` | how many holders each domain has, and whether they are slow |
//! | `stale` | who has used a grant after its end |
//! | `attention`, `strain` | the concerns |
//! | `gate` | the recent state of admission control |
//! | `for_policies` | the latency that policies get as input |
//!
//! A request is counted once. The leader counts what it answers with 200, operation by operation.
//! Any other response is counted by the node that sends it to the client, because only that node
//! knows which of several attempts to forward the request was the last. A request whose client
//! hangs up is not counted. Nor is a part of a long wait, after which the client keeps its place in
//! the queue and asks again.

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
use journal::filter::Found;
use journal::store::Store;
use journal::tier::{MINUTE_MS, Tier};
use journal::timeline::What;
use keeper::{Keeper, REFUSALS};
use leasehold_core::{ClientId, Principal, ResourceName, Scope};
use leasehold_node::{Granted, LogStage, Node, Topic};
use leasehold_util::metrics::Maker;
use leasehold_wire::api::{
    self, Gate, HealthReport, JournalKind, Performance, Problem, Refusal, Refusals, Stage, Time,
    Verdict,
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

/// How long a computed result is cached for other readers. It is less than the 2 s at which the
/// dashboard refreshes, so that each refresh shows new data.
const SHARED_FOR: Duration = Duration::from_millis(1_800);
/// The most results in one cache.
const SHARED_MAX: usize = 16;
/// A refused request may name a token but no client. The client is then looked up in the history of
/// ended grants, for up to this long, because a follower may learn only after a delay that the
/// grant has ended.
const NAMING_MS: u64 = 10_000;
/// A read of the journal that takes longer than this is taken to hang on the disk. Members that do
/// not answer delay a read by less.
const JOURNAL_TIMEOUT: Duration = Duration::from_secs(3);

/// A cache of results by their query, newest first. It stays locked while a result is computed, so
/// that concurrent readers do not repeat the work.
type Results<T> = Mutex<VecDeque<((Period, Selection), Instant, Arc<T>)>>;

/// When dropped, tells the recorder to expect no further *tick*, the call that it gets once a
/// second. It would otherwise take the missing ticks of a shutdown for a frozen process.
struct NoMoreTicks<'a>(&'a Recorder);

impl Drop for NoMoreTicks<'_> {
    fn drop(&mut self) {
        self.0.expect_tick(None);
    }
}

/// Records this node's figures and events, and answers queries about the whole cluster.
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
    /// Registers the metrics, subscribes to the node's events, and starts to open the journal. Call
    /// [`Self::run`] next.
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

    /// Begins to answer the other members' messages about the health of workloads.
    pub fn report_to_members(self: &Arc<Self>) {
        let weak = Arc::downgrade(self);
        self.node.report_with(Topic::Health, move |message| {
            let this = weak.upgrade()?;
            this.recorder.health.answer(&this.node, message)
        });
    }

    /// Does the periodic work. It never returns.
    pub async fn run(&self) {
        // This future is dropped when the node begins to shut down. The ticks stop then, and the
        // recorder must not mistake that for a frozen process.
        let _no_more_ticks = NoMoreTicks(&self.recorder);
        tokio::join!(
            self.keep_ticking(),
            self.note_own_elections(),
            self.note_other_leaders(),
            self.name_late_clients(),
            self.flush_on_demand(),
            self.share_slow_holders(),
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

    /// At the start of every second, corrects the journal's clock, and samples this node's role,
    /// the holders and the state of admission control. It never returns.
    async fn keep_ticking(&self) {
        let Self { recorder, node, .. } = self;
        let mut has_stood_still = false;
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
            let stands_still = self.note_standstill();
            if has_stood_still && !stands_still {
                recorder.seal_now();
            }
            has_stood_still = stands_still;
            recorder.set_configured(node.configured_domains());
            recorder.tick(recorder.now_ms(), is_leading.then(|| node.locks_and_waiters()));
            recorder.health.tick(is_leading);
            self.sample_holders(is_leading);
            if let Some(status) = node.gate() {
                self.gate.lock().push(recorder.clock.steady_ms(), &status);
            }
            let now_ms = recorder.now_ms();
            let wait_ms = 1_000 - now_ms % 1_000;
            recorder.expect_tick(Some(now_ms + wait_ms));
            let next_tick = tokio::time::Instant::now() + Duration::from_millis(wait_ms);
            // Note at once if the leader is back. If that leader crashed before the next tick, this
            // node would seem to have been without a leader all along.
            if role == Role::Leaderless
                && let Ok(leader) =
                    tokio::time::timeout_at(next_tick, self.confirmed_leader()).await
                && leader != node.id()
            {
                recorder.take_role(Role::FollowerOf(leader), recorder.now_ms());
            }
            tokio::time::sleep_until(next_tick).await;
        }
    }

    /// Adds the leader's standstill so far to the open segment, and returns whether there is one. So
    /// the members have most of it if the leader is killed before its end.
    fn note_standstill(&self) -> bool {
        let Some(time) = self.node.take_standstill() else { return false };
        let [from_ms, to_ms] = [time.start, time.end].map(|it| self.recorder.clock.ms_of(it));
        self.recorder.add_to_timeline(&[What::Standstill(self.node.id()).during(from_ms..to_ms)]);
        true
    }

    /// Flushes the recorder between two ticks when it asks for that in a flood of events. It never
    /// returns.
    async fn flush_on_demand(&self) {
        loop {
            self.recorder.needs_flush.notified().await;
            let recorder = Arc::clone(&self.recorder);
            // The task fails only when the runtime shuts down.
            let _ = tokio::task::spawn_blocking(move || recorder.flush_now()).await;
        }
    }

    /// Notes each election that this node wins, at the moment when it begins to serve. That moment
    /// ends an outage, also if the node has led before. It never returns.
    ///
    /// Only the winner records an election, because another node may learn of it much later.
    async fn note_own_elections(&self) {
        let mut led = None;
        while let Some(term) = self.node.next_term_led(led).await {
            self.recorder.take_role(Role::Leader, self.recorder.now_ms());
            self.recorder.elected(self.recorder.now_ms());
            led = Some(term);
        }
        std::future::pending::<()>().await;
    }

    /// Notes at once that this node follows a new leader, because that leader may be gone by the
    /// next tick. It never returns.
    async fn note_other_leaders(&self) {
        let mut leader = self.confirmed_leader().await;
        while let Some(successor) = self.node.successor_of(leader).await {
            if successor != self.node.id() {
                self.recorder.take_role(Role::FollowerOf(successor), self.recorder.now_ms());
            }
            leader = successor;
        }
        std::future::pending::<()>().await;
    }

    /// Waits for a confirmed leader: after a restart, Raft still names the one that it last knew.
    async fn confirmed_leader(&self) -> u64 {
        /// No event announces the confirmation, so we poll, much more often than the statistics
        /// tick.
        const POLL_EVERY: Duration = Duration::from_millis(50);
        loop {
            if let Some(leader) = self.node.leader() {
                return leader;
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Once a second, adds the client's name to the refusals of renewals and releases that came
    /// after their grant had ended. Such a request need not name its client, but the history has
    /// it. It never returns.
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

    /// Counts a granted acquire. Its time in the queue is subtracted from `took`, up to the moment
    /// when the log entry that grants it was proposed.
    pub fn granted(&self, granted: &Granted, took: Duration) {
        let took =
            if granted.grant.ticket.is_some() { took.saturating_sub(granted.waited) } else { took };
        self.recorder.served(Some(granted.grant.resource.domain()), &[(Measure::Acquire, took)]);
        self.recorder.health.granted(&granted.grant.resource, &granted.grant.owner.client);
    }

    /// Counts a successful request other than an acquire.
    pub fn served(&self, domain: Option<&str>, timings: &[(Measure, Duration)]) {
        self.recorder.served(domain, timings);
    }

    /// Notes on the leader that a client got a lock in a batch. That ends the series of consecutive
    /// refusals that are counted for its lock, client, job and domain.
    pub fn note_grant(&self, resource: &ResourceName, client: &ClientId) {
        self.recorder.health.granted(resource, client);
    }

    /// Notes on the leader that an operation was refused, to count consecutive failures. This does
    /// not add the refusal to the figures, which [`Self::refused`] or [`Self::operated`] does.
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

    /// Returns a callback that counts a binding's last verdict on one attempt of a request. Its
    /// arguments are the binding's name, its revision, whether that revision is in shadow mode, and
    /// the verdict, or `None` if the policy failed.
    pub fn verdict_counter(&self) -> impl Fn(&Arc<str>, u64, bool, Option<Verdict>) + use<> {
        let recorder = Arc::clone(&self.recorder);
        move |binding, number, is_shadow, verdict| {
            recorder.judged(Revision { binding: Arc::clone(binding), number, is_shadow }, verdict);
        }
    }

    /// Counts one operation of a batch or of a keep-alive, as served or as refused. `measure` tells
    /// from a successful result which latency `took` is.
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

    /// Counts every operation of a request that was refused as a whole.
    ///
    /// An operation on a lock outside the caller's `scope` is counted without its names. Otherwise
    /// a caller could put names of its choice into another team's statistics.
    pub fn refused(&self, subjects: &[Subject], cause: &Cause<'_>, scope: Option<&Scope>) {
        let nameless = Subject::default();
        for subject in subjects {
            let is_foreign = scope.is_some_and(|scope| subject.is_outside(scope));
            self.recorder.refused(if is_foreign { &nameless } else { subject }, cause);
        }
    }

    /// Counts a request that this process refused before it had any statistics. `ago` is the time
    /// since that refusal.
    ///
    /// Readers look for an event in the rows of its own minute. So a refusal of an earlier minute
    /// is dated at the start of this one.
    pub fn refused_earlier(&self, cause: &Cause<'_>, ago: Duration) {
        let now_ms = self.recorder.now_ms();
        let at_ms = now_ms.saturating_sub(ago.as_millis() as u64).max(Tier::Minute.floor(now_ms));
        self.recorder.refused_at(&Subject::default(), cause, at_ms);
    }

    /// Notes in the journal that a request failed authentication or authorisation (401 or 403),
    /// once for the whole request. It is not counted in the figures, where its domains could crowd
    /// out those that are served.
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
        let (read, of_leader) = tokio::join!(
            self.last_refusals(scope, &REFUSALS),
            Health::of_leader(&self.node, scope)
        );
        let unread = (Found { is_capped: true, ..Found::default() }, Vec::new());
        let (found, missing_nodes) = read.unwrap_or(unread);
        let entries = Vec::from_iter(&found.entries);
        let mut report = health::of_cluster(&entries, of_leader.unwrap_or_default());
        report.capped |= found.is_capped;
        report.missing_nodes = missing_nodes;
        report
    }

    /// Reads the refusals of the last [`WINDOW_MS`], and also returns the members that did not
    /// answer. Returns `None` if the journal could not be read in time.
    async fn last_refusals(
        &self,
        scope: &Scope,
        kinds: &'static [JournalKind],
    ) -> Option<(Found, Vec<u64>)> {
        let filter = Filter::new(scope.clone(), usize::MAX);
        let read = self.journal.read(Period::Last(WINDOW_MS), move |view, grid, round| {
            let mut found = filter.find(view, &grid, true, &|kind| kinds.contains(&kind))?;
            found.entries.retain(|entry| entry.until_ms > grid.to_ms.saturating_sub(WINDOW_MS));
            Ok((found, round.missing_nodes.clone()))
        });
        tokio::time::timeout(JOURNAL_TIMEOUT, read).await.ok()?.ok()
    }

    /// The time of the journal, which follows the leader's clock.
    pub fn now(&self) -> Time {
        Time(self.recorder.now_ms())
    }

    /// The events of a period that are of these `kinds`, or of any kind if that is empty. They are
    /// neither sorted nor totalled, which `Journal::merged` does.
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

    /// The verdicts of the binding revisions that were made at `since` or later.
    ///
    /// If the journal cannot be read within a few seconds, the result is empty. The rollback of a
    /// binding reads that binding with its activity first, and a hanging disk must not block it.
    pub async fn activity(&self, since: Time) -> Activity {
        // Begin a minute early, because a revision is dated by the leader's clock, and the
        // journal's clock can differ a little from that.
        let from = Time(since.0.saturating_sub(MINUTE_MS));
        let period = Period::Between(from, Time(u64::MAX));
        let read = self.journal.read(period, |view, grid, _| Activity::read(view, &grid));
        let read = tokio::time::timeout(JOURNAL_TIMEOUT, read).await;
        read.ok().and_then(Result::ok).unwrap_or_default()
    }

    /// Returns the cached result for `question`, or else reads the figures and converts them with
    /// `shape`.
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
