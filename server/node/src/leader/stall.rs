//! Ends the term of a leader whose heartbeats arrive, but which cannot do its work.
//!
//! Its large packets may be dropped, or a firewall may refuse connections to it. It steps down only
//! if the other voters form a quorum that would do better: where all disks are slow, or all
//! firewalls closed, no other leader would.

use crate::cluster::peers::PeerClient;
use crate::cluster::replica::Replica;
use crate::cluster::status::{Round, Survey};
use crate::codec::{self, Report};
use crate::leader::leadership::step_down;
use crate::leader::relief::Relief;
use crate::metrics::Metrics;
use crate::runtime;
use crate::status::NetworkStatus;
use crate::types::{TransferRequest, Vote};
use openraft::async_runtime::WatchReceiver as _;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// For this many elections the former leader does not stand. Its log is the longest, and would win.
const ELECTIONS_SAT_OUT: u32 = 3;

/// After a partition, the followers of a new leader may still be in a dial that began before.
const REACHED_WITHIN: Duration = Duration::from_secs(3);

/// Voters that could take over, each with the index of its last entry.
type Candidates = BTreeMap<u64, u64>;

const ENTRIES_LOST: &str = "heartbeats reach the other voters but log entries do not, so this leader \
    is stepping down. Check the MTU of this node's network";
const UNCALLABLE: &str = "heartbeats reach the other voters but they cannot connect to this leader, \
    so it is stepping down. Check the firewall in front of this node's peer port";

pub(crate) struct StallWatch {
    pub(crate) replica: Arc<Replica>,
    pub(crate) survey: Arc<Survey>,
    pub(crate) metrics: Metrics,
}

impl StallWatch {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let mut relief = Relief::default();
        let mut awaited_before = None;
        let mut stalled_ms = 0;
        let mut leads_since = runtime::now();
        loop {
            runtime::sleep(LOOK_EVERY).await;
            let awaited = self.awaited_index();
            // Looks are counted, so that the time in which this process was frozen is not.
            stalled_ms = match awaited.is_some() && awaited == awaited_before {
                true => stalled_ms + runtime::ms(LOOK_EVERY),
                false => 0,
            };
            awaited_before = awaited;
            self.replica.network.lock().stalled_ms = stalled_ms;

            if !self.replica.raft.is_leader() {
                leads_since = runtime::now();
            }
            let mut able = match runtime::since(leads_since) >= REACHED_WITHIN {
                true => self.quorum_that_cannot_call().await,
                false => Candidates::new(),
            };
            let mut why = UNCALLABLE;
            let is_stalled = stalled_ms >= NetworkStatus::STALLED_MS;
            if let Some(index) = awaited
                && is_stalled
                && able.is_empty()
            {
                able = self.idle_quorum(index).await;
                why = ENTRIES_LOST;
            }
            if let Some(successor) = relief.choose(&able, runtime::now()) {
                self.resign(successor, why).await;
            }
        }
    }

    /// The oldest entry that this node, as the leader, has not applied.
    fn awaited_index(&self) -> Option<u64> {
        let last = self.replica.raft.data_metrics().borrow_watched().last_log?.index;
        let next = self.replica.shared.applied()?.index + 1;
        (self.replica.raft.is_leader() && next <= last).then_some(next)
    }

    /// The other voters that wait for the entry at `index`.
    async fn idle_quorum(&self, index: u64) -> Candidates {
        let waits = |report: &Report| is_idle(report) && report.status.log_index < Some(index);
        self.quorum_of(&*self.survey.round().await, waits)
    }

    /// The other voters that cannot connect to this leader, but reach a quorum.
    async fn quorum_that_cannot_call(&self) -> Candidates {
        let cannot_call = |report: &Report| {
            let Some(network) = &report.status.network else { return false };
            network.uncallable_leader == Some(self.replica.id) && network.round_trip_us.is_some()
        };
        // A round of its own is worth its cost only once a ping has shown the fault.
        if !self.replica.identity.pools.has_complaint() {
            return Candidates::new();
        }
        self.quorum_of(&*self.survey.round().await, cannot_call)
    }

    /// The other voters whose report `qualifies`. It is empty unless they are a quorum.
    fn quorum_of(&self, round: &Round, qualifies: impl Fn(&Report) -> bool) -> Candidates {
        let voters = round.iter().filter(|(_, one)| one.voter);
        let reports = voters.filter_map(|(id, one)| Some((*id, one.report()?)));
        let mut found: Candidates = reports
            .filter(|(_, report)| qualifies(report))
            .filter_map(|(id, report)| Some((id, report.status.log_index?)))
            .collect();
        if found.len() <= self.replica.raft.voter_ids().count() / 2 {
            found.clear();
        }
        found
    }

    async fn resign(&self, successor: u64, why: &str) {
        let Ok(leader) = self.replica.raft.as_leader() else { return };
        tracing::warn!("{why}");
        self.metrics.step_downs.inc();
        let vote = self.replica.raft.server_metrics().borrow_watched().vote;
        self.replica.guard.sit_out(true);
        step_down(&self.replica, leader.to_committed_leader_id()).await;
        self.replica.network.lock().stalled_ms = 0;
        self.ask_to_stand(successor, vote).await;
        let until = runtime::now() + ELECTIONS_SAT_OUT * self.replica.timing.election();
        while runtime::now() < until && self.others_are_quorum().await {
            runtime::sleep(LOOK_EVERY).await;
        }
        self.replica.guard.sit_out(false);
    }

    /// Unlike an ordinary transfer, this does not wait for the successor to have all entries.
    async fn ask_to_stand(&self, successor: u64, vote: Vote) {
        let Some(member) = self.replica.members().get_node(&successor).cloned() else { return };
        let mut client = PeerClient::new(self.replica.identity.clone(), successor, &member);
        let message = codec::encode_transfer(&TransferRequest::new(vote, successor, None));
        // If it is lost, the election begins after Raft's time-out.
        let _ = client.call(message, self.replica.timing.awake()).await;
    }

    async fn others_are_quorum(&self) -> bool {
        let round = self.survey.round().await;
        let others = round.iter().filter(|(id, _)| **id != self.replica.id);
        let answering = others.filter(|(_, one)| one.voter && one.report().is_some());
        answering.count() > self.replica.raft.voter_ids().count() / 2
    }
}

fn is_idle(report: &Report) -> bool {
    let is_disk_idle = report.status.network.as_ref().is_some_and(|it| !it.is_syncing);
    is_disk_idle && report.unhealthy(true).is_none()
}
