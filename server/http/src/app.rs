//! What all handlers share.

use crate::caller::Caller;
use crate::forward::Onward;
use crate::metrics::Metrics;
use crate::settings::Settings;
use crate::watchdog::Watchdog;
use leasehold_core::Limits;
use leasehold_node::Node;
use leasehold_wire::Setting;
use prometheus::Registry;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Instant;
use tokio::sync::{Semaphore, watch};

/// The settings of the whole node with the limits in force, without secrets.
pub type Shown = Arc<dyn Fn(&Limits) -> Vec<Setting<'static>> + Send + Sync>;

/// One a server, shared by its workers.
pub(crate) struct App {
    pub(crate) node: Node,
    /// The way to the other nodes.
    pub(crate) onward: Arc<dyn Onward>,
    pub(crate) settings: Settings,
    pub(crate) metrics: Metrics,
    pub(crate) registry: Registry,
    /// Who everybody is while authentication is off.
    pub(crate) anonymous: Caller,
    /// The settings of the whole node, for those who ask.
    pub(crate) shown: Shown,
    pub(crate) started: Instant,
    pub(crate) watchdog: Watchdog,
    /// Bytes of large answers that are being sent.
    pub(crate) unread: AtomicUsize,
    /// Permits to build a page of a list.
    pub(crate) pages: Semaphore,
    /// Whether the log has said that a client's credential is not checked.
    pub(crate) logged_credential: AtomicBool,
    /// Whether the log has said that a request was refused for its host name.
    pub(crate) logged_host: AtomicBool,
    stopping: watch::Sender<bool>,
}

impl App {
    pub(crate) fn new(
        settings: Settings,
        node: Node,
        registry: Registry,
        metrics: Metrics,
        shown: Shown,
    ) -> Self {
        let (anonymous, onward) = (Caller::anonymous(), Arc::new(node.clone()));
        let (stopping, started) = (watch::Sender::new(false), Instant::now());
        Self {
            node,
            onward,
            settings,
            metrics,
            registry,
            anonymous,
            shown,
            started,
            watchdog: Watchdog::default(),
            unread: AtomicUsize::new(0),
            pages: Semaphore::new(crate::overload::PAGES_MAX),
            logged_credential: AtomicBool::new(false),
            logged_host: AtomicBool::new(false),
            stopping,
        }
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
