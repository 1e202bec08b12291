//! The page behind the search box, which finds locks, clients and tokens.
//!
//! It first looks for exact matches. The search box sends `exact=open`, with which a single exact
//! match opens its page directly. Otherwise the page lists the live locks and clients, the grants
//! in the history, and the refused requests whose names contain the text.
//!
//! A `Block` is the result of one read of the API. If that read fails, the page shows the error in
//! its place, and still shows its other parts.

use super::entries::{EntryText, REFUSALS};
use super::grants::Grant;
use super::prelude::*;
use crate::call::Call;
use crate::message::Response;
use api::{GrantRecord, Page};
use serde::de::IgnoredAny;

const SHOWN: usize = 10;
/// The API's search of the history covers only the names of ended grants. To find a live grant or a
/// part of a token, the page itself looks through this many of the newest grants.
const GRANTS_SEARCHED: usize = 1_000;

#[derive(Template)]
#[template(path = "search.html")]
struct Search<'a> {
    cx: &'a Context<'a>,
    text: &'a str,
    exact: Vec<Exact<'a>>,
    locks: Block<Page<'a, api::LockSummary<'a>>>,
    clients: Block<Page<'a, api::ClientSummary<'a>>>,
    /// The result of the API's search of the history. Its grants are also in `grants`.
    names: Block<api::GrantMatches<'a>>,
    grants: Block<Vec<GrantRecord<'a>>>,
    /// The refused requests of the last week. Only they reveal a client that never got a lock.
    journal: Block<api::Journal>,
}

/// An exact match: its kind ("Lock", "Client" or "Token"), its name, and the link to its page.
type Exact<'a> = (&'static str, &'a str, Link);

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let text = cx.value("q");
    // Spaces can be a part of a name, so the text is first tried as it was typed. Only if that
    // finds nothing are the spaces around it taken for an accident of pasting.
    let mut exact = named(cx, cx.raw("q")).await;
    if exact.is_empty() && cx.raw("q") != text {
        exact = named(cx, text).await;
    }
    if let Ok(Some(token)) = cx.number("q")
        && finds_any(cx.get("/v1/grants").query("token", token)).await
    {
        exact.push(("Token", text, link("history").with("token", token)));
    }
    if let ([(_, _, page)], "open") = (exact.as_slice(), cx.value("exact")) {
        return Ok(Response::redirect(page.clone()));
    }
    let search = |path| cx.get(path).query("search", text).query("limit", SHOWN);
    let refused = search("/v1/journal").query("window_ms", api::Journal::KEPT_MS);
    let (locks, clients, names, mut grants, journal) = join!(
        search("/v1/locks").send(),
        search("/v1/clients").send(),
        search("/v1/grants/search").send::<api::GrantMatches<'_>>(),
        grants(cx, text),
        refused.query("kind", REFUSALS).send(),
    );
    if let (Ok(grants), Ok(names)) = (&mut grants, &names) {
        for named in &names.items {
            add_if_new(grants, named.clone());
        }
    }
    let journal = journal.map(api::Journal::merged);
    cx.page(Search { cx, text, exact, locks, clients, names, grants, journal })
}

/// Finds the lock and the client that have exactly this name, now or in the history or the journal.
/// The search for a part of a name could miss them: a search for `job` may fill its page with
/// `a-job-1`, `a-job-2` and so on.
async fn named<'a>(cx: &Context<'_>, name: &'a str) -> Vec<Exact<'a>> {
    if name.is_empty() {
        return Vec::new();
    }
    let get = |path, key| cx.get(path).query(key, name).query("limit", 1);
    let is_on_record = async |key| {
        let refused = get("/v1/journal", key).query("kind", REFUSALS);
        let refused = refused.query("window_ms", api::Journal::KEPT_MS);
        finds_any(get("/v1/grants", key)).await
            || refused.send::<api::Journal>().await.is_ok_and(|it| !it.entries.is_empty())
    };
    let is_lock = async {
        // Of the names with a prefix, the prefix itself sorts first.
        let first = get("/v1/locks", "prefix").send::<Page<'_, api::LockSummary<'_>>>().await;
        first.is_ok_and(|page| page.items.iter().any(|lock| lock.resource == name))
            || is_on_record("resource").await
    };
    let is_client = async {
        finds_any(get("/v1/locks", "client_id")).await
            || (cx.may_open("clients") && finds_any(get("/v1/clients", "client_id")).await)
            || is_on_record("client_id").await
    };
    let (is_lock, is_client) = join!(is_lock, is_client);
    let lock = is_lock.then(|| ("Lock", name, cx.link_with_period("lock").with("resource", name)));
    let client =
        is_client.then(|| ("Client", name, cx.link_with_period("client").with("client_id", name)));
    lock.into_iter().chain(client).collect()
}

async fn finds_any(call: Call<'_>) -> bool {
    call.send::<Page<'_, IgnoredAny>>().await.is_ok_and(|page| !page.items.is_empty())
}

/// Finds the newest matching grant of each pair of a lock and a client. A whole name or token is
/// found in the entire history, and a part of one only among the newest `GRANTS_SEARCHED` grants.
async fn grants<'a>(cx: &Context<'_>, text: &str) -> Block<Vec<GrantRecord<'a>>> {
    let get = |key, value: &str, limit| {
        cx.get("/v1/grants")
            .query(key, value)
            .query("limit", limit)
            .send::<Page<'a, GrantRecord<'a>>>()
    };
    let token = cx.number("q").ok().flatten().map(|it| it.to_string()).unwrap_or_default();
    let (by_token, by_resource, by_client, newest) = join!(
        get("token", &token, 1),
        get("resource", text, 1),
        get("client_id", text, 1),
        get("resource", "", GRANTS_SEARCHED)
    );
    // The failures of these three searches are ignored: the text need not be a valid name, or a
    // token that was ever issued.
    let whole =
        [by_token, by_resource, by_client].into_iter().flatten().flat_map(|page| page.items);
    let part = if token.is_empty() { text.to_lowercase() } else { token };
    let mut found: Vec<GrantRecord<'_>> = Vec::new();
    for grant in whole.chain(newest?.items) {
        let names = [&*grant.resource, &grant.client_id, &grant.token.to_string()];
        if found.len() < SHOWN && names.iter().any(|name| name.to_lowercase().contains(&part)) {
            add_if_new(&mut found, grant);
        }
    }
    Ok(found)
}

/// Keeps one grant for each pair of a lock and a client.
fn add_if_new<'a>(found: &mut Vec<GrantRecord<'a>>, grant: GrantRecord<'a>) {
    if !found.iter().any(|it| it.resource == grant.resource && it.client_id == grant.client_id) {
        found.push(grant);
    }
}
