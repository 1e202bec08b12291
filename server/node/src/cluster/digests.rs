//! Compares *digests*, which are hashes of the lock table, between nodes.
//!
//! The same log must give the same state. A node that diverges through a memory, disk or program
//! fault would issue grants that the others have not. So each node compares its digest with the
//! voters' digests at the same log index. If its digest differs from the majority's, the node stops
//! and bars its data directory against a restart. If all voters answer and no digest has a
//! majority, the leader's digest counts as correct.
//!
//! A voter that reports no digest for that index may be down or behind. If the verdict depends on
//! such a voter, the node asks again later.

use crate::cluster::peers::PeerClient;
use crate::cluster::replica::Replica;
use crate::codec::{self, Reply};
use crate::metrics::Metrics;
use crate::quorum::majority_of;
use crate::runtime;
use crate::types::Member;
use futures_util::future::join_all;
use leasehold_core::DIGEST_VERSION;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The timeout for a peer's reply.
const REPLY_WITHIN: Duration = Duration::from_secs(2);
/// The pause before the voters are asked again for a missing digest.
const AGAIN: Duration = Duration::from_secs(2);
/// The most attempts for one log index.
const AGAIN_MAX: u32 = 60;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// This node agrees with the majority or, without one, with the leader.
    Sound,
    /// The verdict depends on a missing digest.
    Unknown,
    /// This node's state is wrong.
    Diverged {
        /// The correct digest.
        theirs: u128,
    },
}

/// Decides whether this node's digest, `ours`, is correct.
///
/// `others` has the digest of each other voter, or `None` where it is missing. `leader` is the
/// leader's digest if another node leads. `ours` counts towards a majority only if this node is a
/// voter.
fn compare(ours: u128, others: &[Option<u128>], is_voter: bool, leader: Option<u128>) -> Verdict {
    let voters = others.len() + usize::from(is_voter);
    let mut counts: BTreeMap<u128, usize> = BTreeMap::new();
    for digest in others.iter().copied().flatten().chain(is_voter.then_some(ours)) {
        *counts.entry(digest).or_default() += 1;
    }
    let agreed = counts.iter().find(|(_, count)| **count >= majority_of(voters));
    match agreed {
        Some((digest, _)) if *digest != ours => Verdict::Diverged { theirs: *digest },
        Some(_) => Verdict::Sound,
        None if others.iter().any(Option::is_none) => Verdict::Unknown,
        None => match leader {
            Some(theirs) if theirs != ours => Verdict::Diverged { theirs },
            _ => Verdict::Sound,
        },
    }
}

pub(crate) struct DigestCheck {
    pub(crate) replica: Arc<Replica>,
    pub(crate) metrics: Metrics,
}

impl DigestCheck {
    /// Compares digests until the node stops.
    pub(crate) async fn run(self) {
        tokio::select! {
            () = self.compare_all() => {}
            () = self.replica.stopped.wait() => {}
        }
    }

    async fn compare_all(&self) {
        let digests = &self.replica.shared.digests;
        loop {
            digests.ready.notified().await;
            let Some((index, ours)) = digests.newest() else { continue };
            if let Some(theirs) = self.differs(index, ours).await {
                self.stop_diverged(index, ours, theirs);
                // `stop_diverged` has reported a fatal fault, whose handler ends the process. This
                // task only waits for that.
                return self.replica.stopped.wait().await;
            }
        }
    }

    /// Returns the correct digest at `index` if ours differs.
    async fn differs(&self, index: u64, ours: u128) -> Option<u128> {
        for _ in 0..AGAIN_MAX {
            match self.compare_at(index, ours).await {
                Verdict::Sound => {
                    self.metrics.digests_compared.inc();
                    return None;
                }
                Verdict::Diverged { theirs } => return Some(theirs),
                Verdict::Unknown => {}
            }
            // If this node has a newer digest after the pause, it compares that one instead. Peers
            // keep only their recent digests, and may have dropped the one at `index`.
            runtime::sleep(AGAIN).await;
            if self.replica.shared.digests.newest().is_some_and(|(newest, _)| newest > index) {
                self.replica.shared.digests.ready.notify_one();
                return None;
            }
        }
        None
    }

