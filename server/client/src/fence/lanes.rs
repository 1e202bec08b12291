//! Decides when a token may write, given the other writes to the same resource.
//!
//! Comparing tokens is not enough if writes take time: a write that was admitted with token 33 may
//! still be running when the holder of 34 starts to read. So the fence keeps a *lane* for each busy
//! or recently used resource. The lane caches the resource's stored [`Row`], which has the highest
//! token seen (T_max), and counts the live [`Pass`]es. A pass is the permission for one write,
//! which is *in flight* until the pass is dropped.
//!
//! A call with a newer token takes three steps:
//!
//! 1. The token is written to the store. Meanwhile, calls with older tokens wait for the outcome.
//! 2. Once the token is durable, older tokens are refused. The call waits until the passes of older
//!    tokens are dropped.
//! 3. The call gets its pass, and the token is marked as *cleared*: no older write is in flight.
//!
//! After a crash, writes that the previous process admitted may still be running, and no lane knows
//! them. The application can then start a *hold*, a period during which every token that is not yet
//! cleared has to wait in step 2.
//!
//! Invariants:
//!
//! - A token gets a pass only while no older token is in flight and no newer token is recorded.
//! - Decisions use the last durable row, under one mutex. A new durable row is put into the lane
//!   under that mutex, even if the call that stored it has been cancelled.
//! - A lane without a call, a pass or a pending change is *idle*, and only an idle lane is evicted.
//!   So the lane stays while a call slowly loads its row, and that outdated row cannot replace a
//!   token that another call has recorded meanwhile.
//! - The cached row of an idle lane is used again only if the store cannot have changed it.

use super::counts::{Counts, Permit, Queue};
use super::options::Options;
use super::refused::{Refused, StorageFault};
use super::row::{Change, Rejection, Row};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

/// The suggested retry delay when the end of older writes is unknown.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// How many idle lanes are kept, so that the next call for their resource need not read the store.
/// Each takes at most 1 KiB. Above this number, all idle lanes are evicted.
pub(super) const IDLE_MAX: usize = 4_096;

/// All lanes of a fence.
#[derive(Debug)]
pub(super) struct Lanes {
    state: Mutex<LaneTable>,
    options: Options,
    counts: Arc<Counts>,
}

#[derive(Debug, Default)]
struct LaneTable {
    lanes: HashMap<Arc<str>, Lane>,
    /// How many of the lanes are idle.
    idle: usize,
    /// The end of the hold. Until then, writes that an earlier process admitted may be in flight.
    hold_until: Option<Instant>,
    /// The number of live passes in all lanes.
    passes: u64,
    closed: bool,
}

/// The in-memory state of one resource.
#[derive(Debug, Default)]
struct Lane {
    /// Reference count: calls, passes and pending changes.
    users: usize,
    /// The last durable row; `None` until loaded.
    row: Option<Row>,
    /// The store's epoch from before `row` was loaded. The store raises its epoch when cached rows
    /// may be out of date.
    epoch: u64,
    /// The number of live passes for each token.
    in_flight: BTreeMap<u64, usize>,
    /// Tokens of changes that are not durable yet.
    pending: Vec<u64>,
    /// Wakes the waiting calls when a change has ended, the last pass of a token is dropped, or the
    /// fence is closed.
    changed: Arc<Notify>,
}

/// What a call asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Aim {
    /// To record the token and wait for older writes, without writing.
    Seal,
    /// To write with a token that may write any number of times.
    Many,
    /// To write with a token that may write only once.
    Once,
}

/// The progress of one call of `seal` or `admit`.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) token: u64,
    pub(super) aim: Aim,
    /// T_max before this call's first change, where `Some(None)` means that the resource had no
    /// token. `None` until the call has stored a change.
    pub(super) before: Option<Option<u64>>,
    /// This call consumed the token's single use.
    pub(super) used_up: bool,
    /// The call's slot in one of the two bounded queues of waiting calls.
    permit: Option<Permit>,
}

/// What a call does next.
#[derive(Debug)]
pub(super) enum Next {
    /// The call is admitted. If there is a job, it records that the token is cleared. The caller
    /// submits that job, but does not wait for it.
    Done(Pass, Option<Job>),
    /// Submit a change to the storage.
    Store(Job, oneshot::Receiver<StoreReply>),
    /// Wait for a change in the lane.
    Wait(Wait),
}

/// What a call waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// A change that another call is writing to the store.
    Storage,
    /// The end of the writes with older tokens.
    Older,
    /// The end of the hold, at this instant.
    Hold(Instant),
}

/// What a call learns from the store: the row before its change, or why the change failed.
pub(super) type StoreReply = Result<Row, Refused>;

