//! Declares the routes that report on a period of time: the journal of events, latencies, refusals,
//! the verdicts of policies, stale holders (clients that used a grant after its end) and admission
//! control.
//!
//! The texts in a declaration appear in the OpenAPI document. A route's [`Class`] says how it is
//! treated under load and at shutdown. The leader answers a route, unless `here()` leaves that to
//! the node that is asked. `revised()` documents whether the response has the header
//! `Leasehold-Revision`. `scoped()` admits callers whose credential is limited to some resources,
//! and obliges the handler to enforce that limit.

use super::parameters::{client_id, domain, limit, name_part, query, resource, text, time, words};
use crate::app::Row;
use crate::handlers::statistics::stage_words;
use crate::handlers::{journal, statistics};
use crate::router::{Class, Parameter, Route};
use leasehold_access::Permission;
use leasehold_wire::api::{self, Code};
use schemars::SchemaGenerator;
use serde_json::json;

pub(super) fn rows() -> Vec<Row> {
    let kind = format!("({})", api::JournalKind::WORDS.join("|"));
    let kinds = json!({ "type": "string", "pattern": format!("^{kind}(,{kind})*$") });
    let binding_name = api::schema::policy_name(&mut SchemaGenerator::default()).to_value();
    vec![
        Route::new("GET /v1/journal", "journal", Permission::Read, Class::Read)
            .scoped()
            .here()
            .about(
                "List the events of a period",
                "Lists the outages, changes, concerns, long waits, expiries, stale holders and \
                 refusals of the last week, from all nodes. With `resource`, `client_id` or \
                 `search`, each attempt has its own entry, except in a flood. A period before the \
                 journal's start gets a problem whose `reason` is `forgotten`.",
            )
            .with(period())
            .with([
                domain("The domain to filter by."),
                resource("The name of the lock to filter by."),
                client_id("The client id to filter by."),
                name_part(
                    "search",
                    "Text that the lock's name or the client id must contain, ignoring case.",
                ),
                query("kind", "The kinds of events to list, separated by commas.", kinds),
                Parameter {
                    description: "The maximum number of entries that name a lock or a client. \
                                  Further events are counted in entries with `others`.",
                    ..limit()
                },
            ])
            .gives::<api::Journal>()
            .fails([(404, Code::NotFound)])
            .to(journal::list),
        Route::new("GET /v1/performance", "performance", Permission::Read, Class::Read)
            .scoped()
            .here()
            .about(
                "Latency over time",
                "Returns latency percentiles by operation, stage and domain, from the merged \
                 histograms of all nodes. They may be two seconds old.",
            )
            .with(period())
            .with([
                domain("The domain to filter `acquire`, `release`, `renew` and `wait` by."),
                query(
                    "stage",
                    "The processing stage for which to include a time series (`points`), or `all`.",
                    json!({ "type": "string", "enum": stage_words() }),
                ),
            ])
            .gives::<api::Performance>()
            .fails([(404, Code::NotFound)])
            .to(statistics::performance),
        Route::new("GET /v1/refusals", "refusals", Permission::Read, Class::Read)
            .scoped()
            .here()
            .about(
                "Refusals over time",
                "Returns the numbers of refused requests by reason and domain, and recent \
                 examples, from all nodes. They may be two seconds old.",
            )
            .with(period())
            .with([
                domain("The domain to filter by. The list `domains` is not filtered."),
                resource("The lock to filter the examples in `recent` by."),
                client_id("The client id to filter the examples in `recent` by."),
                text("policy", "The policy to filter the examples in `recent` by."),
                text("binding", "The binding to filter the examples in `recent` by."),
                words(
                    "kind",
                    "The category to filter the examples in `recent` by.",
                    api::RefusalKind::WORDS,
                ),
                Parameter { description: "The maximum number of examples.", ..limit() },
            ])
            .gives::<api::Refusals>()
            .fails([(404, Code::NotFound)])
            .to(statistics::refusals),
        Route::new("GET /v1/verdicts", "verdicts", Permission::Read, Class::Read)
            .scoped()
            .here()
            .about(
                "Verdicts over time",
                "Returns the numbers of requests that bindings allowed, adjusted, denied, shed or \
                 failed on, from all nodes. They may be two seconds old.",
            )
            .with(period())
            .with([query("binding", "The binding to filter by.", binding_name)])
            .gives::<api::Verdicts>()
            .fails([(404, Code::NotFound)])
            .to(statistics::verdicts),
        Route::new("GET /v1/stale-holders", "stale-holders", Permission::Read, Class::Read)
            .scoped()
            .here()
            .about(
                "Stale holders",
                "Lists the grants that were used after they had ended: by late renewals, late \
                 releases or failed fence checks, on any node.",
            )
            .with(period())
            .with([
                domain("The domain to filter by."),
                resource("The name of the lock to filter by."),
                client_id("The client id to filter by."),
                Parameter { description: "The maximum number of items.", ..limit() },
            ])
            .gives::<api::StaleHolders>()
            .fails([(404, Code::NotFound)])
            .to(journal::stale_holders),
        Route::new("GET /v1/gate", "gate", Permission::Read, Class::Read)
            .revised(false)
            .about(
                "Admission control over time",
                "Returns the leader's concurrency limit for acquires, and the domains that it \
                 throttles.",
            )
            .with([window(api::Window::MAX_MS)])
            .gives::<api::Gate>()
            .to(statistics::gate),
    ]
}

fn window(max_ms: u64) -> Parameter {
    let schema = json!({
        "type": "integer",
        "minimum": api::Window::MIN_MS,
        "maximum": max_ms,
        "default": api::Window::DEFAULT_MS,
    });
    query(
        "window_ms",
        "The length of the period up to now, in milliseconds, rounded up to whole time steps.",
        schema,
    )
}

/// The parameters that name a period of the last week: either `window_ms`, or `from` and `to`.
fn period() -> [Parameter; 3] {
    [
        window(api::Journal::KEPT_MS),
        time("from", "The start of the period, with a time zone. Use it instead of `window_ms`."),
        time("to", "The end of the period that starts at `from`. Default: now."),
    ]
}
