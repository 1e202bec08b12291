//! The routes below `/ui/`, and the page for an error.

mod access;
mod attempts;
mod audit;
mod clients;
mod cluster;
mod concerns;
mod domain;
mod domains;
mod entries;
mod figures;
mod floods;
mod gate;
mod grants;
mod history;
mod holders;
mod holds;
mod incidents;
mod instant;
mod journal;
mod leases;
mod lock;
mod locks;
mod members;
mod overview;
mod performance;
mod period;
mod policies;
mod reference;
mod search;
mod shedding;
mod strip;
mod timeline;
mod zone;

/// What pages import.
mod prelude {
    pub(super) use crate::call::List;
    pub(super) use crate::context::{Context, Reply};
    pub(super) use crate::failure::{Block, Failure};
    pub(super) use crate::link::{Link, link, segment};
    pub(super) use crate::notice::Notice;
    pub(super) use crate::{filters, format};
    pub(super) use askama::Template;
    pub(super) use leasehold_wire::api;
    pub(super) use serde_json::json;
    pub(super) use tokio::join;
}

use crate::call::Client;
use crate::input::Input;
use crate::message::{Api, Request, Response};
use crate::zone::Zone;
use futures_util::future::LocalBoxFuture;
use prelude::*;
use std::cell::{OnceCell, RefCell};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Shows the state and refreshes itself.
    View,
    /// GET shows a form, and POST acts.
    Form,
    /// Does not refresh itself.
    Fixed,
    Export,
}

/// Who has a use for a page. The API checks each call by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Needs {
    Viewer,
    Operator,
    /// An operator without a scope.
    Unscoped,
    Admin,
}

/// What a caller lacks for a page.
pub(crate) fn lacks(caller: &api::Caller, page: &str) -> Option<&'static str> {
    match find(page)?.needs {
        Needs::Admin if caller.role < api::Role::Admin => Some("the role admin"),
        Needs::Operator | Needs::Unscoped if caller.role < api::Role::Operator => {
            Some("the role operator")
        }
        Needs::Unscoped if !caller.scopes.is_empty() => {
            Some("a credential that is not limited to a scope")
        }
        _ => None,
    }
}

pub(crate) struct Route {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    needs: Needs,
    section: &'static str,
    handler: for<'a> fn(&'a Context<'a>) -> LocalBoxFuture<'a, Reply>,
}

macro_rules! routes {
    ($($name:literal $kind:ident $needs:ident $section:ident $handler:path;)+) => {
        &[$(Route {
            name: $name,
            kind: Kind::$kind,
            needs: Needs::$needs,
            section: stringify!($section),
            handler: |cx| Box::pin($handler(cx)),
        },)+]
    };
}

pub(crate) static ROUTES: &[Route] = routes! {
    ""                  View   Viewer   overview    overview::page;
    "search"            Fixed  Viewer   search      search::page;
    "zone"              Form   Viewer   zone        zone::page;
    "locks"             View   Viewer   locks       locks::list;
    "locks.csv"         Export Viewer   locks       locks::export;
    "lock"              View   Viewer   locks       lock::page;
    "force-release"     Form   Operator locks       lock::force_release;
    "stale-holders"     Fixed  Viewer   journal     journal::stale_holders;
    "clients"           View   Operator clients     clients::list;
    "client"            View   Viewer   clients     clients::page;
    "leases"            View   Operator clients     leases::list;
    "revoke"            Form   Operator clients     leases::revoke;
    "history"           View   Viewer   history     history::list;
    "history.csv"       Export Viewer   history     history::export;
    "job"               View   Viewer   history     attempts::page;
    "journal"           View   Viewer   journal     journal::page;
    "performance"       View   Viewer   performance performance::page;
    "domains"           View   Viewer   domains     domains::list;
    "domain"            View   Viewer   domains     domain::page;
    "set-domain"        Form   Admin    domains     domains::set;
    "reset-domain"      Form   Admin    domains     domains::reset;
    "policies"          View   Viewer   policies    policies::list;
    "policy"            View   Viewer   policies    policies::page;
    "upload"            Form   Admin    policies    policies::upload;
    "delete-policy"     Form   Admin    policies    policies::delete;
    "binding"           View   Viewer   policies    policies::binding;
    "bind"              Form   Operator policies    policies::bind;
    "rules"             Form   Operator policies    policies::editor;
    "mode"              Form   Operator policies    policies::mode;
    "rollback"          Form   Operator policies    policies::rollback;
    "unbind"            Form   Operator policies    policies::unbind;
    "test"              Form   Operator policies    policies::test;
    "backtest"          Form   Operator policies    policies::backtest;
    "cluster"           View   Unscoped cluster     cluster::page;
    "add-node"          Form   Admin    cluster     members::add;
    "promote-node"      Form   Admin    cluster     members::promote;
    "remove-node"       Form   Admin    cluster     members::remove;
    "transfer"          Form   Unscoped cluster     members::transfer;
    "audit"             View   Operator audit       audit::list;
    "audit.csv"         Export Operator audit       audit::export;
    "access"            View   Viewer   access      access::page;
    "create-credential" Form   Admin    access      access::create;
    "revoke-credential" Form   Admin    access      access::revoke;
    "sign-in"           Form   Viewer   access      access::sign_in;
    "sign-in-sso"       Fixed  Viewer   access      access::begin_sso;
    "sign-in-callback"  Fixed  Viewer   access      access::finish_sso;
    "sign-out"          Form   Viewer   access      access::sign_out;
    "api"               Fixed  Viewer   api         reference::page;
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

/// The page in the field `next`. Only a page of ours can follow.
fn next_page(cx: &Context<'_>) -> Link {
    own_page(cx.value("next"))
}

fn own_page(address: &str) -> Link {
    let (name, query) = address.split_once('?').unwrap_or_default();
    let page = find(name).map_or("", |route| route.name);
    let pairs = crate::input::decode(query.as_bytes()).unwrap_or_default();
    if page.starts_with("sign-") { link("") } else { Link { pairs, ..link(page) } }
}

fn context<'a>(
    request: &'a Request,
    client: Client<'a>,
    (stats, who): (Block<api::Stats<'static>>, Block<api::Caller>),
    cluster_name: String,
    now: api::Time,
) -> Context<'a> {
    let route = find(request.page());
    Context {
        name: route.map_or("", |route| route.name),
        section: route.map_or("", |route| route.section),
        cluster_name,
        other_nodes: Vec::new(),
        now,
        zone: Zone::of(request),
        stats,
        who,
        client,
        sso: None,
        input: Input::default(),
        request,
        live: route.is_some_and(|route| route.kind == Kind::View) && request.method != "POST",
        failure: OnceCell::new(),
        labels: RefCell::default(),
    }
}

