//! Runs the calls of a fence (`seal`, `admit`, `highest`), independently of where tokens are
//! stored. A *fence* refuses the writes of a holder that has lost its lock. `admit` checks the
//! token of one write, and `seal` records the token of a new holder before that holder reads.
//!
//! The stored state of a resource is its [`Row`], which holds the highest token seen (T_max). A
//! [`Store`] keeps the rows, in memory or in a redb file. The in-memory state of a resource is its
//! *lane* (see [`Lanes`]): a cached copy of the row, and the writes that are in flight.
//!
//! The lane makes all decisions, under a mutex and without I/O. This module does the asynchronous
//! part. In a loop, it asks the lane for the call's next step, and then either stores a change of
//! the row, waits, or returns a [`Pass`], the permission for one write.

use super::counts::Counts;
use super::lanes::{
    Aim, Call, Job, LaneUser, Lanes, Next, Pass, Wait, abandoned, storage_timed_out,
};
use super::options::{Options, Stats};
use super::refused::{Refused, StorageFault};
use super::row::{self, Row};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::futures::Notified;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a call waits for a change to become durable. After that it fails with a storage error,
/// so that a hung disk does not block callers for ever.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Where rows are kept.
pub(super) trait Store: Send + Sync + 'static {
    /// Reads the last durable row of a resource.
    fn load(&self, resource: &str) -> impl Future<Output = Result<Row, StorageFault>> + Send;

    /// The fault that has made this store unusable for good, if any. While there is one, every seal
    /// and write is refused.
    fn failed(&self) -> Option<StorageFault> {
        None
    }

    /// A counter that invalidates cached rows. It must rise whenever rows may have changed without
    /// the lanes learning of it, for example after a commit with an unknown outcome. It need not
    /// rise when old rows are deleted to bound the store's size, because the lanes detect that
    /// themselves.
    fn epoch(&self) -> u64 {
        0
    }

    /// Makes the job's change durable, and then calls [`Job::done`]. Changes are applied in the
    /// order in which they were submitted.
    fn submit(&self, job: Job);
}

#[derive(Debug)]
pub(super) struct Engine<S> {
    pub(super) lanes: Arc<Lanes>,
    pub(super) store: S,
}

impl<S: Store> Engine<S> {
    pub(super) fn new(options: Options, counts: Arc<Counts>, store: S) -> Self {
        Self { lanes: Lanes::new(options, counts), store }
    }

    pub(super) async fn admit(
        &self,
        resource: &str,
        token: u64,
        aim: Aim,
    ) -> Result<Pass, Refused> {
        let outcome = self.run(resource, token, aim).await.map(|(pass, _)| pass);
        let counts = self.lanes.counts();
        outcome.inspect(|_| counts.passed()).inspect_err(|refused| counts.refused(refused))
    }

    pub(super) async fn seal(&self, resource: &str, token: u64) -> Result<Option<u64>, Refused> {
        let outcome = self.run(resource, token, Aim::Seal).await.map(|(_, before)| before);
        let counts = self.lanes.counts();
        outcome.inspect(|_| counts.sealed()).inspect_err(|refused| counts.refused(refused))
    }

    pub(super) async fn highest(&self, resource: &str) -> Result<Option<u64>, Refused> {
        row::check_resource(resource)?;
        let row = match self.lanes.peek(resource, self.store.epoch()) {
            Some(row) => row,
            None => self.store.load(resource).await.map_err(Refused::Storage)?,
        };
        Ok(row.highest())
    }

    pub(super) fn stats(&self) -> Stats {
        let (in_flight, resources_busy) = self.lanes.busy();
        let options = self.lanes.options();
        Stats {
            in_flight,
            resources_busy,
            held_for: self.lanes.held_for(),
            waiting_max: options.waiting_max as u64,
            recording_max: options.recording_max as u64,
            resources_max: options.resources_max,
            ..self.lanes.counts().stats()
        }
    }

    /// Takes a seal or a write through all its steps, until it is admitted or refused. Returns the
    /// pass and the resource's previous T_max.
    async fn run(
        &self,
        resource: &str,
        token: u64,
        aim: Aim,
    ) -> Result<(Pass, Option<u64>), Refused> {
        row::check(resource, token)?;
        let user = self.lanes.enter(resource, self.store.epoch())?;
        if !user.is_loaded() {
            user.loaded(self.store.load(resource).await.map_err(Refused::Storage)?);
        }
        let mut call = Call::new(token, aim);
        let notify = user.changed();
        // When the call began to wait. The time for loading the row and recording the token before
        // that does not count, so that a slow disk does not use up `wait_max`.
        let mut since = None;
        loop {
            // Subscribe before looking at the lane. Otherwise a change between the look and the
            // wait would not wake this call.
            let changed = std::pin::pin!(notify.notified());
            if let Some(fault) = self.store.failed() {
                return Err(Refused::Storage(fault));
            }
            match user.advance(&mut call)? {
                Next::Done(pass, mark) => {
                    // `mark` records that no write with an older token is in flight any more. The
                    // call need not wait until that is durable.
                    mark.into_iter().for_each(|job| self.store.submit(job));
                    // A call that has stored no change found its own token as T_max.
                    return Ok((pass, call.before.unwrap_or(Some(token))));
                }
                Next::Store(job, reply) => {
                    let change = job.change;
                    self.store.submit(job);
                    let reply =
                        timeout(STORAGE_TIMEOUT, reply).await.map_err(|_| storage_timed_out())?;
                    let before = reply.map_err(|_| abandoned())??;
                    call.before.get_or_insert(before.highest());
                    call.used_up |= change.use_up;
                }
                Next::Wait(wait) => {
                    let since = *since.get_or_insert_with(Instant::now);
                    self.wait(&user, &call, wait, since, changed).await?;
                }
            }
        }
    }

