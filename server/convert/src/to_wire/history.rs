//! Converts the events of a watch, the history of grants and the audit log to their JSON types.
//!
//! A *grant* is one client's hold on a lock. It is *draining* while an operator's forced release
//! waits for it to run out, and it is *passed on* if its client did not take it up in time or
//! withdrew its request.

use super::{date, ended_how, job, left_how, mode, owned};
use leasehold_core::command::{self, Action, Administer, BindingChange, ClusterChange};
use leasehold_core::limits::{DomainLimits, Share};
use leasehold_core::outcome::AuditResult;
use leasehold_node::{AuditEntry, Change, ChangeKind, GrantSeen, Named, action_name};
use leasehold_wire::api::{self, EventKind, Time};
use serde_json::{Value, json};

/// Converts a change of the cluster's state to the event that a watch sends.
pub fn event(change: &Change) -> api::Event<'_> {
    // Every arm but one replaces the kind `LeaseEnding`, which is only a placeholder here.
    let blank = api::Event::new(change.revision, EventKind::LeaseEnding, date(change.at_ms));
    match &change.kind {
        ChangeKind::LeaseOpened { client, ttl_ms } => api::Event {
            event: EventKind::LeaseOpened,
            client_id: Some(client.as_str().into()),
            ttl_ms: Some(*ttl_ms),
            ..blank
        },
        ChangeKind::LeaseChanged { ttl_ms } => {
            api::Event { event: EventKind::LeaseChanged, ttl_ms: Some(*ttl_ms), ..blank }
        }
        ChangeKind::LeaseEnding => blank,
        ChangeKind::LeaseEnded { client, how } => api::Event {
            event: EventKind::LeaseEnded,
            client_id: Some(client.as_str().into()),
            how: Some(ended_how(*how).into()),
            ..blank
        },
        ChangeKind::Queued { resource, client, mode: held, priority } => api::Event {
            event: EventKind::Queued,
            resource: Some(resource.as_str().into()),
            client_id: Some(client.as_str().into()),
            mode: Some(mode(*held)),
            priority: Some(*priority),
            ..blank
        },
        ChangeKind::Left { resource, client, how } => api::Event {
            event: EventKind::Left,
            resource: Some(resource.as_str().into()),
            client_id: Some(client.as_str().into()),
            how: Some(left_how(*how).into()),
            ..blank
        },
        ChangeKind::Granted { grant, ttl_ms, policies } => api::Event {
            event: EventKind::Granted,
            policies: super::policies(policies.as_deref()),
            ttl_ms: Some(*ttl_ms),
            ..of_grant(grant, blank)
        },
        ChangeKind::Ended { grant, granted_at_ms, how, outcome } => {
            let (outcome, exit_code) = job::outcome(*outcome);
            let granted_at = Some(date(*granted_at_ms));
            api::Event {
                event: ended(*how),
                granted_at,
                outcome,
                exit_code,
                ..of_grant(grant, blank)
            }
        }
        ChangeKind::Draining { grant } => {
            api::Event { event: EventKind::Draining, ..of_grant(grant, blank) }
        }
        ChangeKind::Audited { by, action, resource, domain, token, reason, result: came } => {
            api::Event {
                result: Some(result(*came).into()),
                event: EventKind::Audited,
                resource: resource.as_ref().map(|resource| resource.as_str().into()),
                domain: domain.as_deref().map(Into::into),
                token: token.map(|token| token.0),
                by: Some(by.as_str().into()),
                action: Some((&**action).into()),
                reason: Some((&**reason).into()),
                ..blank
            }
        }
        ChangeKind::LimitsChanged => api::Event { event: EventKind::LimitsChanged, ..blank },
        ChangeKind::DomainChanged { domain } => api::Event {
            event: EventKind::DomainChanged,
            domain: Some((&**domain).into()),
            ..blank
        },
        ChangeKind::CatalogChanged { action, target } => api::Event {
            event: EventKind::PolicyChanged,
            action: Some((&**action).into()),
            target: Some(public_target(action, target).into()),
            ..blank
        },
        ChangeKind::HistoryTrimmed { .. } => {
            api::Event { event: EventKind::HistoryTrimmed, ..blank }
        }
    }
}

/// Adds the fields that identify a grant to an event.
fn of_grant<'a>(grant: &'a Named, blank: api::Event<'a>) -> api::Event<'a> {
    api::Event {
        resource: Some(grant.resource.as_str().into()),
        client_id: Some(grant.client.as_str().into()),
        token: Some(grant.token.0),
        mode: Some(mode(grant.mode)),
        ..blank
    }
}

fn ended(how: command::EndedHow) -> EventKind {
    match how {
        command::EndedHow::Expired => EventKind::Expired,
        command::EndedHow::Forced => EventKind::Forced,
        command::EndedHow::Revoked => EventKind::Revoked,
        command::EndedHow::PassedOn => EventKind::PassedOn,
        command::EndedHow::Restored => EventKind::Restored,
        // `Cancelled` does not occur here, because only a wait can be cancelled, and not a grant.
        command::EndedHow::Released | command::EndedHow::Cancelled => EventKind::Released,
    }
}

