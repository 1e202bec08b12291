//! Connects the policy *engine*, which compiles and runs policies, to the node's *catalog*, the
//! replicated map that stores policies and their *bindings*, which apply a policy to the locks that
//! match a pattern.
//!
//! The engine follows the catalog on every node, so a new leader already has its policies compiled.
//! Work that can block runs on other threads. Each kind of work has its own bounded [`WorkQueue`],
//! so that a flood of one kind cannot hold up the others. A *large* policy is one whose file is big
//! enough to get the sandbox's higher limits. Its calls can be slow, so they run on other threads
//! too.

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

/// The most calls of large policies that may wait for a thread.
const LARGE_CALLS_WAITING: usize = 64;

/// This node's policy engine, and the queues for the work that is done with it.
#[expect(missing_debug_implementations, reason = "it holds compiled policies")]
pub struct PolicyStore {
    pub(crate) engine: Arc<Policies>,
    node: Node,
    /// Held while the catalog is parsed, so that concurrent requests share that work.
    syncing: Mutex<()>,
    /// Whether the node's start has finished waiting for the policies. It is never reset, because
    /// otherwise a later change of the catalog would make all nodes unready at once.
    started: AtomicBool,
    /// When this store was created. The engine knows of no request before then.
    counts_since: Time,
    members: parking_lot::Mutex<Members>,
    /// Held while an upload is written, because each upload deletes the chunks of any unfinished
    /// one.
    storing: Mutex<()>,
    uploads: WorkQueue,
    large_uploads: WorkQueue,
    /// For asking a policy whether it accepts the settings of a new binding.
    checks: WorkQueue,
    large_checks: WorkQueue,
    tests: WorkQueue,
    large_calls: WorkQueue,
    /// Divides the room in the queues for large calls among the teams. A *team* is the callers
    /// whose credentials are limited to the same resources.
    large_calls_of_teams: TeamQuota,
    /// For calls whose large policies are all in shadow mode, in which verdicts are only counted.
    /// They have their own queue, so that they cannot fill that of the enforced policies and get
    /// requests refused.
    large_shadow_calls: WorkQueue,
}

impl PolicyStore {
    /// The most tests and back-tests that may wait for a thread.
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
            // Eight run at once: one for each built-in policy, whose first binding may have to wait
            // for its compilation.
            checks: WorkQueue::new("changes of policies", 8, CATALOG_WAITERS_MAX),
            // The queues from here on can run large policies. Together they run eight jobs at once,
            // because the sandbox has room for only eight instances of large policies.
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

    /// Keeps the engine up to date with the catalog, and watches for removed members. It returns
    /// when the node stops.
    pub async fn run(self: &Arc<Self>) {
        self.advise_history();
        self.node.rank_successors_with(Arc::<Self>::downgrade(self));
        tokio::select! {
            () = self.follow() => {}
            () = self.follow_members() => {}
        }
    }

    /// The problems with policies that need an operator.
    pub fn concerns(&self) -> Vec<Concern<'static>> {
        let mut concerns = self.engine.concerns(Instant::now());
        concerns.extend(self.previous_dropped());
        concerns
    }

    /// Adds to a binding how it runs on this node, and its verdicts as `counted` in the statistics.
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

    /// Describes what the node's start still waits for, such as a policy that is compiling, or
    /// returns `None` if the policies are ready. Call it only once the node has applied its log,
    /// because the first `None` is final.
    pub fn waits_for(&self) -> Option<String> {
        if self.started.load(Ordering::Relaxed) {
            return None;
        }
        let what = self.is_behind().then(|| "its policies to be read".to_owned());
        let what = what.or_else(|| self.engine.compiling());
        self.started.fetch_or(what.is_none(), Ordering::Relaxed);
        what
    }

    /// Returns once the policies are ready, which is when [`Self::waits_for`] returns `None`.
    pub async fn start(self: &Arc<Self>) {
        loop {
            let seen = self.node.catalog_version();
            // If the catalog cannot be read, start anyway. Like a failed compilation, that would
            // fail on every node, and renewals can be served without the policies.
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

    /// Runs a chain (the bindings that match a request) that has a large policy, on another thread.
    /// If there is no room in the queue, the chain is evaluated as if its large policies had failed
    /// to answer.
    pub(crate) async fn evaluate_large(
        &self,
        team: Option<Team>,
        chain: Chain,
        question: Question,
    ) -> Result<Terms, Refusal> {
        let queue =
            if chain.enforces_large() { &self.large_calls } else { &self.large_shadow_calls };
        let portion = team.map(|team| self.large_calls_of_teams.try_take(team, 1));
        // A release or a changed binding can wake many waiters at once, and they must not lose
        // their places because this queue is full. So they may queue beyond its limit, unless that
        // would delay an enforced binding for the sake of a large policy in shadow mode.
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

    /// The policies and bindings, including every change that was acknowledged before this call.
    pub async fn read(self: &Arc<Self>) -> Result<AtRevision<Arc<Catalog>>, ApiError> {
        let revision = self.node.read_catalog().await?.revision;
        self.sync().await?;
        Ok(AtRevision { value: self.engine.catalog(), revision })
    }

    /// Asks all members for what they remember from the times when they led, such as whom a binding
    /// has refused. It waits at most a second.
    pub async fn survey(&self, inquiry: Inquiry) -> Survey {
        let question = serde_json::to_vec(&inquiry).unwrap_or_default();
        let answers = self.node.reports(Topic::Policies, question).await;
        self.note_members();
        let last_removed = self.members.lock().last_removed;
        Survey::new(self.node.id(), answers, last_removed)
    }

    /// Checks regularly whether a member has been removed. It never returns.
    async fn follow_members(&self) {
        /// This is often enough, because the time of a removal is shown in whole seconds.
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

    /// Checks and compiles an uploaded policy on another thread. The outer error means that the
    /// node could not do the work, and the inner one that the file was rejected.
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

    /// Runs optional `work` for the response to a change, on its own thread. It shares the queue of
    /// the tests, and returns `None` if it does not get its turn soon.
    pub(crate) async fn run_if_idle<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        /// The wait is short, because the change is already made and its author is waiting for the
        /// response.
        const TIMEOUT: Duration = Duration::from_millis(500);
        let permit = tokio::time::timeout(TIMEOUT, self.tests.enter()).await.ok()?.ok()?;
        permit.run(work).await.ok()
    }

    /// Runs a test or back-test on its own thread, once the engine has every change that was
    /// acknowledged before this call.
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

/// The failure for a blocking task that has panicked, or was cancelled by the runtime's shutdown.
fn lost(error: JoinError) -> Failure {
    if error.is_panic() { Failure::Internal(error.to_string()) } else { Failure::ShuttingDown }
}