impl Call {
    pub(super) const fn new(token: u64, aim: Aim) -> Self {
        Self { token, aim, before: None, used_up: false, permit: None }
    }
}

impl Lanes {
    pub(super) fn new(options: Options, counts: Arc<Counts>) -> Arc<Self> {
        Arc::new(Self { state: Mutex::default(), options, counts })
    }

    pub(super) const fn options(&self) -> &Options {
        &self.options
    }

    pub(super) fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Returns a reference to the lane of a resource, and creates the lane if necessary. `epoch` is
    /// the store's current epoch.
    pub(super) fn enter(self: &Arc<Self>, resource: &str, epoch: u64) -> Result<LaneUser, Refused> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(closed());
        }
        let (resource, was_idle) = match state.lanes.get_key_value(resource) {
            Some((resource, lane)) => (Arc::clone(resource), lane.users == 0),
            None => (Arc::from(resource), false),
        };
        state.idle -= usize::from(was_idle);
        let lane = state.lanes.entry(Arc::clone(&resource)).or_default();
        if lane.users == 0 {
            lane.row = lane.current_row(epoch, self.counts.floor());
            lane.epoch = epoch;
        }
        lane.users += 1;
        let changed = Arc::clone(&lane.changed);
        Ok(LaneUser { lanes: Arc::clone(self), resource, changed })
    }

    /// The cached row of a resource, if it has one that is still valid. `epoch` is the store's
    /// current epoch.
    pub(super) fn peek(&self, resource: &str, epoch: u64) -> Option<Row> {
        self.state.lock().lanes.get(resource)?.current_row(epoch, self.counts.floor())
    }

    /// Starts or extends the hold, so that tokens that are not cleared wait for `span` from now.
    #[cfg_attr(not(feature = "redb"), expect(dead_code, reason = "memory is not closed"))]
    pub(super) fn hold(&self, span: Duration) {
        let mut state = self.state.lock();
        // Capped, because an overflow would disable the hold.
        let end = Instant::now().checked_add(span.min(Duration::from_secs(1 << 32)));
        state.hold_until = state.hold_until.max(end);
    }

    /// Refuses further calls. Returns the number of live passes and whether a hold is active.
    #[cfg_attr(not(feature = "redb"), expect(dead_code, reason = "memory is not closed"))]
    pub(super) fn close(&self) -> (u64, bool) {
        let mut state = self.state.lock();
        state.closed = true;
        for lane in state.lanes.values() {
            lane.changed.notify_waiters();
        }
        (state.passes, state.hold().is_some())
    }

    /// The numbers of passes and of busy lanes.
    pub(super) fn busy(&self) -> (u64, u64) {
        let state = self.state.lock();
        (state.passes, (state.lanes.len() - state.idle) as u64)
    }

    /// What is left of the hold.
    pub(super) fn held_for(&self) -> Duration {
        let until = self.state.lock().hold();
        until.map_or(Duration::ZERO, |until| until.saturating_duration_since(Instant::now()))
    }
}

fn closed() -> Refused {
    Refused::Storage(StorageFault::plain("the fence has been shut down, and refuses every token"))
}

impl LaneTable {
    /// The end of the hold, if it is still to come.
    fn hold(&self) -> Option<Instant> {
        self.hold_until.filter(|until| *until > Instant::now())
    }
}

/// A counted reference to a lane, which keeps the lane from being evicted. Each call, pass and job
/// has one.
#[derive(Debug)]
pub(super) struct LaneUser {
    lanes: Arc<Lanes>,
    resource: Arc<str>,
    changed: Arc<Notify>,
}

impl LaneUser {
    pub(super) fn changed(&self) -> Arc<Notify> {
        Arc::clone(&self.changed)
    }

    fn with<T>(&self, change: impl FnOnce(&mut Lane) -> T) -> T {
        let mut state = self.lanes.state.lock();
        // This reference keeps the lane from being evicted, so `or_default` never creates one.
        change(state.lanes.entry(Arc::clone(&self.resource)).or_default())
    }

    /// Makes another reference to the lane. The caller, which holds the mutex, must already have
    /// counted that reference in `users`.
    fn copied(&self) -> Self {
        let (lanes, changed) = (Arc::clone(&self.lanes), Arc::clone(&self.changed));
        Self { lanes, resource: Arc::clone(&self.resource), changed }
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.with(|lane| lane.row.is_some())
    }

    /// Caches a row that was read from the store, unless another call has cached one meanwhile.
    /// That cached row is at least as recent: changes start only after a load, and each has updated
    /// this lane.
    pub(super) fn loaded(&self, row: Row) {
        self.with(|lane| _ = lane.row.get_or_insert(row));
    }

