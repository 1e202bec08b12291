//! The Locks page, which lists the locks that are held or waited for, and its export.

use super::grants::cell;
use super::prelude::*;
use crate::export::{BYTES_MAX, ROWS_MAX, download};

const FILTERS: &[&str] = &["search", "prefix", "domain", "client_id", "state", "kind"];

#[derive(Template)]
#[template(path = "locks/locks.html")]
struct Locks<'a> {
    cx: &'a Context<'a>,
    locks: Block<List<api::LockSummary<'a>>>,
    /// The problems that need an operator's attention, with which the page marks the locks that
    /// they name. The list is empty if they cannot be read, for example for lack of rights.
    concerns: Vec<api::Concern<'a>>,
    filtered: bool,
    /// The label of the order in which the API lists the locks if no `sort` is given.
    order: &'static str,
}

impl Locks<'_> {
    /// The options of "Sort by", as values and labels. They must include every order that a
    /// column's heading links to, or submitting the form would lose that order.
    fn orders(&self) -> Vec<(&'static str, &'static str)> {
        let mut orders = vec![
            ("", self.order),
            ("name", "Name"),
            ("waiting", "Oldest waiter"),
            ("waiters", "Most waiters"),
            ("oldest", "Longest held"),
            ("newest", "Newest"),
        ];
        // If the default order is by name, "Name" would otherwise be listed twice.
        orders.dedup_by_key(|(_, label)| *label);
        orders
    }

    /// A link to the History page with this page's filters. That page has no field for a domain, so
    /// the domain becomes a prefix. The default domain is dropped, because its locks share no
    /// prefix.
    fn history(&self) -> Link {
        let prefix = match (self.cx.value("prefix"), self.cx.value("domain")) {
            (prefix, "" | "default") => prefix.to_owned(),
            (prefix, _) if prefix.contains('/') => prefix.to_owned(),
            (_, domain) => format!("{domain}/"),
        };
        link("history").with("prefix", prefix).with("client_id", self.cx.value("client_id"))
    }

    /// The holder that a row names: the filter's client if it holds the lock, and else the first.
    fn holder_of<'a>(&self, lock: &'a api::LockSummary<'_>) -> Option<&'a api::Holder<'a>> {
        let own = lock.holders.iter().find(|it| it.client_id == self.cx.value("client_id"));
        own.or(lock.holders.first())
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
    // The API lists locks by name, except for one client's locks without a `search`.
    let is_by_name = cx.has_any(&["search"]) || !cx.has_any(&["client_id"]);
    let order = if is_by_name { "Name" } else { "Unsorted" };
    cx.page(Locks { cx, locks, concerns, order, filtered: cx.has_any(FILTERS) })
}

/// Exports one row for each lock. The API lists only some holders of a shared lock, so a row names
/// the first holder and counts all of them.
pub(super) async fn export(cx: &Context<'_>) -> Reply {
    let call = cx.get("/v1/locks").copy_fields(FILTERS).copy_fields(&["sort"]);
    let locks = call.all_within::<api::LockSummary<'static>>(ROWS_MAX, BYTES_MAX).await?;
    let rows = locks.into_iter().map(|lock| {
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
    let head = [
        "resource",
        "holders",
        "waiters",
        "first_holder",
        "token",
        "mode",
        "granted_at",
        "renewed_at",
        "permits",
    ];
    download(cx, head, rows, false).await
}
