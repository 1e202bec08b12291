//! Hands the leadership over automatically, when the leader has a problem and another voter would
//! do better.

use super::Succession;
use super::pace::Pace;
use super::rank::{Occasion, Problem};
use crate::cluster::status::Surveyed;
use crate::runtime;
use crate::status::NetworkStatus;
use std::time::Duration;

/// How often the leader checks itself for problems. The members ping each other at the same
/// interval.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// For this long after its election, a leader ignores signs that it cannot reach voters or be
/// reached by them.
///
/// After a partition has healed, the nodes may still be waiting on connection attempts that began
/// during it.
const REACHED_WITHIN: Duration = Duration::from_secs(3);

impl Succession {
    /// Watches for problems of this node as the leader, and hands over if another voter would do
    /// better. Never returns.
    pub(crate) async fn watch(&self) {
        tokio::join!(self.measure_stalls(), self.hand_over_on_problems());
    }

    /// Keeps `stalled_ms` up to date: how long this leader has been waiting to apply the same log
    /// entry.
    async fn measure_stalls(&self) {
        let mut awaited_before = None;
        loop {
            runtime::sleep(LOOK_EVERY).await;
            let awaited = self.awaited_index();
            let stands_still = awaited.is_some() && awaited == awaited_before;
            awaited_before = awaited;
            let stalled_ms = &mut self.replica.network.lock().stalled_ms;
            // Add the nominal interval instead of the elapsed time, so that time in which this
            // process was frozen does not count as a stall.
            *stalled_ms = if stands_still { *stalled_ms + runtime::ms(LOOK_EVERY) } else { 0 };
        }
    }

    async fn hand_over_on_problems(&self) {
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
            let suspected = self.suspected_problems(runtime::since(leads_since));
            let (problem, ranked) = self.first_solvable(suspected).await.unzip();
            let successor = pace.choose(&ranked.unwrap_or_default(), runtime::now());
            if let Some((problem, successor)) = problem.zip(successor) {
                self.hand_over_to_solve(problem, successor).await;
            }
        }
    }

    /// Whether this node's removal is applied, and not only proposed.
    fn is_removed(&self) -> bool {
        let id = self.replica.id;
        !self.replica.is_voter(id) && self.replica.shared.membership().get_node(&id).is_none()
    }

    /// The problems that this leader may have, most severe first, judged only from what it already
    /// knows. The voters are asked only if this list is not empty.
    fn suspected_problems(&self, led_for: Duration) -> Vec<Problem> {
        let has_dialled = led_for >= REACHED_WITHIN;
        let mut suspected = Vec::new();
        // A *complaint* is a member's report that it follows this node but cannot connect to it.
        if has_dialled && self.replica.identity.pools.has_complaint() {
            suspected.push(Problem::Uncallable);
        }
        if self.replica.network.lock().stalled_ms >= NetworkStatus::STALLED_MS {
            suspected.push(Problem::EntriesLost);
        }
        // The two problems above can keep an elected leader from ever serving. The others matter
        // only once it serves.
        if !self.replica.is_leading() {
            return suspected;
        }
        let own = self.fitness();
        if own.is_full {
            suspected.push(Problem::DiskFull);
        }
        if own.lacks.is_some_and(|lacks| !lacks.is_empty()) {
            suspected.push(Problem::PolicyMissing);
        }
        let round = self.survey.latest();
        let mut reports = round.values().filter(|one| one.voter).filter_map(Surveyed::report);
        if has_dialled
            && reports.any(|report| self.count_voters(&report.notes.reached) > own.reaches)
        {
            suspected.push(Problem::VoterCutOff);
        }
        suspected
    }

    /// The first of `problems` that a hand-over would solve, and the voters that would solve it,
    /// best first.
    async fn first_solvable(&self, problems: Vec<Problem>) -> Option<(Problem, Vec<u64>)> {
        if problems.is_empty() {
            return None;
        }
        let candidates = self.candidates().await;
        let mut each = problems.into_iter().map(|it| (it, candidates.rank(Occasion::Problem(it))));
        each.find(|(_, ranked)| !ranked.is_empty())
    }

    /// Passes the leadership to voter `to`. If `problem` is a network fault that would also break
    /// an ordinary transfer, this node resigns instead.
    async fn hand_over_to_solve(&self, problem: Problem, to: u64) {
        let what = describe(problem);
        if matches!(problem, Problem::Uncallable | Problem::EntriesLost) {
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

fn describe(problem: Problem) -> &'static str {
    match problem {
        Problem::Uncallable => {
            "heartbeats reach the other voters but they cannot connect to this leader. Check the \
             firewall in front of this node's peer port"
        }
        Problem::EntriesLost => {
            "heartbeats reach the other voters but log entries do not. Check the MTU of this \
             node's network"
        }
        Problem::DiskFull => "this node is low on disk space",
        Problem::PolicyMissing => "this node cannot run a policy",
        Problem::VoterCutOff => "this node cannot reach a voter that another one reaches",
    }
}