pub(crate) fn refuse(
    request: &Request,
    failure: Failure,
    cluster_name: String,
    now: api::Time,
) -> Response {
    let cx = context(
        request,
        Client::new(Err(failure.clone())),
        (Err(failure.clone()), Err(failure.clone())),
        cluster_name,
        now,
    );
    error_page(&cx, failure)
}

pub(crate) async fn serve(request: &Request, api: &dyn Api) -> Response {
    let name = request.page();
    if name.contains('/') && request.method != "POST" {
        return flatten(name, &request.query);
    }
    let client = Client::new(Ok(api));
    let about = (client.stats().await, client.read("/v1/whoami").await);
    let mut cx = context(request, client, about, api.cluster_name(), api.now());
    cx.sso = api.single_sign_on();
    if cx.is_signed_out() && !cx.name.starts_with("sign-in") {
        cx.live = false;
        return access::ask_to_sign_in(&cx).unwrap_or_else(|failure| error_page(&cx, failure));
    }
    if cx.who.is_ok() && cx.may_open("cluster") {
        cx.other_nodes = api.other_nodes();
    }
    let route = find(name);
    let kind = route.map(|route| route.kind);
    let allowed = if kind == Some(Kind::Form) { "GET, HEAD, POST" } else { "GET, HEAD" };
    let reply = async {
        let route = route.ok_or_else(|| {
            Failure::not_found(format!("The dashboard has no page `{name:.64}`."))
        })?;
        if !allowed.split(", ").any(|method| method == request.method) {
            let detail = format!("This page accepts only the HTTP methods {allowed}.");
            return Err(Failure::new(405, api::Code::MethodNotAllowed, detail));
        }
        if let Some(what) = cx.who.as_ref().ok().and_then(|caller| lacks(caller, name)) {
            return Err(Failure::new(
                403,
                api::Code::Forbidden,
                format!("This page needs {what}."),
            ));
        }
        cx.input = Input::read(request).await?;
        if let Some(pinned) = period::FIELDS.pinned(&cx).filter(|_link| route.kind == Kind::View) {
            return Ok(Response::redirect(pinned));
        }
        let is_below_section = !name.is_empty() && name != route.section;
        let is_bare = is_below_section && !cx.is_post() && request.query.is_empty();
        match (route.handler)(&cx).await {
            // The address names no lock, policy or the like. The section lists them.
            Err(Failure { status: 400, field: Some(_), .. }) if is_bare => {
                Ok(Response::redirect(link(route.section)))
            }
            reply => reply,
        }
    };
    reply.await.unwrap_or_else(|failure| error_page(&cx, failure).with("allow", allowed))
}

/// The failure of an action comes before that of a later read: its outcome may be unknown.
fn error_page(cx: &Context<'_>, failure: Failure) -> Response {
    let failure = cx.failure.get_or_init(|| failure);
    // The server refuses a file that is too large before the form's handler runs.
    let is_bad_file = cx.name == "upload" && failure.code == api::Code::InvalidPolicy;
    let page =
        if is_bad_file { policies::upload_page(cx) } else { cx.page(ErrorPage { cx, failure }) };
    page.unwrap_or_else(|broken| Response::new(500, "text/plain; charset=utf-8", broken.detail))
}

/// Leads from `locks/` to `locks`. Relative links work only directly below `/ui/`.
fn flatten(name: &str, query: &str) -> Response {
    let page = "../".repeat(name.matches('/').count()) + &segment(name.trim_matches('/'));
    let pairs = crate::input::decode(query.as_bytes()).unwrap_or_default();
    Response::redirect(Link { page, pairs })
}
