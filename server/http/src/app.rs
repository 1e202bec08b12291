//! What all handlers share.

use crate::admission::{Admission, Latency, Turns};
use crate::dashboard::Dashboard;
use crate::failure::Fault;
use crate::forward::Forwarder;
use crate::metrics::{Metrics, Operations};
use crate::policies::Host;
use crate::request::caller::Caller;
use crate::request::upload::Uploads;
use crate::server::watchdog::Watchdog;
use crate::settings::Settings;
use crate::span::SpanSink;
use crate::telemetry::Telemetry;
use leasehold_core::Limits;
use leasehold_node::Node;
use leasehold_wire::Setting;
use prometheus::Registry;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Instant;
use tokio::sync::{Semaphore, watch};

/// Lists the node's settings with the limits in force, without secrets.
pub type ListSettings = Arc<dyn Fn(&Limits) -> Vec<Setting<'static>> + Send + Sync>;

/// What [`crate::start`] puts together.
#[expect(missing_debug_implementations, reason = "it holds closures")]
pub struct Parts {
    /// The settings of the listeners.
    pub settings: Settings,
    /// The node behind the API.
    pub node: Node,
    /// Takes the HTTP metrics, and is served at `/metrics`.
    pub registry: Registry,
    /// The source of `GET /v1/config`.
    pub list_settings: ListSettings,
    /// Judges every acquire before the policies do.
    pub admission: Option<Arc<dyn Admission>>,
    /// Turns traces on.
    pub spans: Option<SpanSink>,
}

/// The state that all workers of a server share.
pub(crate) struct App {
    pub(crate) node: Node,
    pub(crate) admission: Option<Arc<dyn Admission>>,
    pub(crate) policies: Arc<Host>,
    pub(crate) turns: Turns,
    pub(crate) latency: Latency,
    pub(crate) telemetry: Telemetry,
    pub(crate) spans: Option<SpanSink>,
    pub(crate) forwarder: Arc<dyn Forwarder>,
    pub(crate) settings: Settings,
    pub(crate) metrics: Metrics,
    pub(crate) registry: Registry,
    /// The caller while authentication is off.
    pub(crate) anonymous: Caller,
    pub(crate) list_settings: ListSettings,
    pub(crate) started: Instant,
    pub(crate) watchdog: Watchdog,
    /// Bytes of large answers that are being sent.
    pub(crate) unread: AtomicUsize,
    /// Permits to build a page of a list.
    pub(crate) pages: Semaphore,
    pub(crate) uploads: Uploads,
    pub(crate) dashboard: Dashboard,
    /// Whether the warning about unchecked credentials was logged.
    pub(crate) logged_credential: AtomicBool,
    /// Whether a refused host name was logged.
    pub(crate) logged_host: AtomicBool,
    stopping: watch::Sender<bool>,
}

impl App {
    pub(crate) fn new(parts: Parts) -> prometheus::Result<Self> {
        let Parts { settings, node, registry, list_settings, admission, spans } = parts;
        let metrics = Metrics::new(&registry)?;
        let (anonymous, forwarder) = (Caller::anonymous(), Arc::new(node.clone()));
        let (stopping, started) = (watch::Sender::new(false), Instant::now());
        Ok(Self {
            telemetry: Telemetry::new(node.clone(), Operations::new(&registry)?),
            node,
            admission,
            policies: Arc::new(Host::new(&settings, &registry)?),
            turns: Turns::default(),
            latency: Latency::new(started),
            dashboard: Dashboard::new(&settings, &metrics),
            spans,
            forwarder,
            settings,
            metrics,
            registry,
            anonymous,
            list_settings,
            started,
            watchdog: Watchdog::default(),
            unread: AtomicUsize::new(0),
            pages: Semaphore::new(crate::overload::PAGES_MAX),
            uploads: Uploads::default(),
            logged_credential: AtomicBool::new(false),
            logged_host: AtomicBool::new(false),
            stopping,
        })
    }

    /// The answer of `/readyz`.
    pub(crate) fn check_ready(&self) -> Result<(), Fault> {
        if let Some(name) = self.watchdog.stuck() {
            return Err(Fault::stuck(name));
        }
        let stopping = self.stopping().then(|| "its end: it is stopping".to_owned());
        let unready = stopping.or_else(|| self.node.unready());
        let unready = unready.or_else(|| self.policies.waits_for(&self.node));
        unready.map_or(Ok(()), |what| Err(Fault::not_ready(&what)))
    }

    pub(crate) fn stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Turns true when the node begins to stop.
    pub(crate) fn stop_signal(&self) -> watch::Receiver<bool> {
        self.stopping.subscribe()
    }

    pub(crate) fn begin_stopping(&self) {
        self.stopping.send_replace(true);
    }
}

impl fmt::Debug for App {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("App").field("settings", &self.settings).finish_non_exhaustive()
    }
}
