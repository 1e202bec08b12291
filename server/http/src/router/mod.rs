//! The type of a route, and the search for the route of a request. The routes themselves are in
//! `route_table`.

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
    /// The label in metrics and OpenAPI, shared by aliases. No behaviour depends on it.
    pub(crate) name: &'static str,
    pub(crate) permission: Permission,
    pub(crate) class: Class,
    pub(crate) answers: AnsweredBy,
    pub(crate) body: Body,
    pub(crate) gives: Gives,
    /// The query parameters that the handler accepts.
    pub(crate) query: Vec<&'static str>,
    pub(crate) marks: Vec<Mark>,
    /// Makes a `Leasehold-Warning` that is specific to this route.
    pub(crate) warning: Option<Warning>,
    pub(crate) about: About,
}

type Warning = fn(&RequestHead, &Settings) -> Option<String>;

/// What a request does. `Ops` and `Read` change nothing, so their answers may be dropped, and their
/// outcome is never unknown. `Release` and `Renew` go first wherever requests compete.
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
    /// Its handler keeps to the caller's scope. Any other route is closed to a caller that has one.
    Scoped,
    /// It can grant a lock.
    Grants,
    /// It builds a large page, of which only a few are built at once.
    Paged,
    /// A draining node refuses it, as it does all of the class `Acquire`.
    NotWhileDraining,
    /// Without an acquire in its body, it is of the class `Release`.
    ClassByContent,
    /// It is served on a connection beyond `connections_max`.
    OnSurplus,
    /// It explains why a member that has restarted finds no leader, so it needs none.
    Diagnosis,
    /// It is served before the node has a cluster, or has found it again.
    BeforeBootstrap,
}

/// The size limit and the fields of the body.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Body {
    /// A body is ignored, with a warning.
    None,
    Single(&'static [Field]),
    Bulk(&'static [Field]),
    /// The bytes of a policy.
    Wasm,
    /// A form of the dashboard.
    Form,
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
    /// The way to the dashboard, which only browsers see.
    Html,
    /// A page, an asset or an export, whatever the caller accepts.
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
    /// A route that the leader answers with JSON and a revision. `line` is like `GET /v1/lock`.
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

    /// The node that is asked answers, without a revision.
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

    /// Whether it is a client's renewal or release, unless its body says otherwise.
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

    /// Whether telemetry counts its requests. The handler counts those that succeed.
    pub(crate) fn is_counted(&self) -> bool {
        self.permission == Permission::Lock && self.method == Method::POST
    }

    pub(crate) fn is_dashboard(&self) -> bool {
        matches!(self.gives, Gives::Html | Gives::Dashboard)
    }

    pub(crate) fn has_body(&self) -> bool {
        !matches!(self.body, Body::None)
    }

    /// Whether the handler reads a header.
    pub(crate) fn reads(&self, header: &str) -> bool {
        let mut headers = self.about.parameters.iter().filter(|it| it.place == Where::Header);
        headers.any(|it| it.name.eq_ignore_ascii_case(header))
    }
}
