//! Lets two threads busy-wait (*poll*) for a moment between commits that follow each other closely,
//! instead of going to sleep.
//!
//! On a fast disk, waking a thread takes about as long as a sync. Each commit wakes the thread that
//! writes the Raft log once, and an HTTP worker twice. The log is called *lively* while its thread
//! keeps getting new work within a few hundred microseconds. That thread then polls before it
//! sleeps, and so does one HTTP worker.
//!
//! Polling must cost nothing where it gains nothing:
//!
//! - The log is lively only after several short waits in a row, with fast syncs. So a node that is
//!   idle, has pauses between its requests or has a slow disk does not poll.
//! - A polling thread keeps yielding to other threads. If one of those then keeps the core, the
//!   polling thread loses a whole time slice, whereas a sleeping thread would have been woken at
//!   once. So after a slow yield all polling pauses, and for longer each time.
//! - Under a CPU limit a yield returns at once, and polling would use up the quota. So nothing
//!   polls unless the process has called [`allow_polling`].
//!
//! The state is in statics, because all nodes of a process share the same cores.

use super::{now, since, spawn, yield_now};
use parking_lot::Mutex;
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::runtime::{Handle, RuntimeFlavor};

/// The longest time for which a thread polls. A wait that ends within this time counts as short.
const POLL_FOR: Duration = Duration::from_micros(400);
/// How many short waits in a row make the log lively. One would not do: even on a node that is
/// nearly idle, a release may follow its acquire at once.
const SHORT_WAITS_MIN: u32 = 3;
/// A wait counts as short only if the last sync took less than this.
const FAST_SYNC: Duration = Duration::from_micros(500);
/// If a yield takes longer than this, another thread needs the core, and polling pauses. This is
/// also the length of the first pause.
const YIELD_MAX: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// If another slow yield comes this soon after the end of a pause, the next pause is four times as
/// long.
const AGAIN_WITHIN: Duration = Duration::from_millis(10);

static IS_ALLOWED: AtomicBool = AtomicBool::new(false);
static IS_LIVELY: AtomicBool = AtomicBool::new(false);
static IS_WORKER_POLLING: AtomicBool = AtomicBool::new(false);
static PAUSE: Mutex<Option<Pause>> = Mutex::new(None);

thread_local! {
    /// Until when this thread polls, if it is the HTTP worker that does.
    static POLL_UNTIL: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Lets the nodes of this process poll. Call it only if the process has several cores and no CPU
/// limit.
pub fn allow_polling() {
    IS_ALLOWED.store(true, Relaxed);
}

/// The waits of the log's thread, which decide whether the log is lively.
#[derive(Default)]
pub(crate) struct Waits {
    short_in_a_row: u32,
}

impl Waits {
    /// Waits for the next work of the log's thread. If the log is lively, this first polls for as
    /// long as `is_idle` holds, up to `POLL_FOR`. Then it calls `sleep`, which blocks until there
    /// is work, and returns that work.
    pub(crate) fn wait<T>(
        &mut self,
        last_sync: Duration,
        is_idle: impl Fn() -> bool,
        sleep: impl FnOnce() -> T,
    ) -> T {
        let began = now();
        while IS_LIVELY.load(Relaxed) && is_idle() && since(began) < POLL_FOR && give_way() {
            std::hint::spin_loop();
        }
        if is_idle() {
            // This thread is about to sleep, perhaps for long. Renewals write no log entry, so a
            // worker that serves only renewals would otherwise go on polling after each of them.
            IS_LIVELY.store(false, Relaxed);
        }
        let work = sleep();
        IS_LIVELY
            .store(self.is_lively(since(began), last_sync) && IS_ALLOWED.load(Relaxed), Relaxed);
        work
    }

    fn is_lively(&mut self, waited: Duration, last_sync: Duration) -> bool {
        let is_short = waited < POLL_FOR && last_sync < FAST_SYNC;
        self.short_in_a_row = if is_short { self.short_in_a_row.saturating_add(1) } else { 0 };
        self.short_in_a_row >= SHORT_WAITS_MIN
    }
}

/// Keeps the event loop of this HTTP worker awake for the answer to a commit and for the next
/// request, if the log is lively and no other worker polls.
pub(crate) fn stay_awake() {
    // Only the HTTP workers have runtimes of one thread.
    let is_worker = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::CurrentThread;
    if !IS_LIVELY.load(Relaxed) || !Handle::try_current().is_ok_and(is_worker) {
        return;
    }
    POLL_UNTIL.set(Some(now() + POLL_FOR));
    if !IS_WORKER_POLLING.swap(true, Relaxed) {
        spawn(async {
            while POLL_UNTIL.get() > Some(now()) && give_way() {
                yield_now().await;
            }
            IS_WORKER_POLLING.store(false, Relaxed);
        });
    }
}

/// Lets other threads run between two polls. Returns whether polling may go on.
fn give_way() -> bool {
    let began = now();
    let last = *PAUSE.lock();
    if last.is_some_and(|pause| began < pause.end) {
        return false;
    }
    std::thread::yield_now();
    let is_crowded = since(began) > YIELD_MAX;
    if is_crowded {
        *PAUSE.lock() = Some(Pause::after(last, began, now()));
    }
    !is_crowded
}

#[derive(Debug, Clone, Copy)]
struct Pause {
    length: Duration,
    end: Instant,
}

impl Pause {
    /// The pause after a slow yield that lasted from `began` until `now`.
    ///
    /// The pause grows while slow yields repeat. A fixed length would either lose half of polling's
    /// gain on a quiet machine, or be too short on a busy one.
    fn after(last: Option<Self>, began: Instant, now: Instant) -> Self {
        let repeated = last.filter(|last| began < last.end + AGAIN_WITHIN);
        let length = repeated.map_or(YIELD_MAX, |last| PAUSE_MAX.min(4 * last.length));
        Self { length, end: now + length }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After how many of a hundred waits the log is lively.
    fn lively_after(waits_us: &[u64], sync_us: u64) -> usize {
        let mut waits = Waits::default();
        let lengths = waits_us.iter().cycle().take(100).copied().map(Duration::from_micros);
        lengths.filter(|waited| waits.is_lively(*waited, Duration::from_micros(sync_us))).count()
    }

    #[test]
    fn only_a_log_with_short_waits_and_a_fast_disk_is_lively() {
        assert_eq!(lively_after(&[200], 100), 98);
        assert_eq!(lively_after(&[200], 2_000), 0, "a slow disk");
        assert_eq!(lively_after(&[200, 1_500], 100), 0, "500 cycles a second");
        assert_eq!(lively_after(&[1_000_000], 100), 0, "an idle node");
    }

    #[test]
    fn beside_a_busy_process_polling_soon_loses_only_a_slice_in_seconds() {
        let slice = Duration::from_millis(3);
        let mut pause = Pause::after(None, now(), now());
        for _ in 0..6 {
            pause = Pause::after(Some(pause), pause.end, pause.end + slice);
        }
        assert_eq!(pause.length, PAUSE_MAX);

        let much_later = pause.end + Duration::from_secs(1);
        assert_eq!(Pause::after(Some(pause), much_later, much_later + slice).length, YIELD_MAX);
    }
}
