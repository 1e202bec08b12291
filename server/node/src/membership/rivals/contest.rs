//! Decides whether a node *gives way*, that is, stops serving and exits, because it has found a
//! *rival*: a node of another cluster that its clients may reach too. Both clusters would grant the
//! same locks. There is no I/O here.
//!
//! The nodes compare their [`Standing`]s, which say whether each has a quorum, has been used and
//! serves. The weaker one gives way. The rules R1 to R5 are explained at the top of [the parent
//! module](super).

use crate::cluster_id::Lineage;
use crate::codec::Standing;
use std::time::Duration;

/// How long a node waits for a weaker rival to give way, before it gives way itself (R2).
///
/// That is enough for the rival to look for its own rivals twice, even if each look waits for an
/// address that does not answer.
const GIVES_WAY_WITHIN: Duration = Duration::from_secs(10);

/// A node of another cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rival {
    pub(super) address: String,
    pub(super) standing: Standing,
    /// Whether the rival's address is in this node's `--peers` or `--join`. If not, this node knows
    /// of the rival only because the rival has called it.
    pub(super) is_listed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Starting,
    Serving,
}

/// This node, with the facts that decide whether it gives way to a rival.
#[derive(Debug, Clone, Copy)]
pub(super) struct Contestant {
    pub(super) phase: Phase,
    pub(super) standing: Standing,
    pub(super) is_sole_voter: bool,
    /// Whether the node was restored or recovered, is still the only member, and has granted
    /// nothing since.
    pub(super) is_unused_restore: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    GoOn,
    /// This rival is expected to give way, and still has time to do so. The node looks again later.
    Await(Rival),
    GiveWay(Rival),
}

impl Contestant {
    /// Decides whether this node gives way, by comparing it with the strongest rival that can stop
    /// it (R2). `waited` is how long it has already waited for a rival to give way.
    pub(super) fn decide(&self, rivals: &[Rival], waited: Duration) -> Verdict {
        let strongest = rivals.iter().filter(|it| self.heeds(it)).max_by_key(|it| it.standing);
        let Some(rival) = strongest.cloned() else { return Verdict::GoOn };
        // A node that is in use never gives way at once to an unused rival, even if only the rival
        // has a quorum now. The quorum of a starting cluster comes and goes. The rival may have
        // seen this node with a quorum and be giving way already, and then both would stop.
        let has_more_to_lose = self.standing.is_used && !rival.standing.is_used;
        let is_outranked = self.standing < rival.standing && !has_more_to_lose;
        // Waiting for a rival without a quorum is pointless. It does not get far enough in its
        // start to look for rivals, so it will never give way.
        let will_stay = !rival.standing.has_quorum || waited >= GIVES_WAY_WITHIN;
        if is_outranked || will_stay {
            self.assert_may_give_way(&rival);
            return Verdict::GiveWay(rival);
        }
        debug_assert!(
            rivals.iter().filter(|it| self.heeds(it) && it.standing.has_quorum).all(|it| {
                it.standing <= self.standing || (self.standing.is_used && !it.standing.is_used)
            }),
            "R2: a node waits only for rivals that are weaker, or unused while it is in use"
        );
        Verdict::Await(rival)
    }

    /// Checks, in debug builds, that each rule allows this node to give way to `rival`.
    fn assert_may_give_way(&self, rival: &Rival) {
        let is_starting = self.phase == Phase::Starting;
        debug_assert!(
            self.is_sole_voter || is_starting,
            "R1: only a sole voter gives way after its start"
        );
        debug_assert!(
            rival.is_listed || self.is_unused_restore,
            "R3: only an unused restore gives way to a node that has merely called it"
        );
        debug_assert!(
            rival.standing.has_quorum || (self.is_sole_voter && is_starting),
            "R4: a rival without a quorum stops only a sole voter that is starting"
        );
        debug_assert!(
            self.is_sole_voter
                || Lineage::of(rival.standing.cluster)
                    .may_succeed(Lineage::of(self.standing.cluster)),
            "R5: several voters give way only to a possible successor"
        );
    }

