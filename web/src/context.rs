//! The context of one request for a page, which handlers and templates call `cx`.
//!
//! It holds what the browser sent, who the *visitor* (the person at the browser) is, and the state
//! of the node. Its methods start calls of the API, build links, and make the reply: a page or a
//! redirect.
//!
//! One handler serves both the GET and the POST of a form. It passes its action to
//! `Context::run_if_posted`, and redirects if that succeeds. Otherwise it renders the form, which
//! shows the failure and what was typed.
//!
//! A `Block<T>` is the data for one part of a page, or the `Failure` to show in its place. A
//! *scope* is the set of locks to which a credential is limited. A page's *period* is the time that
//! it shows, given in the query as `window_ms`, or as `from` and `to`.

use crate::assets;
use crate::call::{Call, Client};
use crate::failure::{Block, Failure};
use crate::input::Input;
use crate::link::{Link, link};
use crate::message::{Request, Response, find};
use crate::notice::{self, Notice};
use crate::zone::Zone;
use askama::Template;
use leasehold_wire::api::{Caller, Code, Stats, Time};
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Deref;

/// The result of a handler. The router turns a failure into the error page.
pub(crate) type Reply = Block<Response>;

/// Everything that is known about one request. It dereferences to [`Input`], so that
/// `cx.value("name")` reads a field of the query or the form.
pub(crate) struct Context<'a> {
    /// The page's name in URLs.
    pub(crate) name: &'static str,
    /// The entry of the navigation to which the page belongs.
    pub(crate) section: &'static str,
    pub(crate) cluster_name: String,
    /// The ids and dashboard URLs of the other members. The page offers them as links once this
    /// node stops responding.
    pub(crate) other_nodes: Vec<(u64, String)>,
    pub(crate) serves_tls: bool,
    pub(crate) now: Time,
    pub(crate) zone: Zone,
    pub(crate) stats: Block<Stats<'static>>,
    /// The visitor's identity and rights, from `/v1/whoami`.
    pub(crate) who: Block<Caller>,
    pub(crate) client: Client<'a>,
    /// Single sign-on, if the node has an OIDC provider.
    pub(crate) sso: Option<&'a dyn crate::message::SingleSignOn>,
    pub(crate) input: Input,
    pub(crate) request: &'a Request,
    /// Whether the page refreshes itself.
    pub(crate) live: bool,
    /// The first failure of the action or of the page as a whole. It gives the response its status.
    pub(crate) failure: OnceCell<Failure>,
    /// The labels of the fields that the page has shown so far, by the fields' names.
    pub(crate) labels: RefCell<BTreeMap<String, String>>,
}

impl Deref for Context<'_> {
    type Target = Input;

    fn deref(&self) -> &Input {
        &self.input
    }
}

