//! Detects two kinds of failure inside the process. If a thread is stuck, `/livez` fails, as long
//! as another thread can still serve it. If a thread or task that the server needs has ended, the
//! process exits.
//!
//! The watchdog works in *rounds*. In each round, it checks that every watched tokio runtime has
//! finished an empty task, the *probe*, and that each thread of a multi-threaded runtime is parked
//! or has made progress.
//!
//! It counts its own rounds, and not the elapsed time. When the whole process is frozen or gets no
//! CPU, the watchdog stands still together with the threads that it watches, and so raises no false
//! alarm.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// A thread is stuck when it has made no progress in this many consecutive rounds.
const ROUNDS: u32 = 20;

/// Watches the runtimes and tasks without which the process cannot serve.
#[derive(Default)]
pub(crate) struct Watchdog {
    watched: Mutex<Vec<Watched>>,
    /// The name of the first needed task that has ended.
    ended: watch::Sender<Option<&'static str>>,
}

/// Reports the end of a task when it is dropped: because the task has returned or panicked, or
/// because its runtime has shut down.
struct Notice(watch::Sender<Option<&'static str>>, &'static str);

impl Drop for Notice {
    fn drop(&mut self) {
        self.0.send_modify(|first| *first = first.or(Some(self.1)));
    }
}

struct Watched {
    name: &'static str,
    runtime: Handle,
    /// An empty task. A runtime that works finishes it, however busy it is.
    probe: JoinHandle<()>,
    /// For how many rounds the probe has been unfinished.
    missed: u32,
    /// The threads of a multi-threaded runtime. Any of them can run the probe, so the probe alone
    /// would not show that one of them is stuck.
    pool: Vec<Thread>,
}

#[derive(Clone, Default)]
struct Thread {
    /// How often the thread has parked or woken, and how long it has worked, as of the last round.
    /// Tokio updates these metrics every 61 polls even for a thread that never parks.
    progress: (u64, Duration),
    /// For how many rounds the thread has been awake without progress.
    missed: u32,
}

impl Watchdog {
    /// Watches the runtime that this is called on, if there is one.
    pub(crate) fn watch_current(&self, name: &'static str) {
        let Ok(runtime) = Handle::try_current() else { return };
        let threads = match runtime.runtime_flavor() {
            RuntimeFlavor::MultiThread => runtime.metrics().num_workers(),
            _ => 0,
        };
        let (probe, pool) = (runtime.spawn(async {}), vec![Thread::default(); threads]);
        self.watched.lock().push(Watched { name, runtime, probe, missed: 0, pool });
        // A runtime that has shut down cancels each probe at once, which looks like progress. This
        // task detects that case, because it is dropped with its runtime.
        self.spawn_needed(name, std::future::pending());
    }

    /// Spawns a task that has to run until the server stops.
    pub(crate) fn spawn_needed(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let notice = Notice(self.ended.clone(), name);
        tokio::spawn(async move {
            let _notice = notice;
            task.await;
        });
    }

    /// Waits until a needed task or a watched runtime has ended, and returns its name.
    pub(crate) async fn ended(&self) -> &'static str {
        let mut ended = self.ended.subscribe();
        // This cannot fail: `self` holds a sender.
        ended.wait_for(Option::is_some).await.ok().and_then(|name| *name).unwrap_or_default()
    }

    /// Returns the name of a watched runtime that has a stuck thread, if there is one.
    pub(crate) fn stuck(&self) -> Option<&'static str> {
        self.watched.lock().iter().find(|watched| watched.is_stuck()).map(|watched| watched.name)
    }

    /// Runs the rounds until the future is dropped. It must run on a thread that it does not watch,
    /// or it would get stuck together with that thread.
    pub(crate) async fn run(&self, stuck_after: Duration) {
        loop {
            tokio::time::sleep(stuck_after / ROUNDS).await;
            let before = self.stuck();
            self.watched.lock().iter_mut().for_each(Watched::check);
            match (before, self.stuck()) {
                (None, Some(name)) => tracing::error!("{name} is stuck: /livez and /readyz fail"),
                (Some(name), None) => tracing::warn!("{name} is no longer stuck"),
                _ => {}
            }
        }
    }
}

impl Watched {
    fn check(&mut self) {
        if self.probe.is_finished() {
            (self.probe, self.missed) = (self.runtime.spawn(async {}), 0);
        } else {
            self.missed = self.missed.saturating_add(1);
        }
        let metrics = self.runtime.metrics();
        for (index, thread) in self.pool.iter_mut().enumerate() {
            let switches = metrics.worker_park_unpark_count(index);
            let progress = (switches, metrics.worker_total_busy_duration(index));
            // The count rises both when the thread parks and when it wakes.
            let parked = switches % 2 == 1;
            let works = parked || progress != thread.progress;
            let missed = if works { 0 } else { thread.missed.saturating_add(1) };
            *thread = Thread { progress, missed };
        }
    }

    fn is_stuck(&self) -> bool {
        self.missed >= ROUNDS || self.pool.iter().any(|thread| thread.missed >= ROUNDS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;

    #[test]
    fn a_thread_that_never_rests_is_not_stuck() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build();
        let runtime = runtime.expect("a runtime");
        let _entered = runtime.enter();
        let watchdog = Watchdog::default();
        watchdog.watch_current("busy");
        runtime.spawn(async {
            loop {
                tokio::task::consume_budget().await;
            }
        });
        for _ in 0..3 * ROUNDS {
            // A round is counted in polls here, so that a slow machine cannot fail the test.
            let (done, ran) = channel();
            runtime.spawn(async move {
                for _ in 0..100 {
                    tokio::task::yield_now().await;
                }
                done.send(())
            });
            ran.recv().expect("the task runs");
            watchdog.watched.lock().iter_mut().for_each(Watched::check);
            assert_eq!(watchdog.stuck(), None);
        }
    }
}
