//! The History page, which searches all recorded grants, and its export. The fields of its form
//! decide which question it answers:
//!
//! - With `token`: whose token is this, and was it valid at the time `at`, or is it valid now?
//! - With `until` or `how` (the way in which a grant ended): which grants were held in the period
//!   that begins at `at`?
//! - Otherwise: who held the matching locks at the instant `at`? Without `at`, all matching grants
//!   are listed.
//!
//! A typed time is rarely exact. So for an instant the page may also list the *nearby* grants,
//! which began within the following minute. If it finds no grant, it checks whether the time is too
//! early or the name is unknown, so that a reader does not conclude that nobody held the lock.
//!
//! A `Block` is the result of one read of the API. If that read fails, the page shows the error in
//! its place, and still shows its other parts.

use super::grants::{Grant, behind, cell};
use super::instant::{Fields, span};
use super::prelude::*;
use super::shown;
use crate::call::Call;
use crate::export::{BYTES_MAX, ROWS_MAX, download};
use crate::message::Response;
use api::{EndedHow, GrantRecord, Page, Time};
use std::collections::HashSet;

/// The fields that select grants by the names of their locks and clients.
const NAMES: &[&str] = &["resource", "prefix", "client_id"];
const TIMES: Fields = Fields { start: "at", end: "until", has_whole_end: true };
/// The grants that began this soon after an instant are listed too.
const NEARBY_MS: u64 = 60_000;
const NEARBY_READ: usize = 1_000;
const NEARBY_SHOWN: usize = 50;

#[derive(Template)]
#[template(path = "locks/history.html")]
struct History<'a> {
    cx: &'a Context<'a>,
    /// The instant that was asked about. It is `None` in a search for a period.
    at: Option<Time>,
    token: Option<u64>,
    /// Whether the token has no record although the history has never dropped a grant. The cluster
    /// has then skipped the token, as it does when its token counter jumps at a start.
    is_skipped: bool,
    grants: Block<List<GrantRecord<'a>>>,
    /// The client that held the lock for most of the time that the token's holder waited.
    blocker: Option<String>,
    /// The grants that began within a minute after `at`, if the page lists them.
    nearby: Option<Block<Page<'a, GrantRecord<'a>>>>,
    /// False if the names match no grant of any time.
    known: bool,
    /// Whether the time or period lies before the first grant in the history.
    too_early: bool,
}

pub(super) async fn list(cx: &Context<'_>) -> Reply {
    // A time such as `10 min ago` is first replaced with an absolute one, or its meaning would
    // change with every refresh.
    if let Some(pinned) = TIMES.pinned(cx) {
        return Ok(Response::redirect(pinned));
    }
    // A link in the menu carries the period of another page as `from` and `to`. This page calls its
    // fields `at` and `until`, so the period is copied into them.
    let is_from_menu = cx.query.iter().all(|(key, _)| key == "from" || key == "to");
    if is_from_menu && cx.has_any(&["to"]) {
        let filled = cx.here().with("at", cx.value("from")).with("until", cx.value("to"));
        return Ok(Response::redirect(filled));
    }
    let [from, until] = ["at", "until"].map(|key| TIMES.time(cx, key).unwrap_or_default());
    let token = cx.number("token").unwrap_or_default();
    // With `until` or `how`, the field `at` is the start of a period and not an instant. A token is
    // always checked at an instant.
    let at = from.filter(|_| token.is_some() || !cx.has_any(&["until", "how"]));
    let grants = async { shown::list(cx, search(cx)?).await }.await;
    let blocker = match grants.as_ref().map(|list| list.items.as_slice()) {
        Ok([grant]) if token.is_some() && grant.waited_ms() > 0 => blocker_of(cx, grant).await,
        _ => None,
    };
    // A search for the year 1970 tests whether the history is complete: the API refuses it once the
    // history has dropped any grant.
    let is_skipped = token.is_some()
        && grants.as_ref().is_err_and(Failure::is_forgotten)
        && finds_none(cx.get("/v1/grants").query("to", Time(0))).await;
    let mut page = History {
        cx,
        at,
        token,
        is_skipped,
        grants,
        blocker,
        nearby: None,
        known: true,
        too_early: false,
    };
    // The checks of an empty result, and the nearby grants, apply only to a successful search for a
    // time without a token.
    let end = at.map(|at| span(at).map_or(at, |(last, _)| last)).or(until);
    let (Some(end), None, Ok(found)) = (end, token, &page.grants) else {
        return cx.page(page);
    };
    let named = cx.get("/v1/grants").copy_fields(NAMES);
    if found.items.is_empty() {
        let (earlier, any) =
            join!(finds_none(cx.get("/v1/grants").query("to", end)), finds_none(named.clone()));
        (page.too_early, page.known) = (earlier, !any);
    }
    let Some(at) = at else { return cx.page(page) };
    if let Some(last) = page.nearby_end() {
        let minute = named.query("from", at).query("to", last);
        let minute: Block<Page<'_, GrantRecord<'_>>> =
            minute.query("limit", NEARBY_READ).send().await;
        page.nearby = Some(minute.map(|mut minute| {
            minute.items.retain(|grant| grant.granted_at > at);
            minute.items.sort_by_key(|grant| grant.token);
            minute
        }));
    }
    cx.page(page)
}