impl Context<'_> {
    pub(crate) fn get(&self, path: impl Display) -> Call<'_> {
        self.call("GET", path)
    }

    pub(crate) fn post(&self, path: impl Display) -> Call<'_> {
        self.call("POST", path)
    }

    pub(crate) fn put(&self, path: impl Display) -> Call<'_> {
        self.call("PUT", path)
    }

    pub(crate) fn delete(&self, path: impl Display) -> Call<'_> {
        self.call("DELETE", path)
    }

    fn call(&self, method: &str, path: impl Display) -> Call<'_> {
        Call::new(&self.client, &self.input, self.here(), method, link(path))
    }

    /// Runs `action` if the form was posted, and returns its result if it succeeds. A failure is
    /// stored for the form to show.
    pub(crate) async fn run_if_posted<T>(
        &self,
        action: impl Future<Output = Block<T>>,
    ) -> Option<T> {
        if !self.is_post() {
            return None;
        }
        action.await.map_err(|failure| self.failure.get_or_init(|| failure)).ok()
    }

    /// Why the action failed.
    pub(crate) fn failure(&self) -> Option<&Failure> {
        self.failure.get()
    }

    /// Whether the action has failed because its object is gone, as it is when a form that removes
    /// something is sent twice.
    pub(crate) fn found_it_gone(&self) -> bool {
        self.failure().is_some_and(|failure| matches!(failure.status, 404 | 410))
    }

    /// Returns the label of a field, and remembers it for [`Self::explain`].
    pub(crate) fn label(&self, name: &str, label: impl Display) -> String {
        self.labels.borrow_mut().insert(name.to_owned(), label.to_string());
        label.to_string()
    }

    /// The message of a failure. If the failure is about a field, the names of fields in the
    /// message are replaced with the labels that the visitor sees on the form.
    pub(crate) fn explain(&self, failure: &Failure) -> String {
        let mut sentence = failure.sentence();
        let Some(wrong) = &failure.field else { return sentence };
        for (name, label) in self.labels.borrow().iter() {
            // The message may quote what was typed. If that happens to be the name of a field, the
            // quotation must stay as it is.
            if self.value(wrong) != name {
                sentence = sentence.replace(&format!("`{name}`"), &format!("“{label}”"));
            }
        }
        sentence
    }

    pub(crate) fn is_post(&self) -> bool {
        self.request.method == "POST"
    }

    /// Whether the page shows a posted form that was not saved. The forms for rules and settings
    /// also come back without a failure, after a check or a change of the version.
    pub(crate) fn is_unsaved(&self) -> bool {
        let has_failed = self.failure().is_some() && self.name != "sign-in";
        self.is_post() && (has_failed || matches!(self.name, "rules" | "bind"))
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        find(&self.request.headers, name)
    }

    /// The base URL that the browser used, for example commands. It comes from request headers, and
    /// readers paste it into a shell. So a header is ignored if it has any character that an
    /// address does not need.
    pub(crate) fn origin(&self) -> String {
        let plain =
            |text: &&str| text.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:[]/".contains(c));
        let header = |name| self.header(name).filter(plain);
        format!(
            "{}://{}{}",
            header("x-forwarded-proto").unwrap_or(if self.serves_tls { "https" } else { "http" }),
            header("x-forwarded-host").or(header("host")).unwrap_or("127.0.0.1:7070"),
            header("x-forwarded-prefix").unwrap_or_default().trim_end_matches('/'),
        )
    }

    /// Whether the visitor's role and scope allow this page. Templates hide the links to other
    /// pages. If the visitor's rights could not be read, every page counts as allowed.
    pub(crate) fn may_open(&self, page: &str) -> bool {
        self.who.as_ref().map_or(true, |caller| crate::pages::lacks(caller, page).is_none())
    }

    /// Whether the node refuses the visitor's credential, or cannot check it for lack of a leader.
    /// The latter is a 503 with the reason `credentials`.
    pub(crate) fn is_signed_out(&self) -> bool {
        self.who
            .as_ref()
            .is_err_and(|it| it.status == 401 || it.reason.as_deref() == Some("credentials"))
    }

    pub(crate) fn is_signed_in(&self) -> bool {
        self.who.as_ref().is_ok_and(|caller| caller.credential.is_some())
    }

    /// Whether the visitor's credential is limited to some locks.
    pub(crate) fn has_scope(&self) -> bool {
        self.who.as_ref().is_ok_and(|caller| !caller.scopes.is_empty())
    }

    /// The domain whose statistics the page shows, or an empty string for all domains. A visitor
    /// with a scope may see only one domain at a time, so the default is the first domain in that
    /// scope.
    pub(crate) fn domain(&self) -> &str {
        Some(self.value("domain"))
            .filter(|it| !it.is_empty())
            .or(self.own_domains().next())
            .unwrap_or_default()
    }

    /// The domains that are wholly in the visitor's scope.
    pub(crate) fn own_domains(&self) -> impl Iterator<Item = &str> {
        let scopes =
            self.who.iter().flat_map(|caller| caller.scopes.iter().chain(&caller.read_scopes));
        scopes.filter_map(|scope| scope.strip_suffix('/')).filter(|domain| !domain.contains('/'))
    }

    /// Whether the page may refresh itself.
    pub(crate) fn is_live(&self) -> bool {
        self.live
    }

    /// Whether a part of the page came from this node's own copy of the state, because the leader
    /// did not answer.
    pub(crate) fn is_stale(&self) -> bool {
        self.client.stale.get()
    }

    pub(crate) fn is_leaderless(&self) -> bool {
        self.stats.as_ref().is_ok_and(|stats| stats.leader.is_none())
    }

    /// Whether the top of the page already says why a read failed.
    pub(crate) fn banner_explains(&self, failure: &Failure) -> bool {
        failure.code == Code::NoLeader && self.is_leaderless() && !self.is_post()
    }

    /// The confirmation to show, such as "Lease revoked.", if an action has redirected to this
    /// page.
    pub(crate) fn notice(&self) -> Option<&'static str> {
        notice::text(self.value(notice::KEY))
    }

    /// A link to this page with its filters, but without the cursor of its list and the
    /// confirmation of an action.
    pub(crate) fn here(&self) -> Link {
        let here = Link { pairs: self.query.clone(), ..link(self.name) };
        here.with("cursor", "").with(notice::KEY, "")
    }

    /// A link to this page with its filters, but without its period.
    pub(crate) fn here_without_period(&self) -> Link {
        self.here().with("window_ms", "").with("from", "").with("to", "")
    }

    /// A link to another page that keeps this page's period, if the visitor has chosen one.
    pub(crate) fn link_with_period(&self, page: &str) -> Link {
        // The period may be the invalid part of this request. Passing it on would make every link
        // of the menu fail too.
        if self.failure().is_some_and(|failure| failure.status == 400) {
            return link(page);
        }
        match self.value("from") {
            "" => link(page).with("window_ms", self.value("window_ms")),
            from => link(page).with("from", from).with("to", self.value("to")),
        }
    }

    /// A link to a form that returns to this page afterwards, through its field `next`.
    pub(crate) fn link_and_return(&self, page: &str) -> Link {
        let here = self.here();
        link(page).with("next", format!("{}?{}", here.page, here.query()))
    }

    /// Adds the reader's time zone to the label of a field that takes a time.
    pub(crate) fn zoned(&self, label: &str) -> String {
        format!("{label} ({})", self.zone)
    }

    pub(crate) fn link(&self, page: &str) -> Link {
        link(page)
    }

    pub(crate) fn asset(&self, name: &str) -> String {
        assets::url(name)
    }

    /// Renders a template. If a failure is stored, the response has the status of that failure.
    pub(crate) fn page(&self, page: impl Template) -> Reply {
        let render = || page.render().map_err(|e| Failure::new(500, Code::Internal, e.to_string()));
        if self.failure().is_some_and(|failure| failure.field.is_some()) {
            // The error message uses the labels of the fields, but is rendered before them. So a
            // first pass collects the labels.
            render()?;
        }
        let html = render()?;
        let status = self.failure().map_or(200, |failure| failure.status);
        Ok(Response::new(status, "text/html; charset=utf-8", html))
    }

    /// Ends an action with a redirect, so that a reload does not repeat it. The next page shows
    /// `notice`.
    pub(crate) fn done(&self, to: Link, notice: Notice) -> Reply {
        Ok(Response::redirect(to.with(notice::KEY, notice.key())))
    }
}
