//! This node as a Raft replica: which node leads, how stale the state is, and whether this node may
//! serve.
//!
//! `Replica` bundles the handles that the rest of the node shares, and answers these questions from
//! Raft's metrics and from the node's recent contact with its peers. An elected leader *serves*
//! only after it has committed what must precede its first grant, such as a jump of the fencing
//! tokens after the whole cluster has restarted.

use crate::answer::Failure;
use crate::cluster::membership_state::MembershipState;
use crate::cluster::network_state::SharedNetworkState;
use crate::cluster::peers::Identity;
use crate::cluster::staleness::Contact;
use crate::cluster::vote_guard::VoteGuard;
use crate::cluster::witness::Witnesses;
use crate::codec::Standing;
use crate::config::Timing;
use crate::quorum::Quorum;
use crate::runtime::{self, Latch};
use crate::status::Members;
use crate::storage::restored::RestoreMark;
use crate::storage::state::Shared;
use crate::types::{CommittedLeader, Member, StoredMembership};
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The interval at which waits for a leader check again. It is also the delay before a failed
/// request is retried at the same leader, which may have recovered.
const ASK_AGAIN: Duration = Duration::from_millis(100);

pub(crate) struct Replica {
    pub(crate) id: u64,
    pub(crate) raft: crate::Raft,
    pub(crate) shared: Arc<Shared>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) contact: Arc<Contact>,
    pub(crate) guard: Arc<VoteGuard>,
    pub(crate) witnesses: Arc<Witnesses>,
    pub(crate) restored: Arc<RestoreMark>,
    /// If this process has bootstrapped a new cluster, the last token right after the bootstrap,
    /// and otherwise 0. The operator can make a new cluster's tokens start above 0, so only a last
    /// token above this value shows that the cluster has granted a lock.
    pub(crate) first_floor: AtomicU64,
    pub(crate) network: SharedNetworkState,
    pub(crate) timing: Timing,
    pub(crate) membership: MembershipState,
    /// The term in which this node serves as the leader.
    pub(crate) leading: watch::Receiver<Option<CommittedLeader>>,
    /// Lets only one task at a time change the limits. It is held from reading the limits until the
    /// change is committed. `SetLimits` replaces all limits, so one of two concurrent changes would
    /// otherwise undo the other.
    pub(crate) limits_turn: tokio::sync::Mutex<()>,
    /// Set when the node begins to shut down. New requests are then refused, and waiting requests
    /// end.
    pub(crate) refusing: Latch,
    /// Set when the node has stopped, and proposes nothing any more.
    pub(crate) stopped: Latch,
    /// When this node last knew a leader, and that leader's id. The id is cleared once the loss of
    /// the leader has been logged.
    pub(crate) last_leader: Mutex<Option<(Instant, Option<u64>)>>,
    /// The last leader that this node has known, and when it saw that leader replace another. The
    /// time is `None` for the first leader that this process has known.
    pub(crate) leader_change: Mutex<Option<(u64, Option<Instant>)>>,
}

impl Replica {
    /// The newest membership in the log, committed or not.
    pub(crate) fn members(&self) -> Arc<StoredMembership> {
        self.raft.server_metrics().borrow_watched().membership_config.clone()
    }

    /// Returns a channel that signals each change of the vote, the role, the leader or the members.
    /// It closes when Raft stops.
    ///
    /// Raft's own channel also signals the time of the last contact with the leader. Waiting on
    /// that channel would wake a follower's threads for every append.
    pub(crate) fn role_changes(&self) -> watch::Receiver<()> {
        let mut metrics = self.raft.server_metrics();
        let (sender, receiver) = watch::channel(());
        runtime::inline::spawn(async move {
            let mut before = None;
            loop {
                let mut role = metrics.borrow_watched().clone();
                role.last_leader_contact = None;
                if before.as_ref() != Some(&role) {
                    before = Some(role);
                    sender.send_replace(());
                }
                if metrics.changed().await.is_err() {
                    return;
                }
            }
        });
        receiver
    }

    pub(crate) fn quorum(&self) -> Quorum {
        Quorum::of(self.members().membership())
    }

    pub(crate) fn is_voter(&self, id: u64) -> bool {
        self.raft.voter_ids().any(|voter| voter == id)
    }

    pub(crate) fn is_sole_voter(&self) -> bool {
        self.raft.voter_ids().eq([self.id])
    }

    /// Whether this node was restored or recovered, is still alone, and has granted nothing.
    pub(crate) fn is_unused_restore(&self) -> bool {
        self.members().nodes().count() == 1 && self.restored.is_unused(&self.shared.table.read())
    }

    /// The facts that this node gives to a node of another cluster, so that both can decide which
    /// cluster stops, since both might grant the same locks. `None` while this node has no cluster.
    pub(crate) fn standing(&self) -> Option<Standing> {
        let has_quorum = self.is_sole_voter() || self.leader().is_some();
        let has_started = self.membership.waits_for().is_none();
        let has_members = self.members().nodes().count() > 1;
        let table = self.shared.table.read();
        let first_floor = self.first_floor.load(Ordering::Relaxed);
        let has_granted = table.last_token().0 > first_floor && !self.restored.is_unused(&table);
        Some(Standing {
            has_quorum,
            is_used: has_members || has_granted,
            serves: has_quorum && has_started,
            cluster: table.cluster()?,
        })
    }

