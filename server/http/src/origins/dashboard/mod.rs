//! The pages of `leasehold-web`, and the calls of the API that they make.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::caller::Caller;
use crate::door::{self, Arrival, Origin};
use crate::request::{Request, head};
use crate::route::Serves;
use crate::trace::TraceContext;
use actix_http::RequestHead;
use actix_web::http::header::{HeaderName, HeaderValue};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::stream;
use leasehold_node::Node;
use leasehold_web as web;
use leasehold_wire::{Problem, Time};

/// Calls the API with the role and the address of the browser, within the trace of its page.
pub(crate) struct Visitor<'a> {
    pub(crate) app: &'a App,
    pub(crate) caller: Caller,
    pub(crate) trace: TraceContext,
}

/// Answers a browser.
pub(super) fn page<'a>(app: &'a App, request: &Request<'_>) -> LocalBoxFuture<'a, Answered> {
    let Request { route, head, body, caller, trace, .. } = request;
    let asked = web::Request {
        method: head.method.to_string(),
        path: head.uri.path().to_owned(),
        query: head::query(head).to_owned(),
        headers: head.headers.iter().map(|(name, value)| to_text(name, value)).collect(),
        body: body.clone(),
    };
    let visitor = Visitor { app, caller: caller.clone(), trace: *trace };
    let is_below = route.path.starts_with("/ui/");
    Box::pin(async move {
        if !is_below {
            // Relative, so that it works below the prefix of a proxy.
            return Ok(Answer::of_parts(302, &[("location", "ui/")], Bytes::new()));
        }
        let web::Response { status, headers, body } = web::respond(asked, &visitor).await;
        Ok(Answer::of_parts(status, &headers, body))
    })
}

/// Turns the answer with a problem into a page. Its status and other headers stay.
pub(super) fn show_problem(node: &Node, path: &str, answer: Answer) -> Answer {
    let Ok(problem) = serde_json::from_slice::<Problem<'_>>(answer.whole()) else { return answer };
    let page = web::refusal(path, &problem, Time(node.wall_clock_ms()));
    let mut page = Answer::of_parts(answer.status.as_u16(), &page.headers, page.body);
    let mut others = answer.headers;
    others.retain(|(name, _)| page.header(name).is_none());
    page.headers.extend(others);
    page
}

impl web::Api for Visitor<'_> {
    fn call(&self, request: web::Request) -> LocalBoxFuture<'_, web::Response> {
        Box::pin(async move {
            let since = std::time::Instant::now();
            let answer = self.enter(&request).await.unwrap_or_else(|fault| {
                door::refusal(
                    self.app,
                    fault,
                    self.trace.trace,
                    &request.method,
                    &request.path,
                    since,
                )
            });
            web::Response {
                status: answer.status.as_u16(),
                headers: answer.headers.iter().map(|(name, value)| to_text(name, value)).collect(),
                body: answer.into_whole(),
            }
        })
    }

    fn now(&self) -> Time {
        Time(self.app.node.wall_clock_ms())
    }
}

impl Visitor<'_> {
    async fn enter(&self, request: &web::Request) -> Answered {
        let web::Request { method, path, query, headers, body } = request;
        let head: RequestHead = head::of_call(method, &format!("{path}?{query}"), headers)?;
        let found = self.app.find(Serves::Calls, &head);
        let arrival = Arrival {
            origin: Origin::Dashboard(&self.caller),
            row: &self.app.table[found.index?],
            head: &head,
            segments: &found.segments,
            trace: self.trace,
        };
        let chunks = &mut stream::iter([Ok(body.clone())]);
        door::enter(self.app, arrival, chunks, |_| true, door::no_pages).await
    }
}

fn to_text(name: &HeaderName, value: &HeaderValue) -> (String, String) {
    (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned())
}

#[cfg(test)]
mod tests;
