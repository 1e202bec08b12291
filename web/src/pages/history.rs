//! The search over all grants: who held a lock at a time, and whether a token was valid.

use super::grants::{Grant, cell};
use super::instant;
use super::prelude::*;
use crate::call::Call;
use crate::csv::ROWS_MAX;
use crate::message::Response;
use wire::{EndedHow, GrantRecord, Page, Time};

const NAMES: &[&str] = &["resource", "client_id"];
/// The API has no search by period, so the page looks through this many of the newest grants.
const NEARBY_SEARCHED: usize = 200;
const NEARBY_MS: u64 = 60_000;

#[derive(Template)]
#[template(path = "locks/history.html")]
struct History<'a> {
    cx: &'a Context<'a>,
    at: Option<Time>,
    token: Option<u64>,
    grants: Block<List<GrantRecord<'a>>>,
    nearby: Option<Block<Page<'a, GrantRecord<'a>>>>,
    /// False if the names match no grant of any time.
    known: bool,
}

pub(super) async fn list(cx: &Context<'_>) -> Reply {
    let at = read_at(cx).unwrap_or_default();
    // Pins the time, so that a live page and a shared link keep their meaning.
    if let Some(pinned) = at.map(instant::write).filter(|pinned| pinned != cx.value("at")) {
        return Ok(Response::redirect(cx.here().with("at", pinned)));
    }
    let token = cx.number("token").unwrap_or_default();
    let grants = async { search(cx)?.list().await }.await;
    let mut page = History { cx, at, token, grants, nearby: None, known: true };
    if let Some(at) = at.filter(|_| token.is_none() && page.grants.is_ok() && cx.has_any(NAMES)) {
        let call = cx.get("/v1/grants").pass(NAMES).query("limit", NEARBY_SEARCHED);
        let newest: Block<Page<'_, _>> = call.send().await;
        page.known = !newest.as_ref().is_ok_and(|newest| newest.items.is_empty());
        page.nearby = Some(newest.map(|newest| keep_nearby(newest, at)));
    }
    cx.page(page)
}

fn read_at(cx: &Context<'_>) -> Block<Option<Time>> {
    let text = cx.value("at");
    let fault = match instant::read(text, cx.now) {
        Some(at) if at > cx.now => format!("is in the future. It is {} UTC", format::time(cx.now)),
        None if !text.is_empty() => {
            "is not a time. Try `03:12`, `2026-05-04 03:12:07 +01:00` or `10 min ago`".to_owned()
        }
        at => return Ok(at),
    };
    Err(Failure::invalid("at", format!("`{text:.64}` {fault}.")))
}

/// A token names one grant. The page compares its resource and client, to say whose it was.
fn search<'a>(cx: &'a Context<'_>) -> Block<Call<'a>> {
    let call = cx.get("/v1/grants").query("at", cell(read_at(cx)?));
    Ok(match cx.number("token")? {
        Some(token) => call.query("token", token),
        None => call.pass(NAMES),
    })
}

/// People mean a minute by `03:12`, and many grants last less than that. The cursor stays only if
/// older grants may be missing.
fn keep_nearby<'a>(mut page: Page<'a, GrantRecord<'a>>, at: Time) -> Page<'a, GrantRecord<'a>> {
    if page.items.last().is_some_and(|oldest| oldest.ended_at.is_some_and(|end| end <= at)) {
        page.next_cursor = None;
    }
    page.items.retain(|grant| grant.granted_at > at && grant.granted_at.0 < at.0 + NEARBY_MS);
    page.items.sort_by_key(|grant| grant.token);
    page
}

fn times(grant: &GrantRecord<'_>) -> impl Iterator<Item = (&'static str, String)> {
    let times = [
        ("Requested", Some(grant.asked_at)),
        ("Granted", Some(grant.granted_at)),
        ("Last renewed", grant.renewed_at),
        ("Ended", grant.ended_at),
    ];
    times.into_iter().filter_map(|(label, time)| Some((label, instant::write(time?))))
}

impl History<'_> {
    /// The verdict on a token, its tone, and the reason.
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
                "It comes from a restored state, so it may have ended earlier than recorded.",
            ),
            (Some(true), _) => ("was valid", "ok", ""),
            (Some(false), _) if self.at < Some(grant.granted_at) => {
                ("was not valid", "bad", "It had not been granted yet.")
            }
            (Some(false), _) => ("was not valid", "bad", "It had already ended."),
        }
    }
}

pub(super) async fn export(cx: &Context<'_>) -> Reply {
    let rows = search(cx)?.all::<GrantRecord<'_>>(ROWS_MAX).await?.into_iter().map(|grant| {
        let policies = grant.policies.iter().map(|p| format!("{}@{}", p.name, p.version));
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
        ]
    });
    cx.csv(
        [
            "token",
            "resource",
            "client_id",
            "mode",
            "granted_at",
            "ended_at",
            "how",
            "reason",
            "policies",
        ],
        rows,
    )
}