    /// Whether `rival` can make this node give way at all, whatever their standings (R1, R3, R4 and
    /// R5).
    pub(super) fn heeds(&self, rival: &Rival) -> bool {
        // A rival that has only called this node can stop nothing but an unused restore (R3).
        // Otherwise an outdated address in another cluster's settings could stop a service that is
        // in use.
        if !rival.is_listed && !self.is_unused_restore {
            return false;
        }
        let may_succeed =
            Lineage::of(rival.standing.cluster).may_succeed(Lineage::of(self.standing.cluster));
        match self.phase {
            Phase::Starting if self.is_sole_voter => true,
            Phase::Starting => rival.standing.has_quorum && may_succeed,
            Phase::Serving => self.is_sole_voter && rival.standing.has_quorum,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_core::ClusterId;

    /// Every node that can look for rivals, and so has a quorum.
    fn every_node(cluster: ClusterId) -> Vec<Contestant> {
        let mut all = Vec::new();
        for phase in [Phase::Starting, Phase::Serving] {
            let serves = phase == Phase::Serving;
            let standing = Standing { has_quorum: true, is_used: true, serves, cluster };
            let member =
                Contestant { phase, standing, is_sole_voter: false, is_unused_restore: false };
            let alone = Contestant { is_sole_voter: true, ..member };
            let new = Contestant { standing: Standing { is_used: false, ..standing }, ..alone };
            all.extend([member, alone, new, Contestant { is_unused_restore: true, ..new }]);
        }
        all
    }

    fn every_pair(other: fn(ClusterId) -> Lineage) -> Vec<(Contestant, Contestant)> {
        let own = Lineage::new().draw_id();
        let others = every_node(other(own).draw_id());
        every_node(own)
            .into_iter()
            .flat_map(|own| others.iter().map(move |it| (own, *it)))
            .collect()
    }

    fn child(parent: ClusterId) -> Lineage {
        Lineage::child_of(Some(parent))
    }

    fn listed(node: Contestant) -> Rival {
        Rival { address: "b:7171".to_owned(), standing: node.standing, is_listed: true }
    }

    fn gives_way(own: Contestant, rival: Rival, waited: Duration) -> bool {
        matches!(own.decide(&[rival], waited), Verdict::GiveWay(_))
    }

    #[test]
    fn no_stranger_and_no_ancestor_stops_or_delays_a_cluster_of_several_voters() {
        let ancestors = every_pair(child).into_iter().map(|(parent, child)| (child, parent));
        for (own, other) in every_pair(|_| Lineage::new()).into_iter().chain(ancestors) {
            let goes_on = own.decide(&[listed(other)], GIVES_WAY_WITHIN) == Verdict::GoOn;
            assert_eq!(goes_on, !own.is_sole_voter, "{own:?} {other:?}");
        }
    }

    #[test]
    fn a_possible_successor_that_stays_stops_all_but_a_larger_cluster_that_serves() {
        for (own, other) in [every_pair(child), every_pair(|_| Lineage::child_of(None))].concat() {
            let can_stop = own.is_sole_voter || own.phase == Phase::Starting;
            assert_eq!(
                gives_way(own, listed(other), GIVES_WAY_WITHIN),
                can_stop,
                "{own:?} {other:?}"
            );
        }
    }

    #[test]
    fn of_two_that_see_each_other_at_most_one_gives_way_at_once_and_never_the_only_used_one() {
        for (own, other) in every_pair(child) {
            let yields = gives_way(own, listed(other), Duration::ZERO);
            let wins = gives_way(other, listed(own), Duration::ZERO);
            assert!(!(yields && wins), "{own:?} {other:?}");
            if own.is_sole_voter && other.is_sole_voter {
                assert!(yields || wins, "{own:?} {other:?}");
            }
            if own.standing.is_used && !other.standing.is_used {
                assert!(wins, "{own:?} {other:?}");
            }
        }
    }

    #[test]
    fn a_caller_stops_only_an_unused_restore_and_a_lost_node_only_a_sole_voter_that_starts() {
        for (own, mut other) in every_pair(child) {
            let caller = Rival { is_listed: false, ..listed(other) };
            assert_eq!(gives_way(own, caller, GIVES_WAY_WITHIN), own.is_unused_restore);
            other.standing.has_quorum = false;
            let starts_alone = own.is_sole_voter && own.phase == Phase::Starting;
            assert_eq!(gives_way(own, listed(other), Duration::ZERO), starts_alone);
        }
    }
}
