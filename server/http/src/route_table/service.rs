//! Declares the routes that describe the service itself: statistics, settings, the OpenAPI
//! document, and the health probes and metrics.
//!
//! The texts in a declaration appear in the OpenAPI document. A route's [`Class`] says how it is
//! treated under load and at shutdown. The leader answers a route, unless `here()` leaves that to
//! the node that is asked. `revised()` documents whether the response has the header
//! `Leasehold-Revision`. `scoped()` admits callers whose credential is limited to some resources,
//! and obliges the handler to enforce that limit. [`Mark`] explains the other properties.

use super::parameters::query;
use crate::app::Row;
use crate::handlers::resource_metrics::{LIMIT_DEFAULT, LIMIT_MAX};
use crate::handlers::{probes, resource_metrics, status};
use crate::openapi;
use crate::request::ignored;
use crate::router::{Class, Gives, Mark, Route};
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
                "Returns the longest queues and the oldest grants, apart from leader elections, in \
                 the text format of Prometheus.",
            )
            .with([query(
                "limit",
                "The maximum number of longest queues, and of oldest grants, to report.",
                resources,
            )])
            .gives_as(Gives::Text, |_| json!({ "type": "string" }))
            .to(resource_metrics::get),
        Route::new("GET /v1/openapi.json", "openapi", Permission::None, Class::Read)
            .here()
            .about("OpenAPI document", "Returns this OpenAPI 3.1 document. It needs no credential.")
            .gives_as(Gives::Json, |_| json!({ "type": "object" }))
            .to(openapi::get),
        Route::new("GET /v1/stats", "stats", Permission::Read, Class::Read)
            .scoped()
            .here()
            .about(
                "Statistics",
                "Returns counts of locks, leases and clients, usage of limits, and request \
                 latency.",
            )
            .gives::<api::Stats<'_>>()
            .to(status::stats),
        Route::new("GET /v1/attention", "attention", Permission::Read, Class::Read)
            .scoped()
            .here()
            .mark(Mark::OnSurplus)
            .mark(Mark::Diagnosis)
            .about(
                "List problems that need attention",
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
                "Returns a report on the last five minutes across all nodes: the requests that \
                 were denied or shed, and the locks with the most refusals. It also lists the \
                 locks that have been held longest. For a readiness probe, use `/readyz`.",
            )
            .gives::<api::HealthReport>()
            .to(status::health_report),
        Route::new("GET /v1/config", "config", Permission::Operate, Class::Read)
            .here()
            .about("Settings in force", "Returns the responding node's settings, without secrets.")
            .gives::<api::Config<'_>>()
            .to(status::config),
    ]
}

/// The probes and `/metrics`, which `--ops-listen` moves to an address of their own.
pub(super) fn health() -> Vec<Row> {
    let ops = |line, name| Route::new(line, name, Permission::None, Class::Ops).here();
    let probe = |line, name| ops(line, name).gives::<api::Health>().fails([(503, Code::NotReady)]);
    let live = |line, name| {
        let description = "Checks that the node is alive. It fails, with the `reason` `stuck`, \
                           while an HTTP worker or a thread of the node's runtime has made no \
                           progress for 10 seconds.";
        let age = "The milliseconds since the node saw the leader change to the present one. \
                   Absent if it knows no leader, or has seen no change since it started.";
        let route = probe(line, name).header("Leasehold-Leader-Age-Ms", false, age);
        route.mark(Mark::OnSurplus).about("Liveness", description).to(probes::live)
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
                "Returns the node's metrics in the text format of Prometheus. At `--ops-listen` it \
                 needs no credential.",
            )
            .gives_as(Gives::Text, |_| json!({ "type": "string" }))
            .to(probes::metrics),
    ]
}
