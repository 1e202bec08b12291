//! The list of locks, and its export.

use super::grants::cell;
use super::prelude::*;
use crate::csv::ROWS_MAX;

const FILTERS: &[&str] = &["search", "prefix", "domain", "client_id", "state", "kind"];

#[derive(Template)]
#[template(path = "locks/locks.html")]
struct Locks<'a> {
    cx: &'a Context<'a>,
    locks: Block<List<api::LockSummary<'a>>>,
    /// Empty if the visitor may not read them.
    concerns: Vec<api::Concern<'a>>,
    filtered: bool,
    /// The API's order without `sort`.
    order: &'static str,
}

impl Locks<'_> {
    /// The choices of "Sort by". They must include each order of a column's head, or the form would
    /// drop that order.
    fn orders(&self) -> Vec<(&'static str, &'static str)> {
        let mut orders = vec![
            ("", self.order),
            ("name", "Name"),
            ("waiting", "Oldest waiter"),
            ("waiters", "Most waiters"),
            ("oldest", "Longest held"),
            ("newest", "Newest"),
        ];
        orders.dedup_by_key(|(_, label)| *label);
        orders
    }

    /// The history with this page's filters. It has no field for a domain, so that becomes a prefix,
    /// except for the default domain, whose names have none.
    fn history(&self) -> Link {
        let prefix = match (self.cx.value("prefix"), self.cx.value("domain")) {
            (prefix, "" | "default") => prefix.to_owned(),
            (prefix, _) if prefix.contains('/') => prefix.to_owned(),
            (_, domain) => format!("{domain}/"),
        };
        link("history").with("prefix", prefix).with("client_id", self.cx.value("client_id"))
    }

    fn concern_about(&self, lock: &api::LockSummary<'_>) -> Option<&str> {
        let is_about =
            |it: &&api::Concern<'_>| it.about.resource.as_deref() == Some(&lock.resource);
        self.concerns.iter().find(is_about).map(|concern| &*concern.message)
    }
}

pub(super) async fn list(cx: &Context<'_>) -> Reply {
    let call = cx.get("/v1/locks").copy_fields(FILTERS).copy_fields(&["sort"]);
    let (locks, attention) = join!(
        call.list::<api::LockSummary<'_>>(),
        cx.get("/v1/attention").send_with_short_timeout::<api::Attention<'_>>(),
    );
    let concerns = attention.map(|attention| attention.items).unwrap_or_default();
    let is_by_name = cx.has_any(&["search"]) || !cx.has_any(&["client_id"]);
    let order = if is_by_name { "Name" } else { "Unsorted" };
    cx.page(Locks { cx, locks, concerns, order, filtered: cx.has_any(FILTERS) })
}

/// One row a lock. The API lists only some holders of a shared lock, so the row names the first
/// and counts all.
pub(super) async fn export(cx: &Context<'_>) -> Reply {
    let call = cx.get("/v1/locks").copy_fields(FILTERS).copy_fields(&["sort"]);
    let rows = call.all::<api::LockSummary<'_>>(ROWS_MAX).await?.into_iter().map(|lock| {
        let first = lock.holders.first();
        [
            cell(&lock.resource),
            cell(lock.holders_total),
            cell(lock.queue_length),
            cell(first.map(|holder| &holder.client_id)),
            cell(first.map(|holder| holder.token)),
            cell(first.map(|holder| holder.mode)),
            cell(first.map(|holder| holder.granted_at)),
            cell(first.map(|holder| holder.renewed_at)),
            cell(lock.semaphore.as_ref().map(|semaphore| semaphore.permits)),
        ]
    });
    cx.csv(
        [
            "resource",
            "holders",
            "waiters",
            "first_holder",
            "token",
            "mode",
            "granted_at",
            "renewed_at",
            "permits",
        ],
        rows,
    )
}
