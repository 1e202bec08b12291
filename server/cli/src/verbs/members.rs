//! The subcommands of `leasehold cluster` that wait for nodes: `init`, `confirm-move` and
//! `replace`.
//!
//! Scripts run them right after starting the nodes. The service refuses such a change while a node
//! is unreachable or has not caught up, so each command retries for the time of its `--wait`.
//!
//! A member is a *voter*, or a *learner* that receives the log but does not vote yet. The API calls
//! the bootstrap of a cluster *founding*.

use super::cluster_args::Replace;
use crate::args;
use crate::escape::escape;
use crate::failure::Failure;
use crate::service::Service;
use leasehold_client::{Client, Error};
use leasehold_wire::api::{
    ChangeNode, Cluster, ClusterFounded, ClusterNode, Code, MoveConfirmed, NodeRole, Problem,
};
use serde::Serialize;
use std::time::{Duration, Instant};

/// The shortest timeout for a bootstrap or a move, even with a shorter `--wait`. Both include an
/// election.
const BOOTSTRAP_TIMEOUT_MIN: Duration = Duration::from_secs(15);
/// How often to ask whether the nodes are ready. It is a fraction of an election, so that the
/// command returns soon after one.
const STATUS_EVERY: Duration = Duration::from_millis(100);
/// How long to wait before telling the user why the nodes are not ready. Healthy nodes are ready
/// sooner, so a normal start prints nothing.
const EXPLAIN_AFTER: Duration = Duration::from_secs(5);

/// The request to promote or remove the node `id`.
pub(super) fn change(id: u64, reason: &args::Reason) -> ChangeNode<'_> {
    ChangeNode { id, reason: reason.text().map(Into::into) }
}

/// The deadline of `--wait`, which all steps of a command share.
pub(super) struct Wait {
    began: Instant,
    limit: Duration,
}

impl Wait {
    pub(super) fn new(limit: Duration) -> Self {
        Self { began: Instant::now(), limit }
    }

