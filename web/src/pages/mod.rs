//! The routes below `/ui/`, and the page for an error.

mod api;
mod audit;
mod clients;
mod cluster;
mod domains;
mod gate;
mod grants;
mod history;
mod instant;
mod leases;
mod lock;
mod locks;
mod members;
mod overview;
mod performance;
mod policies;
mod shedding;

/// What pages import.
mod prelude {
    pub(super) use crate::call::List;
    pub(super) use crate::context::{Context, Reply};
    pub(super) use crate::failure::{Block, Failure};
    pub(super) use crate::link::{Link, link, segment};
    pub(super) use crate::notice::Notice;
    pub(super) use crate::{filters, format};
    pub(super) use askama::Template;
    pub(super) use leasehold_wire as wire;
    pub(super) use serde_json::json;
    pub(super) use tokio::join;
}

use crate::call::Client;
use crate::input::Input;
use crate::message::{Api, Request, Response};
use futures_util::future::LocalBoxFuture;
use prelude::*;
use std::cell::OnceCell;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Shows the state and refreshes itself.
    View,
    /// GET shows a form, and POST acts.
    Form,
    /// Changes only with the release.
    Fixed,
    Export,
}

pub(crate) struct Route {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    section: &'static str,
    handler: for<'a> fn(&'a Context<'a>) -> LocalBoxFuture<'a, Reply>,
}

macro_rules! routes {
    ($($name:literal $kind:ident $section:ident $handler:path;)+) => {
        &[$(Route {
            name: $name,
            kind: Kind::$kind,
            section: stringify!($section),
            handler: |cx| Box::pin($handler(cx)),
        },)+]
    };
}

pub(crate) static ROUTES: &[Route] = routes! {
    ""              View   overview    overview::page;
    "locks"         View   locks       locks::list;
    "locks.csv"     Export locks       locks::export;
    "lock"          View   locks       lock::page;
    "force-release" Form   locks       lock::force_release;
    "clients"       View   clients     clients::list;
    "client"        View   clients     clients::page;
    "leases"        View   clients     leases::list;
    "revoke"        Form   clients     leases::revoke;
    "history"       View   history     history::list;
    "history.csv"   Export history     history::export;
    "performance"   View   performance performance::page;
    "shedding"      View   shedding    shedding::page;
    "domains"       View   domains     domains::list;
    "set-domain"    Form   domains     domains::set;
    "reset-domain"  Form   domains     domains::reset;
    "policies"      View   policies    policies::list;
    "policy"        View   policies    policies::page;
    "upload"        Form   policies    policies::upload;
    "delete-policy" Form   policies    policies::delete;
    "binding"       View   policies    policies::binding;
    "bind"          Form   policies    policies::bind;
    "mode"          Form   policies    policies::mode;
    "rollback"      Form   policies    policies::rollback;
    "unbind"        Form   policies    policies::unbind;
    "test"          Form   policies    policies::test;
    "backtest"      Form   policies    policies::backtest;
    "cluster"       View   cluster     cluster::page;
    "add-node"      Form   cluster     members::add;
    "promote-node"  Form   cluster     members::promote;
    "remove-node"   Form   cluster     members::remove;
    "transfer"      Form   cluster     members::transfer;
    "audit"         View   audit       audit::list;
    "audit.csv"     Export audit       audit::export;
    "api"           Fixed  api         api::page;
};

#[derive(Template)]
#[template(path = "error.html")]
struct ErrorPage<'a> {
    cx: &'a Context<'a>,
    failure: &'a Failure,
}

fn find(name: &str) -> Option<&'static Route> {
    ROUTES.iter().find(|route| route.name == name)
}

fn context<'a>(
    request: &'a Request,
    client: Client<'a>,
    stats: Block<wire::Stats<'static>>,
    now: wire::Time,
) -> Context<'a> {
    let route = find(request.page());
    Context {
        name: route.map_or("", |route| route.name),
        section: route.map_or("", |route| route.section),
        now,
        stats,
        client,
        input: Input::default(),
        request,
        live: route.is_some_and(|route| route.kind == Kind::View) && request.method != "POST",
        failure: OnceCell::new(),
    }
}

pub(crate) fn refuse(request: &Request, failure: Failure, now: wire::Time) -> Response {
    let cx = context(request, Client::new(Err(failure.clone())), Err(failure.clone()), now);
    error_page(&cx, failure)
}

pub(crate) async fn serve(request: &Request, api: &dyn Api) -> Response {
    let name = request.page();
    if name.contains('/') && request.method != "POST" {
        return flatten(name, &request.query);
    }
    let client = Client::new(Ok(api));
    let stats = client.stats().await;
    let mut cx = context(request, client, stats, api.now());
    let route = find(name);
    let kind = route.map(|route| route.kind);
    let allowed = if kind == Some(Kind::Form) { "GET, HEAD, POST" } else { "GET, HEAD" };
    let reply = async {
        let route =
            route.ok_or_else(|| Failure::not_found(format!("No page is called `{name:.64}`.")))?;
        if !allowed.split(", ").any(|method| method == request.method) {
            let detail = format!("This page takes {allowed}.");
            return Err(Failure::new(405, wire::Code::MethodNotAllowed, detail));
        }
        cx.input = Input::read(request).await?;
        (route.handler)(&cx).await
    };
    reply.await.unwrap_or_else(|failure| error_page(&cx, failure).with("allow", allowed))
}

/// The failure of an action comes before that of a later read: its outcome may be unknown.
fn error_page(cx: &Context<'_>, failure: Failure) -> Response {
    let failure = cx.failure.get_or_init(|| failure);
    cx.page(ErrorPage { cx, failure })
        .unwrap_or_else(|broken| Response::new(500, "text/plain; charset=utf-8", broken.detail))
}

/// Leads from `locks/` to `locks`. Relative links work only directly below `/ui/`.
fn flatten(name: &str, query: &str) -> Response {
    let page = "../".repeat(name.matches('/').count()) + &segment(name.trim_matches('/'));
    let pairs = crate::input::decode(query.as_bytes()).unwrap_or_default();
    Response::redirect(Link { page, pairs })
}
