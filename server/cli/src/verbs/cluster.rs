//! `leasehold cluster`: shows the status of the Raft cluster, and changes its members, its leader
//! and its cluster-wide switches. The subcommands that wait for nodes are in `members`.
//!
//! A member is a *voter*, or a *learner* that receives the log but does not vote. The output uses
//! three more terms:
//!
//! - The *grant pause* is a period without new grants, in which leases whose records were lost can
//!   run out. The API calls it a hold.
//! - The *token jump* raises the fencing tokens after a majority was down, so that nodes on old
//!   data do not issue a token twice.
//! - The *command version* is the format of the log's entries. It rises only when all members
//!   support the newer one.

use super::cluster_args::{Action, Switch};
use super::members::{self, Wait, change, is_behind};
use crate::duration::human;
use crate::escape::escape;
use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use leasehold_wire::api::{
    AddNode, Cluster, ClusterAccess, ClusterNode, LiftHold, NodeChanged, NodeRole, NodeStanding,
    SetTokenJump, TokenJump, TransferLeadership,
};
use serde_json::json;

pub(crate) async fn run(
    action: &Action,
    flags: &clap::ArgMatches,
    service: &Service,
) -> Result<(), Failure> {
    let client = &service.client;
    match action {
        Action::Status => {
            // Run both concurrently, because each waits for a timeout if a machine is down.
            let (cluster, checked) = tokio::join!(
                service.get::<Cluster<'static>>("/v1/cluster", &[]),
                super::same_cluster::check(flags, service),
            );
            let cluster = cluster?;
            let unchecked = checked?;
            for server in &unchecked {
                crate::notice::warning(&server.concern().message);
            }
            let more = json!({ "unchecked_servers": unchecked });
            service.output.show_with(&cluster.raw, more, render_all(&cluster.value))
        }
        Action::Init { wait } => members::init(Wait::new(*wait), service).await,
        Action::ConfirmMove { wait } => members::confirm_move(Wait::new(*wait), service).await,
        Action::Replace(given) => members::replace(given, service).await,
        Action::Add { node, peer_addr, reason } => {
            let reason = reason.text().map(Into::into);
            let request = AddNode { id: *node, peer_addr: peer_addr.as_str().into(), reason };
            let added = client.add_node(&request).await?;
            service.output.show(&added.value, render_change)
        }
        Action::Promote { node, wait, reason } => {
            let request = change(*node, reason);
            let promoted = Wait::new(*wait)
                .retry(is_behind, async || Ok(client.promote_node(&request).await?))
                .await?;
            service.output.show(&promoted.value, render_change)
        }
        Action::Remove { node, reason } => {
            let removed = client.remove_node(&change(*node, reason)).await?;
            service.output.show(&removed.value, render_change)
        }
        Action::Transfer { node, reason } => transfer(*node, reason.text(), service).await,
        Action::Reopen { reason } => reopen(reason, service).await,
        Action::LiftHold { reason } => lift_hold(reason, service).await,
        Action::TokenJump { setting, reason } => {
            let mut request = SetTokenJump::new(*setting == Switch::On);
            request.reason = reason.text().map(Into::into);
            let reply = service.post::<TokenJump>("/v1/cluster/token-jump", &request).await?;
            service.show(&reply, |jump| describe_token_jump(jump.enabled))
        }
    }
}

fn describe_token_jump(is_on: bool) -> &'static str {
    match is_on {
        true => "The token jump is on: fencing tokens leap ahead after a cold start.",
        false => {
            "The token jump is off: nodes that return from old copies of their data issue fencing \
             tokens again."
        }
    }
}

/// Lets a cluster that requires authentication allow anonymous access again.
async fn reopen(reason: &str, service: &Service) -> Result<(), Failure> {
    let now = service.client.reopen_cluster(reason).await?;
    crate::complain(
        "restart a member with an --auth other than `required` within an hour, or \
         authentication stays required",
    );
    service.output.show(&now.value, render_access)
}

async fn transfer(to: Option<u64>, reason: Option<&str>, service: &Service) -> Result<(), Failure> {
    let request = TransferLeadership { to, reason: reason.map(Into::into) };
    let transferred = service.client.transfer_leadership(&request).await?;
    service.output.show(&transferred.value, |now| format!("node {} is the leader", now.leader))
}

