//! The dashboard that every node serves below `/ui/`, as HTML pages that are rendered on the
//! server.
//!
//! It is a client of the service's API, and has no I/O and no clock of its own: the server passes
//! each request to [`respond`], together with an [`Api`] that acts with the visitor's rights. So a
//! page shows only what the API would tell that visitor, and an action passes the API's own checks.
//!
//! | file | holds |
//! | --- | --- |
//! | `pages` | the routes and their handlers |
//! | `context`, `input` | one request: what was typed, and how a handler replies |
//! | `call`, `failure` | typed calls of the API, lists and errors |
//! | `filters`, `format`, `text`, `chart`, `zone` | how values are shown |
//! | `link`, `notice`, `export`, `assets` | URLs, results of actions, exports, embedded files |
//!
//! Every page lies directly below `/ui/` and all links are relative, so the pages work below any
//! path prefix of a proxy.
//!
//! There are no routes for parts of a page. To stay up to date, `assets/app.js` fetches the whole
//! page every two seconds, and updates the elements that have the attribute `data-live`.

mod assets;
mod call;
mod chart;
mod context;
mod export;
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

/// Answers a request below `/ui/`. The caller must limit the size of the body, and must refuse
/// cross-site posts.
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
