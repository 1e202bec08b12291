//! The web pages: pure functions from the API's shapes to HTML. No I/O, no clock, no JavaScript.
//!
//! A page shows only what the API also returns. Templates escape every value.

use askama::Template;
use leasehold_wire::{Attention, Severity, Stats};

/// The style sheet, which pages load from `ui/style.css`.
pub const STYLE: &str = include_str!("../style.css");

/// The security headers of every page. The policy allows only what the templates use.
pub const HEADERS: &[(&str, &str)] = &[
    (
        "content-security-policy",
        "default-src 'none'; style-src 'self'; img-src data:; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'",
    ),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
];

/// The status of one node. `Display` renders it.
#[derive(Debug, Template)]
#[template(path = "status.html")]
pub struct StatusPage<'a> {
    /// The answer of `GET /v1/stats`.
    pub stats: Stats<'a>,
    /// The answer of `GET /v1/attention`.
    pub attention: Attention<'a>,
    /// When both were read.
    pub as_of: leasehold_wire::Time,
}

impl StatusPage<'_> {
    /// The CSS class and the headline.
    fn health(&self) -> (&str, &str) {
        match self.attention.items.iter().map(|item| item.severity).min() {
            Some(Severity::Critical) => ("critical", "Needs attention now"),
            Some(Severity::Warning) => ("warning", "Needs attention"),
            None => ("healthy", "Healthy"),
        }
    }

    fn leader(&self) -> String {
        match self.stats.leader {
            Some(id) if id == self.stats.node_id => "This node".to_owned(),
            Some(id) => format!("Node {id}"),
            None => "None".to_owned(),
        }
    }

    fn counts(&self) -> [(&str, String); 5] {
        let Stats { locks, grants, waiters, leases, clients, .. } = self.stats;
        [
            ("Locks", locks),
            ("Grants", grants),
            ("Waiting", waiters),
            ("Leases", leases),
            ("Clients", clients),
        ]
        .map(|(label, count)| (label, group_digits(count)))
    }

    fn uptime(&self) -> String {
        match self.stats.uptime_ms / 1_000 {
            s @ ..60 => format!("{s} s"),
            s @ 60..3_600 => format!("{} min", s / 60),
            s @ 3_600..86_400 => format!("{} h {} min", s / 3_600, s / 60 % 60),
            s => format!("{} d {} h", s / 86_400, s / 3_600 % 24),
        }
    }
}

fn group_digits(number: u64) -> String {
    match number / 1_000 {
        0 => number.to_string(),
        thousands => format!("{},{:03}", group_digits(thousands), number % 1_000),
    }
}