/// Looks up in the journal which client this grant waited for.
async fn blocker_of(cx: &Context<'_>, grant: &GrantRecord<'_>) -> Option<String> {
    let call = cx.get("/v1/journal").query("kind", api::JournalKind::Wait);
    let call = call.query("resource", &grant.resource).query("client_id", &grant.client_id);
    // The journal records a wait a little after its grant, so the search must end later.
    let call = call.query("from", grant.asked_at).query("to", Time(grant.granted_at.0 + NEARBY_MS));
    behind(grant, &call.send::<api::Journal>().await.ok()?.entries)
}

/// Whether a search succeeds and finds no grant at all.
async fn finds_none(call: Call<'_>) -> bool {
    let page: Block<Page<'_, GrantRecord<'_>>> = call.query("limit", 1).send().await;
    page.is_ok_and(|page| page.items.is_empty() && page.next_cursor.is_none())
}

/// Builds the search that the form asks for. A search by token leaves out the names of the lock and
/// the client. `History::verdict` compares them instead, so that the page can say that the token
/// belongs to somebody else, and not merely that nothing was found.
fn search<'a>(cx: &'a Context<'_>) -> Block<Call<'a>> {
    let call = cx.get("/v1/grants");
    let at = TIMES.time(cx, "at")?;
    let until = TIMES.time(cx, "until")?;
    Ok(match cx.number("token")? {
        Some(_) if until.is_some() => {
            return Err(Failure::invalid(
                "until",
                "A token is checked at one time, not over a period. Leave the field Until empty.",
            ));
        }
        Some(token) => call.query("at", cell(at)).query("token", token),
        None if at.zip(until).is_some_and(|(at, until)| until < at) => {
            return Err(Failure::invalid(
                "until",
                "The time in the field Until is before the start of the period.",
            ));
        }
        None if cx.has_any(&["until", "how"]) => call
            .query("from", cell(at))
            .query("to", cell(until))
            .copy_fields(&["how"])
            .copy_fields(NAMES),
        None => call.query("at", cell(at)).copy_fields(NAMES),
    })
}

fn times(grant: &GrantRecord<'_>) -> impl Iterator<Item = (&'static str, Time)> {
    let times = [
        ("Requested", Some(grant.asked_at)),
        ("Granted", Some(grant.granted_at)),
        ("Last renewed", grant.renewed_at),
        ("Ended", grant.ended_at),
    ];
    times.into_iter().filter_map(|(label, time)| Some((label, time?)))
}

