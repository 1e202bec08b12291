//! Connects the policy engine to the node's replicated catalog.
//!
//! The engine follows the catalog on every node, so a new leader has its policies compiled. Work
//! that can block runs on other threads, and each kind has its own bounded lane.

mod change;
mod lead;
mod members;
mod previous;
mod work_queue;

use bytes::Bytes;
use leasehold_convert::ApiError;
use leasehold_node::{AtRevision, CATALOG_WAITERS_MAX, Failure, Node, Team, TeamQuota, Topic};
use leasehold_policy_host::sandbox::{Policy, Rejection, Sandbox, Tier};
use leasehold_policy_host::{
    Catalog, Chain, Inquiry, Occasion, Options, Policies, Question, Refusal, Survey, Terms,
};
use leasehold_statistics::Activity;
use leasehold_wire::api::{Binding, Concern, Time};
use members::Members;
use prometheus::Registry;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::task::{JoinError, spawn_blocking};
use work_queue::WorkQueue;

/// Calls of large policies that wait for a thread.
const LARGE_CALLS_WAITING: usize = 64;

/// The engine of this node, and the lanes that lead to it.
#[expect(missing_debug_implementations, reason = "it holds compiled policies")]
pub struct PolicyStore {
    pub(crate) engine: Arc<Policies>,
    node: Node,
    /// Held while the catalog is parsed, so that concurrent requests share that work.
    syncing: Mutex<()>,
    /// Never reset: a later change of the catalog would make all nodes unready at once.
    started: AtomicBool,
    /// This node knows of no request before then.
    counts_since: Time,
    members: parking_lot::Mutex<Members>,
    /// Held while an upload is written, because each deletes the chunks of any other.
    storing: Mutex<()>,
    uploads: WorkQueue,
    large_uploads: WorkQueue,
    checks: WorkQueue,
    large_checks: WorkQueue,
    tests: WorkQueue,
    large_calls: WorkQueue,
    large_calls_of_teams: TeamQuota,
    /// Apart, so that a shadow binding cannot make an enforced one shed.
    large_shadow_calls: WorkQueue,
}

impl PolicyStore {
    /// Tests and back-tests that wait for a thread.
    pub const TESTS_WAITING_MAX: usize = 16;

    /// Registers its metrics. Call [`PolicyStore::run`] to keep it up to date.
    pub fn new(
        node: Node,
        sandbox: Sandbox,
        options: Options,
        registry: &Registry,
    ) -> prometheus::Result<Self> {
        Ok(Self {
            engine: Arc::new(Policies::new(sandbox, options, registry)?),
            counts_since: Time(node.wall_clock_ms()),
            members: parking_lot::Mutex::default(),
            node,
            syncing: Mutex::new(()),
            started: AtomicBool::new(false),
            storing: Mutex::new(()),
            uploads: WorkQueue::new("uploads of policies", 1, 16),
            // One for each built-in policy, which may be compiled for its first binding.
            checks: WorkQueue::new("changes of policies", 8, CATALOG_WAITERS_MAX),
            // The lanes from here on run eight at once: that is the large tier's pool.
            large_uploads: WorkQueue::new("uploads of policies", 1, 16),
            large_checks: WorkQueue::new("changes of policies", 1, CATALOG_WAITERS_MAX),
            tests: WorkQueue::new("tests of policies", 2, Self::TESTS_WAITING_MAX),
            large_calls: WorkQueue::new("calls of large policies", 3, LARGE_CALLS_WAITING),
            large_calls_of_teams: TeamQuota::new(
                "the calls of large policies",
                LARGE_CALLS_WAITING,
            ),
            large_shadow_calls: WorkQueue::new("shadow calls of large policies", 1, 2),
        })
    }

    /// Follows the catalog and the members. It returns when the node stops.
    pub async fn run(self: &Arc<Self>) {
        self.advise_history();
        self.node.rank_successors_with(Arc::<Self>::downgrade(self));
        tokio::select! {
            () = self.follow() => {}
            () = self.follow_members() => {}
        }
    }