/// Ends the grant pause early.
async fn lift_hold(reason: &str, service: &Service) -> Result<(), Failure> {
    let request = LiftHold { reason: reason.into() };
    service.output.show(&service.client.lift_hold(&request).await?.value, |hold| {
        if hold.lifted { "the grant pause has ended" } else { "grants are not paused" }.to_owned()
    })
}

fn render_change(changed: &NodeChanged) -> String {
    let NodeChanged { id, standing } = changed;
    match standing {
        NodeStanding::Learner => {
            format!("node {id} is now a learner; promote it once it has caught up")
        }
        NodeStanding::Voter => format!("node {id} is now a voter"),
        NodeStanding::Removed => format!("node {id} is no longer a member"),
    }
}

fn render_all(cluster: &Cluster<'_>) -> String {
    let mut paragraphs = vec![render(cluster)];
    paragraphs.extend(cluster.grant_pause_ms.map(describe_pause));
    for member in &cluster.network {
        let named = |warning: &String| format!("Node {}: {}", member.id, escape(warning));
        paragraphs.extend(member.warnings.iter().map(named));
    }
    paragraphs.push(details(cluster).to_string());
    paragraphs.extend(describe_command_version(cluster));
    paragraphs.extend(cluster.token_jump.map(|is_on| describe_token_jump(is_on).to_owned()));
    paragraphs.extend(cluster.access.as_ref().map(render_access));
    paragraphs.join("\n\n")
}

fn describe_pause(ms: u64) -> String {
    format!(
        "Grants are paused for {} at most, after a restore or possible log loss. An admin can end \
         the pause early with `leasehold cluster lift-hold --reason TEXT`.",
        human(ms)
    )
}

/// Says which command version is in use, and which members keep it from rising.
fn describe_command_version(cluster: &Cluster<'_>) -> Option<String> {
    let in_use = cluster.command_version?;
    let newest = cluster.nodes.iter().filter_map(|node| node.commands_version).max()?;
    let mut sentences = vec![format!("Command version {in_use} is in use.")];
    for node in &cluster.nodes {
        let id = node.id;
        // `command_version_max` is a cap that the operator has set on the node, and
        // `commands_version` is the highest version that its release supports.
        let is_pinned = node.command_version_max.is_some_and(|max| max <= in_use);
        let is_older = node.commands_version.is_some_and(|version| version <= in_use);
        let may_rise = in_use < newest;
        if is_pinned {
            sentences.push(format!("Node {id} pins it with --command-version-max."));
        } else if may_rise && is_older {
            sentences.push(format!("Node {id} supports no newer one."));
        } else if may_rise && node.role == NodeRole::Unreachable {
            sentences.push(format!("It cannot rise while node {id} is unreachable."));
        }
    }
    Some(sentences.join(" "))
}

fn render_access(access: &ClusterAccess) -> String {
    let table = Table::of(&access.members)
        .column("NODE", |member| member.id)
        .column("AUTH", |member| member.auth)
        .column("CLUSTER KEYS", |member| member.cluster_keys.join(", "))
        .table();
    let mut paragraphs = vec![access.summary().to_owned(), table.to_string()];
    paragraphs.extend(access.warnings().iter().map(|warning| escape(warning)));
    paragraphs.join("\n\n")
}

fn render(cluster: &Cluster<'_>) -> String {
    let id = cluster.cluster_id.as_deref().map_or_else(|| "none yet".to_owned(), escape);
    let leads = match cluster.leader {
        Some(leader) => format!("node {leader} is the leader in term {}", cluster.term),
        None => "there is no leader".to_owned(),
    };
    let newest = cluster.nodes.iter().filter_map(|node| node.log_index).max().unwrap_or(0);
    let table = Table::of(&cluster.nodes)
        .column("NODE", |node| node.id)
        .column("ROLE", |node| node.role.as_str())
        .column("PEERS", |node| &node.peer_addr)
        .column("CLIENTS", |node| &node.http_addr)
        .optional("APPLIED", |node| node.applied_index)
        .optional("VERSION", |node| node.version.as_deref())
        .column("NOTE", |node| notes(node, cluster, newest).join("; "))
        .table();
    format!("Cluster {id}: {leads}, {}.\n\n{table}", majority(cluster))
}

