//! `GET /v1/performance`, `GET /v1/refusals` and `GET /v1/gate`

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::from_wire;
use crate::request::Request;
use crate::request::query::Query;
use leasehold_node::Failure;
use leasehold_wire::{Invalid, Performance, Refusal, RefusalKind, Refusals, Stage, Window};
use std::sync::Arc;

pub(crate) async fn performance(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let (window_ms, domain) = scope(&query)?;
    let stage = word(&query, "stage", &stage_words())?;
    let shared = app.telemetry.performance(window_ms, domain.as_deref()).await;
    let mut shape = Performance::clone(&shared);
    for row in &mut shape.stages {
        if stage != Some("all") && stage != Some(row.stage.as_str()) {
            row.points.clear();
        }
    }
    Ok(Answer::json(&shape).no_store())
}

pub(crate) async fn refusals(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let (window_ms, domain) = scope(&query)?;
    let (kind, limit) = (word(&query, "kind", RefusalKind::WORDS)?, query.limit()?);
    query.text("resource").map(from_wire::resource).transpose()?;
    query.client()?;
    let shared = app.telemetry.refusals(window_ms, domain.as_deref()).await;
    let matches = |refusal: &&Refusal| {
        let Refusal { resource, client_id, policy, .. } = refusal;
        let fields = [("resource", resource), ("client_id", client_id), ("policy", policy)];
        let agrees = |(name, value): &(&str, &Option<String>)| {
            query.text(name).is_none_or(|wanted| value.as_deref() == Some(wanted))
        };
        fields.iter().all(agrees) && kind.is_none_or(|kind| kind == refusal.kind.as_str())
    };
    let shape = Refusals {
        window: shared.window.clone(),
        requests: shared.requests,
        request_points: shared.request_points.clone(),
        reasons: shared.reasons.clone(),
        domains: shared.domains.clone(),
        recent: shared.recent.iter().filter(matches).take(limit).cloned().collect(),
    };
    Ok(Answer::json(&shape).no_store())
}

pub(crate) async fn gate(app: &App, request: &Request<'_>) -> Answered {
    let (window_ms, _) = scope(&request.query()?)?;
    Ok(Answer::json(&app.telemetry.gate(window_ms).ok_or(Failure::NoLeader)?).no_store())
}

pub(crate) fn stage_words() -> Vec<&'static str> {
    [Stage::WORDS, &["all"]].concat()
}

fn scope(query: &Query) -> Result<(u64, Option<Arc<str>>), Invalid> {
    let window_ms = query.number("window_ms", Window::MIN_MS..=Window::MAX_MS)?;
    let domain = query.text("domain").map(from_wire::domain).transpose()?;
    Ok((window_ms.unwrap_or(Window::DEFAULT_MS), domain))
}

fn word(
    query: &Query,
    name: &'static str,
    words: &[&'static str],
) -> Result<Option<&'static str>, Invalid> {
    query.choice(name, &words.iter().map(|word| (*word, *word)).collect::<Vec<_>>())
}
