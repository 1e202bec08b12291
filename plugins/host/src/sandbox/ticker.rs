//! A thread that makes running guests look at their clocks every few milliseconds.
//!
//! It sleeps while no guest runs. If it is starved or dead, fuel still ends every call.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread::{self, Thread};
use std::time::Duration;

/// Each tick takes a core from the service for as long as a call does. Fuel ends most loops sooner.
const TICK: Duration = Duration::from_millis(4);
/// The thread stays awake this long, so that calls under traffic need no system call to wake it.
const TICKS_AWAKE: usize = 12;

pub(super) struct Ticker {
    running: Arc<AtomicUsize>,
    thread: Thread,
}

impl Ticker {
    /// The thread lasts as long as the process.
    pub(super) fn start(tick: impl Fn() + Send + 'static) -> io::Result<Self> {
        let running = Arc::new(AtomicUsize::new(0));
        let calls = Arc::clone(&running);
        let handle = thread::Builder::new().name("policy-ticker".into()).spawn(move || {
            loop {
                // After a call has begun, `park` returns at once. So none is missed.
                if calls.load(SeqCst) == 0 {
                    thread::park();
                }
                for _ in 0..TICKS_AWAKE {
                    thread::sleep(TICK);
                    tick();
                }
            }
        })?;
        Ok(Self { running, thread: handle.thread().clone() })
    }

    /// Ticks go on until the result is dropped.
    pub(super) fn wake(&self) -> Awake<'_> {
        self.running.fetch_add(1, SeqCst);
        self.thread.unpark();
        Awake(self)
    }
}

pub(super) struct Awake<'a>(&'a Ticker);

impl Drop for Awake<'_> {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, SeqCst);
    }
}
