//! Starts a node, in two steps.
//!
//! [`Node::open`] opens the data directory, starts Raft, connects the node's parts and spawns its
//! background tasks. The node then answers its peers, but no clients. [`Node::take_part`] waits
//! until the node belongs to a cluster and has applied the committed log. It also checks for
//! *rivals*, nodes of another cluster at the configured addresses, because two clusters would grant
//! the same locks.
//!
//! The leader's tasks run on every node, and act as the leader only while the node leads.

use super::{ClusterParts, Inner, LeaderParts, Node};
use crate::answer::CATALOG_WAITERS_MAX;
use crate::cluster::confirm::Confirmer;
use crate::cluster::digests::DigestCheck;
use crate::cluster::failover::Failover;
use crate::cluster::follower_reads::{FollowerReads, stay_witness};
use crate::cluster::membership_state::MembershipState;
use crate::cluster::peers::{Forwarder, Host, Identity, PeerListener, Peers, monitor_members};
use crate::cluster::replica::Replica;
use crate::cluster::reporter::Reporter;
use crate::cluster::staleness::Contact;
use crate::cluster::start_error::StartError;
use crate::cluster::status::Survey;
use crate::cluster::vote_guard::VoteGuard;
use crate::cluster::witness::Witnesses;
use crate::config::NodeConfig;
use crate::forwarded::Answers;
use crate::leader::batcher::Batcher;
use crate::leader::chores::Chores;
use crate::leader::due_commands::DueCommands;
use crate::leader::gauges::Gauges;
use crate::leader::hub::Hub;
use crate::leader::hub::holders;
use crate::leader::leadership::Leadership;
use crate::leader::lease_timer::LeaseTimer;
use crate::leader::quota::Quota;
use crate::leader::refusals::Refusals;
use crate::leader::retention::Trimmer;
use crate::leader::standstill;
use crate::leader::succession::Succession;
use crate::leader::takeover::Seed;
use crate::membership::bootstrap::Bootstrapper;
use crate::membership::rivals::Rivals;
use crate::membership::{Reconfigurer, Upkeep};
use crate::memory::MemoryWatch;
use crate::metrics::Metrics;
use crate::runtime;
use crate::storage::fatal::{Fatal, StorageFault};
use crate::storage::history::BudgetSetup;
use crate::storage::log::LogStore;
use crate::storage::open::{OpenError, Opened, Setup, Sizes, open};
use crate::storage::replay::replay;
use crate::storage::reserve::{Reserve, room_to_create};
use crate::storage::restored::RestoreMark;
use crate::storage::state::StateMachine;
use crate::storage::watermark::Watermark;
use crate::token_floor::FloorWatch;
use crate::token_jump::TokenJump;
use crate::types::CommittedLeader;
use crate::verbs::jobs::JobBounds;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use leasehold_core::Limits;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::sync::watch;

/// The most searches of the history that run at once. Each can keep a core of the leader busy. With
/// two, one slow search does not hold up all others.
const SEARCHES_MAX: usize = 2;

impl Node {
    /// Calls [`Node::open`] and then [`Node::take_part`]. If the second step fails, the node is
    /// shut down again.
    pub async fn start(config: NodeConfig, metrics: Metrics) -> Result<Self, StartError> {
        let node = Self::open(&config, metrics).await?;
        match node.take_part(&config).await {
            Ok(()) => Ok(node),
            Err(error) => {
                node.shutdown().await;
                Err(error)
            }
        }
    }

