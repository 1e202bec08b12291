//! OpenAPI entries for health, metrics, statistics and this document.

use super::entry::{Entry, Tag};
use leasehold_wire::{self as wire, Code};
use serde_json::json;

pub(super) fn entries() -> Vec<Entry> {
    vec![
        live("livez"),
        live("healthz"),
        Entry::new(
            "readyz",
            Tag::Health,
            "Whether the node should get requests",
            "It has applied its log, has no stuck thread, and has not been without a leader for \
             long.",
        )
        .gives::<wire::Health>()
        .fails([(503, Code::NotReady)]),
        Entry::new("metrics", Tag::Health, "Metrics", "In the text format of Prometheus.")
            .gives_as("text/plain", |_| json!({ "type": "string" })),
        Entry::new("openapi", Tag::Service, "This document", "OpenAPI 3.1, for anybody.")
            .gives_as("application/json", |_| json!({ "type": "object" })),
        Entry::new("stats", Tag::Service, "Numbers", "What there is, and how long requests take.")
            .gives::<wire::Stats<'static>>(),
        Entry::new("attention", Tag::Service, "What needs somebody now", "The worst first.")
            .gives::<wire::Attention<'static>>(),
        Entry::new("config", Tag::Service, "Settings in force", "Secrets are left out.")
            .gives::<wire::Config<'static>>(),
    ]
}

fn live(name: &'static str) -> Entry {
    Entry::new(
        name,
        Tag::Health,
        "Whether the process works",
        "It fails, with the `reason` `stuck`, while an HTTP worker or a thread of the node's \
         runtime has made no progress for 10 seconds.",
    )
    .fails([(503, Code::NotReady)])
    .gives::<wire::Health>()
}
