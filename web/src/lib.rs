//! The dashboard: a client of the API that renders pages. It has no I/O and no clock of its own.
//!
//! So a page shows only what the API says, and an action passes the API's own checks.
//!
//! | file | holds |
//! | --- | --- |
//! | `pages` | the routes and their handlers |
//! | `context`, `input` | one request: what was typed, and how a handler replies |
//! | `call`, `failure` | typed calls of the API, lists and errors |
//! | `filters`, `format`, `text`, `chart`, `zone` | how values are shown |
//! | `link`, `notice`, `csv`, `assets` | URLs, results of actions, exports, embedded files |
//!
//! URLs are flat and links are relative, so the pages work below any prefix of a proxy.
//!
//! Pages have no fragments: `assets/app.js` fetches the whole page at each tick, and morphs its
//! `data-live` elements.

mod assets;
mod call;
mod chart;
mod context;
mod csv;
mod failure;
mod filters;
mod format;
mod input;
mod link;
mod message;
mod notice;
mod pages;
#[cfg(test)]
mod tests;
mod text;
mod zone;

use leasehold_wire::api::{Problem, Time};
pub use message::{Api, Request, Response, SignInStep, SingleSignOn};

/// The security headers of every response.
pub const HEADERS: &[(&str, &str)] = &[
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         font-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; \
         frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types default",
    ),
    ("cross-origin-resource-policy", "same-origin"),
    // With `no-referrer` a browser posts forms with `Origin: null`, which the server refuses.
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
];

/// Answers a request below `/ui/`. The caller bounds the body and refuses cross-site posts.
pub async fn respond(request: Request, api: &dyn Api) -> Response {
    secure(match assets::serve(&request) {
        Some(asset) => asset,
        None => pages::serve(&request, api).await.with("cache-control", "no-store"),
    })
}

/// The error page for a request that the server refused before [`respond`].
#[must_use]
pub fn refusal(path: &str, problem: &Problem<'_>, cluster_name: String, now: Time) -> Response {
    let request = Request { path: path.to_owned(), ..Request::default() };
    secure(
        pages::refuse(&request, problem.clone().into(), cluster_name, now)
            .with("cache-control", "no-store"),
    )
}

fn secure(response: Response) -> Response {
    HEADERS.iter().fold(response, |response, (name, value)| response.with(name, value))
}