    /// Decides what the call does next, and registers the resulting pass or pending change in the
    /// lane. Fails if the token is stale or used, the queue is full, or the fence is closed.
    pub(super) fn advance(&self, call: &mut Call) -> Result<Next, Refused> {
        let mut state = self.lanes.state.lock();
        if state.closed {
            return Err(closed());
        }
        let hold = state.hold();
        let lane = state.lanes.entry(Arc::clone(&self.resource)).or_default();
        match lane
            .step(call, hold)
            .map_err(|rejection| rejection.refused(&self.resource, call.token))?
        {
            Step::Wait(wait) => {
                let record = wait == Wait::Storage;
                self.permit(call, if record { Queue::Record } else { Queue::Older })?;
                Ok(Next::Wait(wait))
            }
            Step::Store(change) => {
                // A call that will have to wait for older writes takes its slot in that queue now.
                // So if the queue is full, the call is refused before its token is recorded.
                let older = !change.clear;
                self.permit(call, if older { Queue::Older } else { Queue::Record })?;
                lane.pending.push(change.token);
                lane.users += 1;
                let (answer, reply) = oneshot::channel();
                Ok(Next::Store(Job { user: self.copied(), change, answer: Some(answer) }, reply))
            }
            Step::Enter { mark } => {
                *lane.in_flight.entry(call.token).or_default() += 1;
                lane.users += 1 + usize::from(mark);
                state.passes += 1;
                let change = Change { token: call.token, clear: true, use_up: false };
                let job = mark.then(|| Job { user: self.copied(), change, answer: None });
                Ok(Next::Done(Pass { user: self.copied(), token: call.token }, job))
            }
        }
    }

    /// Gives the call a slot in `queue`, and frees its slot in the other queue. Fails if `queue` is
    /// full.
    fn permit(&self, call: &mut Call, queue: Queue) -> Result<(), Refused> {
        if call.permit.as_ref().is_some_and(|permit| permit.queue() == queue) {
            return Ok(());
        }
        let waiting_max = match queue {
            Queue::Older => self.lanes.options.waiting_max,
            Queue::Record => self.lanes.options.recording_max,
        };
        let permit = Counts::permit(&self.lanes.counts, queue, waiting_max);
        call.permit = Some(permit.ok_or(Refused::Full { waiting_max, retry_after: ASK_AGAIN })?);
        Ok(())
    }

    /// The error for a call whose deadline has passed while it waited for `wait`.
    pub(super) fn too_long(&self, call: &Call, wait: Wait) -> Refused {
        let retry_after = match wait {
            Wait::Storage => return storage_timed_out(),
            Wait::Older => ASK_AGAIN,
            Wait::Hold(until) => until.saturating_duration_since(Instant::now()),
        };
        Refused::OlderInFlight {
            resource: self.resource.to_string(),
            token: call.token,
            retry_after,
        }
    }
}

/// The error for a call whose job was dropped unfinished.
pub(super) fn abandoned() -> Refused {
    Refused::Storage(StorageFault::plain("the fence was closed while this write was waiting"))
}

pub(super) fn storage_timed_out() -> Refused {
    Refused::Storage(StorageFault::plain("the storage of the fence did not answer in time"))
}

impl Drop for LaneUser {
    fn drop(&mut self) {
        let mut state = self.lanes.state.lock();
        if let Some(lane) = state.lanes.get_mut(&self.resource) {
            lane.users -= 1;
            if lane.users == 0 {
                state.idle += 1;
            }
        }
        if state.idle > IDLE_MAX {
            state.lanes.retain(|_, lane| lane.users > 0);
            state.idle = 0;
        }
    }
}

/// A lane's decision about a call, which [`LaneUser::advance`] turns into a [`Next`]. `Enter`
/// admits the call, and its `mark` says that the store must be told that the token is cleared.
enum Step {
    Enter { mark: bool },
    Store(Change),
    Wait(Wait),
}

impl Lane {
    /// The cached row, unless the store may have changed it while the lane was idle.
    ///
    /// The store has a size limit, and enforces it by deleting the rows with the lowest tokens. The
    /// highest deleted token, the `floor`, then counts as T_max of every resource without a row. So
    /// a cached row whose token is not above the floor may have been deleted, and its real T_max
    /// may be higher.
    fn current_row(&self, epoch: u64, floor: u64) -> Option<Row> {
        self.row.filter(|row| self.users > 0 || (self.epoch == epoch && row.token > floor))
    }

