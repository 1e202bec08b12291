//! One timer for all *sleepers*: the tasks that sleep until an instant on the clock that keeps
//! running while the machine is suspended.
//!
//! A timer on that clock is a file descriptor, and each held lock has two sleepers, for its next
//! renewal and for the end of its validity. With a timer for each, a few hundred locks would use up
//! the process's descriptors, and leave none for their renewals. So all sleepers are in one ordered
//! map, and one thread wakes them, whatever runtime they are on.

use crate::platform::{self, Timer};
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, poll};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use tokio::sync::oneshot;

/// When a sleeper is due, and a serial number that tells apart sleepers with the same time.
type Key = (Duration, u64);

/// `None` until a timer and its thread could be started.
static SLEEPERS: Mutex<Option<Sleepers>> = Mutex::new(None);

struct Sleepers {
    timer: Arc<Timer>,
    /// The time to which the timer is set. A cancelled sleep leaves the timer as it is, which saves
    /// most system calls and at worst wakes the thread for nothing.
    set_for: Option<Duration>,
    /// Dropping a sender wakes its sleeper.
    by_due: BTreeMap<Key, oneshot::Sender<()>>,
    last_number: u64,
}

/// Takes a sleeper out of the map when its sleep is cancelled.
struct Registration(Key);

/// Sleeps until `due`, which counts from the start of the machine. If that passes in a suspend, the
/// sleep ends as the machine wakes up.
pub(crate) async fn sleep(due: Duration) -> io::Result<()> {
    let (wake, woken) = oneshot::channel();
    let _registration = Registration::new(due, wake)?;
    _ = woken.await;
    Ok(())
}

impl Registration {
    fn new(due: Duration, wake: oneshot::Sender<()>) -> io::Result<Self> {
        let mut started = SLEEPERS.lock();
        let sleepers = match &mut *started {
            Some(sleepers) => sleepers,
            absent => absent.insert(Sleepers::start()?),
        };
        if sleepers.set_for.is_none_or(|set_for| due < set_for) {
            let first = sleepers.by_due.keys().next().map_or(due, |(first, _)| due.min(*first));
            sleepers.set_timer(Some(first))?;
        }
        sleepers.last_number += 1;
        let key = (due, sleepers.last_number);
        sleepers.by_due.insert(key, wake);
        Ok(Self(key))
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        // Keep the sender until the mutex is unlocked, because dropping the sender can run a waker.
        let _wake = SLEEPERS.lock().as_mut().and_then(|sleepers| sleepers.by_due.remove(&self.0));
    }
}

impl Sleepers {
    fn start() -> io::Result<Self> {
        let timer = Arc::new(Timer::new()?);
        let watched = Arc::clone(&timer);
        thread::Builder::new().name("leasehold-timer".to_owned()).spawn(move || wake(&watched))?;
        Ok(Self { timer, set_for: None, by_due: BTreeMap::new(), last_number: 0 })
    }

    fn set_timer(&mut self, due: Option<Duration>) -> io::Result<()> {
        self.set_for = None;
        self.timer.set(due)?;
        self.set_for = due;
        Ok(())
    }

    /// Removes the sleepers that are due, and sets the timer for the next one. If the timer cannot
    /// be set, it removes all sleepers, so that they wake early instead of never.
    fn take_due(&mut self) -> BTreeMap<Key, oneshot::Sender<()>> {
        let later = self.by_due.split_off(&(platform::boottime(), u64::MAX));
        let mut due = std::mem::replace(&mut self.by_due, later);
        if self.set_timer(self.by_due.keys().next().map(|(next, _)| *next)).is_err() {
            due.append(&mut self.by_due);
        }
        due
    }
}

/// The thread's loop, which wakes the due sleepers by dropping their senders. It need not read the
/// descriptor, because setting the timer again also clears its expiry.
fn wake(timer: &Timer) {
    loop {
        _ = poll(&mut [PollFd::new(timer, PollFlags::IN)], None);
        let due = SLEEPERS.lock().as_mut().map(Sleepers::take_due);
        drop(due);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[tokio::test]
    async fn a_thousand_sleepers_share_a_descriptor_and_an_earlier_one_still_wakes() {
        let descriptors = || std::fs::read_dir("/dev/fd").expect("a folder").count();
        let before = descriptors();
        let late = platform::boottime() + HOUR;
        let mut sleeps = Vec::from_iter((0..1_000).map(|_| Box::pin(sleep(late))));
        let mut are_asleep = || sleeps.iter_mut().all(|it| it.now_or_never().is_none());
        assert!(are_asleep());
        // Other tests of this process may open some.
        assert!(descriptors() < before + 500);

        let early = platform::boottime() + Duration::from_millis(5);
        sleep(early).await.expect("a timer");
        assert!(platform::boottime() >= early);
        assert!(are_asleep());

        drop(sleeps);
        let sleepers = SLEEPERS.lock();
        assert!(sleepers.as_ref().expect("started").by_due.keys().all(|(due, _)| *due != late));
    }
}