    /// What needs an operator.
    pub fn concerns(&self) -> Vec<Concern<'static>> {
        let mut concerns = self.engine.concerns(Instant::now());
        concerns.extend(self.previous_dropped());
        concerns
    }

    /// Adds to a binding how it runs on this node, and what the journal has counted for it.
    pub fn add_activity(&self, binding: &mut Binding, counted: &Activity) {
        binding.activity = self.engine.activity(binding, Instant::now());
        counted.add_to(binding);
    }

    /// The policies and bindings that this node knows. It needs no leader.
    pub async fn read_locally(self: &Arc<Self>) -> Result<Arc<Catalog>, Failure> {
        self.sync().await?;
        Ok(self.engine.catalog())
    }

    async fn follow(self: &Arc<Self>) {
        let mut seen = 0;
        while let Some(catalog) = self.node.catalog_changed(seen).await {
            seen = catalog.version();
            self.note_members();
            if let Err(Failure::Internal(cause)) = self.sync().await {
                tracing::error!(cause, "the catalog of policies cannot be read");
            }
        }
    }

    /// What the start still waits for. Call it only once the node has applied its log.
    pub fn waits_for(&self) -> Option<String> {
        if self.started.load(Ordering::Relaxed) {
            return None;
        }
        let what = self.is_behind().then(|| "its policies to be read".to_owned());
        let what = what.or_else(|| self.engine.compiling());
        self.started.fetch_or(what.is_none(), Ordering::Relaxed);
        what
    }

    /// Returns when [`Self::waits_for`] names nothing.
    pub async fn start(self: &Arc<Self>) {
        loop {
            let seen = self.node.catalog_version();
            // Like a failed compile, that would fail on every node, and renewals do not need it.
            self.started.fetch_or(self.sync().await.is_err(), Ordering::Relaxed);
            let Some(what) = self.waits_for() else { return };
            tracing::info!("waiting for {what}");
            tokio::select! {
                () = self.engine.compiled() => {}
                Some(_) = self.node.catalog_changed(seen) => {}
            }
        }
    }

    /// Whether the node has applied a change that the engine lacks.
    pub(crate) fn is_behind(&self) -> bool {
        self.engine.version() < self.node.catalog_version()
    }

    /// Returns once the engine has every change that the node had applied at the call.
    pub(crate) async fn sync(self: &Arc<Self>) -> Result<(), Failure> {
        let applied = self.node.catalog_version();
        if self.engine.version() >= applied {
            return Ok(());
        }
        let _syncing = self.syncing.lock().await;
        if self.engine.version() >= applied {
            return Ok(());
        }
        let (host, catalog) = (Arc::clone(self), self.node.catalog());
        let parse = move || {
            host.engine.sync(host.engine.catalog().reread(catalog.version(), catalog.iter()));
        };
        spawn_blocking(parse).await.map_err(lost)
    }

    /// Runs a chain with a large policy on another thread.
    pub(crate) async fn evaluate_large(
        &self,
        team: Option<Team>,
        chain: Chain,
        question: Question,
    ) -> Result<Terms, Refusal> {
        let queue =
            if chain.enforces_large() { &self.large_calls } else { &self.large_shadow_calls };
        let portion = team.map(|team| self.large_calls_of_teams.try_take(team, 1));
        // A waiter is not shed, and a release or a changed binding can wake many at once.
        let is_woken = matches!(question.occasion, Occasion::Review | Occasion::Turn);
        let permit = match portion {
            _ if is_woken && (chain.enforces_large() || !chain.has_enforced_binding()) => {
                Some(queue.enter_even_if_full().await)
            }
            Some(None) => None,
            _ => queue.enter().await.ok(),
        };
        let Some(permit) = permit else { return chain.busy(question, Instant::now()) };
        let evaluated = spawn_blocking(move || {
            let _permit = permit;
            chain.evaluate(question, Instant::now())
        });
        evaluated.await.map_err(|error| Box::new(leasehold_convert::problem::of(lost(error))))?
    }

    /// The policies and bindings with every acknowledged change.
    pub async fn read(self: &Arc<Self>) -> Result<AtRevision<Arc<Catalog>>, ApiError> {
        let revision = self.node.read_catalog().await?.revision;
        self.sync().await?;
        Ok(AtRevision { value: self.engine.catalog(), revision })
    }

    /// Asks all members whom they have refused while they led. It waits at most a second.
    pub async fn survey(&self, inquiry: Inquiry) -> Survey {
        let question = serde_json::to_vec(&inquiry).unwrap_or_default();
        let answers = self.node.reports(Topic::Policies, question).await;
        self.note_members();
        let last_removed = self.members.lock().last_removed;
        Survey::new(self.node.id(), answers, last_removed)
    }

    /// It never returns.
    async fn follow_members(&self) {
        /// The time of a removal is shown in whole seconds.
        const LOOK_EVERY: Duration = Duration::from_millis(500);
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            self.note_members();
        }
    }

    fn note_members(&self) {
        let mut members = self.members.lock();
        let present = self.node.other_members().into_iter().map(|(id, _)| id).collect();
        members.update(present, Time(self.node.wall_clock_ms()));
    }

    /// Checks and compiles an upload, if the cluster could store it.
    pub async fn compile(
        self: &Arc<Self>,
        bytes: Bytes,
    ) -> Result<Result<Arc<Policy>, Rejection>, ApiError> {
        let host = Arc::clone(self);
        let is_large = Tier::of(bytes.len()) == Tier::Large;
        let queue = if is_large { &self.large_uploads } else { &self.uploads };
        let permit = queue.enter().await?;
        permit.run(move || host.engine.load(&bytes)).await
    }

    /// Runs work for the answer to a change on its own thread, unless the tests before it take long.
    pub(crate) async fn run_if_idle<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        /// The change is made already, and its author waits for the answer.
        const TIMEOUT: Duration = Duration::from_millis(500);
        let permit = tokio::time::timeout(TIMEOUT, self.tests.enter()).await.ok()?.ok()?;
        permit.run(work).await.ok()
    }

    /// Runs a test or back-test on its own thread, with every acknowledged change.
    pub async fn run_test<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Policies) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<AtRevision<T>, ApiError> {
        let revision = self.read().await?.revision;
        let host = Arc::clone(self);
        let permit = self.tests.enter().await?;
        Ok(AtRevision { value: permit.run(move || work(&host.engine)).await??, revision })
    }
}

fn lost(error: JoinError) -> Failure {
    if error.is_panic() { Failure::Internal(error.to_string()) } else { Failure::ShuttingDown }
}