    /// Decides what `call` does next. `hold` is the end of the hold, if one is active.
    fn step(&mut self, call: &Call, hold: Option<Instant>) -> Result<Step, Rejection> {
        let Call { token, aim, .. } = *call;
        let once = aim == Aim::Once && !call.used_up;
        let row = self.row.unwrap_or_default();
        // Only checks the token: this refuses a stale or used one, and changes nothing.
        row.changed(Change { token, clear: false, use_up: once })?;
        if self.pending.iter().any(|pending| *pending > token) {
            // Admitting this token now could let the pending newer one be recorded as cleared while
            // an older write is in flight.
            return Ok(Step::Wait(Wait::Storage));
        }
        let older = self.in_flight.range(..token).next().is_some();
        let hold = hold.filter(|_| row.cleared < token);
        let clear = !older && hold.is_none();
        // A new highest token must be stored first. So must the one use of a single-use token, but
        // only when nothing else is left to wait for. If another call is storing the same token,
        // this call waits for that change and then looks again.
        if token > row.token || (once && clear) {
            let shared = self.pending.contains(&token);
            let change = Change { token, clear, use_up: once && clear };
            return Ok(if shared { Step::Wait(Wait::Storage) } else { Step::Store(change) });
        }
        Ok(match hold {
            _ if older => Step::Wait(Wait::Older),
            Some(until) => Step::Wait(Wait::Hold(until)),
            None => Step::Enter { mark: self.clear(token) },
        })
    }

    /// Marks the token as cleared in the cached row. Returns whether it was not cleared before.
    fn clear(&mut self, token: u64) -> bool {
        let row = self.row.get_or_insert_default();
        let new = row.cleared < token;
        row.cleared = row.cleared.max(token);
        new
    }

    /// Updates the cached row with a row that the store has reported.
    fn learn(&mut self, row: Row) {
        self.row = Some(self.row.unwrap_or_default().merged(row));
    }
}

/// A change of a row on its way to the store. When it ends, it updates its lane, even if the call
/// that started it has been cancelled. If it is dropped unfinished, that call fails.
#[derive(Debug)]
pub(super) struct Job {
    user: LaneUser,
    pub(super) change: Change,
    /// Wakes the call that waits for this change. `None` for a job that only marks a token as
    /// cleared: nobody waits for such a job, and it is not listed in [`Lane::pending`]. It is
    /// declared after `user`, so that a dropped job also leaves its lane before the call is woken.
    answer: Option<oneshot::Sender<StoreReply>>,
}

/// How a job ended: with the rows before and after the change, with a rejection and the unchanged
/// row, or with a failure of the store.
pub(super) type Outcome = Result<Result<(Row, Row), (Rejection, Row)>, StorageFault>;

impl Job {
    pub(super) fn resource(&self) -> &Arc<str> {
        &self.user.resource
    }

    /// Reports that the change is durable, was rejected, or has failed.
    pub(super) fn done(mut self, outcome: Outcome) {
        let (learned, reply) = match outcome {
            Ok(Ok((before, after))) => (Some(after), Ok(before)),
            Ok(Err((rejection, row))) => {
                (Some(row), Err(rejection.refused(&self.user.resource, self.change.token)))
            }
            Err(fault) => (None, Err(Refused::Storage(fault))),
        };
        self.settle(learned);
        let answer = self.answer.take();
        // The job leaves the lane before the call is woken. Otherwise the resource could still
        // count as busy after its last call has returned.
        drop(self);
        // The caller may be gone.
        _ = answer.map(|answer| answer.send(reply));
    }

    /// Tells the lane that the change has ended, and the row that the store has reported.
    fn settle(&self, learned: Option<Row>) {
        self.user.with(|lane| {
            learned.into_iter().for_each(|row| lane.learn(row));
            if self.answer.is_some()
                && let Some(at) = lane.pending.iter().position(|it| *it == self.change.token)
            {
                lane.pending.swap_remove(at);
            }
            lane.changed.notify_waiters();
        });
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if self.answer.is_some() {
            self.settle(None);
        }
    }
}

/// Permission for one write. No newer token passes until it is dropped.
///
/// If the outcome of the write is unknown, keep the pass until the write has certainly ended.
#[derive(Debug)]
#[must_use = "the write counts as over once this is dropped"]
pub struct Pass {
    user: LaneUser,
    token: u64,
}

impl Pass {
    /// The resource of the write.
    #[must_use]
    pub fn resource(&self) -> &str {
        &self.user.resource
    }

    /// The token with which the write was admitted.
    #[must_use]
    pub const fn token(&self) -> u64 {
        self.token
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        let mut state = self.user.lanes.state.lock();
        state.passes -= 1;
        let Some(lane) = state.lanes.get_mut(&self.user.resource) else { return };
        if let Some(count) = lane.in_flight.get_mut(&self.token) {
            *count -= 1;
            if *count == 0 {
                lane.in_flight.remove(&self.token);
                lane.changed.notify_waiters();
            }
        }
    }
}
