//! OpenAPI entries for health, metrics, statistics and this document.

use super::entry::{Entry, Parameter, Tag};
use super::parameters::{client_id, domain, limit, query, resource, text, words};
use crate::handlers::resource_metrics::{LIMIT_DEFAULT, LIMIT_MAX};
use crate::handlers::telemetry::stage_words;
use leasehold_wire::{self as wire, Code};
use serde_json::json;

pub(super) fn entries() -> Vec<Entry> {
    vec![
        live("livez"),
        live("healthz"),
        Entry::new(
            "readyz",
            Tag::Health,
            "Readiness",
            "It has applied its log, has no stuck thread, and has not been without a leader for \
             long.",
        )
        .gives::<wire::Health>()
        .fails([(503, Code::NotReady)]),
        Entry::new("metrics", Tag::Health, "Metrics", "In the text format of Prometheus.")
            .gives_as("text/plain", |_| json!({ "type": "string" })),
        resource_metrics(),
        Entry::new("openapi", Tag::Service, "OpenAPI document", "OpenAPI 3.1, for anybody.")
            .gives_as("application/json", |_| json!({ "type": "object" })),
        Entry::new(
            "stats",
            Tag::Service,
            "Statistics",
            "What there is, and how long requests take.",
        )
        .gives::<wire::Stats<'static>>(),
        Entry::new(
            "performance",
            Tag::Service,
            "Latency over time",
            "Percentiles by operation, stage and domain, from the merged histograms of all nodes. \
             They may be two seconds old.",
        )
        .query([
            window(),
            domain("Restricts `acquire`, `release`, `renew` and `wait` to this domain."),
            query(
                "stage",
                "The stage that comes with its `points`.",
                json!({ "type": "string", "enum": stage_words() }),
            ),
        ])
        .gives::<wire::Performance>(),
        Entry::new(
            "refusals",
            Tag::Service,
            "Refusals over time",
            "Counts by reason and domain, and recent examples, from all nodes. They may be two \
             seconds old.",
        )
        .query([
            window(),
            domain("Restricts all but `domains` to this domain."),
            resource("Only examples of this resource."),
            client_id("Only examples of this client."),
            text("policy", "Only examples that this policy caused."),
            words("kind", "Only examples of this kind.", wire::RefusalKind::WORDS),
            Parameter { description: "The most examples.", ..limit() },
        ])
        .gives::<wire::Refusals>(),
        Entry::new(
            "attention",
            Tag::Service,
            "What needs attention",
            "The worst first, from all members that answer within a second.",
        )
        .gives::<wire::Attention<'static>>(),
        Entry::new("config", Tag::Service, "Settings in force", "Secrets are left out.")
            .gives::<wire::Config<'static>>(),
    ]
}

fn resource_metrics() -> Entry {
    let schema =
        json!({ "type": "integer", "minimum": 1, "maximum": LIMIT_MAX, "default": LIMIT_DEFAULT });
    Entry::new(
        "resource-metrics",
        Tag::Service,
        "Metrics of single resources",
        "The longest queues and the oldest grants, in the text format of Prometheus.",
    )
    .query([query("limit", "The most resources of each of the two kinds.", schema)])
    .gives_as("text/plain", |_| json!({ "type": "string" }))
}

fn window() -> Parameter {
    let schema = json!({
        "type": "integer",
        "minimum": wire::Window::MIN_MS,
        "maximum": wire::Window::MAX_MS,
        "default": wire::Window::DEFAULT_MS,
    });
    query("window_ms", "How far to look back. It is rounded up to whole steps.", schema)
}

fn live(name: &'static str) -> Entry {
    Entry::new(
        name,
        Tag::Health,
        "Liveness",
        "It fails, with the `reason` `stuck`, while an HTTP worker or a thread of the node's \
         runtime has made no progress for 10 seconds.",
    )
    .fails([(503, Code::NotReady)])
    .gives::<wire::Health>()
}