    /// Repeats `call` until the deadline, as long as the service refuses it for a reason that
    /// `is_temporary` accepts. The pause grows, because each refused change leaves a record in the
    /// audit log.
    pub(super) async fn retry<T>(
        &self,
        is_temporary: fn(&Problem<'_>) -> bool,
        call: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<T, Error> {
        // JSON output has no progress messages, so it starts as if the wait had been announced.
        let (began, mut announced) = (Instant::now(), crate::notice::is_json());
        loop {
            let (answer, left) = (call().await, self.limit.saturating_sub(self.began.elapsed()));
            match answer {
                Err(error) if error.problem().is_some_and(is_temporary) && !left.is_zero() => {
                    if !std::mem::replace(&mut announced, true) {
                        crate::complain(&format!("waiting: {error}"));
                    }
                    let pause = (began.elapsed() / 2)
                        .clamp(Duration::from_secs(1), Duration::from_secs(30));
                    tokio::time::sleep(pause.min(left)).await;
                }
                answer => return answer,
            }
        }
    }
}

/// Whether a change was refused only because the node has yet to join or catch up, or because
/// another change is in progress.
pub(super) fn is_behind(problem: &Problem<'_>) -> bool {
    // A node that has yet to join is `not_found`. So is a removed node, but that refusal has a
    // `reason`, and waiting would not help.
    problem.retry_after_ms.is_some() || (problem.code == Code::NotFound && problem.reason.is_none())
}

/// Bootstraps a new cluster from empty nodes, and waits until they are ready.
pub(super) async fn init(wait: Wait, service: &Service) -> Result<(), Failure> {
    let budget = wait.limit.max(BOOTSTRAP_TIMEOUT_MIN);
    let client = service.client.with_budget(budget);
    let founded = wait.retry(is_absent, async || Ok(client.found_cluster().await?)).await?;
    wait_until_all_serve(&client, budget).await;
    service.output.show(&founded.value, |ClusterFounded { voters }| {
        format!("the nodes {voters:?} now form a cluster")
    })
}

async fn wait_until_all_serve(client: &Client, budget: Duration) {
    // A timeout is only a warning. The change has been made, and a failure would make a script
    // repeat the command.
    if tokio::time::timeout(budget, until_all_serve(client)).await.is_err() {
        crate::notice::warning("not all nodes are ready yet: `leasehold cluster status` says why");
    }
}

/// Polls the cluster's status until all nodes are ready, and reports what holds them up.
async fn until_all_serve(client: &Client) {
    let mut quiet_since = Instant::now();
    let mut explained = String::new();
    loop {
        let obstacle = match client.cluster().await {
            Ok(cluster) => why_not_ready(&cluster.value),
            Err(error) => Some(error.to_string()),
        };
        let Some(obstacle) = obstacle else {
            return;
        };
        let is_due = obstacle != explained && quiet_since.elapsed() >= EXPLAIN_AFTER;
        if is_due && !crate::notice::is_json() {
            crate::complain(&format!("waiting: {}", escape(&obstacle)));
            explained = obstacle;
            quiet_since = Instant::now();
        }
        tokio::time::sleep(STATUS_EVERY).await;
    }
}

fn why_not_ready(cluster: &Cluster<'_>) -> Option<String> {
    // An unreachable node comes first, because the others may only be waiting for it.
    if let Some(node) = cluster.nodes.iter().find(|node| node.role == NodeRole::Unreachable) {
        let why = node.unreachable.as_deref().unwrap_or("no answer");
        return Some(format!(
            "node {} is unreachable: {why}. Check that it runs, and check its `--advertise-peer`",
            node.id
        ));
    }
    for node in &cluster.nodes {
        // A node is `unfit` if it is reachable but could not help to form a quorum.
        if let Some(why) = &node.unfit {
            return Some(format!("node {}: {why}", node.id));
        }
    }
    cluster.leader.is_none().then(|| "there is no leader yet".to_owned())
}

/// Whether a change was refused because a node is unreachable, which may still be starting.
fn is_absent(problem: &Problem<'_>) -> bool {
    problem.reason.as_deref() == Some("unreachable")
}

/// Confirms that the nodes' data has moved to new addresses, and waits until they are ready.
pub(super) async fn confirm_move(wait: Wait, service: &Service) -> Result<(), Failure> {
    let budget = wait.limit.max(BOOTSTRAP_TIMEOUT_MIN);
    let client = service.client.with_budget(budget);
    let confirmed = wait.retry(is_absent, async || Ok(client.confirm_move().await?)).await?;
    if confirmed.value.missing.is_empty() {
        wait_until_all_serve(&client, budget).await;
    }
    service.output.show(&confirmed.value, render_move)
}

fn render_move(confirmed: &MoveConfirmed) -> String {
    let mut lines = vec![format!("the nodes {:?} now run at their new addresses", confirmed.moved)];
    for id in &confirmed.missing {
        lines.push(format!(
            "node {id} was not found: start it and run `leasehold cluster confirm-move` against \
             it, or run `leasehold cluster replace {id} --by NODE`"
        ));
    }
    for cause in &confirmed.unverified {
        lines.push(format!(
            "could not check whether a node still runs at its old address: {}",
            escape(cause)
        ));
    }
    lines.push(
        "this command cannot detect original nodes that are stopped or in another network: \
         delete the old data directories, or two clusters may grant the same locks"
            .to_owned(),
    );
    lines.join("\n")
}

/// The JSON output of `replace`.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Replaced {
    pub(super) removed: u64,
    pub(super) promoted: u64,
}

/// Replaces unreachable voters with learners.
///
/// Each voter is removed before its learner is promoted. If the command is interrupted in between,
/// the new node still reports that it is not ready, so the unfinished work shows. In the other
/// order, the cluster would be left with an extra voter that raises its quorum.
pub(super) async fn replace(given: &Replace, service: &Service) -> Result<(), Failure> {
    let client = &service.client;
    let wait = Wait::new(given.wait);
    let look = async || {
        let cluster = client.cluster().await?;
        pairs(&cluster.value, given.node, given.by).map_err(|problem| Error::from(*problem))
    };
    for pair in wait.retry(is_behind, look).await? {
        let remove = change(pair.removed, &given.reason);
        let promote = change(pair.promoted, &given.reason);
        let is_busy = |problem: &Problem<'_>| problem.retry_after_ms.is_some();
        wait.retry(is_busy, async || Ok(client.remove_node(&remove).await?)).await?;
        let promoted =
            wait.retry(is_behind, async || Ok(client.promote_node(&promote).await?)).await;
        promoted.inspect_err(|_| {
            crate::complain(&format!(
                "node {} was removed, but promoting its replacement failed; run `leasehold \
                 cluster promote {}` to finish",
                remove.id, promote.id
            ));
        })?;
        service.output.show(&pair, |it| {
            format!(
                "node {} is now a voter in place of node {}, which was removed",
                it.promoted, it.removed
            )
        })?;
    }
    Ok(())
}

/// Pairs each unreachable voter, or only `old`, with the learner that replaces it: `new`, or else
/// the one at the voter's peer address.
///
/// Without any pair, the error says why. Its code is `not_found` if a learner may still appear,
/// which makes [`replace`] retry, and `conflict` if there is no voter to replace.
pub(super) fn pairs(
    Cluster { nodes, leader, .. }: &Cluster<'_>,
    old: Option<u64>,
    new: Option<u64>,
) -> Result<Vec<Replaced>, Box<Problem<'static>>> {
    let learners = || nodes.iter().filter(|node| node.role == NodeRole::Learner);
    let is_lost = |node: &&ClusterNode<'_>| node.voter && node.role == NodeRole::Unreachable;
    let lost = || nodes.iter().filter(is_lost).filter(|node| old.is_none_or(|id| id == node.id));
    let pairs = lost().filter_map(|lost| {
        let fits =
            |it: &&ClusterNode<'_>| new.map_or(it.peer_addr == lost.peer_addr, |id| id == it.id);
        Some(Replaced { removed: lost.id, promoted: learners().find(fits)?.id })
    });
    let pairs: Vec<_> = pairs.collect();
    let voter_at_address_of = |lost: &ClusterNode<'_>| {
        let mut named = nodes.iter().filter(|it| new.is_none_or(|id| id == it.id));
        named.find(|it| it.voter && !is_lost(it) && it.peer_addr == lost.peer_addr)
    };
    let not_found = |detail: String| Problem::new(404, Code::NotFound, detail);
    let conflict = |detail: String| Problem::new(409, Code::Conflict, detail);
    let problem = match (lost().next(), old, new) {
        _ if !pairs.is_empty() => return Ok(pairs),
        _ if leader.is_none() => {
            let advice = "if a majority of the voters is permanently lost, see `leasehold recover`";
            not_found(format!(
                "the cluster has no leader, so its members cannot be changed; {advice}"
            ))
        }
        (Some(lost), ..) if let Some(voter) = voter_at_address_of(lost) => not_found(format!(
            "node {new} has the peer address of the unreachable voter {old}, and is already a \
             voter; if it is the replacement, run `leasehold cluster remove {old}`",
            new = voter.id,
            old = lost.id
        )),
        (Some(_), _, Some(new)) => not_found(format!(
            "node {new} is unreachable, or is not a learner, so it cannot replace a voter"
        )),
        (Some(lost), ..) => {
            let (id, address) = (lost.id, &lost.peer_addr);
            let other =
                format!("to use a learner at another address, run `replace {id} --by NODE`");
            not_found(format!(
                "no learner has joined at {address}, the peer address of the unreachable \
                 voter {id}; {other}"
            ))
        }
        (None, Some(old), _) => conflict(format!(
            "node {old} is reachable, or is not a voter, and only an unreachable voter can be \
             replaced: see `leasehold cluster status`"
        )),
        (None, ..) => {
            let advice: String = learners()
                .map(|it| format!("; `leasehold cluster promote {}` adds a voter", it.id))
                .collect();
            conflict(format!("all voters are reachable, so there is none to replace{advice}"))
        }
    };
    Err(Box::new(problem))
}