impl History<'_> {
    /// The last instant of the nearby grants, or `None` if the page lists none. A search without a
    /// name may match very many grants, so it goes only to the end of the typed minute or second.
    fn nearby_end(&self) -> Option<Time> {
        match self.cx.has_any(NAMES) {
            true => Some(Time(self.at?.0 + NEARBY_MS - 1)),
            false => span(self.at?).map(|(last, _)| last),
        }
    }

    /// The link that lists all nearby grants.
    fn all_nearby(&self) -> Link {
        let end = self.nearby_end().map(|last| self.cx.zone.pinned(last));
        self.cx.here().with("until", end.unwrap_or_default())
    }

    fn unit(&self) -> Option<&'static str> {
        span(self.at?).map(|(_, unit)| unit)
    }

    fn nearby_heading(&self) -> &'static str {
        match self.unit() {
            Some("minute") => "Granted later in that minute",
            Some(_) if !self.cx.has_any(NAMES) => "Granted later in that second",
            _ => "Granted in the following 60 s",
        }
    }

    /// The number of grants in the whole minute or second that was asked about, as in `2 grants in
    /// that minute`. It is `None` unless one began after the start of that time.
    fn whole_unit(&self) -> Option<String> {
        let (last, unit) = span(self.at?)?;
        let (first, nearby) = (self.grants.as_ref().ok()?, self.nearby.as_ref()?.as_ref().ok()?);
        let later = nearby.items.iter().filter(|grant| grant.granted_at <= last).count();
        let is_cut = first.next.is_some() || nearby.next_cursor.is_some();
        let grants = format::count((first.items.len() + later) as u64, "grant");
        let bound = if is_cut { "At least " } else { "" };
        (later > 0).then(|| format!("{bound}{grants} in that {unit}"))
    }

    /// Whether the grant began or ended within the minute or second that was asked about.
    fn is_partial(&self, grant: &GrantRecord<'_>) -> bool {
        let last = self.at.and_then(span).map(|(last, _)| last);
        let is_within = |time| self.at < time && time <= last;
        is_within(Some(grant.granted_at)) || is_within(grant.ended_at)
    }

    /// The answer about a token: the words that follow "Token 42", the CSS class that colours them,
    /// and an explanation.
    fn verdict(&self, grant: &GrantRecord<'_>) -> (&'static str, &'static str, &'static str) {
        let differs = |key, name: &str| !["", name].contains(&self.cx.value(key));
        match (grant.valid, grant.how) {
            _ if differs("resource", &grant.resource) => ("belongs to another lock", "bad", ""),
            _ if differs("client_id", &grant.client_id) => ("belongs to another client", "bad", ""),
            (None, None) => ("is valid now", "ok", ""),
            (None, Some(_)) => ("is no longer valid", "", ""),
            (Some(true), Some(EndedHow::Restored)) => (
                "may have been valid",
                "warn",
                "The grant is from a restored state, so it may have ended earlier than recorded.",
            ),
            _ if self.is_partial(grant) => (
                "was valid for a part of that time",
                "warn",
                "The grant began or ended within it. The exact times are below.",
            ),
            (Some(true), _) => ("was valid", "ok", ""),
            (Some(false), _) if self.at < Some(grant.granted_at) => {
                ("was not valid", "bad", "The token had not been granted yet.")
            }
            (Some(false), _) => ("was not valid", "bad", "The grant had already ended."),
        }
    }
}

/// For a whole minute or second, the page lists the holders at its start and then the later grants.
/// The export has both in one table.
pub(super) async fn export(cx: &Context<'_>) -> Reply {
    let mut call = search(cx)?;
    if !cx.has_any(&["token", "until", "how"])
        && let Some(at) = TIMES.time(cx, "at")?
        && let Some((last, _)) = span(at)
    {
        call = call.query("at", "").query("from", at).query("to", last);
    }
    let mut grants = call.all_within::<GrantRecord<'static>>(ROWS_MAX, BYTES_MAX).await?;
    // Live grants are listed first, so one that ends between two pages is listed again as ended.
    let ended: HashSet<u64> = grants.iter().filter_map(|it| it.how.and(Some(it.token))).collect();
    grants.retain(|grant| grant.how.is_some() || !ended.contains(&grant.token));
    let rows = grants.into_iter().map(|grant| {
        let policies = grant.policies.iter().map(|p| format!("{}@{}", p.name, p.version));
        let waited_ms = grant.waited_ms();
        [
            cell(grant.token),
            cell(grant.resource),
            cell(grant.client_id),
            cell(grant.mode),
            cell(grant.granted_at),
            cell(grant.ended_at),
            cell(grant.how),
            cell(grant.ended_by.map(|operator| operator.reason)),
            policies.collect::<Vec<_>>().join(" "),
            cell(grant.permits),
            cell(grant.slot),
            cell(grant.asked_at),
            cell(waited_ms),
            cell(grant.outcome),
            cell(grant.exit_code),
            cell(grant.principal),
            cell(grant.metadata),
            cell(grant.lease_metadata),
        ]
    });
    let head = [
        "token",
        "resource",
        "client_id",
        "mode",
        "granted_at",
        "ended_at",
        "how",
        "reason",
        "policies",
        "permits",
        "slot",
        "asked_at",
        "waited_ms",
        "outcome",
        "exit_code",
        "principal",
        "metadata",
        "lease_metadata",
    ];
    download(cx, head, rows, false).await
}
