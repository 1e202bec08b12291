//! The type of a [`Route`], and the search for the route of a request. The routes themselves are
//! declared in `route_table`.
//!
//! A route states the properties on which the checks in front of the handlers depend: the
//! permission that it needs, its [`Class`], which node answers it, and the kinds of its request
//! body and response. So those checks need not know individual routes.

mod about;
mod find;

pub(crate) use about::{About, Parameter, Tag, Where};
pub(crate) use find::{Found, Serves, find};

use crate::settings::Settings;
use actix_http::RequestHead;
use actix_web::http::Method;
use leasehold_access::Permission;
use leasehold_wire::api::parse::Field;

#[derive(Debug, Clone)]
pub(crate) struct Route {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    /// The label in metrics, and the source of the OpenAPI operation id. The same route with and
    /// without `/v1` has one name.
    pub(crate) name: &'static str,
    pub(crate) permission: Permission,
    pub(crate) class: Class,
    pub(crate) answers: AnsweredBy,
    pub(crate) body: Body,
    pub(crate) gives: Gives,
    /// The query parameters that the handler accepts.
    pub(crate) query: Vec<&'static str>,
    /// The special properties that the route has.
    pub(crate) marks: Vec<Mark>,
    /// Makes a `Leasehold-Warning` that is specific to this route.
    pub(crate) warning: Option<Warning>,
    pub(crate) about: About,
}

type Warning = fn(&RequestHead, &Settings) -> Option<String>;

/// How a request is treated when the node is busy, is shutting down, or loses the leader. Routes
/// that have nothing to do with locks also have one of these classes.
///
/// `Ops` and `Read` change nothing, so their responses may be dropped, and their outcome is never
/// unknown. `Release` and `Renew` go first wherever requests compete, so that an overload does not
/// cost holders their locks. `Acquire` is refused while the node shuts down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    /// Health and metrics, which may have a listener of their own.
    Ops,
    Release,
    Renew,
    Acquire,
    Read,
}

impl Class {
    pub(crate) fn goes_first(self) -> bool {
        matches!(self, Self::Release | Self::Renew)
    }
}

/// A property that few routes have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    /// The handler enforces the caller's scope, which is the set of resources that its credential
    /// is limited to. A caller with a scope is refused on other routes that need a permission.
    Scoped,
    /// The route can grant a lock.
    Grants,
    /// The response is a page of a list, or otherwise large. Only a few such responses are built at
    /// a time, to limit the memory that they take.
    Paged,
    /// A node that is shutting down refuses the route, as it does all routes of the class
    /// `Acquire`.
    NotWhileDraining,
    /// The body is a batch. If the batch has no acquire, the request has the class `Release`.
    ClassByContent,
    /// The route is served even on one of the few spare connections beyond `connections_max`.
    OnSurplus,
    /// Operators need the route to learn why a node finds no leader. So a restarted member serves
    /// it before it has caught up with the cluster, using the last credentials that it knows.
    Diagnosis,
    /// The route is served even before the node has joined a cluster, or has reconnected to it.
    BeforeBootstrap,
}

/// The kind of a request body, which decides its size limit.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Body {
    /// A body is ignored, with a warning.
    None,
    /// The JSON of one operation, with these fields. Its limit is `body_max`.
    Single(&'static [Field]),
    /// The JSON of many operations, with these fields. Its limit is `bulk_body_max`.
    Bulk(&'static [Field]),
    /// The bytes of a policy.
    Wasm,
    /// A form of the dashboard.
    Form,
    /// A form of the dashboard that uploads a policy.
    FormWithWasm,
}

/// The media type of the answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Gives {
    Json,
    /// Server-sent events.
    Events,
    File,
    Text,
    /// The redirect from `/` to the dashboard. The route exists only for clients that ask for HTML.
    Html,
    /// A page, an asset or an export of the dashboard. The `Accept` header is not checked.
    Dashboard,
}

/// Which node answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AnsweredBy {
    Here,
    Leader,
    /// This node with `consistency=stale`, otherwise the leader.
    Either,
}

impl Route {
    /// Creates a route from a `line` such as `GET /v1/lock`. By default the leader answers it, with
    /// JSON and the header `Leasehold-Revision`.
    pub(crate) fn new(
        line: &'static str,
        name: &'static str,
        permission: Permission,
        class: Class,
    ) -> Self {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        Self {
            method: method.parse().expect("a method"),
            path,
            name,
            permission,
            class,
            answers: AnsweredBy::Leader,
            body: Body::None,
            gives: Gives::Json,
            query: Vec::new(),
            marks: Vec::new(),
            warning: None,
            about: About { revised: true, ..About::default() },
        }
    }

    /// Makes the node that receives the request answer it itself, without `Leasehold-Revision`.
    pub(crate) fn here(self) -> Self {
        Self { answers: AnsweredBy::Here, ..self.revised(false) }
    }

    pub(crate) fn mark(mut self, mark: Mark) -> Self {
        self.marks.push(mark);
        self
    }

    pub(crate) fn scoped(self) -> Self {
        self.mark(Mark::Scoped)
    }

    pub(crate) fn warns(self, warning: Warning) -> Self {
        Self { warning: Some(warning), ..self }
    }

    pub(crate) fn is(&self, mark: Mark) -> bool {
        self.marks.contains(&mark)
    }

    /// Whether a request on this route may be a client's renewal or release. For a batch, only the
    /// body can tell, so the result is true.
    pub(crate) fn may_be_of_holder(&self) -> bool {
        self.permission == Permission::Lock && self.class.goes_first()
            || self.is(Mark::ClassByContent)
    }

    pub(crate) fn is_ops(&self) -> bool {
        self.class == Class::Ops
    }

    pub(crate) fn is_probe(&self) -> bool {
        self.is_ops() && self.permission == Permission::None
    }

    pub(crate) fn is_read(&self) -> bool {
        matches!(self.class, Class::Ops | Class::Read)
    }

    /// Whether the statistics count the route's requests, which is so for those that take, renew or
    /// end locks and leases with a POST. The handler counts a success, and the code that received
    /// the request counts a refusal.
    pub(crate) fn is_counted(&self) -> bool {
        self.permission == Permission::Lock && self.method == Method::POST
    }

    pub(crate) fn is_dashboard(&self) -> bool {
        matches!(self.gives, Gives::Html | Gives::Dashboard)
    }

    pub(crate) fn has_body(&self) -> bool {
        !matches!(self.body, Body::None)
    }

    /// Whether the route declares this request header as a parameter.
    pub(crate) fn reads(&self, header: &str) -> bool {
        let mut headers = self.about.parameters.iter().filter(|it| it.place == Where::Header);
        headers.any(|it| it.name.eq_ignore_ascii_case(header))
    }
}
