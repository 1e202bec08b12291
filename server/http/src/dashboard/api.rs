//! The API for the dashboard: the steps of `dispatch`, without a socket and without its metrics.

use super::{to_header, to_pairs};
use crate::app::App;
use crate::dispatch::{self, LogContext, Served};
use crate::failure::Fault;
use crate::request::caller::Caller;
use crate::request::head::Head;
use crate::request::trace::TraceContext;
use crate::request::{self, Request};
use actix_web::body::MessageBody as _;
use actix_web::dev::Payload;
use actix_web::http::header::HeaderMap;
use futures_util::future::LocalBoxFuture;
use leasehold_web as web;
use leasehold_wire::{Invalid, Time};
use std::sync::Arc;
use std::time::Instant;

/// Calls the API with the role and the address of the browser.
pub(super) struct InProcess<'a> {
    pub(super) app: &'a Arc<App>,
    pub(super) caller: Caller,
    /// All calls of a page belong to its trace.
    pub(super) context: TraceContext,
}

impl web::Api for InProcess<'_> {
    fn call(&self, request: web::Request) -> LocalBoxFuture<'_, web::Response> {
        Box::pin(async move {
            let response =
                self.serve(&request).await.map(Served::respond).unwrap_or_else(|fault| {
                    let web::Request { method, path, .. } = &request;
                    let context = LogContext { trace: self.context.trace, method, path };
                    dispatch::respond_with_fault(self.app, fault, &context)
                });
            web::Response {
                status: response.status().as_u16(),
                headers: to_pairs(response.headers()),
                body: response.into_body().try_into_bytes().unwrap_or_default(),
            }
        })
    }

    fn now(&self) -> Time {
        Time(self.app.node.wall_clock_ms())
    }
}

impl InProcess<'_> {
    async fn serve(&self, request: &web::Request) -> Result<Served, Fault> {
        let web::Request { method, path, query, headers, body } = request;
        let (app, caller) = (Arc::clone(self.app), self.caller.clone());
        // The head holds what was typed into a form, so it is checked like any other.
        let headers = read_headers(headers)?;
        dispatch::check_head_size(&app, path, query, &headers)?;
        let (Ok(method), Ok(uri)) = (method.parse(), format!("{path}?{query}").parse()) else {
            return Err(Fault::not_found());
        };
        let (route, segments) = app.dashboard.paths.find(&method, &uri)?;
        dispatch::authorize(&app, route, &caller)?;
        let call = request::call(&headers, Instant::now())?;
        let mut payload = Payload::from(body.clone());
        let body = dispatch::whole_body(&app, route, &headers, &mut payload).await?;
        let head = Head::in_process(method, uri, segments, headers);
        dispatch::run(self.app, Request { app, route, head, body, caller, call }, self.context)
            .await
    }
}

/// Never drops a header: a change without its `If-Match` would be unconditional.
fn read_headers(pairs: &[(String, String)]) -> Result<HeaderMap, Invalid> {
    let invalid = |name: &str| Invalid::field(name.to_owned(), "has a control character", "text");
    pairs.iter().map(|pair| to_header(pair).ok_or_else(|| invalid(&pair.0))).collect()
}
