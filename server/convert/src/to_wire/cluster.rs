//! Converts a node's view of its cluster to the JSON of `GET /v1/cluster`.

use leasehold_node::{ClusterView, NodeRole, NodeView};
use leasehold_wire::api;

/// The cluster's status. Fields that a member reports itself are absent if it has not answered.
pub fn cluster(view: &ClusterView) -> api::Cluster<'_> {
    let mut shape = api::Cluster::new(view.this_node, view.nodes.iter().map(node).collect());
    shape.cluster_id = view.cluster.map(|id| id.to_string().into());
    shape.leader = view.leader;
    shape.term = view.term;
    shape.network = view.nodes.iter().filter_map(network).collect();
    shape
}

fn network(view: &NodeView) -> Option<api::MemberNetwork> {
    let network = &view.status.as_ref()?.network;
    let warnings = super::network::concerns(network).into_iter().map(|it| it.message.into_owned());
    Some(api::MemberNetwork::new(view.id, network.round_trip_us, warnings.collect()))
}

fn node(view: &NodeView) -> api::ClusterNode<'_> {
    let status = view.status.as_ref();
    let mut shape =
        api::ClusterNode::new(view.id, &*view.peer_addr, &*view.http_addr, role(view.role));
    shape.voter = view.voter;
    shape.log_index = view.log_index;
    shape.committed_index = status.and_then(|status| status.committed_index);
    shape.applied_index = view.applied_index;
    shape.snapshot_index = status.and_then(|status| status.snapshot_index);
    shape.revision = status.map(|status| status.revision.to_string().into());
    shape.version = view.version.as_deref().map(Into::into);
    // The source commit of the node's build, not a Raft commit.
    shape.commit = status.map(|status| &*status.commit).filter(|it| !it.is_empty()).map(Into::into);
    // The command version is the format of log entries. These are the highest that the node
    // supports, and the cap that an operator has set on it.
    shape.commands_version = status.map(|status| status.commands);
    shape.command_version_max = status.and_then(|status| status.command_version_max);
    shape.raft_profile = status.and_then(|status| status.timing.profile()).map(Into::into);
    shape.uptime_ms = status.map(|status| status.uptime_ms);
    shape.disk_free_bytes = status.map(|status| status.disk_free_bytes);
    shape.storage_full = status.map(|status| status.storage_full);
    shape.clock_ahead_ms = view.clock_ahead_ms;
    shape.waits_for = status.and_then(|status| status.waits_for.as_deref()).map(Into::into);
    shape.unreachable = view.unreachable.as_deref().map(Into::into);
    // Why a reachable node could not help to form a quorum.
    shape.unfit = view.unhealthy.map(Into::into);
    shape
}

fn role(role: NodeRole) -> api::NodeRole {
    match role {
        NodeRole::Leader => api::NodeRole::Leader,
        NodeRole::Follower => api::NodeRole::Follower,
        NodeRole::Learner => api::NodeRole::Learner,
        NodeRole::Unreachable => api::NodeRole::Unreachable,
    }
}