    /// Opens or creates the node's files and starts its tasks. The node serves only peers until
    /// [`Node::take_part`] returns. On a full disk it waits for space.
    #[inline(never)]
    pub fn open(config: &NodeConfig, metrics: Metrics) -> BoxFuture<'_, Result<Self, StartError>> {
        Box::pin(Self::open_files(config, metrics))
    }

    async fn open_files(config: &NodeConfig, metrics: Metrics) -> Result<Self, StartError> {
        room_to_create(&config.dir, &metrics).await;
        let hub = Hub::new(&metrics);
        let fatal = Fatal::new();
        let setup = Setup {
            dir: config.dir.clone(),
            node: config.id,
            commands: config.commands,
            command_version_max: config.command_version_max,
            // The empty table must be the same on every node and in every release, or their states
            // would differ. The configured limits come later, in the command that bootstraps the
            // cluster.
            seed: Limits::default(),
            sink: hub.clone(),
            observer: Arc::new(metrics.clone()),
            fatal: fatal.clone(),
            sizes: Sizes::within(config.cache_bytes),
            keep_changes: config.events_max,
            keep_audits: config.audit_max,
            history_budget: Some(BudgetSetup {
                dir: config.dir.clone(),
                max_bytes: config.history_max_bytes,
                reserve_bytes: config.reserve_bytes,
            }),
            find_readers: config.find_readers,
            digest_every: config.digest_every,
        };
        let opened = match runtime::blocking(move || open(setup)).await.ok_or(StartError::Lost)? {
            Err(refusal) if refusal.is_damage() => {
                return Err(StartError::damaged(refusal, config));
            }
            Err(refusal @ (OpenError::Io { .. } | OpenError::Start(_))) => {
                let way_out = "Check the permissions and the free space of the data directory, or \
                    repair and remount the file system, and start again";
                return Err(StartError::Damaged { what: refusal.into(), way_out: way_out.into() });
            }
            opened => opened?,
        };
        let reserve =
            Reserve::new(config.dir.clone(), config.reserve_bytes, metrics.clone(), &opened);
        reserve.room_to_start().await;
        let listener = listen(config).await?;
        let (leading, led) = watch::channel(None);
        let replica = start_raft(config, &opened, &fatal, led).await?;
        // Read the table's time stamp before the leader's tasks start, so that it comes from a
        // command of an earlier process, and tells when the cluster last had a leader. A restore
        // also sets the stamp, although nobody led then. So ignore it if this node was restored and
        // has granted nothing yet.
        let stamp_ms = opened.shared.table.read().at_ms();
        let last_led_stamp_ms = (!replica.is_unused_restore()).then_some(stamp_ms);
        let leader = LeaderParts::new(config, &replica, hub, reserve, &metrics);
        let cluster = ClusterParts::new(config, &replica, &leader, &opened, &metrics);
        let (log, machine) = (opened.log.clone(), opened.machine.clone());
        let watermark = opened.watermark.clone();
        let inner = Inner {
            shared: opened.shared.clone(),
            history: opened.history.clone(),
            metrics,
            replica,
            leader,
            cluster,
            backups: Arc::new(Semaphore::new(1)),
            searches: Arc::new(Semaphore::new(SEARCHES_MAX)),
            stale_observer: std::sync::OnceLock::new(),
            last_led_stamp_ms,
            memory: MemoryWatch::new(config.memory.clone(), config.cache_bytes),
            fatal,
            opened: parking_lot::Mutex::new(Some(opened)),
        };
        let node = Self { inner: Arc::new(inner) };
        node.start_cluster_tasks(config, listener, watermark);
        node.start_leader_tasks(config, leading, log, machine);
        runtime::spawn(Self::refresh_memory(Arc::downgrade(&node.inner)));
        Ok(node)
    }

    /// Bootstraps a cluster, waits to be added to one, or applies the committed log.
    #[inline(never)]
    pub fn take_part<'a>(
        &'a self,
        config: &'a NodeConfig,
    ) -> BoxFuture<'a, Result<(), StartError>> {
        Box::pin(async move {
            let replica = &self.inner.replica;
            self.bootstrapper().bootstrap_or_recover(config).await?;
            self.rivals(config).clear().await?;
            if let Some(id) = self.cluster() {
                self.inner.cluster.served_id.get_or_init(|| id);
            }
            replica.note_membership();
            replica.membership.admit();
            self.log_state(config);
            Ok(())
        })
    }

    /// Keeps looking for a second cluster at the configured addresses. Returns if this node has
    /// stopped serving in favour of that cluster. The process must then exit.
    #[inline(never)]
    pub fn gives_way<'a>(&'a self, config: &'a NodeConfig) -> BoxFuture<'a, StartError> {
        Box::pin(async move { self.rivals(config).watch().await })
    }

    fn rivals<'a>(&'a self, config: &'a NodeConfig) -> Rivals<'a> {
        let Inner { replica, leader, cluster, .. } = &*self.inner;
        Rivals {
            replica,
            survey: &cluster.survey,
            batcher: &leader.batcher,
            config,
            found: &cluster.surroundings,
        }
    }

    pub(crate) fn bootstrapper(&self) -> Bootstrapper<'_> {
        let Inner { replica, cluster, .. } = &*self.inner;
        Bootstrapper { replica, survey: &cluster.survey }
    }

    /// Logs the size of the state, and warns of settings that the cluster's own state contradicts.
    fn log_state(&self, config: &NodeConfig) {
        let table = self.table();
        let counts = table.counts();
        tracing::info!(
            locks = counts.locks,
            leases = counts.leases,
            waiters = counts.tickets,
            last_token = table.last_token().0,
            "the state is complete"
        );
        if config.token_jump == TokenJump::Off && TokenJump::of(&table) == TokenJump::On {
            tracing::warn!(
                "the token jump is on in this cluster, and `--token-jump off` counts only for a \
                 new one: use `leasehold cluster token-jump off`"
            );
        }
        let seen = self.inner.leader.token_floor.highest_outside();
        if seen > table.last_token().0 {
            tracing::warn!(
                token = seen,
                "the token floor, or a token that fenced storage has seen, is higher than this \
                 cluster's latest fencing token: restart the leader with --token-floor"
            );
        } else if table.last_token().0 == 0 {
            tracing::info!(
                "tokens start at 1: if your storage has seen tokens of an earlier installation, \
                 set --token-floor above them"
            );
        }
        if let Some(max) = config.command_version_max.filter(|max| *max < table.command_version()) {
            tracing::warn!(
                max,
                level = table.command_version(),
                "the cluster's command version is already above --command-version-max, and \
                 cannot fall: remove that setting"
            );
        }
        let in_force = Limits::clone(table.limits());
        // Ignore the minimum TTL, which the cluster raises by itself when it gets a second voter.
        let ttl_min_ms = in_force.ttl_min_ms;
        let mut configured = Limits { ttl_min_ms, ..config.limits.clone() };
        // Settings that name no age limit do not contradict the one that the cluster has.
        if configured.history_ms == Limits::NO_AGE_LIMIT_MS {
            configured.history_ms = in_force.history_ms;
        }
        if in_force != configured {
            tracing::warn!(
                ?in_force,
                "the limits in this node's settings differ from those stored in the cluster, \
                 which take precedence"
            );
        }
    }

    fn start_cluster_tasks(
        &self,
        config: &NodeConfig,
        listener: Option<PeerListener>,
        watermark: Arc<Watermark>,
    ) {
        let Inner { replica, leader, cluster, metrics, fatal, .. } = &*self.inner;
        metrics.command_version.set(i64::from(config.commands));
        let mut stop = cluster.stop_peers.subscribe();
        if let Some(listener) = listener {
            let failover = Arc::new(Failover::new(replica.clone()));
            self.watch_network(failover.clone());
            let for_rivals = replica.clone();
            let host = Host {
                us: replica.identity.clone(),
                raft: replica.raft.clone(),
                dir: config.dir.clone(),
                confirmer: leader.confirmer.clone(),
                shared: replica.shared.clone(),
                contact: replica.contact.clone(),
                guard: replica.guard.clone(),
                witnesses: replica.witnesses.clone(),
                leading: replica.leading.clone(),
                metrics: metrics.clone(),
                early_pre_vote: Arc::new(move |ask| failover.grant(ask)),
                standing: Arc::new(move || for_rivals.standing()),
                answers: cluster.answers.clone(),
                reporter: cluster.reporter.clone(),
                sources: cluster.reports.sources.clone(),
            };
            self.spawn_vital("peers", listener.run(host, stop.clone()));
        }
        let digests = DigestCheck { replica: replica.clone(), metrics: metrics.clone() };
        self.spawn_vital("digests", digests.run());
        let upkeep =
            Upkeep::new(cluster.reconfigurer.clone(), leader.reserve.clone(), metrics.clone());
        let disk = leader.reserve.clone().run(self.inner.history.clone());
        let marks = watermark.keep(replica.shared.clone(), fatal.clone());
        let replica = replica.clone();
        let hub = leader.hub.clone();
        let confirmer = leader.confirmer.clone();
        self.spawn_vital("upkeep", async move {
            // These loops keep the data files open. So a shutdown cancels them, instead of waiting
            // until each notices it.
            tokio::select! {
                () = upkeep.run() => {}
                () = stay_witness(&replica) => {}
                () = disk => {}
                () = marks => {}
                () = standstill::watch(&hub, &confirmer) => {}
                () = holders::keep_time(&hub) => {}
                _ = stop.wait_for(|stop| *stop) => {}
            }
        });
    }

    fn watch_network(&self, failover: Arc<Failover>) {
        let Inner { replica, cluster, .. } = &*self.inner;
        let monitors = monitor_members(
            replica.identity.clone(),
            replica.raft.clone(),
            replica.network.clone(),
            replica.timing,
        );
        let succession = cluster.succession.clone();
        let mut stop = cluster.stop_peers.subscribe();
        self.spawn_vital("network", async move {
            tokio::select! {
                () = monitors => {}
                () = failover.run() => {}
                () = succession.watch() => {}
                _ = stop.wait_for(|stop| *stop) => {}
            }
        });
    }

    fn start_leader_tasks(
        &self,
        config: &NodeConfig,
        leading: watch::Sender<Option<CommittedLeader>>,
        log: LogStore,
        machine: StateMachine,
    ) {
        let Inner { replica, leader, history, metrics, .. } = &*self.inner;
        let leadership = Leadership {
            replica: replica.clone(),
            hub: leader.hub.clone(),
            batcher: leader.batcher.clone(),
            confirmer: leader.confirmer.clone(),
            metrics: metrics.clone(),
            history: history.clone(),
            leading,
            seed: Seed { limits: config.limits.clone(), token_jump: config.token_jump },
            token_floor: config.token_floor,
        };
        self.spawn_vital("leadership", leadership.run());
        self.spawn_vital("batcher", leader.batcher.clone().run());
        self.spawn_vital("keeper", self.lease_timer(config, log, machine).run());
    }

    fn lease_timer(&self, config: &NodeConfig, log: LogStore, machine: StateMachine) -> LeaseTimer {
        let Inner { replica, leader, metrics, history, .. } = &*self.inner;
        let gauges = Gauges {
            metrics: metrics.clone(),
            hub: leader.hub.clone(),
            batcher: leader.batcher.clone(),
            replica: replica.clone(),
            log: log.clone(),
            machine: machine.clone(),
            history: history.clone(),
            reserve: leader.reserve.clone(),
        };
        let chores = Chores {
            gauges,
            replica: replica.clone(),
            log,
            machine,
            history: history.clone(),
            reserve: leader.reserve.clone(),
            snapshot_log_bytes: config.snapshot_log_bytes,
            logged_jump: None,
        };
        let due_commands = DueCommands {
            hub: leader.hub.clone(),
            batcher: leader.batcher.clone(),
            metrics: metrics.clone(),
        };
        let trimmer = Trimmer {
            hub: leader.hub.clone(),
            batcher: leader.batcher.clone(),
            replica: replica.clone(),
            history: history.clone(),
            quiet_jobs_max: leader.job_bounds.count_max,
        };
        LeaseTimer {
            replica: replica.clone(),
            hub: leader.hub.clone(),
            batcher: leader.batcher.clone(),
            confirmer: leader.confirmer.clone(),
            metrics: metrics.clone(),
            due_commands,
            trimmer,
            chores,
        }
    }

    /// Spawns a task that the node cannot do without. If it ends or panics before the shutdown, the
    /// node stops with a fatal error. It would otherwise look healthy, while leases no longer
    /// expire or requests get no response.
    fn spawn_vital(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let (stopped, fatal) = (self.inner.replica.stopped.clone(), self.inner.fatal.clone());
        runtime::spawn(async move {
            let ended = AssertUnwindSafe(task).catch_unwind().await;
            if !stopped.is_set() {
                let what =
                    if ended.is_ok() { "the task ended unexpectedly" } else { "the task panicked" };
                fatal.report(&StorageFault::new(name, "keep the task running", what));
            }
        });
    }
}

