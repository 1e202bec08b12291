//! The forms that add, promote and remove a node, and that transfer the leadership. Each handler
//! shows a confirmation on GET, acts on POST, and shows the confirmation again if the action fails.

use super::cluster::Quorum;
use super::prelude::*;
use api::{Cluster, ClusterNode, NodeRole};

#[derive(Template)]
#[template(path = "members.html")]
struct Confirmation<'a> {
    cx: &'a Context<'a>,
    title: String,
    cluster: &'a Cluster<'a>,
    /// The node to promote or remove, and the quorum as it would be afterwards. The other two forms
    /// have `None`.
    change: Option<(&'a ClusterNode<'a>, Quorum)>,
}

#[derive(Template)]
#[template(path = "removed.html")]
struct Removed<'a> {
    cx: &'a Context<'a>,
    cluster: &'a Cluster<'a>,
}

impl Confirmation<'_> {
    /// The options for the next leader. The first leaves the choice to the cluster.
    fn targets(&self) -> Vec<(String, String)> {
        let followers = self.cluster.nodes.iter().filter(|node| node.role == NodeRole::Follower);
        let mut targets = vec![(String::new(), "The best-suited voter".to_owned())];
        targets.extend(followers.map(|node| (node.id.to_string(), format!("Node {}", node.id))));
        targets
    }

    /// Whether a new node needs a cluster key to join.
    fn has_cluster_key(&self) -> bool {
        let members = self.cluster.access.iter().flat_map(|access| &access.members);
        members.flat_map(|member| &member.cluster_keys).any(|key| key != "none")
    }
}

pub(super) async fn add(cx: &Context<'_>) -> Reply {
    let body = || Ok(json!({ "id": id(cx)?, "peer_addr": cx.required("peer_addr")? }));
    if act(cx, "/v1/cluster/add", body).await {
        return cx.done(link("cluster"), Notice::NodeAdded);
    }
    confirm(cx, "Add node".to_owned(), None).await
}

pub(super) async fn promote(cx: &Context<'_>) -> Reply {
    let id = id(cx)?;
    if act(cx, "/v1/cluster/promote", || Ok(json!({ "id": id }))).await {
        return cx.done(link("cluster"), Notice::NodePromoted);
    }
    confirm(cx, format!("Promote node {id}"), Some((id, true))).await
}

pub(super) async fn remove(cx: &Context<'_>) -> Reply {
    let id = id(cx)?;
    // A node that is removed stops, so it could neither read the cluster afterwards nor serve the
    // target of a redirect. If this node is the one, the members are read first, and the response
    // is a last page that lists the other nodes.
    let itself = cx.is_post() && cx.stats.as_ref().is_ok_and(|stats| stats.node_id == id);
    let before: Option<Cluster<'_>> =
        if itself { Some(cx.get("/v1/cluster").send().await?) } else { None };
    if act(cx, "/v1/cluster/remove", || Ok(json!({ "id": id }))).await {
        return match &before {
            Some(cluster) => cx.page(Removed { cx, cluster }),
            None => cx.done(link("cluster"), Notice::NodeRemoved),
        };
    }
    if cx.found_it_gone() {
        return cx.done(link("cluster"), Notice::NodeGone);
    }
    confirm(cx, format!("Remove node {id}"), Some((id, false))).await
}

pub(super) async fn transfer(cx: &Context<'_>) -> Reply {
    let body = || {
        // The hidden field `leader` names the leader that the form showed. Without this check, a
        // form that is sent twice would move the leadership twice.
        if let (Some(seen), Ok(stats)) = (cx.number("leader")?, &cx.stats)
            && stats.leader != Some(seen)
        {
            let detail = format!("Node {seen} no longer leads, so this form has changed nothing.");
            return Err(Failure::new(409, api::Code::Conflict, detail));
        }
        Ok(json!({ "to": cx.number("to")? }))
    };
    if act(cx, "/v1/cluster/transfer", body).await {
        return cx.done(link("cluster"), Notice::Transferred);
    }
    confirm(cx, "Transfer leadership".to_owned(), None).await
}

fn id(cx: &Context<'_>) -> Block<u64> {
    cx.number("id")?.ok_or_else(|| Failure::invalid("id", "The node's id is missing."))
}

/// On a POST, sends the body with the form's reason. Returns whether that succeeded.
async fn act(cx: &Context<'_>, path: &str, body: impl Fn() -> Block<serde_json::Value>) -> bool {
    let call = async {
        let mut body = body()?;
        body["reason"] = cx.required("reason")?.into();
        cx.post(path).json(body).send::<serde_json::Value>().await
    };
    cx.run_if_posted(call).await.is_some()
}

/// Shows the confirmation form. `change` is the id of the node to promote or remove, and whether
/// that node will be a voter afterwards.
async fn confirm(cx: &Context<'_>, title: String, change: Option<(u64, bool)>) -> Reply {
    let cluster: &Cluster<'_> = &cx.get("/v1/cluster").send().await?;
    let change = change.map(|(id, votes)| {
        let quorum = Quorum::of(cluster, |node| if node.id == id { votes } else { node.voter });
        let node = cluster.nodes.iter().find(|node| node.id == id);
        node.map(|node| (node, quorum)).ok_or_else(|| {
            Failure::not_found(format!("Node {id} is not a member of this cluster."))
        })
    });
    cx.page(Confirmation { cx, title, cluster, change: change.transpose()? })
}