fn details(cluster: &Cluster<'_>) -> Table {
    Table::of(cluster.nodes.iter().filter(|node| node.role != NodeRole::Unreachable))
        .column("NODE", |node| node.id)
        .optional("LOG", |node| node.log_index)
        .optional("COMMITTED", |node| node.committed_index)
        .optional("SNAPSHOT", |node| node.snapshot_index)
        .optional("REVISION", |node| node.revision.as_deref())
        .optional("UP", |node| node.uptime_ms.map(human))
        .optional("DISK FREE", |node| {
            node.disk_free_bytes.map(|bytes| format!("{} MiB", bytes >> 20))
        })
        .optional("PROFILE", |node| node.raft_profile.as_deref())
        .optional("COMMAND VERSION", |node| node.commands_version)
        .optional("COMMIT", |node| node.commit.as_deref())
        .optional("ROUND TRIP", |node| {
            cluster.round_trip_ms(node.id).map(|ms| format!("{ms:.1} ms"))
        })
        .table()
}

/// Says how many voters are reachable, and how many more may fail before the quorum is lost.
fn majority(cluster: &Cluster<'_>) -> String {
    let voters = || cluster.nodes.iter().filter(|node| node.voter);
    let answering = voters().filter(|node| node.role != NodeRole::Unreachable).count();
    let needed = voters().count() / 2 + 1;
    let all = voters().count();
    let fit = voters().filter(|node| node.is_fit()).count();
    let mut count = format!("{answering} of {all} voters are reachable");
    if fit < answering {
        count += &format!(", {fit} of them healthy");
    }
    match fit.checked_sub(needed) {
        Some(spare) => format!("{count}, {spare} more may fail"),
        None if fit < answering => format!("{count}, and a quorum needs {needed}"),
        None => format!("only {count}, and a quorum needs {needed}"),
    }
}

/// A node's clock offset is reported from this size on.
const CLOCK_OFF_MS: u64 = 1_000;
/// A node is reported as behind if it has more log entries than this left to apply. A smaller lag
/// is normal under load.
const BEHIND: u64 = 100;

/// The remarks for a node's `NOTE` column. `newest` is the highest log index of any node.
fn notes(node: &ClusterNode<'_>, cluster: &Cluster<'_>, newest: u64) -> Vec<String> {
    let mut notes = Vec::new();
    if node.id == cluster.this_node {
        notes.push("served this request".to_owned());
    }
    if members::pairs(cluster, Some(node.id), None).is_ok() {
        notes.push("a learner has its address: run `leasehold cluster replace`".to_owned());
    }
    if !node.voter && node.role != NodeRole::Learner {
        notes.push("not a voter".to_owned());
    }
    notes.extend([&node.unreachable, &node.unfit].into_iter().flatten().map(|why| escape(why)));
    notes.extend(node.waits_for.as_deref().map(|what| format!("waits for {}", escape(what))));
    let behind = node.applied_index.map_or(0, |applied| newest.saturating_sub(applied));
    if behind > BEHIND {
        notes.push(format!("{behind} entries behind"));
    }
    if node.storage_full == Some(true) {
        notes.push("disk full".to_owned());
    }
    if profiles_differ(cluster) {
        let profile = node.raft_profile.as_deref();
        notes.extend(profile.map(|profile| format!("raft profile {}", escape(profile))));
    }
    notes.extend(node.clock_ahead_ms.filter(|ms| ms.unsigned_abs() >= CLOCK_OFF_MS).map(clock));
    notes
}

/// Whether the nodes use different Raft profiles, which are presets of timeouts. A mixture breaks
/// the timing of elections, so the status then shows each node's profile.
fn profiles_differ(cluster: &Cluster<'_>) -> bool {
    let mut profiles = cluster.nodes.iter().filter_map(|node| node.raft_profile.as_deref());
    let first = profiles.next();
    profiles.any(|profile| Some(profile) != first)
}

fn clock(ahead_ms: i64) -> String {
    let by = human(ahead_ms.unsigned_abs());
    format!("clock {by} {}", if ahead_ms > 0 { "ahead" } else { "behind" })
}

#[cfg(test)]
#[path = "cluster_tests.rs"]
mod tests;
