//! The Cluster page: whether there is a quorum and how many voters may still fail, the state of
//! each node, and how much of each limit is used. The overview shares its sentence about the quorum
//! and its warnings.

use super::concerns::Concern;
use super::prelude::*;
use api::{Cluster, ClusterNode, NodeRole};

/// How many voters there are, and how many of them could help to form a quorum now.
#[derive(Clone, Copy)]
pub(super) struct Quorum {
    pub(super) voters: usize,
    pub(super) up: usize,
}

impl Quorum {
    /// Counts the nodes for which `votes` is true as the voters. A form can thus also show the
    /// quorum as it would be after a change of the members.
    pub(super) fn of(cluster: &Cluster<'_>, votes: impl Fn(&ClusterNode<'_>) -> bool) -> Self {
        let voters = || cluster.nodes.iter().filter(|node| votes(node));
        let up = voters().filter(|node| node.is_fit()).count();
        Self { voters: voters().count(), up }
    }

    /// How many more voters may fail, or `None` if the quorum is already lost.
    pub(super) fn spare(self) -> Option<usize> {
        self.up.checked_sub(self.voters / 2 + 1)
    }

    pub(super) fn words(self) -> String {
        let Self { voters, up } = self;
        let margin = match (voters, self.spare()) {
            (0, _) => return "The cluster has no voting member.".to_owned(),
            (1, Some(_)) => {
                return "There is one voter. If it fails, the service stops.".to_owned();
            }
            (_, None) => "nothing can be granted or renewed".to_owned(),
            (_, Some(0)) => "the next failure stops the service".to_owned(),
            (_, Some(spare)) => format!("{spare} may fail"),
        };
        let verb = if up == 1 { "is" } else { "are" };
        format!(
            "{up} of {voters} voters {verb} up. A quorum needs {}, so {margin}.",
            voters / 2 + 1
        )
    }
}

/// The limit on tokens is so high that its exact digits tell a reader nothing, so it is shown in
/// this unit.
const QUADRILLION: u64 = 10_u64.pow(15);

/// Formats the use or the maximum of the named limit, briefly enough for a column on a phone.
fn amount(limit: &str, value: u64) -> String {
    if limit.ends_with("_bytes") {
        format::bytes(value)
    } else if value >= QUADRILLION {
        format!("{} quadrillion", value / QUADRILLION)
    } else {
        format::number(value)
    }
}

#[derive(Template)]
#[template(path = "cluster.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    cluster: &'a Cluster<'a>,
    quorum: Quorum,
    /// The concerns (problems that need an operator) that link to this page from the overview.
    concerns: Vec<Concern>,
}

impl Page<'_> {
    fn round_trip(&self, node: &ClusterNode<'_>) -> Option<String> {
        self.cluster.round_trip_ms(node.id).map(|ms| format!("{ms:.1} ms"))
    }

    /// The number of committed log entries that the node has not applied yet.
    fn lag(&self, node: &ClusterNode<'_>) -> Option<u64> {
        let committed = self.cluster.nodes.iter().filter_map(|node| node.committed_index).max()?;
        Some(committed.saturating_sub(node.applied_index?))
    }
}

/// Sentences about each node that is in trouble, and about releases or settings that differ between
/// the nodes although they should not.
pub(super) fn warnings(cluster: &Cluster<'_>) -> Vec<String> {
    let nodes = &cluster.nodes;
    let mut warnings = Vec::new();
    for ClusterNode { id, unreachable, unfit, waits_for, storage_full, .. } in nodes {
        warnings.extend(unreachable.iter().map(|why| format!("Node {id} is unreachable: {why}")));
        warnings.extend(
            unfit
                .iter()
                .map(|why| format!("Node {id} is unhealthy and does not count as up: {why}.")),
        );
        warnings.extend(
            waits_for.iter().map(|why| format!("Node {id} is not ready: it waits for {why}")),
        );
        if *storage_full == Some(true) {
            warnings.push(format!("The disk of node {id} is full."));
        }
    }
    let builds = nodes.iter().filter_map(|node| Some((node.version.as_ref()?, &node.commit)));
    if builds.clone().min() != builds.max() {
        warnings.push("The nodes run different versions. Finish the upgrade.".to_owned());
    }
    let profiles = nodes.iter().filter_map(|node| node.raft_profile.as_ref());
    if profiles.clone().min() != profiles.max() {
        warnings.push(
            "The nodes differ in `--raft-profile`. Use the same profile on all of them.".to_owned(),
        );
    }
    warnings
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let (cluster, attention) = join!(cx.get("/v1/cluster").send(), cx.get("/v1/attention").send());
    let cluster: &Cluster<'_> = &cluster?;
    let mut concerns = attention.map(|it| Concern::all(cx, &it, Some(cluster))).unwrap_or_default();
    concerns.retain(|concern| concern.links.iter().any(|(_, to)| to.page == cx.name));
    cx.page(Page { cx, concerns, quorum: Quorum::of(cluster, |node| node.voter), cluster })
}

#[cfg(test)]
mod tests {
    use super::Quorum;

    #[test]
    fn the_quorum_is_a_majority_of_all_voters() {
        for (voters, up, end) in [
            (1, 1, "If it fails, the service stops."),
            (2, 2, "needs 2, so the next failure stops the service."),
            (3, 3, "needs 2, so 1 may fail."),
            (4, 2, "needs 3, so nothing can be granted or renewed."),
            (5, 4, "needs 3, so 1 may fail."),
        ] {
            let words = Quorum { voters, up }.words();
            assert!(words.ends_with(end), "{words}");
        }
    }
}