    pub(crate) fn is_leading(&self) -> bool {
        self.check_leading().is_ok()
    }

    /// Fails unless this node may start new work: it must serve as the leader, and must not be
    /// shutting down.
    pub(crate) fn check_open(&self) -> Result<(), Failure> {
        if self.refusing.is_set() {
            return Err(Failure::ShuttingDown);
        }
        self.check_leading()
    }

    /// Fails unless this node serves as the leader. Unlike [`Self::check_open`], this still
    /// succeeds while the node drains before a shutdown, so that renewals and releases go on.
    pub(crate) fn check_leading(&self) -> Result<(), Failure> {
        if self.stopped.is_set() {
            return Err(Failure::ShuttingDown);
        }
        if self.leading.borrow().is_none() {
            return Err(Failure::NoLeader);
        }
        Ok(())
    }

    /// The id of the current leader, if this node has reason to believe that it still leads.
    ///
    /// Raft keeps naming a leader that has fallen silent. This returns `None` once the silence is
    /// so long that an election may have started. It names this node itself only while it serves.
    pub(crate) fn leader(&self) -> Option<u64> {
        if self.stopped.is_set() || self.raft.metrics().borrow_watched().running_state.is_err() {
            return None;
        }
        let leader = self.raft.server_metrics().borrow_watched().current_leader?;
        let known = if leader == self.id {
            self.leading.borrow().is_some()
        } else {
            self.contact.hears(runtime::now(), leader, self.timing.election_begins())
        };
        known.then_some(leader)
    }

    /// Whether the leader's process or machine seems to have stopped.
    ///
    /// The process seems to have ended if the leader has closed its connection, and its address
    /// refuses new ones. It seems to be frozen or cut off if it sends no heartbeats, has not
    /// answered a ping in time, and has not answered on a new connection since. The result is a
    /// guess, and turns false again with the leader's next message.
    ///
    /// Missing heartbeats alone would start needless elections. A slow disk can delay Raft's
    /// messages, but not the answer to a ping. And a firewall that has forgotten the open
    /// connections stops the pings too, but lets a new connection through.
    pub(crate) fn sees_gone(&self, leader: u64) -> bool {
        /// Under every Raft profile but `lan`: how long the heartbeats must be missing, and how
        /// long the leader must be unreachable after an overdue ping. It is four times the timeout
        /// of a ping. Under `wan`, Raft itself waits up to 5 s before an election, and a lock with
        /// the default TTL would be lost in that time.
        const SILENCE_MAX: Duration = Duration::from_millis(1_600);

        let pools = &self.identity.pools;
        let (heartbeat_within, dial_within) = match self.timing.fails_over_quickly() {
            true => (Duration::from_millis(self.timing.election_min_ms), pools.dial_within(leader)),
            false => (SILENCE_MAX, SILENCE_MAX),
        };
        let is_older =
            |at: Option<Instant>, limit| at.is_some_and(|at| runtime::since(at) >= limit);
        let has_ended = self.contact.is_disconnected() && pools.is_refusing(leader);
        let is_silent = is_older(self.contact.last_heartbeat(), heartbeat_within)
            && is_older(pools.lost_at(leader), dial_within);
        has_ended || is_silent
    }

    /// Whether a leader was there a moment ago, and its successor does not serve yet.
    pub(crate) fn is_between_leaders(&self) -> bool {
        let is_recent = |at| runtime::since(at) < self.timing.election_begins();
        !self.is_leading()
            && self.contact.last_heartbeat().is_some_and(is_recent)
            && self.leader().is_none_or(|leader| self.sees_gone(leader))
    }

    /// Returns when this node is no longer between leaders.
    pub(crate) async fn election_ends(&self) {
        self.wait_while(|| self.is_between_leaders()).await;
    }

    /// Waits until a node other than `before` is known to lead.
    pub(crate) async fn replaces(&self, before: u64) {
        self.wait_while(|| self.leader().is_none_or(|leader| leader == before)).await;
    }

    /// Waits until `holds` returns false. It is checked whenever Raft's metrics or this node's
    /// leadership change, and at least every `ASK_AGAIN`.
    async fn wait_while(&self, holds: impl Fn() -> bool) {
        let mut metrics = self.raft.server_metrics();
        let mut leading = self.leading.clone();
        while holds() {
            tokio::select! {
                Ok(()) = metrics.changed() => {}
                Ok(()) = leading.changed() => {}
                () = runtime::sleep(ASK_AGAIN) => {}
            }
        }
    }

    /// Waits until Raft names a leader other than `before`, and returns its id. That leader may not
    /// serve yet. Returns `None` if Raft stops.
    pub(crate) async fn successor_of(&self, before: u64) -> Option<u64> {
        let mut metrics = self.raft.server_metrics();
        loop {
            let elected = metrics.borrow_watched().current_leader;
            if elected.is_some_and(|leader| leader != before) {
                return elected;
            }
            metrics.changed().await.ok()?;
        }
    }

