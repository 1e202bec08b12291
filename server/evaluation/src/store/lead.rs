//! Keeps the leadership with a node that can run the enforced policies.
//!
//! A leader hands over only to a voter that lacks strictly less. A process never loses code that it
//! has compiled, so the leadership does not come back for the same reason.

use super::PolicyStore;
use leasehold_convert::{ApiError, problem};
use leasehold_node::{NodeView, Topic};
use leasehold_policy_host::{Inquiry, Lacks};
use std::cmp::Reverse;
use std::time::{Duration, Instant};

/// Asks for a node's offer. A release that does not know the question sends its plain report.
const OFFER: &[u8] = b"offer";
/// Another must do better at two looks in a row. Nodes that compile together end a moment apart.
const LOOK_AGAIN: Duration = Duration::from_millis(500);
/// The pause after an attempt. Each one interrupts all clients.
const PAUSE: Duration = Duration::from_secs(10);

impl PolicyStore {
    /// Answers another member's question about this node's policies.
    pub fn report(&self, question: &[u8], is_ready: impl Fn() -> bool) -> Vec<u8> {
        if let Ok(inquiry) = serde_json::from_slice::<Inquiry>(question) {
            return self.engine.answer(&inquiry, self.counts_since);
        }
        match question {
            OFFER => self.engine.offer(is_ready()),
            _ => self.engine.report(Instant::now()),
        }
    }

    /// Hands over whenever this node leads and another can do better. It never returns.
    pub(crate) async fn keep_able_leader(&self) {
        let mut seen_before = false;
        loop {
            tokio::time::sleep(LOOK_AGAIN).await;
            self.note_members();
            let better = self.better().await;
            let steady = std::mem::replace(&mut seen_before, better.is_some());
            let Some((to, why)) = better.filter(|_| steady) else { continue };
            match self.node.transfer(Some(to)).await {
                Ok(_) => tracing::warn!(
                    to,
                    why,
                    "leadership was transferred, because this node cannot run a policy"
                ),
                Err(error) => tracing::warn!(
                    to,
                    why,
                    %error,
                    "this leader cannot run a policy, and failed to transfer leadership to a node \
                     that can; it will try again"
                ),
            }
            tokio::time::sleep(PAUSE).await;
            seen_before = false;
        }
    }

    /// A voter that can do better than this leader, and what the leader lacks.
    async fn better(&self) -> Option<(u64, String)> {
        if !self.node.is_leading() || self.own_lacks().is_empty() {
            return None;
        }
        let (voters, own) = (self.voters().await, self.own_lacks());
        strictly_best(&voters, &own).map(|(id, why)| (id, why.to_owned()))
    }

    /// Refuses a successor that can run less than this node. If none is named, chooses one where the
    /// node's own choice could be such a voter.
    pub async fn successor(&self, to: Option<u64>) -> Result<Option<u64>, ApiError> {
        if !self.node.is_leading() || !self.engine.is_active() {
            return Ok(to);
        }
        let (voters, own) = (self.voters().await, self.own_lacks());
        let mut meant = voters.iter().filter(|(voter, _)| to.is_none_or(|to| to == voter.id));
        let Some((id, why)) =
            meant.find_map(|(voter, lacks)| Some((voter.id, beyond(lacks, &own)?)))
        else {
            return Ok(to);
        };
        let other = best(&voters, &own).filter(|_| to.is_none());
        other
            .map(|(voter, _)| Some(voter.id))
            .ok_or_else(|| problem::cluster::lacks_policy(id, why).into())
    }

    fn own_lacks(&self) -> Lacks {
        let engine = &self.engine;
        engine.lacks(&engine.offer(true)).unwrap_or_default()
    }

    /// The other voters that answer.
    async fn voters(&self) -> Vec<(NodeView, Lacks)> {
        let node = &self.node;
        let (view, offers) =
            tokio::join!(node.cluster_view(), node.reports(Topic::Policies, OFFER.into()));
        let others = view.nodes.into_iter().filter(|one| one.voter && one.id != node.id());
        let offer = |id| offers.iter().find(|(from, _)| *from == id)?.1.as_deref();
        others
            .filter_map(|one| self.engine.lacks(offer(one.id)?).map(|lacks| (one, lacks)))
            .collect()
    }
}

fn strictly_best<'a>(voters: &[(NodeView, Lacks)], own: &'a Lacks) -> Option<(u64, &'a str)> {
    let (voter, lacks) = best(voters, own)?;
    Some((voter.id, beyond(own, lacks)?))
}

/// The first lack of one node that the other does not have.
fn beyond<'a>(lacks: &'a Lacks, other: &Lacks) -> Option<&'a str> {
    lacks.iter().find(|(what, _)| !other.contains_key(*what)).map(|(_, why)| why.as_str())
}

/// Of the voters that can serve and are no worse than the leader, the one that lacks least.
fn best<'a>(voters: &'a [(NodeView, Lacks)], own: &Lacks) -> Option<&'a (NodeView, Lacks)> {
    let able = voters.iter().filter(|(voter, lacks)| {
        let serves =
            voter.status.as_ref().is_some_and(|it| it.waits_for.is_none() && !it.storage_full);
        serves && voter.unhealthy.is_none() && beyond(lacks, own).is_none()
    });
    able.min_by_key(|(voter, lacks)| (lacks.len(), Reverse(voter.log_index)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::ready_for_policies;
    use leasehold_node::NodeStatus;

    #[tokio::test]
    async fn only_a_voter_that_serves_and_lacks_strictly_less_takes_over() {
        let alone = ready_for_policies().await;
        let view = alone.node.cluster_view().await.nodes.remove(0);
        let well = view.status.clone().expect("its own status");
        let lacks = |names: &str| -> Lacks {
            names.split_whitespace().map(|name| (Some(name.into()), name.to_owned())).collect()
        };
        let voter = |id, status, names| (NodeView { id, status, ..view.clone() }, lacks(names));
        let own = lacks("a b");
        let mut voters = vec![
            voter(2, Some(well.clone()), "a b"),
            voter(3, Some(NodeStatus { storage_full: true, ..well.clone() }), ""),
            voter(4, Some(NodeStatus { waits_for: Some("its log".into()), ..well.clone() }), ""),
            voter(5, None, ""),
            (NodeView { id: 9, unhealthy: Some("its disk hangs"), ..view.clone() }, lacks("")),
            voter(6, Some(well.clone()), "c"),
        ];
        assert_eq!(strictly_best(&voters, &own), None);
        voters.push(voter(7, Some(well.clone()), "a"));
        assert_eq!(strictly_best(&voters, &own), Some((7, "b")));
        voters.push(voter(8, Some(well), ""));
        assert_eq!(strictly_best(&voters, &own), Some((8, "a")));
        alone.node.shutdown().await;
    }
}
