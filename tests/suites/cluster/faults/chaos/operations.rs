//! What happens to a healthy cluster in the ordinary course of things. No member may exit because of it.

use std::collections::BTreeSet;

use super::Chaos;
use super::site::MEMBERS_MAX;
use crate::TIMEOUT;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    RollingRestart,
    /// All nodes die at once, and come back within a second or two of each other. Meanwhile, new
    /// services have been started at the addresses of former members.
    PowerCut,
    /// A follower restarts while all members that the quorum can spare are stopped.
    RestartInBareQuorum,
    /// After a power cut, saving a vote takes longer than `lan` waits for an election.
    StartOnSlowDisks,
    /// After a power cut all clocks are wrong, and after the next one they are right.
    StartWithWrongClocks,
    Replace,
    /// By two members, one at a time. A cluster that cannot grow shrinks first.
    Grow,
    /// The opposite.
    Shrink,
}

impl Operation {
    pub(super) const ALL: [Self; 8] = [
        Self::RollingRestart,
        Self::Replace,
        Self::PowerCut,
        Self::RestartInBareQuorum,
        Self::StartOnSlowDisks,
        Self::StartWithWrongClocks,
        Self::Grow,
        Self::Shrink,
    ];
}

impl Chaos<'_, '_> {
    pub(super) fn operate(&mut self, operation: Operation) {
        let members = self.trial.cluster.ids();
        self.tell(&format!("{operation:?}"), format_args!("members {members:?}"));
        let keeps_a_quorum = match operation {
            Operation::PowerCut
            | Operation::RestartInBareQuorum
            | Operation::StartOnSlowDisks
            | Operation::StartWithWrongClocks => false,
            Operation::RollingRestart => self.minority() > 0,
            Operation::Replace | Operation::Grow | Operation::Shrink => true,
        };
        let steps = |chaos: &mut Self| match operation {
            Operation::RollingRestart => chaos.restart_one_by_one(),
            Operation::PowerCut => chaos.cut_power_beside_strangers(),
            Operation::RestartInBareQuorum => chaos.restart_in_bare_quorum(),
            Operation::StartOnSlowDisks => chaos.start_on_slow_disks(),
            Operation::StartWithWrongClocks => chaos.start_with_wrong_clocks(),
            Operation::Replace => chaos.replace_any(),
            Operation::Grow => chaos.grow(),
            Operation::Shrink => chaos.shrink(),
        };
        if keeps_a_quorum {
            self.beside_a_holder(steps);
        } else {
            steps(self);
        }
        self.calm();
    }

    /// Like an orchestrator, it goes on as soon as the node is ready.
    fn restart_one_by_one(&mut self) {
        for id in self.trial.random.shuffled(self.trial.cluster.ids()) {
            self.stop(id);
            self.all_serve(&format!("after the restart of node {id}"));
        }
    }

    pub(super) fn stop(&mut self, id: u64) {
        let logged = self.trial.cluster.node(id).read_log().len();
        let status = self.trial.cluster.stop(id, TIMEOUT);
        assert!(status.success(), "node {id} was stopped, and ended with {status}");
        let log = self.trial.cluster.node(id).read_log().split_off(logged);
        assert!(!log.contains(" ERROR "), "node {id} was stopped, and logged: {log}");
    }

    /// A dead member goes before the new one comes, and a running one after that.
    fn replace_any(&mut self) {
        let gone = self.choose(self.trial.cluster.leader());
        if self.minority() > 0 && self.trial.random.chance(50) {
            self.trial.cluster.kill9(gone);
            self.remove_member(gone);
            self.add_voter();
        } else {
            self.add_voter();
            self.remove_member(gone);
            self.all_serve("after a replacement");
        }
    }

    fn grow(&mut self) {
        if self.places.len() == MEMBERS_MAX {
            self.shrink();
        }
        self.add_voter();
        self.add_voter();
    }

    fn shrink(&mut self) {
        if self.places.len() == 1 {
            self.grow();
        }
        for _ in 0..2 {
            let gone = self.choose(self.trial.cluster.leader());
            self.remove_member(gone);
            self.all_serve(&format!("after the removal of node {gone}"));
        }
    }

    fn add_voter(&mut self) {
        let id = self.add_learner();
        self.promote(id);
        self.all_serve(&format!("after the promotion of node {id}"));
    }

    pub(super) fn all_serve(&mut self, when: &str) {
        self.demand_service(&BTreeSet::new(), self.bounds.failover, when);
    }
}
