//! Connects the dashboard, which is the crate `leasehold-web`, to the server.
//!
//! A page has no access to the node's state. It calls the API like any client, through a
//! [`Visitor`], which stands for the person at the browser. Such a call is a function call, but it
//! passes the *door*, the checks in front of every handler. So a page can show and do only what its
//! visitor's credential permits.

use crate::answer::{self, Answer, Answered};
use crate::app::App;
use crate::door::{self, Arrival, Origin};
use crate::request::{Request, credentials, head};
use crate::router::Serves;
use crate::trace_context::TraceContext;
use actix_http::RequestHead;
use actix_web::http::header::{CONTENT_TYPE, HeaderName, HeaderValue, SET_COOKIE};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::stream;
use leasehold_access::{Browser, Caller, Denied, Onward};
use leasehold_web as web;
use leasehold_wire::api::Time;
use std::sync::OnceLock;

/// Makes calls of the API with the identity and the address of a browser, as a part of the page's
/// trace.
pub(crate) struct Visitor<'a> {
    app: &'a App,
    caller: Caller,
    trace: TraceContext,
    browser: Browser,
    /// The last 401 or 403 that the visitor got. If the page then fails, this is recorded as the
    /// reason.
    denial: parking_lot::Mutex<Option<Denied>>,
}

/// Renders the page that a browser has requested.
pub(super) fn page<'a>(app: &'a App, request: &Request<'_>) -> LocalBoxFuture<'a, Answered> {
    let Request { route, head, body, caller, trace, .. } = request;
    let asked = web::Request {
        method: head.method.to_string(),
        path: head.uri.path().to_owned(),
        query: head::query(head).to_owned(),
        headers: head.headers.iter().map(|(name, value)| to_text(name, value)).collect(),
        body: body.clone(),
    };
    let browser = credentials::browser(&head.headers);
    // An automatic refresh does not show that anybody is present, so it must not extend the
    // session.
    let is_refresh = head.headers.contains_key("leasehold-refresh");
    let cookie = if is_refresh { None } else { app.access.use_session(&browser) };
    let visitor = Visitor { browser, ..Visitor::new(app, caller.clone(), *trace) };
    let is_below = route.path.starts_with("/ui/");
    Box::pin(async move {
        if !is_below {
            // The location is relative, so that it also works behind a proxy that adds a path
            // prefix.
            return Ok(Answer::of_parts(302, &[("location", "ui/")], Bytes::new()));
        }
        let web::Response { status, headers, body } = web::respond(asked, &visitor).await;
        let is_refused = status >= 400;
        let problem = if is_refused { visitor.denial.lock().take() } else { None };
        let answer = Answer { problem, ..Answer::of_parts(status, &headers, body) };
        let is_page =
            answer.header(&CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(b"text/html"));
        let may_set_cookie = is_page && answer.header(&SET_COOKIE).is_none();
        match cookie {
            Some(cookie) if may_set_cookie => Ok(answer.with_cookie(cookie)),
            _ => Ok(answer),
        }
    })
}

/// Turns an answer with a problem document into an error page. The status and the headers that the
/// page does not set stay as they are.
pub(super) fn show_problem(app: &App, path: &str, mut answer: Answer) -> Answer {
    let Some(problem) = answer.problem.take() else { return answer };
    let page = web::refusal(path, &problem, cluster_name(app), Time(app.node.wall_clock_ms()));
    let mut page = Answer::of_parts(answer.status.as_u16(), &page.headers, page.body);
    let mut others = answer.headers;
    others.retain(|(name, _)| page.header(name).is_none());
    page.headers.extend(others);
    page
}

impl web::Api for Visitor<'_> {
    fn serves_tls(&self) -> bool {
        self.app.settings.access.tls.is_some()
    }

    fn call(&self, request: web::Request) -> LocalBoxFuture<'_, web::Response> {
        Box::pin(async move {
            let since = std::time::Instant::now();
            let answered = self.enter(&request).await;
            // If a read is denied, the page only leaves that part out. So the page itself counts as
            // denied only if an action is, or `/v1/whoami`, which checks the visitor's credential.
            let is_own = request.method != "GET" || request.path == "/v1/whoami";
            if is_own
                && let Some(problem) = answer::problem_of(&answered)
                && matches!(problem.status, 401 | 403)
            {
                *self.denial.lock() = Some(Box::new(problem.clone()));
            }
            let answer = answered.unwrap_or_else(|error| {
                door::refusal(
                    self.app,
                    error,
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

    fn cluster_name(&self) -> String {
        cluster_name(self.app)
    }

    fn other_nodes(&self) -> Vec<(u64, String)> {
        let scheme = if web::Api::serves_tls(self) { "https" } else { "http" };
        let others = self.app.node.other_members().into_iter().filter(|(_, at)| !at.is_empty());
        others.map(|(id, at)| (id, format!("{scheme}://{at}/ui/"))).collect()
    }

    fn now(&self) -> Time {
        Time(self.app.node.wall_clock_ms())
    }

    fn single_sign_on(&self) -> Option<&dyn web::SingleSignOn> {
        self.app.settings.access.oidc.is_some().then_some(self)
    }
}

impl web::SingleSignOn for Visitor<'_> {
    fn redirect_url(&self) -> String {
        self.app.access.redirect_url(&self.browser).unwrap_or_default()
    }

    fn begin<'a>(&'a self, next: &'a str) -> LocalBoxFuture<'a, web::SignInStep> {
        Box::pin(async move {
            self.step(self.app.access.begin_sso(self.caller.address(), &self.browser, next).await)
        })
    }

    fn finish<'a>(
        &'a self,
        state: &'a str,
        code: Result<&'a str, &'a str>,
    ) -> LocalBoxFuture<'a, web::SignInStep> {
        Box::pin(async move {
            self.step(
                self.app.access.finish_sso(self.caller.address(), &self.browser, state, code).await,
            )
        })
    }
}

impl<'a> Visitor<'a> {
    /// Converts the result of one step of a single sign-on for the page, and remembers a denial.
    fn step(&self, step: Result<Onward, Denied>) -> web::SignInStep {
        *self.denial.lock() = step.as_ref().err().cloned();
        let Onward { to, cookies, .. } = step?;
        Ok((to, cookies))
    }

    pub(crate) fn new(app: &'a App, caller: Caller, trace: TraceContext) -> Self {
        Self {
            app,
            caller,
            trace,
            browser: Browser::default(),
            denial: parking_lot::Mutex::new(None),
        }
    }

    /// Makes one call of the API as this visitor.
    pub(super) async fn enter(&self, request: &web::Request) -> Answered {
        let web::Request { method, path, query, headers, body } = request;
        let head: RequestHead = head::of_call(method, &format!("{path}?{query}"), headers)?;
        let found = self.app.find(Serves::Calls, &head);
        let arrival = Arrival {
            origin: Origin::Dashboard(&self.caller),
            row: &self.app.routes[found.index?],
            head: &head,
            segments: &found.segments,
            trace: self.trace,
            asked: &OnceLock::new(),
        };
        let chunks = &mut stream::iter([Ok(body.clone())]);
        door::enter(self.app, arrival, chunks, |_| true, door::no_pages).await
    }
}

fn cluster_name(app: &App) -> String {
    let by_id = || {
        app.node
            .cluster()
            .map_or_else(|| "Cluster".to_owned(), |id| format!("Cluster {:.8}", id.to_string()))
    };
    app.settings.access.cluster_name.clone().unwrap_or_else(by_id)
}

fn to_text(name: &HeaderName, value: &HeaderValue) -> (String, String) {
    (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned())
}

#[cfg(test)]
mod tests;
