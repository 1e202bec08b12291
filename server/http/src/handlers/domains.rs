//! `/v1/domains`: reads, sets and resets the settings of a domain, which is the part of a lock's
//! name before the first slash. A change needs `If-Match` or `If-None-Match`, so that it cannot
//! overwrite another change unseen. `/v1/domain-states` reads how domains are doing now.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::query::{Query, bad_cursor};
use crate::request::{Request, precondition};
use leasehold_convert::{ApiError, from_wire, to_wire};
use leasehold_core::Scope;
use leasehold_core::limits::DomainSettings;
use leasehold_node::Failure;
use leasehold_wire::api::{self, Code, Invalid, Problem};
use std::sync::Arc;

const _: () = assert!(api::domain::DOMAINS_MAX == leasehold_core::limits::DOMAINS_MAX);

/// `GET /v1/domains`: the settings of the named domain, or else a page of all domains that have
/// settings.
pub(crate) async fn get(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let limit = query.limit()?;
    let Some(name) = query.text("domain") else {
        return list(app, &request.caller.read_scope, &query, limit).await;
    };
    if query.text("cursor").is_some() {
        let problem = "cannot be combined with `domain`, which selects a single domain";
        let allowed = "`domain` for one domain, or `cursor` for the next page of all domains";
        return Err(Invalid::field("cursor", problem, allowed).into());
    }
    let domain = from_wire::domain(name)?;
    request.caller.may_read_domain(&domain)?;
    let found = app.node.domain(&domain).await?;
    let settings = found.value.ok_or_else(|| none_set(&domain))?;
    let answer = Answer::json(&shape(&domain, settings)).tagged(settings.version.0);
    Ok(answer.at(found.revision).no_store())
}

/// Returns one page of domains. A cursor is the letter `d` followed by the last name of the
/// previous page.
async fn list(app: &App, scope: &Scope, query: &Query, limit: usize) -> Answered {
    let after = query.text("cursor").map(|text| text.strip_prefix('d').ok_or_else(bad_cursor));
    let after = after.transpose()?.map(from_wire::domain).transpose().map_err(|_| bad_cursor())?;
    let page = app.node.domains(scope, after.as_deref(), limit).await?;
    let value = &page.value;
    let shape = api::Page {
        items: value.items.iter().map(|(name, settings)| shape(name, *settings)).collect(),
        next_cursor: value.next.as_deref().map(|name| format!("d{name}").into()),
        total: value.total,
    };
    Ok(Answer::json(&shape).at(page.revision).no_store())
}

/// `GET /v1/domain-states`
pub(crate) async fn states(app: &App, request: &Request<'_>) -> Answered {
    let domain = request.query()?.text("domain").map(from_wire::domain).transpose()?;
    domain.iter().try_for_each(|it| request.caller.may_read_domain(it))?;
    let states = app.statistics.domain_states(domain.as_deref(), &request.caller.read_scope);
    Ok(Answer::json(&states.ok_or(Failure::NoLeader)?).no_store())
}

/// `PUT /v1/domains?domain=`
pub(crate) async fn put(app: &App, request: &Request<'_>) -> Answered {
    let wanted: api::SetDomain = api::parse(&request.body)?;
    let (domain, settings, revision) = change(app, request, Some(&wanted)).await?;
    let settings = settings.ok_or_else(|| {
        ApiError::internal("the domain's new settings have no version".to_owned())
    })?;
    let answer = Answer::json(&shape(&domain, settings)).tagged(settings.version.0);
    Ok(answer.at(revision).no_store())
}

/// `DELETE /v1/domains?domain=`
pub(crate) async fn delete(app: &App, request: &Request<'_>) -> Answered {
    let (domain, _, revision) = change(app, request, None).await?;
    let shape = api::DomainReset { domain: (&*domain).into(), reset: true };
    Ok(Answer::json(&shape).at(revision).no_store())
}

/// Sets a domain's settings to `wanted`, or resets them if that is `None`, provided that the
/// request's precondition holds. Returns the domain's name, its new settings, and the revision of
/// the change.
async fn change(
    app: &App,
    request: &Request<'_>,
    wanted: Option<&api::SetDomain>,
) -> Result<(Arc<str>, Option<DomainSettings>, u64), ApiError> {
    let query = request.query()?;
    let domain = from_wire::domain(query.required("domain")?)?;
    let reason = from_wire::reason_or_none(query.text("reason"))?;
    let mut operator = request.caller.operator(reason);
    let current = app.node.domain(&domain).await?.value;
    let old = current.map(|settings| settings.limits).unwrap_or_default();
    let limits = wanted.map(|wanted| from_wire::domain_limits(wanted, old)).transpose()?;
    let version = current.map(|settings| settings.version);
    let expected = precondition::expected(
        &request.head.headers,
        version,
        "the domain has no settings of its own",
    )?;
    if limits.is_none() && current.is_none() {
        return Err(none_set(&domain).into());
    }
    if let Some(limits) = limits {
        operator = operator.with_settings(&to_wire::history::domain_settings(limits));
    }
    let done =
        app.node.set_domain(request.call, operator, Arc::clone(&domain), limits, expected).await?;
    let settings =
        limits.zip(done.value).map(|(limits, version)| DomainSettings { limits, version });
    Ok((domain, settings, done.revision))
}

fn shape(name: &str, DomainSettings { limits, version }: DomainSettings) -> api::Domain<'static> {
    let mut shape = api::Domain::new(name.to_owned(), version.0.to_string());
    shape.queue_max = limits.queue_max.map(u64::from);
    shape.share = limits.share.weight.map(u64::from);
    shape.strict_latency = limits.share.strict;
    shape.long_waits = limits.share.long_waits;
    shape.hold_target_ms = limits.hold_target_ms.map(u64::from);
    shape
}

fn none_set(domain: &str) -> Problem<'static> {
    let detail = format!("the domain `{domain}` has no settings of its own: the defaults apply");
    let mut problem = Problem::new(404, Code::NotFound, detail);
    problem.domain = Some(domain.to_owned().into());
    problem
}
