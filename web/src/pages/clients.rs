//! The list of clients, and the page of one client: what it holds and waits for, its leases, and
//! its recent attempts to acquire locks.
//!
//! A `Block` is the result of one read of the API. If that read fails, the page shows the error in
//! its place, and still shows its other parts.

use super::attempts::{self, Attempts};
use super::period::Period;
use super::prelude::*;

/// How many leases a client's page shows. It links to the list of leases for the rest.
const LEASES_SHOWN: usize = 10;
/// How many awaited locks a client's page shows. It links to the list of locks for the rest.
const WAITS_SHOWN: usize = 10;
/// How many attempts a client's page shows. It links to the page `job` for more.
const ATTEMPTS_SHOWN: usize = 20;

#[derive(Template)]
#[template(path = "locks/clients.html")]
struct Clients<'a> {
    cx: &'a Context<'a>,
    clients: Block<List<api::ClientSummary<'a>>>,
}

pub(super) async fn list(cx: &Context<'_>) -> Reply {
    cx.page(Clients {
        cx,
        clients: cx.get("/v1/clients").copy_fields(&["client_id", "search"]).list().await,
    })
}

#[derive(Template)]
#[template(path = "locks/client.html")]
struct Client<'a> {
    cx: &'a Context<'a>,
    name: &'a str,
    /// One summary for each principal (authenticated identity) that uses this client id.
    summaries: Block<api::Page<'a, api::ClientSummary<'a>>>,
    /// The locks that the client waits for. In `locks` they may be far from the first page.
    waits: Block<api::Page<'a, api::LockSummary<'a>>>,
    locks: Block<List<api::LockSummary<'a>>>,
    leases: Block<api::Page<'a, api::Lease<'a>>>,
    period: Period,
    attempts: Attempts,
}

impl Client<'_> {
    /// This client's grant of the lock, or `None` if the lock does not list it as a holder.
    fn grant_on<'a>(&self, lock: &'a api::LockSummary<'_>) -> Option<&'a api::Holder<'a>> {
        lock.holders.iter().find(|holder| holder.client_id == self.name)
    }
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let name = cx.required("client_id")?;
    let period = Period::read(cx, api::Journal::KEPT_MS)?;
    let get = |path| cx.get(path).query("client_id", name);
    let (summaries, waits, locks, leases, attempts) = join!(
        get("/v1/clients").send(),
        get("/v1/locks").query("state", "awaited").query("limit", WAITS_SHOWN).send(),
        get("/v1/locks").list(),
        get("/v1/leases").query("limit", LEASES_SHOWN).send(),
        attempts::read(cx, period, ATTEMPTS_SHOWN),
    );
    match locks {
        // The query itself is invalid, so the whole page fails.
        Err(failure) if failure.status == 400 => Err(failure),
        _ => cx.page(Client { cx, name, summaries, waits, locks, leases, period, attempts }),
    }
}
