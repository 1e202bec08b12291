//! The router of the dashboard: the table of all pages below `/ui/`, and the steps that every
//! request goes through.
//!
//! `serve` reads the node's statistics and the visitor's identity, and asks a signed-out visitor to
//! sign in. It then checks the method and the visitor's rights, parses the query and the form, and
//! calls the page's handler. A failure in any of these steps becomes the error page.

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
mod jobs;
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
mod shown;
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

/// What a page does, which decides the HTTP methods that it accepts and whether it refreshes
/// itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Shows the state and refreshes itself.
    View,
    /// GET shows a form, and POST acts.
    Form,
    /// Shows something once, or redirects. It does not refresh itself.
    Fixed,
    /// Downloads a file.
    Export,
}

/// The least rights with which a page is of any use. This only hides links and gives a clear error
/// early. It is not what protects the service, because the API checks every call itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Needs {
    Viewer,
    Operator,
    /// An operator whose credential is not limited to a scope of locks.
    Unscoped,
    Admin,
}

/// What a caller lacks to open a page, as words that complete "This page needs", or `None` if the
/// caller may open it.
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
    /// The entry of the navigation to which the page belongs.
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

/// All pages. A row has the name in URLs, the `Kind`, the `Needs`, the section and the handler.
/// `tests/suites/access/walk.rs` and `tests/suites/browser/sweep.test.js` parse these rows from
/// this file, so keep each on one line.
pub(crate) static ROUTES: &[Route] = routes! {
    ""                  View   Viewer   overview    overview::page;
    "search"            Fixed  Viewer   search      search::page;
    "zone"              Form   Viewer   zone        zone::page;
    "locks"             View   Viewer   locks       locks::list;
    "locks.csv"         Export Viewer   locks       locks::export;
    "locks.xlsx"        Export Viewer   locks       locks::export;
    "lock"              View   Viewer   locks       lock::page;
    "force-release"     Form   Operator locks       lock::force_release;
    "jobs"              View   Viewer   jobs        jobs::page;
    "stale-holders"     Fixed  Viewer   journal     journal::stale_holders;
    "clients"           View   Operator clients     clients::list;
    "client"            View   Viewer   clients     clients::page;
    "leases"            View   Operator clients     leases::list;
    "revoke"            Form   Operator clients     leases::revoke;
    "history"           View   Viewer   history     history::list;
    "history.csv"       Export Viewer   history     history::export;
    "history.xlsx"      Export Viewer   history     history::export;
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
    "audit.xlsx"        Export Operator audit       audit::export;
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

/// The page to which a form returns, from its field `next`.
fn next_page(cx: &Context<'_>) -> Link {
    own_page(cx.value("next"))
}

/// Turns an address of the form `page?query` into a link. Anything but a page of the dashboard
/// becomes the overview, so that a crafted link cannot redirect a visitor to another site. The
/// pages that sign in and out become the overview too.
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
        serves_tls: false,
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

/// The error page for a request that the server has refused. It makes no call of the API.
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
    cx.serves_tls = api.serves_tls();
    if cx.is_signed_out() && !cx.name.starts_with("sign-in") {
        cx.live = false;
        if cx.is_post() {
            cx.input = Input::read(request).await.unwrap_or_default();
        }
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
        // A period such as `10 min ago` is first replaced with absolute times, or it would move
        // with every refresh.
        if let Some(pinned) = period::FIELDS.pinned(&cx).filter(|_link| route.kind == Kind::View) {
            return Ok(Response::redirect(pinned));
        }
        let is_below_section = !name.is_empty() && name != route.section;
        let is_bare = is_below_section && !cx.is_post() && request.query.is_empty();
        match (route.handler)(&cx).await {
            // The page needs the name of a lock, a policy or the like, and the address has no query
            // at all. The main page of the section lists those names, which helps more than an
            // error.
            Err(Failure { status: 400, field: Some(_), .. }) if is_bare => {
                Ok(Response::redirect(link(route.section)))
            }
            reply => reply,
        }
    };
    reply.await.unwrap_or_else(|failure| error_page(&cx, failure).with("allow", allowed))
}

/// Renders the error page. If an action has already failed, that failure is shown instead of the
/// failure of a later read, because the visitor must learn that the action's outcome may be
/// unknown.
fn error_page(cx: &Context<'_>, failure: Failure) -> Response {
    let failure = cx.failure.get_or_init(|| failure);
    // The server refuses an upload before the form's handler runs, if the file is too large or the
    // visitor is signed out. The visitor should still get the page that helps in that case.
    let page = match cx.name {
        "upload" if failure.code == api::Code::InvalidPolicy => policies::upload_page(cx),
        "upload" if cx.is_signed_out() => access::unsent(cx),
        _ => cx.page(ErrorPage { cx, failure }),
    };
    page.unwrap_or_else(|broken| Response::new(500, "text/plain; charset=utf-8", broken.detail))
}

/// Redirects an address with a slash, such as `locks/`, to `locks`. The relative links of a page
/// work only directly below `/ui/`.
fn flatten(name: &str, query: &str) -> Response {
    let page = "../".repeat(name.matches('/').count()) + &segment(name.trim_matches('/'));
    let pairs = crate::input::decode(query.as_bytes()).unwrap_or_default();
    Response::redirect(Link { page, pairs })
}
