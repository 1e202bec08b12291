//! The list of clients, and what one client holds, waits for and has tried.

use super::attempts::{self, Attempts};
use super::period::Period;
use super::prelude::*;

/// The list of leases has the rest.
const LEASES_SHOWN: usize = 10;
/// The page of the job has the rest.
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
    /// One for each principal that uses the name.
    summaries: Block<api::Page<'a, api::ClientSummary<'a>>>,
    locks: Block<List<api::LockSummary<'a>>>,
    leases: Block<api::Page<'a, api::Lease<'a>>>,
    period: Period,
    attempts: Attempts,
}

impl Client<'_> {
    fn grant_on<'a>(&self, lock: &'a api::LockSummary<'_>) -> Option<&'a api::Holder<'a>> {
        lock.holders.iter().find(|holder| holder.client_id == self.name)
    }
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let name = cx.required("client_id")?;
    let period = Period::read(cx, api::Journal::KEPT_MS)?;
    let get = |path| cx.get(path).query("client_id", name);
    let (summaries, locks, leases, attempts) = join!(
        get("/v1/clients").send(),
        get("/v1/locks").list(),
        get("/v1/leases").query("limit", LEASES_SHOWN).send(),
        attempts::read(cx, period, ATTEMPTS_SHOWN),
    );
    match locks {
        Err(failure) if failure.status == 400 => Err(failure),
        _ => cx.page(Client { cx, name, summaries, locks, leases, period, attempts }),
    }
}
