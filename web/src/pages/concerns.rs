//! Prepares concerns for the overview and the Cluster page. A *concern* is a problem that needs an
//! operator's attention, as `/v1/attention` reports it. This file drops the concerns that would
//! repeat something else on the page, and gives each of the others its links to the pages that tell
//! more.

use super::prelude::*;

/// The message of a concern, and its links with their labels.
pub(super) struct Concern {
    pub(super) text: String,
    pub(super) links: Vec<(&'static str, Link)>,
}

impl Concern {
    /// A concern that links only to the Cluster page, if the visitor may open that.
    pub(super) fn of_cluster(cx: &Context<'_>, text: String) -> Self {
        let links = cx.may_open("cluster").then(|| ("Cluster", link("cluster")));
        Self { text, links: links.into_iter().collect() }
    }

    /// The concerns to show. Three kinds are left out, because the page says the same elsewhere:
    ///
    /// - `no_leader`, if `cluster` has no leader, which the page's heading then says;
    /// - the concerns about members, if `cluster` yields warnings about the nodes;
    /// - `shedding`, if the same domain also has the graver concern `always_shed`.
    pub(super) fn all(
        cx: &Context<'_>,
        attention: &api::Attention<'_>,
        cluster: Option<&api::Cluster<'_>>,
    ) -> Vec<Self> {
        let is_said = |code: &str| {
            cluster.is_some_and(|cluster| match code {
                "no_leader" => cluster.leader.is_none(),
                _ => code.starts_with("members_") && !super::cluster::warnings(cluster).is_empty(),
            })
        };
        let is_same_flood = |item: &api::Concern<'_>| {
            let mut starved = attention.items.iter().filter(|other| other.code == "always_shed");
            item.code == "shedding" && starved.any(|other| other.about.domain == item.about.domain)
        };
        attention
            .items
            .iter()
            .filter(|item| !is_said(&item.code) && !is_same_flood(item))
            .map(|item| Self::of(cx, item))
            .collect()
    }

    fn of(cx: &Context<'_>, concern: &api::Concern<'_>) -> Self {
        let api::About { resource, client_id, domain, binding, .. } = &concern.about;
        let named = |noun, page, key, name: &Option<String>| {
            name.as_ref().map(|name| (noun, link(page).with(key, name)))
        };
        let is_of_job = concern.code.starts_with("job_");
        let page = |label, to| Some((label, to));
        let by_code = match &*concern.code {
            "expiries" | "grants_lost" => {
                page("Expired grants", link("history").with("how", "expired"))
            }
            "holder_stuck" => page("Oldest grants", link("locks").with("sort", "oldest")),
            "old_waiter" => page(
                "Oldest waiters",
                link("locks").with("state", "contended").with("sort", "waiting"),
            ),
            "holders_slow" => page(
                "Hold times",
                link("performance").with("domain", domain.as_deref().unwrap_or_default()),
            ),
            "fsync_slow" => page("Fsync times", link("performance").with("chart", "fsync")),
            "shedding" | "always_shed" | "connections_refused" | "answers_refused" => {
                page("Performance", link("performance"))
            }
            "node_open"
            | "auth_overridden"
            | "credential_expires"
            | "reload_failed"
            | "certificate_names_lost"
            | "issuer_unreachable"
            | "certificate_expires" => page("Access", link("access")),
            _ if is_of_job => page("All jobs", link("jobs")),
            code if code.starts_with("policy_") => page("Policies", link("policies")),
            code if code.contains("_max") || code == "tokens" => page("Limits", link("cluster")),
            _ => None,
        };
        // A concern without a page of its own is taken to be about a node, as a slow fsync is.
        let of_node = by_code.is_none() || concern.code == "fsync_slow";
        let text =
            if of_node { concern.message_naming_node() } else { concern.message.to_string() };
        // The domain and the binding are the likely cause, so their links come before those of the
        // lock and the client that suffer from it.
        let links = [
            named("Domain", "domain", "domain", domain),
            named("Binding", "binding", "name", binding),
            match is_of_job {
                true => named("Job", "jobs", "resource", resource),
                false => named("Lock", "lock", "resource", resource),
            },
            named("Client", "client", "client_id", client_id),
            of_node.then(|| ("Cluster", link("cluster"))),
            by_code,
        ];
        let links = links.into_iter().flatten().filter(|(_, to)| cx.may_open(&to.page));
        Self { text, links: links.collect() }
    }
}
