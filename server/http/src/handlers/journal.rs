//! `GET /v1/journal` and `GET /v1/stale-holders`, and the query parameters that they share with the
//! other statistics.
//!
//! The *journal* has the notable events of the last week, such as outages, long waits and refusals.
//! A *stale holder* is a client that has used a grant after it had ended.

use super::actions;
use super::grants::instant;
use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use crate::request::query::Query;
use leasehold_access::Caller;
use leasehold_convert::{ApiError, from_wire};
use leasehold_statistics::{Filter, Forgotten, Period};
use leasehold_wire::api::{Code, Invalid, Journal, JournalKind, Problem, Time, Window};
use std::cmp::Reverse;

pub(crate) async fn list(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let mut filter = filter(&query, &request.caller)?;
    filter.search =
        query.text("search").map(|it| from_wire::name_part("search", it)).transpose()?;
    let period = period(app, &query)?;
    let kinds = kinds(&query)?;
    let journal = app.statistics.journal(period, filter.clone(), kinds.clone()).await;
    let mut journal = journal.map_err(forgotten)?;
    // If the operators' actions cannot be read from the audit log, only mark the response as
    // incomplete. The other events are needed most during such a failure.
    let added = actions::add(app, &request.caller, &mut journal, &filter, &kinds).await;
    journal.capped |= added.is_err();
    Ok(Answer::json(&with_actions_apart(journal.merged())).no_store())
}

/// Moves the operators' actions into `actions`, where the API lists them apart from the entries.
fn with_actions_apart(mut journal: Journal) -> Journal {
    let is_action =
        |kind| matches!(kind, JournalKind::Member | JournalKind::Action | JournalKind::Access);
    journal.actions = journal.entries.extract_if(.., |entry| is_action(entry.kind)).collect();
    journal.counts.retain(|row| !is_action(row.kind));
    journal.counts.sort_by_key(|row| (Reverse(row.count), row.kind));
    journal
}

pub(crate) async fn stale_holders(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let filter = filter(&query, &request.caller)?;
    let holders = app.statistics.stale_holders(period(app, &query)?, filter).await;
    Ok(Answer::json(&holders.map_err(forgotten)?).no_store())
}

/// Reads `domain`, `resource`, `client_id` and `limit`.
pub(super) fn filter(query: &Query, caller: &Caller) -> Result<Filter, ApiError> {
    let mut filter = Filter::new(caller.read_scope.clone(), query.limit()?);
    // A team is a caller whose credential is limited to some resources.
    filter.is_team = !caller.scope.is_whole();
    filter.domain = query.text("domain").map(from_wire::domain).transpose()?;
    filter.resource = query.text("resource").map(from_wire::resource).transpose()?;
    filter.client = query.client()?;
    caller.may_search(None, filter.domain.as_deref())?;
    filter.resource.iter().try_for_each(|name| caller.may_read(name.as_str()))?;
    Ok(filter)
}

/// Reads `window_ms`, or `from` and `to`.
pub(super) fn period(app: &App, query: &Query) -> Result<Period, Invalid> {
    let window_ms = query.number("window_ms", Window::MIN_MS..=Journal::KEPT_MS)?;
    let now_ms = app.statistics.now().0;
    let time = |field| query.text(field).map(|text| instant(field, text, now_ms)).transpose();
    match (window_ms, time("from")?, time("to")?) {
        (window_ms, None, None) => Ok(Period::Last(window_ms.unwrap_or(Window::DEFAULT_MS))),
        (Some(_), ..) => Err(Invalid::field(
            "window_ms",
            "cannot be combined with `from` or `to`",
            "a window that ends now, or a period",
        )),
        (None, None, Some(_)) => {
            Err(Invalid::field("from", "is missing", "the start of the period"))
        }
        (None, Some(from_ms), Some(to_ms)) if to_ms < from_ms => {
            Err(Invalid::field("to", "must not be before `from`", "a time at or after `from`"))
        }
        (None, Some(from_ms), to_ms) => {
            Ok(Period::Between(Time(from_ms), Time(to_ms.unwrap_or(u64::MAX))))
        }
    }
}

/// The error for a period before the journal's start. An empty response would wrongly claim that
/// nothing happened.
pub(super) fn forgotten(forgotten: Forgotten) -> Problem<'static> {
    let detail = format!(
        "the journal does not cover this period: it begins at {}, and keeps a week at most; older \
         figures are in Prometheus and Grafana",
        forgotten.kept_since
    );
    Problem::new(404, Code::NotFound, detail).with_reason("forgotten")
}

/// Reads the parameter `kind`, which is a list with commas.
fn kinds(query: &Query) -> Result<Vec<JournalKind>, Invalid> {
    let words = query.text("kind").into_iter().flat_map(|list| list.split(','));
    let read = |word: &str| {
        word.parse().map_err(|rule| {
            let problem =
                format!("has `{}`, but each kind {rule}", format!("{word:.64}").escape_debug());
            Invalid::field("kind", problem, JournalKind::WORDS.join(", "))
        })
    };
    words.map(read).collect()
}
