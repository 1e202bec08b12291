//! The thread that writes the journal's file. A disk that hangs or fails holds up only this thread.
//!
//! Other tasks ask for a save with [`Saver::save`], and get the number of their request. Each pass
//! of the thread writes everything that is unsaved, and so serves all requests up to the newest. A
//! caller can wait for its request with [`Saver::tried`], but only until a timeout.

use crate::journal::store::Store;
use crate::journal::writer::Writer;
use leasehold_util::metrics::Maker;
use leasehold_wire::api::{Concern, Severity};
use parking_lot::{Condvar, Mutex};
use prometheus::IntGauge;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The longest time that a caller, such as a reader or the shutdown, waits for the disk.
const TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Saver {
    requests: Mutex<SaveRequests>,
    has_requests: Condvar,
    /// The number of the last request that has been tried, with or without success. It is
    /// `u64::MAX` once there is no thread, so that nobody waits for one.
    done: watch::Sender<u64>,
    /// Why the last save has failed, if it has.
    fault: Mutex<Option<String>>,
    bytes: IntGauge,
}

#[derive(Clone, Copy)]
struct SaveRequests {
    /// The number of the newest request. Request 1 is made at the start, and opens the file.
    number: u64,
    /// While the disk is nearly full, nothing is saved. The remaining space is needed for the log
    /// entries that release locks.
    is_disk_short: bool,
    is_closing: bool,
}

impl Saver {
    /// Starts the thread, which first opens the file.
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
                // Open an existing file, so that it can still be read. A failure is not reported,
                // because the concerns about the full disk already say what is wrong.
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

    /// Stores the result of a save. Only the first of a series of failures is logged.
    fn note(&self, fault: Option<String>) {
        let mut before = self.fault.lock();
        if let (None, Some(fault)) = (&*before, &fault) {
            tracing::warn!(fault, "the journal is not saved; locks are not affected");
        }
        *before = fault;
    }

    /// Asks the thread to write the unsaved records. Returns the number of this request.
    pub(crate) fn save(&self) -> u64 {
        let mut requests = self.requests.lock();
        requests.number += 1;
        self.has_requests.notify_one();
        requests.number
    }

    /// As [`Self::save`], and the thread then closes the file and ends.
    pub(crate) fn close(&self) -> u64 {
        self.requests.lock().is_closing = true;
        self.save()
    }

    /// Waits until the thread has tried this request, or for [`TIMEOUT`] at most.
    pub(crate) async fn tried(&self, request: u64) {
        let mut done = self.done.subscribe();
        let _ = tokio::time::timeout(TIMEOUT, done.wait_for(|done| *done >= request)).await;
    }

    /// Waits until the first attempt to open the file is over, or for [`TIMEOUT`] at most.
    pub(crate) async fn opened(&self) {
        self.tried(1).await;
    }

    /// Whether the first attempt to open the file is over.
    pub(crate) fn has_opened(&self) -> bool {
        *self.done.borrow() > 0
    }

    pub(crate) fn set_disk_short(&self, is_short: bool) {
        self.requests.lock().is_disk_short = is_short;
    }

    /// The warning for the operator, if the last save has failed.
    pub(crate) fn concern(&self) -> Option<Concern<'static>> {
        let fault = self.fault.lock().clone()?;
        let finding =
            format!("This node does not save the dashboard's figures and events ({fault}).");
        let advice = "It keeps the newest in memory, and keeps trying. Locks are not affected.";
        Some(Concern::new(Severity::Warning, "journal_unsaved", finding, 1, 0).advise(advice))
    }
}
