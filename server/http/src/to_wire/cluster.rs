//! Wire shapes of the cluster status.

use leasehold_node::{ClusterView, NodeRole, NodeView};
use leasehold_wire as wire;

pub(crate) fn cluster(view: &ClusterView) -> wire::ClusterReport<'_> {
    let status = wire::ClusterStatus {
        cluster_id: view.cluster.map(|id| id.to_string().into()),
        leader: view.leader,
        term: view.term,
        this_node: view.this_node,
        nodes: view.nodes.iter().map(node).collect(),
    };
    wire::ClusterReport::new(status, view.nodes.iter().filter_map(network).collect())
}

fn network(view: &NodeView) -> Option<wire::MemberNetwork> {
    let network = view.status.as_ref()?.network.as_ref()?;
    let warnings = super::network::concerns(network).into_iter().map(|it| it.message.into_owned());
    Some(wire::MemberNetwork::new(view.id, network.round_trip_us, warnings.collect()))
}

fn node(view: &NodeView) -> wire::NodeStatus<'_> {
    let status = view.status.as_ref();
    let node = wire::ClusterNode {
        id: view.id,
        peer_addr: (&*view.peer_addr).into(),
        http_addr: (&*view.http_addr).into(),
        role: role(view.role),
        voter: view.voter,
        log_index: view.log_index,
        committed_index: status.and_then(|status| status.committed_index),
        applied_index: view.applied_index,
        snapshot_index: status.and_then(|status| status.snapshot_index),
        revision: status.map(|status| status.revision.to_string().into()),
        version: view.version.as_deref().map(Into::into),
        commit: status.map(|status| &*status.commit).filter(|it| !it.is_empty()).map(Into::into),
        commands_version: status.map(|status| status.commands),
        raft_profile: status.and_then(|status| status.timing?.profile()).map(Into::into),
        uptime_ms: status.map(|status| status.uptime_ms),
        disk_free_bytes: status.map(|status| status.disk_free_bytes),
        storage_full: status.map(|status| status.storage_full),
        clock_ahead_ms: view.clock_ahead_ms,
        waits_for: status.and_then(|status| status.waits_for.as_deref()).map(Into::into),
        unreachable: view.unreachable.as_deref().map(Into::into),
    };
    wire::NodeStatus { node, unfit: view.unfit.map(Into::into) }
}

fn role(role: NodeRole) -> wire::NodeRole {
    match role {
        NodeRole::Leader => wire::NodeRole::Leader,
        NodeRole::Follower => wire::NodeRole::Follower,
        NodeRole::Learner => wire::NodeRole::Learner,
        NodeRole::Unreachable => wire::NodeRole::Unreachable,
    }
}
