//! `/v1/domains`: per-domain settings.

use crate::answer::{Answer, Answered};
use crate::failure::Fault;
use crate::from_wire;
use crate::request::Request;
use crate::request::head::Head;
use crate::request::query::{Query, bad_cursor, digits};
use actix_web::http::header;
use leasehold_core::Revision;
use leasehold_core::command::Expected;
use leasehold_core::limits::{DomainLimits, DomainSettings};
use leasehold_wire::{self as wire, Code, Invalid, Problem};
use std::sync::Arc;

/// `GET /v1/domains`: one of them, or a page of all.
pub(crate) async fn get(request: Request) -> Answered {
    let query = request.query()?;
    let limit = query.limit()?;
    let Some(name) = query.text("domain") else { return list(request, &query, limit).await };
    if query.text("cursor").is_some() {
        let allowed = "a domain, or a cursor of the list";
        return Err(Invalid::field("cursor", "stands beside `domain`", allowed).into());
    }
    let domain = from_wire::domain(name)?;
    let found = request.node().domain(&domain).await?;
    let settings = found.value.ok_or_else(|| none_set(&domain))?;
    let answer = Answer::json(&shape(&domain, settings)).tagged(settings.version.0);
    Ok(answer.at(found.revision).no_store())
}

async fn list(request: Request, query: &Query, limit: usize) -> Answered {
    let after = query.text("cursor").map(|text| text.strip_prefix('d').ok_or_else(bad_cursor));
    let after = after.transpose()?.map(from_wire::domain).transpose().map_err(|_| bad_cursor())?;
    let page = request.node().domains(after.as_deref(), limit).await?;
    let value = &page.value;
    let shape = wire::Page {
        items: value.items.iter().map(|(name, settings)| shape(name, *settings)).collect(),
        next_cursor: value.next.as_deref().map(|name| format!("d{name}").into()),
        total: value.total,
    };
    Ok(Answer::json(&shape).at(page.revision).no_store())
}

/// `PUT /v1/domains?domain=`
pub(crate) async fn put(request: Request) -> Answered {
    let wanted: wire::SetDomain = wire::parse(&request.body)?;
    let limits = from_wire::domain_limits(&wanted)?;
    let (domain, version, revision) = change(&request, Some(limits)).await?;
    let version =
        version.ok_or_else(|| Fault::internal("no version of what was set".to_owned()))?;
    let settings = DomainSettings { limits, version };
    let answer = Answer::json(&shape(&domain, settings)).tagged(version.0);
    Ok(answer.at(revision).no_store())
}

/// `DELETE /v1/domains?domain=`
pub(crate) async fn delete(request: Request) -> Answered {
    let (domain, _, revision) = change(&request, None).await?;
    let shape = wire::DomainReset { domain: (&*domain).into(), reset: true };
    Ok(Answer::json(&shape).at(revision).no_store())
}

/// Sets or resets a domain if the precondition holds. Returns its name, version and revision.
async fn change(
    request: &Request,
    limits: Option<DomainLimits>,
) -> Result<(Arc<str>, Option<Revision>, u64), Fault> {
    let query = request.query()?;
    let domain = from_wire::domain(query.required("domain")?)?;
    let reason = from_wire::reason_or_none(query.text("reason"))?;
    let operator = request.caller.operator(reason);
    let current = request.node().domain(&domain).await?.value;
    let expected = expected(&request.head, current.map(|settings| settings.version))?;
    if limits.is_none() && current.is_none() {
        return Err(none_set(&domain).into());
    }
    let done = request
        .node()
        .set_domain(request.call, operator, Arc::clone(&domain), limits, expected)
        .await?;
    Ok((domain, done.value, done.revision))
}

/// Reads the precondition. Every change needs one, so that no update is lost.
fn expected(head: &Head, current: Option<Revision>) -> Result<Expected, Fault> {
    let text = |name| head.header(name).map(|value| value.to_str().unwrap_or_default().trim());
    let shown = current.map_or_else(|| "none".to_owned(), |version| version.0.to_string());
    match (text(header::IF_MATCH), text(header::IF_NONE_MATCH)) {
        (Some("*"), None) => match current {
            Some(version) => Ok(Expected::Version(version)),
            None => Err(Problem {
                current: Some(shown.into()),
                ..Problem::new(412, Code::PreconditionFailed, "the domain has set nothing")
            }
            .into()),
        },
        (Some(_), None) => listed(head, current).map(Expected::Version).ok_or_else(|| {
            let problem = "is not a version that was given out: send the ETag with its quotes";
            Invalid::field("If-Match", problem, "an ETag, a list of them, or *").into()
        }),
        (None, Some("*")) => Ok(Expected::Absent),
        (None, Some(_)) => {
            Err(Invalid::field("If-None-Match", "is something else than *", "*").into())
        }
        (Some(_), Some(_)) => {
            Err(Invalid::field("If-None-Match", "stands beside If-Match", "one of them").into())
        }
        (None, None) => {
            let detail = "a change names the version that its author saw: If-Match with the ETag, \
                          or If-None-Match: * where there is none yet";
            let problem = Problem::new(428, Code::PreconditionRequired, detail);
            Err(Problem { current: Some(shown.into()), ..problem }.into())
        }
    }
}

/// The current version if `If-Match` lists it, or else the first version that it lists.
fn listed(head: &Head, current: Option<Revision>) -> Option<Revision> {
    let lines = head.all(header::IF_MATCH).filter_map(|value| value.to_str().ok());
    let versions = lines.flat_map(|line| line.split(',')).filter_map(|tag| version(tag.trim()));
    versions.min_by_key(|version| Some(*version) != current)
}

/// A proxy that compresses an answer marks its tag as weak. It still names the same version.
fn version(tag: &str) -> Option<Revision> {
    let tag = tag.strip_prefix("W/").unwrap_or(tag);
    digits(tag.strip_prefix('"')?.strip_suffix('"')?).map(Revision)
}

fn shape(name: &str, settings: DomainSettings) -> wire::Domain<'static> {
    wire::Domain {
        domain: name.to_owned().into(),
        queue_max: settings.limits.queue_max.map(u64::from),
        version: settings.version.0.to_string().into(),
    }
}

fn none_set(domain: &str) -> Problem<'static> {
    let detail = format!("the domain `{domain}` has set nothing: the limits of the service count");
    Problem { domain: Some(domain.to_owned().into()), ..Problem::new(404, Code::NotFound, detail) }
}
