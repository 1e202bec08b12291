//! The statistics over a period of time: latencies, refusals, the verdicts of policies, and
//! admission control.
//!
//! The crate `leasehold_statistics` computes the figures, and shares them between callers. The
//! handlers then remove what the caller may not see. A caller with a *scope* (a credential that is
//! limited to some resources) gets only the figures of the domains and bindings within that scope.
//!
//! A *binding* applies a policy to a pattern of locks, and each change of it makes a new
//! *revision*. A *stage* is one part of the time that a request takes.

use super::journal::{self, forgotten, period};
use super::policies;
use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use crate::request::query::Query;
use leasehold_access::Caller;
use leasehold_convert::{ApiError, from_wire};
use leasehold_core::Scope;
use leasehold_node::Failure;
use leasehold_statistics::RefusalFilter;
use leasehold_wire::api::{
    Binding, ChangeKind, Invalid, Performance, RefusalKind, Refusals, Stage, Window,
};
use std::sync::Arc;

/// `GET /v1/performance`: latencies by operation, stage and domain.
pub(crate) async fn performance(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let period = period(app, &query)?;
    let domain = domain(&query, &request.caller)?;
    let stage = word(&query, "stage", &stage_words())?;
    let shared = app.statistics.performance(period, domain.as_deref()).await.map_err(forgotten)?;
    let mut shape = Performance::clone(&shared);
    let scope = &request.caller.read_scope;
    if !scope.is_whole() {
        shape.domains.retain(|row| is_within(scope, row.domain.as_deref()));
        shape.stages.clear();
        shape.window.changes.retain(|change| change.kind != ChangeKind::Binding);
        (shape.locks, shape.waiters) =
            (vec![None; shape.window.steps], vec![None; shape.window.steps]);
    }
    for row in &mut shape.stages {
        // Only the stages that the query asks for keep their series over time.
        if stage != Some("all") && stage != Some(row.stage.as_str()) {
            row.points.clear();
        }
    }
    Ok(Answer::json(&shape).no_store())
}

/// `GET /v1/refusals`: the refused requests by reason and domain, with recent examples.
pub(crate) async fn refusals(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let period = period(app, &query)?;
    let domain = domain(&query, &request.caller)?;
    let mut only = RefusalFilter::default();
    only.kind = word(&query, "kind", RefusalKind::WORDS)?.and_then(|word| word.parse().ok());
    only.binding = query.text("binding").map(str::to_owned);
    only.policy = query.text("policy").map(str::to_owned);
    let mut filter = journal::filter(&query, &request.caller)?;
    filter.domain.clone_from(&domain);
    let (shared, recent) = tokio::join!(
        app.statistics.refusals(period, domain.as_deref()),
        app.statistics.recent_refusals(period, filter, only),
    );
    let shared = shared.map_err(forgotten)?;
    let mut window = shared.window.clone();
    window.changes.retain(|change| {
        request.caller.read_scope.is_whole() || change.kind != ChangeKind::Binding
    });
    let shape = Refusals {
        window,
        requests: shared.requests,
        request_points: shared.request_points.clone(),
        reasons: shared.reasons.clone(),
        domains: shared
            .domains
            .iter()
            .filter(|row| is_within(&request.caller.read_scope, row.domain.as_deref()))
            .cloned()
            .collect(),
        recent: recent.map_err(forgotten)?,
    };
    Ok(Answer::json(&shape).no_store())
}

/// `GET /v1/verdicts`: how many requests each policy binding has allowed, adjusted or refused.
pub(crate) async fn verdicts(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let period = period(app, &query)?;
    let only =
        query.text("binding").map(|name| from_wire::catalog_name("binding", name)).transpose()?;
    let catalog = app.policy_store.read_locally().await?;
    let scope = &request.caller.read_scope;
    // A binding's name may have been used for locks outside of the caller's scope before. So a
    // caller with a scope gets only the revisions that are still stored, whose patterns can be
    // checked against that scope.
    let is_wanted = |name: &str, revision: Option<u64>| {
        let is_in_scope = |binding: &Binding| {
            let mut kept = [&binding.current].into_iter().chain(&binding.earlier);
            let found = kept.find(|it| revision.is_none_or(|number| number == it.revision));
            found.is_some_and(|it| policies::is_within(scope, &it.pattern))
        };
        let may_read = scope.is_whole() || catalog.binding(name).is_ok_and(is_in_scope);
        only.as_deref().is_none_or(|only| only == name) && may_read
    };
    let shared = app.statistics.verdicts(period).await.map_err(forgotten)?;
    // Leave out the revisions of a deleted binding whose name another binding has taken.
    let mut shape = shared.of(|name, revision| {
        is_wanted(name, Some(revision)) && !catalog.is_of_namesake(name, revision)
    });
    // The verdicts of a deleted binding did happen, so they stay in the sums over all bindings.
    if only.is_none() {
        let all = shared.of(|name, revision| is_wanted(name, Some(revision)));
        (shape.enforced, shape.shadow) = (all.enforced, all.shadow);
    }
    shape.window.changes.retain(|it| it.kind != ChangeKind::Binding || is_wanted(&it.name, None));
    Ok(Answer::json(&shape).no_store())
}

/// `GET /v1/gate`: the figures of admission control, which only the leader has.
pub(crate) async fn gate(app: &App, request: &Request<'_>) -> Answered {
    let window_ms = request.query()?.number("window_ms", Window::MIN_MS..=Window::MAX_MS)?;
    let window_ms = window_ms.unwrap_or(Window::DEFAULT_MS);
    Ok(Answer::json(&app.statistics.gate(window_ms).ok_or(Failure::NoLeader)?).no_store())
}

pub(crate) fn stage_words() -> Vec<&'static str> {
    [Stage::WORDS, &["all"]].concat()
}

/// The domain whose figures the caller gets, or `None` for all domains. Figures are kept by domain,
/// so a caller with a scope must name a domain that its scope covers completely. If its scope is
/// exactly one domain, that domain is the default.
fn domain(query: &Query, caller: &Caller) -> Result<Option<Arc<str>>, ApiError> {
    let scope = &caller.read_scope;
    let only = scope.parts().next().filter(|_| scope.parts().count() == 1);
    let only = only.and_then(|part| part.strip_suffix('/')).filter(|it| !it.contains('/'));
    let domain = query.text("domain").or(only).map(from_wire::domain).transpose()?;
    match &domain {
        Some(domain) => caller.may_read_domain(domain)?,
        None => caller.within(scope, scope.is_whole(), || {
            "all resources, unless `domain` is named".to_owned()
        })?,
    }
    Ok(domain)
}

/// Whether the caller may see a domain's row. A row without a name sums up several domains, so only
/// a caller without a scope may see it.
fn is_within(scope: &Scope, domain: Option<&str>) -> bool {
    domain.map_or(scope.is_whole(), |domain| scope.covers_domain(domain))
}

fn word(
    query: &Query,
    name: &'static str,
    words: &[&'static str],
) -> Result<Option<&'static str>, Invalid> {
    query.choice(name, &words.iter().map(|word| (*word, *word)).collect::<Vec<_>>())
}