    async fn compare_at(&self, index: u64, ours: u128) -> Verdict {
        let us = self.replica.id;
        let members = self.replica.shared.membership().membership().clone();
        let voters: Vec<u64> = members.voter_ids().collect();
        let peers = voters.iter().filter(|id| **id != us);
        let peers = peers.filter_map(|id| Some((*id, members.get_node(id)?.clone())));
        let digests = join_all(
            peers.map(|(id, member)| async move { (id, self.digest_of(id, &member, index).await) }),
        );
        let digests: BTreeMap<u64, Option<u128>> = digests.await.into_iter().collect();
        let leader =
            self.replica.leader().and_then(|leader| digests.get(&leader).copied().flatten());
        let others: Vec<Option<u128>> = digests.into_values().collect();
        compare(ours, &others, voters.contains(&us), leader)
    }

    async fn digest_of(&self, id: u64, member: &Member, index: u64) -> Option<u128> {
        let mut line = PeerClient::new(self.replica.identity.clone(), id, member);
        match line.call(codec::encode_digests_request(), REPLY_WITHIN).await {
            Ok(Reply::Digests(digests)) if digests.version == DIGEST_VERSION => {
                digests.known.iter().find(|(known, _)| *known == index).map(|(_, digest)| *digest)
            }
            Ok(_) => None,
            Err(cause) => {
                tracing::debug!(%cause, node = id, "a peer did not report its state digests");
                None
            }
        }
    }

    fn stop_diverged(&self, index: u64, ours: u128, theirs: u128) {
        self.metrics.diverged.set(1);
        let why = format!(
            "the state of node {} has diverged: at log entry {index} its digest is {ours:032x}, \
             and that of the other nodes is {theirs:032x}, so the same log did not give the same \
             state. The data is kept as it is. Report this error, remove this node from the \
             cluster, and join an empty node under a new id",
            self.replica.id
        );
        tracing::error!(
            index,
            ours = format!("{ours:032x}"),
            theirs = format!("{theirs:032x}"),
            "the state of this node has diverged"
        );
        self.replica.identity.stop_barred(why);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_differs_from_a_majority_is_wrong() {
        let (x, y) = (Some(1), Some(2));
        let diverged = Verdict::Diverged { theirs: 2 };
        assert_eq!(compare(1, &[y, y], true, y), diverged);
        assert_eq!(compare(1, &[y, y], true, None), diverged, "also the leader");
        assert_eq!(compare(1, &[x, y], true, y), Verdict::Sound, "the leader is the odd one");
        assert_eq!(compare(1, &[x, x], true, x), Verdict::Sound);
        // A learner has no vote in it.
        assert_eq!(compare(1, &[y, y, x], false, x), diverged);
        assert_eq!(compare(1, &[x, x, y], false, y), Verdict::Sound);
        // A tie between four voters.
        assert_eq!(compare(1, &[x, y, y], true, y), diverged, "the leader's counts");
        assert_eq!(compare(1, &[x, y, y], true, x), Verdict::Sound);
        assert_eq!(compare(1, &[x, y, y], true, None), Verdict::Sound, "this is the leader");
    }

    #[test]
    fn no_node_is_judged_by_what_is_not_known() {
        let (x, y) = (Some(1), Some(2));
        assert_eq!(compare(1, &[None, y], true, y), Verdict::Unknown);
        assert_eq!(compare(1, &[None, None], true, None), Verdict::Unknown);
        assert_eq!(compare(1, &[x, None], true, x), Verdict::Sound, "whatever the third has");
        assert_eq!(compare(1, &[y, y, None, None], true, y), Verdict::Unknown);
        assert_eq!(compare(1, &[y, y, y, None], true, y), Verdict::Diverged { theirs: 2 });
        assert_eq!(compare(1, &[], true, None), Verdict::Sound, "alone");
    }
}