    /// Waits until the lane changes, the hold ends, or the call's deadline passes. Fails if the
    /// deadline, which counts from `since`, had already passed.
    ///
    /// The *hold* is a period after a crash in which newer tokens must wait, because writes that
    /// the previous process admitted may still be running.
    async fn wait(
        &self,
        user: &LaneUser,
        call: &Call,
        wait: Wait,
        since: Instant,
        changed: Pin<&mut Notified<'_>>,
    ) -> Result<(), Refused> {
        let wait_max = self.lanes.options().wait_max;
        let time_limit =
            if wait == Wait::Storage { wait_max.max(STORAGE_TIMEOUT) } else { wait_max };
        // A `wait_max` that overflows means no deadline.
        let deadline = since.checked_add(time_limit);
        let hold = if let Wait::Hold(until) = wait { Some(until) } else { None };
        if deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            return Err(user.too_long(call, wait));
        }
        match deadline.into_iter().chain(hold).min() {
            // The next iteration detects a timeout.
            Some(due) => drop(timeout_at(due, changed).await),
            None => changed.await,
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::lanes::IDLE_MAX;
    use super::*;
    use futures_util::FutureExt;
    use parking_lot::Mutex;
    use std::collections::HashMap;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
    use std::sync::mpsc;
    use std::task::{Context, Wake, Waker};
    use tokio::sync::oneshot;

    #[derive(Default)]
    struct Rows {
        rows: Mutex<HashMap<String, Row>>,
        loads: AtomicUsize,
        /// The next load reads its row, and then waits for this.
        delay: Mutex<Option<oneshot::Receiver<()>>>,
    }

    impl Store for Rows {
        async fn load(&self, resource: &str) -> Result<Row, StorageFault> {
            self.loads.fetch_add(1, Relaxed);
            let row = self.rows.lock().get(resource).copied().unwrap_or_default();
            let delay = self.delay.lock().take();
            if let Some(delay) = delay {
                delay.await.expect("the test ends the delay");
            }
            Ok(row)
        }

        fn submit(&self, job: Job) {
            let mut rows = self.rows.lock();
            let row = rows.entry(job.resource().to_string()).or_default();
            let before = *row;
            *row = before.changed(job.change).expect("the lane refuses a stale token");
            job.done(Ok(Ok((before, *row))));
        }
    }

    struct OnWake<F>(F);

    impl<T, F: Fn() -> T> Wake for OnWake<F> {
        fn wake(self: Arc<Self>) {
            self.0();
        }
    }

    fn engine() -> Engine<Rows> {
        Engine::new(Options::new(), Arc::default(), Rows::default())
    }

    async fn push_out_idle_lanes(engine: &Engine<Rows>) {
        for nth in 0..=IDLE_MAX {
            engine.seal(&format!("other/{nth}"), 1).await.expect("not stale");
        }
    }

    #[tokio::test]
    async fn a_row_is_loaded_once_until_other_lanes_push_it_out() {
        let engine = engine();
        for token in [5, 5, 7, 7] {
            drop(engine.admit("a", token, Aim::Many).await.expect("not stale"));
            assert_eq!(engine.highest("a").await.expect("read"), Some(token));
        }
        assert_eq!((engine.store.loads.load(Relaxed), engine.stats().resources_busy), (1, 0));

        push_out_idle_lanes(&engine).await;
        let loads = engine.store.loads.load(Relaxed);
        let late = engine.admit("a", 5, Aim::Many).await;
        assert!(matches!(late, Err(Refused::Stale { highest: 7, .. })), "{late:?}");
        assert_eq!(engine.store.loads.load(Relaxed), loads + 1);
        assert_eq!(engine.stats().resources_busy, 0);
    }

    #[test]
    fn a_change_has_left_its_lane_when_its_call_is_woken() {
        for outcome in [Some(Ok(Ok((Row::default(), Row::default())))), None] {
            let lanes = engine().lanes;
            let user = lanes.enter("a", 0).expect("open");
            let Ok(Next::Store(job, mut reply)) = user.advance(&mut Call::new(7, Aim::Seal)) else {
                panic!("a new token is stored");
            };
            drop(user);
            let (seen, busy) = mpsc::channel();
            let waker = Waker::from(Arc::new(OnWake(move || seen.send(lanes.busy()))));
            assert!(reply.poll_unpin(&mut Context::from_waker(&waker)).is_pending());
            match outcome {
                Some(outcome) => job.done(outcome),
                None => drop(job),
            }
            assert_eq!(busy.try_recv(), Ok((0, 0)));
        }
    }

    #[tokio::test]
    async fn a_slow_load_does_not_hide_a_token_that_was_recorded_meanwhile() {
        let engine = engine();
        engine.store.rows.lock().insert("a".into(), Row { token: 5, used: 0, cleared: 5 });
        let (end_delay, delay) = oneshot::channel();
        *engine.store.delay.lock() = Some(delay);
        let mut slow = Box::pin(engine.admit("a", 5, Aim::Many));
        assert!((&mut slow).now_or_never().is_none(), "it has read 5, and waits");

        engine.seal("a", 7).await.expect("newer");
        push_out_idle_lanes(&engine).await;
        end_delay.send(()).expect("the load waits");
        for late in [slow.await, engine.admit("a", 5, Aim::Many).await] {
            assert!(matches!(late, Err(Refused::Stale { highest: 7, .. })), "{late:?}");
        }
    }
}