async fn listen(config: &NodeConfig) -> Result<Option<PeerListener>, StartError> {
    let Some(peers) = &config.peers else { return Ok(None) };
    let port = |address: &str| address.rsplit(':').next().and_then(|it| it.parse::<u16>().ok());
    let is_own_entry = peers.initial_members.get(&config.id) == Some(&peers.advertise);
    if is_own_entry && port(&peers.listen) != port(&peers.advertise) {
        tracing::warn!(
            listen = peers.listen,
            advertise = peers.advertise,
            "the other nodes will call this node at its entry in `--peers`, which has another port \
             than `--peer-listen`: unless that port is forwarded, correct the entry"
        );
    }
    let bound = PeerListener::bind(&peers.listen).await;
    let failed = |cause| StartError::Listen { address: peers.listen.clone(), cause };
    bound.map(Some).map_err(failed)
}

async fn start_raft(
    config: &NodeConfig,
    opened: &Opened,
    fatal: &Fatal,
    leading: watch::Receiver<Option<CommittedLeader>>,
) -> Result<Arc<Replica>, StartError> {
    let identity = Arc::new(Identity::new(config, opened, fatal.clone()));
    let raft_config =
        config.raft().validate().map_err(|cause| StartError::Settings(cause.to_string()))?;
    let contact = Arc::new(Contact::new());
    let witnesses = Arc::new(Witnesses::new(opened.node, opened.log.clone(), contact.clone()));
    let peers = Peers {
        us: identity.clone(),
        contact: contact.clone(),
        witnesses: witnesses.clone(),
        timing: config.timing,
    };
    let replayed = replay(opened.log.clone(), opened.machine.clone()).await;
    replayed.map_err(|cause| StartError::damaged(cause, config))?;
    let raft = crate::Raft::new(
        opened.node,
        Arc::new(raft_config),
        peers,
        opened.log.clone(),
        opened.machine.clone(),
    )
    .await
    .map_err(|cause| StartError::damaged(format!("raft did not start: {cause}"), config))?;
    contact.follow(raft.data_metrics());
    // Wait until Raft has published the membership, which decides what peers may ask.
    raft.with_raft_state(|_| ()).await.map_err(|cause| StartError::Raft(cause.to_string()))?;
    identity.follow(raft.server_metrics());
    // A sole voter that listens for peers waits for one election before it elects itself. Its
    // directory may be an old copy from a larger cluster, whose leader needs time to call.
    let alone_for = config.peers.as_ref().map(|_| config.timing.election()).unwrap_or_default();
    let guard = VoteGuard::new(raft.clone(), opened, fatal.clone(), runtime::now() + alone_for);
    Ok(Arc::new(Replica {
        guard: Arc::new(guard),
        witnesses,
        restored: Arc::new(RestoreMark::read(&config.dir)),
        first_floor: 0.into(),
        id: opened.node,
        raft,
        shared: opened.shared.clone(),
        identity,
        contact,
        network: Default::default(),
        timing: config.timing,
        membership: MembershipState::new(),
        leading,
        limits_turn: Default::default(),
        refusing: Default::default(),
        stopped: Default::default(),
        last_leader: Default::default(),
        leader_change: Default::default(),
    }))
}

