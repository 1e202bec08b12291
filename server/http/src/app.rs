//! The state that all handlers of a server share ([`App`]), and the types that tie a route to its
//! handler.
//!
//! `App` creates the parts, such as access control, the policy evaluator and the statistics, and
//! gives each the other parts that it needs. None of them depends on `App` itself.

use crate::answer::Answered;
use crate::bounds::Bounds;
use crate::forward::Forwarder;
use crate::metrics::Metrics;
use crate::request::{Request, accept};
use crate::request_log::{SpanSink, Spans};
use crate::room::Room;
use crate::router::{self, Found, Route, Serves};
use crate::scope_counts::Counts;
use crate::settings::Settings;
use crate::teams::Teams;
use crate::watchdog::Watchdog;
use actix_http::RequestHead;
use futures_util::future::BoxFuture;
use leasehold_access::Access;
use leasehold_convert::ApiError;
use leasehold_core::Limits;
use leasehold_evaluation::{Evaluator, PolicyStore};
use leasehold_node::Node;
use leasehold_policy_host::Options;
use leasehold_policy_host::sandbox::{Cache, Sandbox};
use leasehold_statistics::Statistics;
use leasehold_wire::api::Setting;
use prometheus::Registry;
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

/// A function that lists the node's settings for `GET /v1/config`, without secrets. Its argument is
/// the limits that are in force in the cluster.
pub type ListSettings = Arc<dyn Fn(&Limits) -> Vec<Setting<'static>> + Send + Sync>;

/// The arguments from which [`crate::start`] builds a server.
#[expect(missing_debug_implementations, reason = "it holds closures")]
pub struct Parts {
    /// The settings of the listeners.
    pub settings: Settings,
    /// The node behind the API.
    pub node: Node,
    /// The HTTP metrics are registered here, and `/metrics` serves the whole registry.
    pub registry: Registry,
    /// The source of `GET /v1/config`.
    pub list_settings: ListSettings,
    /// Receives the spans of sampled requests. `None` turns tracing off.
    pub spans: Option<SpanSink>,
}

/// The state that all workers of a server share.
pub(crate) struct App {
    pub(crate) routes: &'static [Row],
    pub(crate) node: Node,
    /// The node's limits on connections, lists, uploads and unread responses.
    pub(crate) bounds: Bounds,
    /// Keeps waiters from using up the connections and memory that lock holders need.
    pub(crate) room: Room,
    pub(crate) access: Arc<Access>,
    /// The quota that each team (the callers whose credentials are limited to the same resources)
    /// has of the node's limits.
    pub(crate) teams: Teams,
    pub(crate) evaluator: Arc<Evaluator>,
    pub(crate) policy_store: Arc<PolicyStore>,
    pub(crate) statistics: Arc<Statistics>,
    /// Counts the locks and leases that a caller may see, if it may not see all.
    pub(crate) scope_counts: Counts,
    pub(crate) spans: Spans,
    pub(crate) forwarder: Arc<dyn Forwarder>,
    pub(crate) settings: Settings,
    pub(crate) metrics: Metrics,
    pub(crate) registry: Registry,
    pub(crate) list_settings: ListSettings,
    pub(crate) started: Instant,
    /// Notices stuck threads.
    pub(crate) watchdog: Watchdog,
}

impl App {
    pub(crate) fn new(parts: Parts, routes: &'static [Row]) -> prometheus::Result<Self> {
        let Parts { settings, node, registry, list_settings, spans } = parts;
        let metrics = Metrics::new(&registry)?;
        let statistics = Arc::new(Statistics::new(node.clone(), &registry)?);
        let cache = match (&settings.policy_cache_dir, settings.policy_cache_max_bytes) {
            (None, _) | (_, 0) => None,
            (Some(dir), max_bytes) => Some(Cache::new(dir, max_bytes)),
        };
        let sandbox = Sandbox::new(settings.large_policies).with_cache(cache);
        let options = Options {
            record: settings.policy_recording_max,
            redact: settings.policy_redact.clone(),
        };
        let policy_store = Arc::new(PolicyStore::new(node.clone(), sandbox, options, &registry)?);
        let bounds = Bounds::new(node.clone(), &settings, &metrics);
        let access = Arc::new(Access::new(node.clone(), &settings.access, &registry)?);
        Ok(Self {
            routes,
            teams: Teams::new(node.clone(), Arc::clone(&access), &bounds, &settings),
            room: Room::new(node.clone(), settings.connections_max, metrics.connections.clone()),
            bounds,
            access,
            evaluator: Arc::new(Evaluator::new(
                node.clone(),
                &policy_store,
                &statistics,
                &registry,
            )?),
            scope_counts: Counts::default(),
            spans: Spans::new(spans, &settings),
            forwarder: Arc::new(node.clone()),
            node,
            policy_store,
            statistics,
            settings,
            metrics,
            registry,
            list_settings,
            started: Instant::now(),
            watchdog: Watchdog::default(),
        })
    }

    /// Finds the route of a request, among the set of routes `serves`. For example, the separate
    /// port for probes and metrics serves only those.
    pub(crate) fn find(&self, serves: Serves, head: &RequestHead) -> Found {
        let routes = self.routes.iter().map(|row| &row.route);
        router::find(routes, serves, head, || accept::names_html(&head.headers))
    }

    /// Decides whether `/readyz` succeeds. The error says what the node is waiting for.
    pub(crate) fn check_ready(&self) -> Result<(), ApiError> {
        if let Some(name) = self.watchdog.stuck() {
            return Err(ApiError::stuck(name));
        }
        let stopping =
            self.bounds.is_draining().then(|| "shutdown: this node is stopping".to_owned());
        let unready = stopping.or_else(|| self.node.unready());
        let unready = unready.or_else(|| self.policy_store.waits_for());
        unready.map_or(Ok(()), |what| Err(ApiError::not_ready(&what)))
    }
}

impl fmt::Debug for App {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("App").field("settings", &self.settings).finish_non_exhaustive()
    }
}

/// One row of the route table: a route with its handler.
#[derive(Clone)]
pub(crate) struct Row {
    pub(crate) route: Route,
    pub(crate) handler: Handler,
}

#[derive(Clone, Copy)]
pub(crate) enum Handler {
    Api(&'static (dyn for<'a> Handle<'a> + Sync)),
    /// A page of the dashboard. Its future is not `Send`, so it cannot be a [`Handle`]. The code
    /// that received the request renders it instead.
    Page,
}

/// A handler of the API. Every `async fn(&App, &Request) -> Answered` implements this trait.
pub(crate) trait Handle<'a> {
    fn handle(&self, app: &'a App, request: &'a Request<'a>) -> BoxFuture<'a, Answered>;
}

impl<'a, F, Work> Handle<'a> for F
where
    F: Fn(&'a App, &'a Request<'a>) -> Work,
    Work: Future<Output = Answered> + Send + 'a,
{
    fn handle(&self, app: &'a App, request: &'a Request<'a>) -> BoxFuture<'a, Answered> {
        Box::pin(self(app, request))
    }
}

impl Route {
    /// Attaches the handler to a route. The handler is leaked, because the route table lives as
    /// long as the process.
    pub(crate) fn to(self, handler: impl for<'a> Handle<'a> + Sync + 'static) -> Row {
        Row { route: self, handler: Handler::Api(Box::leak(Box::new(handler))) }
    }
}
