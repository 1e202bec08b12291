//! A thread that *ticks* every few milliseconds while a policy runs. Each tick makes the running
//! policies check their time limits.
//!
//! The thread sleeps while no policy runs. If it is starved of CPU or has died, every call still
//! ends when it has used up its fuel, which is its budget of instructions.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread::{self, Thread};
use std::time::Duration;

/// The interval between ticks. Each tick costs about as much CPU time as a call of a policy, so
/// ticks are rare. Fuel ends most endless loops sooner anyway.
const TICK: Duration = Duration::from_millis(4);
/// How many ticks the thread makes before it checks whether it can sleep. Under steady traffic it
/// is therefore usually awake, and a call needs no system call to wake it.
const TICKS_AWAKE: usize = 12;

pub(super) struct Ticker {
    /// The number of calls in progress.
    running: Arc<AtomicUsize>,
    thread: Thread,
}

impl Ticker {
    /// Starts the thread, which calls `tick` at each tick, and lasts as long as the process.
    pub(super) fn start(tick: impl Fn() + Send + 'static) -> io::Result<Self> {
        let running = Arc::new(AtomicUsize::new(0));
        let calls = Arc::clone(&running);
        let handle = thread::Builder::new().name("policy-ticker".into()).spawn(move || {
            loop {
                // If a call begins between this check and `park`, its `unpark` makes `park` return
                // at once. So no call runs without ticks.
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

    /// Keeps the thread ticking until the returned guard is dropped.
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