impl LeaderParts {
    fn new(
        config: &NodeConfig,
        replica: &Replica,
        hub: Arc<Hub>,
        reserve: Reserve,
        metrics: &Metrics,
    ) -> Self {
        let job_bounds = JobBounds::of(config);
        Self {
            batcher: Batcher::new(config.queue, hub.clone(), replica, metrics.clone()),
            quota: Quota::new(
                config.client_grants_max,
                job_bounds.count_max,
                Arc::clone(&hub.groups),
            ),
            job_bounds,
            over_quota: Default::default(),
            audit_max: config.audit_max,
            refusals: Refusals::new(config.audit_max, runtime::now()).into(),
            checked_leases: Default::default(),
            catalog_lock: Arc::default(),
            catalog_waiters: tokio::sync::Semaphore::new(CATALOG_WAITERS_MAX),
            hub,
            confirmer: Confirmer::start(replica.raft.clone(), replica.stopped.clone()),
            reserve,
            token_floor: FloorWatch::new(config.token_floor),
        }
    }
}

impl ClusterParts {
    fn new(
        config: &NodeConfig,
        replica: &Arc<Replica>,
        leader: &LeaderParts,
        opened: &Opened,
        metrics: &Metrics,
    ) -> Self {
        let survey = Arc::new(Survey::new(replica.clone()));
        Self {
            answers: Answers::default(),
            forwarder: Forwarder::new(replica.identity.clone()),
            upload_forwarder: Forwarder::new(replica.identity.clone()),
            first_forwarder: Forwarder::new(replica.identity.clone()),
            reports: Default::default(),
            reporter: Reporter {
                connections: replica.identity.clone(),
                raft: replica.raft.clone(),
                shared: replica.shared.clone(),
                reserve: leader.reserve.clone(),
                contact: replica.contact.clone(),
                log: opened.log.clone(),
                guard: replica.guard.clone(),
                metrics: metrics.clone(),
                membership: replica.membership.clone(),
                network: replica.network.clone(),
                started: runtime::now(),
                config: Arc::new(config.clone()),
            },
            reconfigurer: Arc::new(Reconfigurer {
                replica: replica.clone(),
                survey: survey.clone(),
                batcher: leader.batcher.clone(),
                confirmer: leader.confirmer.clone(),
                history: opened.history.clone(),
                current: Default::default(),
            }),
            succession: Arc::new(Succession {
                replica: replica.clone(),
                survey: survey.clone(),
                batcher: leader.batcher.clone(),
                hub: leader.hub.clone(),
                reserve: leader.reserve.clone(),
                metrics: metrics.clone(),
                policies: Default::default(),
            }),
            survey,
            follower_reads: FollowerReads::start(replica.identity.clone()),
            surroundings: Default::default(),
            served_id: Default::default(),
            stop_peers: watch::Sender::new(false),
        }
    }
}
