//! Hands over without being asked, when the leader is in trouble and another voter would do better.

use super::Succession;
use super::pace::Pace;
use super::rank::{Occasion, Trouble};
use crate::cluster::status::Surveyed;
use crate::runtime;
use crate::status::NetworkStatus;
use std::time::Duration;

/// As often as the members ping each other.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// After a partition, a new leader and its followers may still be in a dial that began before.
const REACHED_WITHIN: Duration = Duration::from_secs(3);

impl Succession {
    /// Runs until it is dropped.
    pub(crate) async fn watch(&self) {
        tokio::join!(self.measure_stalls(), self.relieve_troubles());
    }

    async fn measure_stalls(&self) {
        let mut awaited_before = None;
        loop {
            runtime::sleep(LOOK_EVERY).await;
            let awaited = self.awaited_index();
            let stands_still = awaited.is_some() && awaited == awaited_before;
            awaited_before = awaited;
            let stalled_ms = &mut self.replica.network.lock().stalled_ms;
            // Looks are counted, so that the time in which this process was frozen is not.
            *stalled_ms = if stands_still { *stalled_ms + runtime::ms(LOOK_EVERY) } else { 0 };
        }
    }

    async fn relieve_troubles(&self) {
        let mut pace = Pace::default();
        let mut leads_since = runtime::now();
        loop {
            runtime::sleep(LOOK_EVERY).await;
            if !self.replica.raft.is_leader() {
                leads_since = runtime::now();
            } else if self.is_removed() {
                let ranked = self.candidates().await.rank(Occasion::Departure);
                self.retire(ranked.first().copied()).await;
                continue;
            }
            let suspected = self.suspected_troubles(runtime::since(leads_since));
            let (trouble, ranked) = self.first_with_relief(suspected).await.unzip();
            let successor = pace.choose(&ranked.unwrap_or_default(), runtime::now());
            if let Some((trouble, successor)) = trouble.zip(successor) {
                self.relieve(trouble, successor).await;
            }
        }
    }

    /// Whether this node's removal is applied, and not only proposed.
    fn is_removed(&self) -> bool {
        let id = self.replica.id;
        !self.replica.is_voter(id) && self.replica.shared.membership().get_node(&id).is_none()
    }

    /// The troubles of which this node sees a sign without asking anybody, gravest first.
    fn suspected_troubles(&self, led_for: Duration) -> Vec<Trouble> {
        let has_dialled = led_for >= REACHED_WITHIN;
        let mut suspected = Vec::new();
        if has_dialled && self.replica.identity.pools.has_complaint() {
            suspected.push(Trouble::Uncallable);
        }
        if self.replica.network.lock().stalled_ms >= NetworkStatus::STALLED_MS {
            suspected.push(Trouble::EntriesLost);
        }
        if !self.replica.is_leading() {
            return suspected;
        }
        let own = self.fitness();
        if own.is_full {
            suspected.push(Trouble::DiskFull);
        }
        if own.lacks.is_some_and(|lacks| !lacks.is_empty()) {
            suspected.push(Trouble::PolicyMissing);
        }
        let round = self.survey.latest();
        let mut reports = round.values().filter(|one| one.voter).filter_map(Surveyed::report);
        if has_dialled && reports.any(|report| self.reach_of(report) > own.reaches) {
            suspected.push(Trouble::VoterCutOff);
        }
        suspected
    }

    /// The first of the troubles that some voters would end, and those voters.
    async fn first_with_relief(&self, troubles: Vec<Trouble>) -> Option<(Trouble, Vec<u64>)> {
        if troubles.is_empty() {
            return None;
        }
        let candidates = self.candidates().await;
        let mut each = troubles.into_iter().map(|it| (it, candidates.rank(Occasion::Trouble(it))));
        each.find(|(_, ranked)| !ranked.is_empty())
    }

    async fn relieve(&self, trouble: Trouble, to: u64) {
        let what = describe(trouble);
        if matches!(trouble, Trouble::Uncallable | Trouble::EntriesLost) {
            tracing::warn!(to, "this leader is stepping down, because {what}");
            return self.resign(to).await;
        }
        let why = self.fitness().lacks.and_then(|lacks| lacks.into_values().next());
        match self.transfer_to(to).await {
            Ok(_) => tracing::warn!(to, why, "leadership was handed over, because {what}"),
            Err(error) => {
                tracing::warn!(to, why, %error, "leadership was not handed over, although {what}");
            }
        }
    }
}

fn describe(trouble: Trouble) -> &'static str {
    match trouble {
        Trouble::Uncallable => {
            "heartbeats reach the other voters but they cannot connect to this leader. Check the \
             firewall in front of this node's peer port"
        }
        Trouble::EntriesLost => {
            "heartbeats reach the other voters but log entries do not. Check the MTU of this \
             node's network"
        }
        Trouble::DiskFull => "this node is low on disk space",
        Trouble::PolicyMissing => "this node cannot run a policy",
        Trouble::VoterCutOff => "this node cannot reach a voter that another one reaches",
    }
}
