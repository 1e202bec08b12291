//! A timer that notices a suspend of the machine, for systems without Linux's `timerfd`, such as
//! macOS.
//!
//! An ordinary sleep may stand still during a suspend, and would then end far too late. So each
//! timer has a thread that sleeps in short steps and reads the clock after each step. When the
//! timer is due, the thread writes a byte to a socket pair, whose other end the caller polls.

use super::read_clock;
use parking_lot::{Condvar, Mutex};
use rustix::time::ClockId;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// On macOS this clock runs through a suspend, unlike the `CLOCK_UPTIME_RAW` behind
/// [`std::time::Instant`]. Where it does not, a suspend counts as a jump of the wall clock.
pub(crate) const CLOCK: ClockId = ClockId::Monotonic;

/// The longest step of sleep, and so the longest time by which a timer is late after a suspend.
const STEP_MAX: Duration = Duration::from_millis(50);

/// A non-blocking descriptor that becomes readable when the timer is due, until it is read or set
/// again.
#[derive(Debug)]
pub(crate) struct Timer(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    now: fn() -> Duration,
    reader: UnixStream,
    writer: UnixStream,
    /// Locked while the byte is written, so that an old setting cannot fire after `set` has
    /// replaced it.
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    due: Option<Duration>,
    is_dropped: bool,
}

impl Timer {
    pub(crate) fn new() -> io::Result<Self> {
        Self::on_clock(|| read_clock(CLOCK))
    }

    fn on_clock(now: fn() -> Duration) -> io::Result<Self> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        let state = Mutex::default();
        let shared = Arc::new(Shared { now, reader, writer, state, changed: Condvar::new() });
        let watched = Arc::clone(&shared);
        thread::Builder::new().name("leasehold-alarm".to_owned()).spawn(move || watched.watch())?;
        Ok(Self(shared))
    }

    /// Sets the timer to `due`, which counts from the start of the machine. `None` disarms it.
    pub(crate) fn set(&self, due: Option<Duration>) -> io::Result<()> {
        let mut state = self.0.state.lock();
        self.0.take_expiry()?;
        state.due = due;
        self.0.changed.notify_one();
        self.0.fire_if_due(&mut state)
    }
}

impl AsFd for Timer {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.reader.as_fd()
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.0.state.lock().is_dropped = true;
        self.0.changed.notify_one();
    }
}

impl Shared {
    fn watch(&self) {
        let mut state = self.state.lock();
        while !state.is_dropped {
            let has_failed = self.fire_if_due(&mut state).is_err();
            let Some(due) = state.due else {
                self.changed.wait(&mut state);
                continue;
            };
            // After a failed write the timer is still due, and the next round tries again.
            let pause = if has_failed { STEP_MAX } else { step((self.now)(), due) };
            self.changed.wait_for(&mut state, pause);
        }
    }

    fn fire_if_due(&self, state: &mut State) -> io::Result<()> {
        if state.due.is_some_and(|due| due <= (self.now)()) {
            (&self.writer).write_all(&[0])?;
            state.due = None;
        }
        Ok(())
    }

    /// Empties the socket, which holds at most one byte. Returns whether the timer had fired.
    fn take_expiry(&self) -> io::Result<bool> {
        match (&self.reader).read_exact(&mut [0]) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(error),
        }
    }
}

fn step(now: Duration, due: Duration) -> Duration {
    due.saturating_sub(now).min(STEP_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    /// No test lasts this long.
    const HOUR: Duration = Duration::from_secs(3_600);
    /// Enough for a thread to get its turn on a busy machine.
    const TIMEOUT: Duration = Duration::from_secs(30);

    fn has_fired(timer: &Timer) -> bool {
        timer.0.take_expiry().expect("the socket is open")
    }

    #[track_caller]
    fn eventually(is_done: impl Fn() -> bool) {
        let began = Instant::now();
        while !is_done() {
            assert!(began.elapsed() < TIMEOUT, "it did not happen");
            thread::sleep(Duration::from_millis(1));
        }
    }

    #[test]
    fn a_timer_fires_once_and_not_early() {
        let timer = Timer::new().expect("a timer");
        let due = read_clock(CLOCK) + 2 * STEP_MAX;
        timer.set(Some(due)).expect("set");
        eventually(|| has_fired(&timer));
        assert!(read_clock(CLOCK) >= due);
        assert!(!has_fired(&timer));
    }

    #[test]
    fn a_timer_notices_a_suspend() {
        static NOW: Mutex<Duration> = Mutex::new(Duration::ZERO);
        let timer = Timer::on_clock(|| *NOW.lock()).expect("a timer");
        timer.set(Some(HOUR)).expect("set");
        thread::sleep(2 * STEP_MAX);
        assert!(!has_fired(&timer));
        *NOW.lock() = HOUR;
        eventually(|| has_fired(&timer));
    }

    #[test]
    fn a_new_setting_takes_back_an_unread_expiry() {
        let timer = Timer::new().expect("a timer");
        for next in [None, Some(Duration::MAX)] {
            timer.set(Some(Duration::ZERO)).expect("set");
            timer.set(next).expect("set");
            assert!(!has_fired(&timer));
        }
    }

    #[test]
    fn the_thread_ends_with_its_timer() {
        let timer = Timer::new().expect("a timer");
        let shared = Arc::downgrade(&timer.0);
        drop(timer);
        eventually(|| shared.strong_count() == 0);
    }
}