/// Converts a live or ended grant to its record in the history. If `at_ms` is given, the record
/// also says whether the grant was valid at that time.
pub fn grant_record(seen: &GrantSeen, at_ms: Option<u64>) -> api::GrantRecord<'_> {
    let grant = &*seen.grant;
    let (how, ended_at_ms) = seen.ended.unzip();
    let mut shape = api::GrantRecord::new(
        grant.resource.as_str(),
        grant.token.0,
        grant.owner.client.as_str(),
        grant.owner.principal.as_str(),
        mode(grant.mode),
        date(grant.granted_at_ms),
    );
    shape.state = if how.is_some() { api::GrantState::Ended } else { api::GrantState::Live };
    shape.asked_at = date(grant.asked_at_ms);
    shape.ended_at = ended_at_ms.map(date);
    shape.how = how.map(ended_word);
    (shape.outcome, shape.exit_code) = job::outcome(seen.outcome);
    shape.expires_in_ms = seen.expires_in_ms;
    shape.draining = grant.draining && how.is_none();
    shape.valid = at_ms.map(|at_ms| seen.was_valid_at(at_ms));
    shape.policies = super::policies(grant.policies.as_deref());
    shape.metadata = grant.metadata.as_ref().map(super::metadata);
    shape.lease_metadata = seen.lease_metadata.as_ref().map(super::metadata);
    shape.address = super::address(grant.address);
    shape.renewed_at = seen.renewed_at_ms.map(Time);
    shape.ended_by = seen.ended_by.as_ref().map(|order| api::EndedBy {
        principal: order.by.as_str().into(),
        source: (&*order.source).into(),
        reason: (&*order.reason).into(),
    });
    shape.slot = grant.permit.map(|permit| permit.slot);
    shape.permits = grant.permit.map(|permit| permit.permits);
    shape
}

/// Converts the way in which a grant has ended to the API's enum.
pub fn ended_word(how: command::EndedHow) -> api::EndedHow {
    match how {
        command::EndedHow::Released => api::EndedHow::Released,
        command::EndedHow::Expired => api::EndedHow::Expired,
        command::EndedHow::Forced => api::EndedHow::Forced,
        command::EndedHow::Revoked => api::EndedHow::Revoked,
        command::EndedHow::PassedOn => api::EndedHow::PassedOn,
        command::EndedHow::Restored => api::EndedHow::Restored,
        command::EndedHow::Cancelled => api::EndedHow::Cancelled,
    }
}

/// The target of a change of the catalog, without the rule of a binding.
fn public_target(action: &str, target: &str) -> String {
    BindingChange::read(action, target)
        .map_or_else(|| target.to_owned(), BindingChange::without_rule)
}

fn changed_binding(action: &Action) -> Option<api::ChangedBinding> {
    let change = action.binding_change()?;
    Some(api::ChangedBinding {
        name: change.name.to_owned(),
        revision: change.revision,
        mode: change.mode.parse().ok()?,
        policy: change.policy.to_owned(),
        version: change.version,
        pattern: change.pattern.to_owned(),
    })
}

/// Converts an entry of the audit log. The rule of a policy binding is left out, because not every
/// reader may see it.
pub fn audit_record(entry: &AuditEntry) -> api::AuditRecord<'_> {
    let order = &entry.record.order;
    let (target, token) = match &order.action {
        Action::ForceRelease { resource, token, .. } => (owned(resource.as_str()), Some(token.0)),
        // Only the start of the id is shown. The lease may still be live, and its whole id would
        // let a reader act as its owner.
        Action::RevokeLease { lease } => (format!("{:08x}..", lease.0 >> 96).into(), None),
        Action::ForgetJob { resource } => (owned(resource.as_str()), None),
        Action::SetDomain { domain, .. } => (owned(domain), None),
        Action::ChangeCatalog { action, target } => (public_target(action, target).into(), None),
        Action::RefuseCatalog { target, .. } => (owned(target), None),
        Action::PauseGrants { .. } | Action::ResumeGrants => ("cluster".into(), None),
        Action::ChangeCluster { change, .. } => (changed_node(*change).into(), None),
    };
    api::AuditRecord {
        revision: entry.revision.to_string().into(),
        happened_at: date(entry.at_ms),
        principal: order.by.as_str().into(),
        source: (&*order.source).into(),
        action: action_name(&order.action).into(),
        target,
        token,
        reason: (&*order.reason).into(),
        result: result(entry.record.result).into(),
        change: changed_binding(&order.action),
        rule: None,
        settings: settings(order),
    }
}

/// The settings that were recorded with an action, or else those that the stored action itself has.
fn settings(order: &Administer) -> Option<Value> {
    match (&order.settings, &order.action) {
        (Some(text), _) => serde_json::from_str(text).ok(),
        // The history's file keeps no other field of the limits. Those are known only while the
        // record is in memory, so showing them would make the nodes' answers differ.
        (None, Action::SetDomain { limits: Some(limits), .. }) => {
            Some(json!({ "queue_max": limits.queue_max }))
        }
        (None, Action::PauseGrants { floor, .. }) => Some(json!({ "token_floor": floor })),
        (None, _) => None,
    }
}

/// The settings of a domain for its audit record. Defaults are included, so that a reader can tell
/// them from what an older release has not recorded.
#[must_use]
pub fn domain_settings(limits: DomainLimits) -> Value {
    let DomainLimits { queue_max, share, hold_target_ms } = limits;
    let Share { weight, strict, long_waits } = share;
    json!({
        "queue_max": queue_max,
        "share": weight.unwrap_or(1),
        "strict_latency": strict,
        "long_waits": long_waits,
        "hold_target_ms": hold_target_ms,
    })
}

fn changed_node(change: ClusterChange) -> String {
    match change {
        ClusterChange::Add { node }
        | ClusterChange::Promote { node }
        | ClusterChange::Remove { node }
        | ClusterChange::Transfer { node: Some(node) } => format!("node {node}"),
        ClusterChange::Transfer { node: None } => "any voter".to_owned(),
    }
}

fn result(result: AuditResult) -> &'static str {
    match result {
        AuditResult::Done => "done",
        AuditResult::NotLive => "not_live",
        AuditResult::NoLease => "no_lease",
        AuditResult::VersionDiffers => "version_differs",
        AuditResult::Full => "full",
        AuditResult::Begun => "begun",
        AuditResult::Refused => "refused",
    }
}