    /// Waits until this node serves as the leader in a term other than `before`, and returns that
    /// term. Returns `None` if the node stops.
    pub(crate) async fn next_term_led(&self, before: Option<u64>) -> Option<u64> {
        let mut leading = self.leading.clone();
        let led = leading.wait_for(|led| led.is_some_and(|led| Some(led.term) != before)).await;
        led.ok()?.map(|led| led.term)
    }

    /// The leader, if it is known and another node.
    pub(crate) fn leader_elsewhere(&self) -> Option<(u64, Member)> {
        let leader = self.leader().filter(|leader| *leader != self.id)?;
        Some((leader, self.members().get_node(&leader)?.clone()))
    }

    /// Waits until a request that has failed at the leader `before` is worth retrying. Returns
    /// false if that does not happen in the time `within`, or the node stops.
    ///
    /// A retry is worthwhile as soon as a different leader is known or this node serves as the
    /// leader. If `before` is still the leader, it is worthwhile after [`ASK_AGAIN`].
    pub(crate) async fn led_again(&self, before: u64, within: Duration) -> bool {
        let mut metrics = self.raft.server_metrics();
        let mut leading = self.leading.clone();
        let again = async {
            let before_counts_at = runtime::now() + ASK_AGAIN;
            loop {
                let counts = runtime::now() >= before_counts_at;
                let other = |leader: &u64| *leader != self.id && (counts || *leader != before);
                if self.is_leading() || self.leader().as_ref().is_some_and(other) {
                    return true;
                }
                let goes_on = tokio::select! {
                    changed = metrics.changed() => changed.is_ok(),
                    changed = leading.changed() => changed.is_ok(),
                    () = runtime::sleep(ASK_AGAIN) => true,
                };
                if !goes_on {
                    return false;
                }
            }
        };
        runtime::timeout_at(runtime::now() + within, again).await.unwrap_or(false)
    }

    /// Logs each change of leader and records when one was last known. A hand-over also has a
    /// moment without a leader, so only a gap that would start an election gets a warning.
    pub(crate) fn note_leader(&self) {
        let is_long_gap = runtime::since(self.contact.touched()) >= self.timing.election_begins();
        let mut last = self.last_leader.lock();
        match (self.leader(), *last) {
            (Some(leader), before) => {
                if before.is_none_or(|(_, known)| known != Some(leader)) {
                    let after_ms = before.map(|(at, _)| runtime::ms(runtime::since(at)));
                    tracing::info!(leader, after_ms, "the cluster has a leader");
                }
                *last = Some((runtime::now(), Some(leader)));
                let mut change = self.leader_change.lock();
                if change.is_none_or(|(known, _)| known != leader) {
                    *change = Some((leader, change.map(|_| runtime::now())));
                }
            }
            (None, Some((at, Some(last_leader)))) if is_long_gap && !self.refusing.is_set() => {
                tracing::warn!(
                    last_leader,
                    "leader lost: nothing is granted or renewed until a quorum elects one"
                );
                *last = Some((at, None));
            }
            (None, _) => {}
        }
    }

    /// How long ago this node saw the present leader replace another. `None` if it knows no leader,
    /// or has known only this one.
    pub(crate) fn leader_age(&self) -> Option<Duration> {
        self.note_leader();
        let (leader, changed_at) = (*self.leader_change.lock())?;
        changed_at.filter(|_| self.leader() == Some(leader)).map(runtime::since)
    }

    /// An upper bound on how far this node's state is behind the cluster's, in time. `None` until
    /// the node has first been up to date with a leader or a quorum.
    pub(crate) fn age(&self) -> Option<Duration> {
        let leads = self.leading.borrow().is_some();
        if leads && self.raft.voter_ids().eq([self.id]) {
            return Some(Duration::ZERO);
        }
        if let Some(at) = self.contact.last_quorum_acked().filter(|_| leads) {
            self.contact.note_quorum(at);
        }
        self.contact.age(runtime::now(), self.shared.applied().map_or(0, |id| id.index))
    }

    /// Waits until this node has had no contact with a leader or a quorum for the time of two
    /// elections. Its watches then end, because other nodes may have a newer state.
    pub(crate) async fn cut_off(&self) {
        let timing = self.timing;
        loop {
            let at = self.contact.touched() + 2 * timing.election();
            runtime::sleep_until(at).await;
            // If the process was frozen, messages may be waiting in its sockets. Give it time to
            // read them before concluding that it is cut off.
            runtime::sleep(timing.awake()).await;
            if self.contact.touched() + 2 * timing.election() <= runtime::now() {
                return;
            }
        }
    }

    /// Returns whether the committed membership includes this node. If it does, this also records
    /// on disk that the node has been a member, which it needs to know to recognise a later
    /// removal.
    pub(crate) fn note_membership(&self) -> bool {
        let incarnation = self.identity.member().incarnation;
        let is_member = Members::of(&self.shared.membership()).has(self.id, incarnation);
        if is_member {
            self.identity.note_membership();
        }
        is_member
    }
}
