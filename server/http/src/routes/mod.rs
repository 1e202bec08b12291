//! The columns of the route table, and the service that answers its rows.

mod paths;
mod table;

pub(crate) use paths::Paths;
pub(crate) use table::TABLE;

use crate::answer::Answered;
use crate::app::App;
use crate::dispatch;
use crate::request::Request;
use crate::request::accept::Gives;
use crate::request::caller::Permission;
use actix_web::HttpRequest;
use actix_web::dev::fn_service;
use actix_web::http::Method;
use actix_web::web::ServiceConfig;
use futures_util::future::BoxFuture;
use leasehold_wire::parse::Field;
use std::sync::Arc;

/// One row of the table.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) permission: Permission,
    pub(crate) class: Class,
    pub(crate) effect: Effect,
    pub(crate) draining: Draining,
    pub(crate) repeat: Repeat,
    pub(crate) answers: Answers,
    /// The label in metrics and OpenAPI, shared by aliases. No behaviour depends on it.
    pub(crate) name: &'static str,
    pub(crate) handler: fn(Request) -> BoxFuture<'static, Answered>,
    pub(crate) body: Body,
    /// The query parameters that the handler accepts.
    pub(crate) query: &'static [&'static str],
    /// The headers that the handler reads, in lower case.
    pub(crate) headers: &'static [&'static str],
    pub(crate) gives: Gives,
    /// Builds a large page, which needs a permit.
    pub(crate) paged: bool,
    /// Is served on a connection beyond `connections_max`.
    pub(crate) on_surplus: bool,
    /// Makes a `Leasehold-Warning` that is specific to this route.
    pub(crate) warning: fn(&App, &HttpRequest) -> Option<String>,
}

impl Route {
    /// Whether this is health or metrics, which may have a listener of their own.
    pub(crate) fn is_ops(&self) -> bool {
        self.class == Class::Ops
    }

    /// Whether this explains why a member that has restarted finds no leader.
    pub(crate) fn is_diagnosis(&self) -> bool {
        matches!(self.name, "cluster" | "attention")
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
}

/// The order for shedding load: the last goes first, and `Ops` never.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    Ops,
    Release,
    Renew,
    Acquire,
    Read,
}

/// What a request does to the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Nothing, so its answer may be dropped and its outcome is never unknown.
    Read,
    Write,
    /// A write that can grant a lock, through [`crate::admission`].
    Grant,
}

/// What a draining node does with the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Draining {
    Serve,
    Refuse,
}

/// Whether a forwarded request is sent again after the leader was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    Always,
    /// Only with a request id, by which the leader recognises it.
    WithId,
    /// Even where a repeat is harmless, as of a release: the client would get the repeat's result.
    Never,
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

/// Which node answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answers {
    Here,
    Leader,
    /// This node with `consistency=stale`, otherwise the leader.
    Either,
}

/// Which routes a listener serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Serves {
    Everything,
    OnlyApi,
    OnlyOps,
}

impl Serves {
    fn takes(self, route: &Route) -> bool {
        match self {
            Self::Everything => true,
            Self::OnlyApi => !route.is_ops(),
            Self::OnlyOps => route.is_ops(),
        }
    }
}

/// Passes every request to [`dispatch`](dispatch::dispatch).
pub(crate) fn configure(app: &Arc<App>, paths: &Arc<Paths>, config: &mut ServiceConfig) {
    let (app, paths) = (Arc::clone(app), Arc::clone(paths));
    // A plain service: a handler would box and copy each request's future twice more.
    config.default_service(fn_service(move |request| {
        dispatch::dispatch(Arc::clone(&app), Arc::clone(&paths), request)
    }));
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn rows_of_one_path_stand_together_and_differ_in_method() {
        let mut paths = BTreeSet::new();
        for rows in TABLE.chunk_by(|a, b| a.path == b.path) {
            assert!(paths.insert(rows[0].path), "{} stands in two places", rows[0].path);
            let methods: BTreeSet<&str> = rows.iter().map(|row| row.method.as_str()).collect();
            assert_eq!(methods.len(), rows.len(), "{}", rows[0].path);
        }
    }

    #[test]
    fn only_health_and_the_description_ask_for_no_permission() {
        for route in TABLE {
            let open = route.permission == Permission::None;
            let expected = route.is_ops() || route.name == "openapi";
            assert_eq!(open, expected, "{}", route.path);
            assert!(route.method != Method::GET || !route.has_body(), "{}", route.path);
        }
    }

    #[test]
    fn both_names_of_a_verb_are_the_same_thing() {
        for alias in TABLE.iter().filter(|route| route.path.ends_with("-lock")) {
            let twins = TABLE.iter().filter(|route| route.name == alias.name).collect::<Vec<_>>();
            assert_eq!(twins.len(), 2, "{}", alias.path);
            let columns = |r: &Route| {
                (r.permission, r.class, r.effect, r.draining, r.repeat, r.answers, r.headers)
            };
            assert_eq!(columns(twins[0]), columns(twins[1]));
        }
    }
}
