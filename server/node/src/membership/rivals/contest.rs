//! Decides whether a node gives way to its rivals, from plain values.

use crate::codec::Standing;
use std::time::Duration;

/// The time for two looks of the rival, each of which may wait for a silent address.
const GIVES_WAY_WITHIN: Duration = Duration::from_secs(10);

/// A node of another cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rival {
    pub(super) address: String,
    pub(super) standing: Standing,
    /// False for a node that this one knows of only by its call.
    pub(super) is_listed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Starting,
    Serving,
}

/// The node that decides.
#[derive(Debug, Clone, Copy)]
pub(super) struct Contestant {
    pub(super) phase: Phase,
    pub(super) standing: Standing,
    pub(super) is_sole_voter: bool,
    /// It was restored or recovered, is still alone, and has granted nothing.
    pub(super) is_unused_restore: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    GoOn,
    /// This rival is weaker, and still has time to give way.
    Await(Rival),
    GiveWay(Rival),
}

impl Contestant {
    /// Weighs this node against its strongest rival (R2), for which it has `waited` so far.
    pub(super) fn decide(&self, rivals: &[Rival], waited: Duration) -> Verdict {
        let strongest = rivals.iter().filter(|it| self.heeds(it)).max_by_key(|it| it.standing);
        let Some(rival) = strongest.cloned() else { return Verdict::GoOn };
        // The quorum of a starting cluster comes and goes. An unused rival may have seen it, and
        // be giving way already.
        let has_more_to_lose = self.standing.is_used && !rival.standing.is_used;
        let is_outranked = self.standing < rival.standing && !has_more_to_lose;
        // A node without a quorum does not get far enough in its start to look for rivals.
        let will_stay = !rival.standing.has_quorum || waited >= GIVES_WAY_WITHIN;
        if is_outranked || will_stay { Verdict::GiveWay(rival) } else { Verdict::Await(rival) }
    }

    /// Whether the rival can stop this node at all.
    fn heeds(&self, rival: &Rival) -> bool {
        // A stale address in another cluster must not stop a service that is in use.
        if !rival.is_listed && !self.is_unused_restore {
            return false;
        }
        match self.phase {
            Phase::Starting if self.is_sole_voter => true,
            Phase::Starting => rival.standing.has_quorum,
            Phase::Serving => self.is_sole_voter && rival.standing.has_quorum,
        }
    }
}
