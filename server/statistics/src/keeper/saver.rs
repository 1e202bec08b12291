//! The thread that writes the file. A disk that hangs or fails holds up only this thread.

use crate::journal::store::Store;
use crate::journal::writer::Writer;
use leasehold_util::metrics::Maker;
use leasehold_wire::api::{Concern, Severity};
use parking_lot::{Condvar, Mutex};
use prometheus::IntGauge;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long a reader, a member or a shutdown waits for the disk.
const TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Saver {
    requests: Mutex<SaveRequests>,
    has_requests: Condvar,
    /// The number of the last order that has been tried.
    done: watch::Sender<u64>,
    fault: Mutex<Option<String>>,
    bytes: IntGauge,
}

#[derive(Clone, Copy)]
struct SaveRequests {
    number: u64,
    /// Releases need the free space more, so nothing is written.
    is_disk_short: bool,
    is_closing: bool,
}

impl Saver {
    /// Opens the file in the background.
    pub(crate) fn start(
        store: &Arc<Store>,
        is_disk_short: bool,
        make: Maker<'_>,
    ) -> prometheus::Result<Arc<Self>> {
        let budget =
            make.gauge("leasehold_journal_max_bytes", "The budget of the journal's file.")?;
        budget.set(store.file.max_bytes().try_into().unwrap_or(i64::MAX));
        let this = Arc::new(Self {
            requests: Mutex::new(SaveRequests { number: 1, is_disk_short, is_closing: false }),
            has_requests: Condvar::new(),
            done: watch::Sender::new(0),
            fault: Mutex::default(),
            bytes: make.gauge("leasehold_journal_bytes", "The size of the journal's file.")?,
        });
        let saver = Arc::clone(&this);
        let store = Arc::clone(store);
        let thread = std::thread::Builder::new().name("journal".to_owned());
        if let Err(cause) = thread.spawn(move || saver.run(&store)) {
            *this.fault.lock() = Some(format!("its thread did not start: {cause}"));
            this.done.send_replace(u64::MAX);
        }
        Ok(this)
    }

    fn run(&self, store: &Arc<Store>) {
        let mut writer = Writer::new(Arc::clone(store));
        loop {
            let requests = self.next_requests();
            if !requests.is_disk_short {
                self.note(writer.save().err().map(|fault| fault.to_string()));
            } else if store.file.bytes() > 0 {
                // The concerns about the disk say what is wrong.
                let _ = writer.open();
            }
            self.bytes.set(store.file.bytes().try_into().unwrap_or(i64::MAX));
            if requests.is_closing {
                store.file.close();
                self.done.send_replace(u64::MAX);
                return;
            }
            self.done.send_replace(requests.number);
        }
    }

    fn next_requests(&self) -> SaveRequests {
        let done = *self.done.borrow();
        let mut requests = self.requests.lock();
        self.has_requests.wait_while(&mut requests, |requests| requests.number == done);
        *requests
    }

    fn note(&self, fault: Option<String>) {
        let mut before = self.fault.lock();
        if let (None, Some(fault)) = (&*before, &fault) {
            tracing::warn!(fault, "the journal is not saved; locks are not affected");
        }
        *before = fault;
    }

    /// Has the unsaved segments written. Returns the number of this order.
    pub(crate) fn save(&self) -> u64 {
        let mut requests = self.requests.lock();
        requests.number += 1;
        self.has_requests.notify_one();
        requests.number
    }

    /// Has them written, and then the file closed.
    pub(crate) fn close(&self) -> u64 {
        self.requests.lock().is_closing = true;
        self.save()
    }

    /// Waits briefly until an order has been tried.
    pub(crate) async fn tried(&self, request: u64) {
        let mut done = self.done.subscribe();
        let _ = tokio::time::timeout(TIMEOUT, done.wait_for(|done| *done >= request)).await;
    }

    /// Waits briefly until the first try to open the file is over.
    pub(crate) async fn opened(&self) {
        self.tried(1).await;
    }

    pub(crate) fn set_disk_short(&self, is_short: bool) {
        self.requests.lock().is_disk_short = is_short;
    }

    pub(crate) fn concern(&self) -> Option<Concern<'static>> {
        let fault = self.fault.lock().clone()?;
        let message = format!(
            "This node does not save the dashboard's figures and events ({fault}). It keeps the \
             newest in memory, and keeps trying. Locks are not affected."
        );
        Some(Concern::new(Severity::Warning, "journal_unsaved", message, 1, 0))
    }
}
