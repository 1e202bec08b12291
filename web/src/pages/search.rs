//! One search for locks, clients and tokens.

use super::entries::{REFUSALS, Told};
use super::grants::Grant;
use super::prelude::*;
use crate::message::Response;
use api::{GrantRecord, Page};

const SHOWN: usize = 10;
/// The API searches the names of ended grants. For live ones and for a part of a token, the page
/// looks through this many grants.
const GRANTS_SEARCHED: usize = 1_000;

#[derive(Template)]
#[template(path = "search.html")]
struct Search<'a> {
    cx: &'a Context<'a>,
    text: &'a str,
    locks: Block<Page<'a, api::LockSummary<'a>>>,
    clients: Block<Page<'a, api::ClientSummary<'a>>>,
    names: Block<api::GrantMatches<'a>>,
    grants: Block<Vec<GrantRecord<'a>>>,
    /// It also has the names that never got a lock.
    journal: Block<api::Journal>,
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let text = cx.value("q");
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
    let search = Search { cx, text, locks, clients, names, grants, journal };
    match search.exact_match() {
        Some(page) if cx.value("exact") == "open" => Ok(Response::redirect(page)),
        _ => cx.page(search),
    }
}

impl Search<'_> {
    /// The page of the lock, client or token whose whole name was typed, if there is only one such page.
    fn exact_match(&self) -> Option<Link> {
        let Self { cx, text, .. } = *self;
        let grants = || self.grants.iter().flatten();
        let refused = || self.journal.iter().flat_map(|journal| &journal.entries);
        let is_lock = self.locks.iter().flat_map(|page| &page.items).any(|it| it.resource == text)
            || grants().any(|it| it.resource == text)
            || refused().any(|it| it.resource.as_deref() == Some(text));
        let is_client =
            self.clients.iter().flat_map(|page| &page.items).any(|it| it.client_id == text)
                || grants().any(|it| it.client_id == text)
                || refused().any(|it| it.client_id.as_deref() == Some(text));
        let token =
            cx.number("q").ok().flatten().filter(|token| grants().any(|it| it.token == *token));
        match (is_lock, is_client, token) {
            (true, false, None) => Some(cx.timed("lock").with("resource", text)),
            (false, true, None) => Some(cx.timed("client").with("client_id", text)),
            (false, false, Some(token)) => Some(link("history").with("token", token)),
            _ => None,
        }
    }
}

/// The newest grant of each lock and client that match: of any time for a whole name or token.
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
    // The text may be no valid name, or a token that was never issued.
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
