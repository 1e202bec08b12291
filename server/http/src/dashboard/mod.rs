//! Serves the pages of `leasehold-web`, within bounds of their own.

mod api;
pub(crate) mod events;
#[cfg(test)]
mod tests;

use crate::answer::Answered;
use crate::app::App;
use crate::dispatch::catch_panic;
use crate::failure::Fault;
use crate::metrics::Metrics;
use crate::overload;
use crate::request::Request;
use crate::request::trace::TraceContext;
use crate::request::upload::Uploads;
use crate::routes::Effect;
use crate::routes::{Paths, Serves};
use crate::settings::Settings;
use actix_web::body::{BoxBody, MessageBody as _};
use actix_web::http::StatusCode;
use actix_web::http::header::{HeaderMap, HeaderName, HeaderValue};
use actix_web::{HttpRequest, HttpResponse};
use bytes::Bytes;
use leasehold_web as web;
use leasehold_wire::{Code, Problem, Time};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The bytes of a form, without its file.
pub(crate) const FORM_MAX: usize = 256 << 10;

/// What the dashboard's requests share.
pub(crate) struct Dashboard {
    paths: Paths,
    pages: Bound,
    /// Apart from the pages, so that open tabs never keep an operator from acting.
    actions: Bound,
    exports: Bound,
    streams: Bound,
    /// The room for forms with a file. The call of the API takes its own.
    pub(crate) uploads: Uploads,
}

impl Dashboard {
    pub(crate) fn new(settings: &Settings, metrics: &Metrics) -> Self {
        Self {
            paths: Paths::new(Serves::OnlyApi, metrics),
            pages: Bound::new("pages", 32),
            actions: Bound::new("actions", 16),
            exports: Bound::new("exports", 2),
            // A stream keeps its connection, which a client of locks may need.
            streams: Bound::new("streams", (settings.connections_max / 8).min(256)),
            uploads: Uploads::default(),
        }
    }

    fn bound(&self, request: &Request) -> Option<&Bound> {
        match request.head.uri.path().rsplit('.').next() {
            _ if request.route.effect != Effect::Read => Some(&self.actions),
            Some("csv") => Some(&self.exports),
            // Assets are constant, and the page of a refusal needs them.
            Some("css" | "js" | "svg" | "woff2") => None,
            _ => Some(&self.pages),
        }
    }
}

/// How many requests of one kind are served at once.
struct Bound {
    what: &'static str,
    max: usize,
    permits: Arc<Semaphore>,
}

impl Bound {
    fn new(what: &'static str, max: usize) -> Self {
        Self { what, max, permits: Arc::new(Semaphore::new(max)) }
    }

    fn take(&self) -> Result<OwnedSemaphorePermit, Fault> {
        let Self { what, max, permits } = self;
        Arc::clone(permits).try_acquire_owned().map_err(|_| {
            let detail = format!("the dashboard is busy with {max} other {what}: try again");
            overload::refusal(Code::Overloaded, "dashboard", *max, detail)
        })
    }
}

/// Answers a browser. It stays on its worker's thread, so `dispatch` calls it and not the table.
pub(crate) async fn page(
    request: Request,
    http: &HttpRequest,
    context: TraceContext,
) -> Result<web::Response, Fault> {
    if !request.route.path.starts_with("/ui/") {
        // Relative, so that it works below the prefix of a proxy.
        let headers = vec![("location".to_owned(), "ui/".to_owned())];
        return Ok(web::Response { status: 302, headers, body: Bytes::new() });
    }
    let _permit = request.app.dashboard.bound(&request).map(Bound::take).transpose()?;
    let Request { app, caller, body, .. } = request;
    let request = web::Request {
        method: http.method().to_string(),
        path: http.path().to_owned(),
        query: http.query_string().to_owned(),
        headers: to_pairs(http.headers()),
        body,
    };
    let api = api::InProcess { app: &app, caller, context };
    catch_panic(&app, async { Ok(web::respond(request, &api).await) }).await
}

/// The table's handler of pages, which only a peer can reach. Every node renders its own.
pub(crate) async fn forwarded(_: Request) -> Answered {
    Err(Fault::not_found())
}

pub(crate) fn respond(page: web::Response) -> HttpResponse {
    let status = StatusCode::from_u16(page.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    fill(HttpResponse::with_body(status, ()), page)
}

/// Turns the response with a problem into a page. Its status and other headers stay.
pub(crate) fn show_problem(app: &App, path: &str, response: HttpResponse) -> HttpResponse {
    let (head, body) = response.into_parts();
    let body = body.try_into_bytes().unwrap_or_default();
    match serde_json::from_slice::<Problem<'_>>(&body) {
        Ok(problem) => fill(head, web::refusal(path, &problem, Time(app.node.wall_clock_ms()))),
        Err(_) => head.set_body(BoxBody::new(body)),
    }
}

fn fill(mut head: HttpResponse<()>, page: web::Response) -> HttpResponse {
    for (name, value) in page.headers.iter().filter_map(to_header) {
        head.headers_mut().insert(name, value);
    }
    head.set_body(BoxBody::new(page.body))
}

fn to_header((name, value): &(String, String)) -> Option<(HeaderName, HeaderValue)> {
    Some((name.parse().ok()?, value.parse().ok()?))
}

fn to_pairs(headers: &HeaderMap) -> Vec<(String, String)> {
    let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    headers.iter().map(|(name, value)| (name.to_string(), text(value))).collect()
}
