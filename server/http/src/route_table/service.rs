//! The routes of health, metrics, statistics and the OpenAPI document.

use super::parameters::{client_id, domain, limit, query, resource, text, words};
use crate::app::Row;
use crate::handlers::resource_metrics::{LIMIT_DEFAULT, LIMIT_MAX};
use crate::handlers::statistics::stage_words;
use crate::handlers::{probes, resource_metrics, stale, statistics, status};
use crate::openapi;
use crate::request::ignored;
use crate::router::{Class, Gives, Mark, Parameter, Route};
use leasehold_access::Permission;
use leasehold_wire::api::{self, Code};
use serde_json::json;

pub(super) fn rows() -> Vec<Row> {
    let resources =
        json!({ "type": "integer", "minimum": 1, "maximum": LIMIT_MAX, "default": LIMIT_DEFAULT });
    vec![
        Route::new("GET /v1/metrics/resources", "resource-metrics", Permission::Read, Class::Read)
            .scoped()
            .revised(false)
            .mark(Mark::Paged)
            .about(
                "Metrics of single resources",
                "The longest queues and the oldest grants, in the text format of Prometheus.",
            )
            .with([query(
                "limit",
                "The maximum number of resources of each of the two kinds.",
                resources,
            )])
            .gives_as(Gives::Text, |_| json!({ "type": "string" }))
            .to(resource_metrics::get),
        Route::new("GET /v1/openapi.json", "openapi", Permission::None, Class::Read)
            .here()
            .about("OpenAPI document", "The OpenAPI 3.1 document. It needs no credential.")
            .gives_as(Gives::Json, |_| json!({ "type": "object" }))
            .to(openapi::get),
        Route::new("GET /v1/stats", "stats", Permission::Read, Class::Read)
            .scoped()
            .here()
            .about(
                "Statistics",
                "Counts of locks, leases and clients, usage of limits, and request latency.",
            )
            .gives::<api::Stats<'_>>()
            .to(status::stats),
        Route::new("GET /v1/performance", "performance", Permission::Read, Class::Read)
            .scoped()
            .here()
            .about(
                "Latency over time",
                "Percentiles by operation, stage and domain, from the merged histograms of all \
                 nodes. They may be two seconds old.",
            )
            .with([
                window(),
                domain("Restricts `acquire`, `release`, `renew` and `wait` to this domain."),
                query(
                    "stage",
                    "The stage that comes with its `points`.",
                    json!({ "type": "string", "enum": stage_words() }),
                ),
            ])
            .gives::<api::Performance>()
            .to(statistics::performance),
        Route::new("GET /v1/refusals", "refusals", Permission::Read, Class::Read)
            .scoped()
            .here()
            .about(
                "Refusals over time",
                "Counts by reason and domain, and recent examples, from all nodes. They may be two \
                 seconds old.",
            )
            .with([
                window(),
                domain("Restricts all but `domains` to this domain."),
                resource("Only examples of this resource."),
                client_id("Only examples of this client."),
                text("policy", "Only examples that this policy caused."),
                words("kind", "Only examples of this kind.", api::RefusalKind::WORDS),
                Parameter { description: "The maximum number of examples.", ..limit() },
            ])
            .gives::<api::Refusals>()
            .to(statistics::refusals),
        Route::new("GET /v1/stale-holders", "stale-holders", Permission::Read, Class::Read)
            .scoped()
            .here()
            .about(
                "Stale holders",
                "Late renewals, late releases and failed fence checks, by grant, from all nodes.",
            )
            .with([
                window(),
                domain("Only those of this domain."),
                resource("Only those of this resource."),
                client_id("Only those of this client."),
                Parameter { description: "The maximum number of items.", ..limit() },
            ])
            .gives::<api::StaleHolders>()
            .to(stale::list),
        Route::new("GET /v1/gate", "gate", Permission::Read, Class::Read)
            .revised(false)
            .about(
                "Admission control over time",
                "The leader's concurrency limit for acquires, and the domains that it throttles.",
            )
            .with([window()])
            .gives::<api::Gate>()
            .to(statistics::gate),
        Route::new("GET /v1/attention", "attention", Permission::Read, Class::Read)
            .scoped()
            .here()
            .mark(Mark::OnSurplus)
            .mark(Mark::Diagnosis)
            .about(
                "What needs attention",
                "Lists current problems, the worst first, from all members that answer within a \
                 second.",
            )
            .gives::<api::Attention<'_>>()
            .to(status::attention),
        Route::new("GET /v1/health", "health", Permission::Read, Class::Read)
            .scoped()
            .here()
            .about(
                "Health of locks, clients and domains",
                "Denials, shedding and the most refused locks of the last five minutes, from all \
                 nodes, and the longest holders. Probes use `/readyz` instead.",
            )
            .gives::<api::HealthReport>()
            .to(status::health_report),
        Route::new("GET /v1/config", "config", Permission::Operate, Class::Read)
            .here()
            .about("Settings in force", "Secrets are left out.")
            .gives::<api::Config<'_>>()
            .to(status::config),
    ]
}

pub(super) fn health() -> Vec<Row> {
    let ops = |line, name| Route::new(line, name, Permission::None, Class::Ops).here();
    let probe = |line, name| ops(line, name).gives::<api::Health>().fails([(503, Code::NotReady)]);
    let live = |line, name| {
        let description = "It fails, with the `reason` `stuck`, while an HTTP worker or a thread \
                           of the node's runtime has made no progress for 10 seconds.";
        probe(line, name).mark(Mark::OnSurplus).about("Liveness", description).to(probes::live)
    };
    vec![
        live("GET /livez", "livez"),
        live("GET /healthz", "healthz"),
        probe("GET /readyz", "readyz")
            .warns(ignored::unknown_host)
            .about(
                "Readiness",
                "Succeeds if the node has applied its log, has no stuck thread, and has not been \
                 without a leader for long.",
            )
            .to(probes::ready_to_serve),
        Route::new("GET /metrics", "metrics", Permission::Read, Class::Ops)
            .here()
            .mark(Mark::OnSurplus)
            .about(
                "Metrics",
                "In the text format of Prometheus. At `--ops-listen` it needs no credential.",
            )
            .gives_as(Gives::Text, |_| json!({ "type": "string" }))
            .to(probes::metrics),
    ]
}

fn window() -> Parameter {
    let schema = json!({
        "type": "integer",
        "minimum": api::Window::MIN_MS,
        "maximum": api::Window::MAX_MS,
        "default": api::Window::DEFAULT_MS,
    });
    query("window_ms", "How far to look back. It is rounded up to whole steps.", schema)
}
