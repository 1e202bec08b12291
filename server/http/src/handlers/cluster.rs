//! `/v1/cluster`: the cluster's status, its bootstrap, changes of its members, and the transfer of
//! leadership.
//!
//! A change of the members or of the leader takes several steps, so it writes two audit records:
//! `begun` before it starts, and then `done` or `refused`. If the leader changes in between, the
//! next leader writes `done`.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use leasehold_convert::{ApiError, from_wire, to_wire};
use leasehold_core::command::ClusterChange;
use leasehold_core::command::Stage::{Begun, Done, Refused};
use leasehold_node::{ConfirmedMove, Operator, TokenJump};
use leasehold_wire::api::{self, Code, Invalid, NodeStanding};
use serde_json::json;
use std::future::Future;

/// `GET /v1/cluster`. Asks every member for its status, and works without a leader.
pub(crate) async fn get(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    let (view, access) = tokio::join!(app.node.cluster_view(), app.access.of_cluster());
    let mut report = to_wire::cluster::cluster(&view);
    report.access = Some(access);
    report.token_jump = Some(app.node.token_jump() == TokenJump::On);
    report.command_version = Some(app.node.command_version());
    report.grant_pause_ms = Some(app.node.stats_in_memory().pause_ms).filter(|ms| *ms > 0);
    Ok(Answer::json(&report).no_store())
}

/// `POST /v1/cluster/found`: forms a new cluster from empty nodes. It is logged and not audited,
/// because the audit log is part of the cluster's state, which did not exist before.
pub(crate) async fn bootstrap(app: &App, request: &Request<'_>) -> Answered {
    request.body_or_default::<api::Empty>()?;
    let voters = app.node.bootstrap().await?;
    tracing::info!(?voters, by = %request.caller.principal, "the cluster was bootstrapped");
    Ok(Answer::json(&api::ClusterFounded { voters }).no_store())
}

/// `POST /v1/cluster/confirm-move`: an operator confirms that all nodes have moved to new
/// addresses.
pub(crate) async fn confirm_move(app: &App, request: &Request<'_>) -> Answered {
    request.body_or_default::<api::Empty>()?;
    let operator = operator(request, None)?;
    let ConfirmedMove { moved, missing, unverified, .. } = app.node.confirm_move(&operator).await?;
    tracing::warn!(
        ?moved,
        ?unverified,
        by = %request.caller.principal,
        "an operator confirmed the new addresses of cluster members"
    );
    Ok(Answer::json(&api::MoveConfirmed::new(moved, missing, unverified)).no_store())
}

/// `POST /v1/cluster/add`: adds a node as a *learner*, which gets the log but does not vote.
pub(crate) async fn add(app: &App, request: &Request<'_>) -> Answered {
    let shape: api::AddNode<'_> = api::parse(&request.body)?;
    let node = from_wire::node_id("id", shape.id)?;
    let address = from_wire::peer_addr(&shape.peer_addr)?;
    let settings = json!({ "id": node, "peer_addr": address });
    let operator = operator(request, shape.reason.as_deref())?.with_settings(&settings);
    // A cluster begins to require authentication once all its members do. If they all do now,
    // record that first. Otherwise a new member without `--auth` could prevent it.
    app.access.require_auth_if_due().await?;
    let adding = app.node.add_learner(node, address);
    change(app, request, operator, ClusterChange::Add { node }, adding).await?;
    // An existing member keeps its role.
    let voter = app.node.is_voter(node);
    Ok(changed(node, if voter { NodeStanding::Voter } else { NodeStanding::Learner }))
}

/// `POST /v1/cluster/promote`
pub(crate) async fn promote(app: &App, request: &Request<'_>) -> Answered {
    let shape: api::ChangeNode<'_> = api::parse(&request.body)?;
    let node = from_wire::node_id("id", shape.id)?;
    let operator = operator(request, shape.reason.as_deref())?;
    change(app, request, operator, ClusterChange::Promote { node }, app.node.promote(node)).await?;
    Ok(changed(node, NodeStanding::Voter))
}

/// `POST /v1/cluster/remove`
pub(crate) async fn remove(app: &App, request: &Request<'_>) -> Answered {
    let shape: api::ChangeNode<'_> = api::parse(&request.body)?;
    let node = from_wire::node_id("id", shape.id)?;
    let operator = operator(request, shape.reason.as_deref())?;
    app.statistics.before_removal(node).await;
    change(app, request, operator, ClusterChange::Remove { node }, app.node.remove(node)).await?;
    Ok(changed(node, NodeStanding::Removed))
}

fn changed(id: u64, standing: NodeStanding) -> Answer {
    Answer::json(&api::NodeChanged { id, standing }).no_store()
}

/// `POST /v1/cluster/transfer`
pub(crate) async fn transfer(app: &App, request: &Request<'_>) -> Answered {
    let shape: api::TransferLeadership<'_> = request.body_or_default()?;
    let node = shape.to.map(|to| from_wire::node_id("to", to)).transpose()?;
    let transferring = app.node.transfer(node);
    let operator = operator(request, shape.reason.as_deref())?;
    let change = change(app, request, operator, ClusterChange::Transfer { node }, transferring);
    Ok(Answer::json(&api::LeadershipTransferred { leader: change.await? }).no_store())
}

/// `POST /v1/cluster/token-jump`: sets whether fencing tokens jump ahead when the cluster starts
/// after a majority of its voters was down. The jump keeps nodes that have lost data from issuing a
/// token twice.
pub(crate) async fn set_token_jump(app: &App, request: &Request<'_>) -> Answered {
    let shape: api::SetTokenJump<'_> = api::parse(&request.body)?;
    let operator = operator(request, shape.reason.as_deref())?;
    let wanted = if shape.enabled { TokenJump::On } else { TokenJump::Off };
    // Credentials are stored in the replicated catalog. With the catalog locked, the caller's
    // credential cannot be revoked between the check and the change.
    let _catalog_lock = app.node.lock_catalog().await?;
    app.node.read_catalog().await?;
    app.access.check_still_entitled(&request.caller)?;
    let changed = app.node.set_token_jump(request.call, operator, wanted).await?;
    Ok(Answer::json(&api::TokenJump::new(shape.enabled)).at(changed.revision).no_store())
}

fn operator(request: &Request<'_>, reason: Option<&str>) -> Result<Operator, Invalid> {
    Ok(request.caller.operator(from_wire::reason_or_none(reason)?))
}

/// Runs a change between its two audit records.
async fn change<T, E>(
    app: &App,
    request: &Request<'_>,
    operator: Operator,
    change: ClusterChange,
    run: impl Future<Output = Result<T, E>>,
) -> Result<T, ApiError>
where
    ApiError: From<E>,
{
    let note = async |operator: Operator, stage| {
        app.node.note_cluster_change(request.call, operator, change, stage).await
    };
    note(operator.clone(), Begun).await?;
    let done = run.await.map_err(ApiError::from);
    let stage = match &done {
        Ok(_) => Done,
        // The change may still take effect, so we can record neither `done` nor `refused`.
        Err(error) if error.problem.code == Code::OutcomeUnknown => return done,
        Err(_) => Refused,
    };
    // A leader that has just stepped down cannot write the record. The result stands anyway.
    let _ = note(operator, stage).await;
    done
}
