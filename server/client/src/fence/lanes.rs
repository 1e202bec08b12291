//! One lane per busy or recently used resource: its row, its passes and its waiting calls.
//!
//! The steps of a newer token:
//!
//! ```text
//! arrives ── recorded, durable ───── older passes are over ── passes
//!        older ones wait for      older ones are refused,
//!        the record               this one waits
//! ```
//!
//! Invariants:
//!
//! - A token passes only while no older one is in flight and no newer one is recorded.
//! - Decisions use the last durable row, under one lock. A new durable row is published under that
//!   lock, even if its caller is gone.
//! - A lane without a call, a pass or a pending change is idle, and only an idle lane is removed. So
//!   a slow load keeps its lane, and cannot hide a token that was recorded meanwhile.
//! - The row of an idle lane is used again only if the storage cannot have changed it.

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
/// So many idle lanes are kept, which spares their next call a read of the storage. Each takes at
/// most 1 KiB.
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
    /// How many of them have no user.
    idle: usize,
    /// Until then, writes of an earlier process may be in flight.
    hold_until: Option<Instant>,
    /// Passes of all lanes.
    passes: u64,
    closed: bool,
}

/// One resource.
#[derive(Debug, Default)]
struct Lane {
    /// Reference count: calls, passes and pending changes.
    users: usize,
    /// The last durable row; `None` until loaded.
    row: Option<Row>,
    /// The storage's epoch before the row was loaded.
    epoch: u64,
    /// Passes, by token.
    in_flight: BTreeMap<u64, usize>,
    /// Tokens of changes that are not durable yet.
    pending: Vec<u64>,
    changed: Arc<Notify>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Aim {
    Seal,
    Many,
    Once,
}

#[derive(Debug)]
pub(super) struct Call {
    pub(super) token: u64,
    pub(super) aim: Aim,
    /// T_max before this call changed it.
    pub(super) before: Option<Option<u64>>,
    /// This call consumed the token's single use.
    pub(super) used_up: bool,
    permit: Option<Permit>,
}

/// What a call does next.
#[derive(Debug)]
pub(super) enum Next {
    /// Admitted. The job marks the token as cleared; the call does not wait for it.
    Done(Pass, Option<Job>),
    /// Submit a change to the storage.
    Store(Job, oneshot::Receiver<StoreReply>),
    /// Wait for a change in the lane.
    Wait(Wait),
}

/// What a call waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// The storage, on behalf of another call.
    Storage,
    /// Older passes.
    Older,
    /// The end of the time for which newer tokens are held.
    Hold(Instant),
}

/// The row before the change.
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

    /// Enters the lane of a resource. `epoch` is the storage's present one.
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

    /// The row of a lane, where it is in memory. `epoch` is the storage's present one.
    pub(super) fn peek(&self, resource: &str, epoch: u64) -> Option<Row> {
        self.state.lock().lanes.get(resource)?.current_row(epoch, self.counts.floor())
    }

    /// Makes uncleared tokens wait for `span` from now.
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

/// A counted reference to a lane.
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
        // A user keeps its lane, so there always is one.
        change(state.lanes.entry(Arc::clone(&self.resource)).or_default())
    }

    /// The caller must have incremented `users`.
    fn copied(&self) -> Self {
        let (lanes, changed) = (Arc::clone(&self.lanes), Arc::clone(&self.changed));
        Self { lanes, resource: Arc::clone(&self.resource), changed }
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.with(|lane| lane.row.is_some())
    }

    /// Caches a loaded row. A cached row wins: changes start only after a load, and the lane has
    /// existed since.
    pub(super) fn loaded(&self, row: Row) {
        self.with(|lane| _ = lane.row.get_or_insert(row));
    }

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
                // Take the slot to wait for older writes before recording the token.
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

    /// Moves the call's slot to `queue`.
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

enum Step {
    Enter { mark: bool },
    Store(Change),
    Wait(Wait),
}

impl Lane {
    /// The row, unless the storage may have changed it while the lane was idle. A row that is not
    /// above the floor may have been folded, and then its T_max rises with the floor.
    fn current_row(&self, epoch: u64, floor: u64) -> Option<Row> {
        self.row.filter(|row| self.users > 0 || (self.epoch == epoch && row.token > floor))
    }

    fn step(&mut self, call: &Call, hold: Option<Instant>) -> Result<Step, Rejection> {
        let Call { token, aim, .. } = *call;
        let once = aim == Aim::Once && !call.used_up;
        let row = self.row.unwrap_or_default();
        row.changed(Change { token, clear: false, use_up: once })?;
        if self.pending.iter().any(|pending| *pending > token) {
            // Admitting this token now could let the pending newer one be recorded as cleared while
            // an older write is in flight.
            return Ok(Step::Wait(Wait::Storage));
        }
        let older = self.in_flight.range(..token).next().is_some();
        let hold = hold.filter(|_| row.cleared < token);
        let clear = !older && hold.is_none();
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

    /// Marks the token as cleared. Returns whether that is new.
    fn clear(&mut self, token: u64) -> bool {
        let row = self.row.get_or_insert_default();
        let new = row.cleared < token;
        row.cleared = row.cleared.max(token);
        new
    }

    fn learn(&mut self, row: Row) {
        self.row = Some(self.row.unwrap_or_default().merged(row));
    }
}

/// A pending change. It updates its lane even if the call is gone. Dropping it fails the call.
#[derive(Debug)]
pub(super) struct Job {
    user: LaneUser,
    pub(super) change: Change,
    answer: Option<oneshot::Sender<StoreReply>>,
}

/// The rows before and after a change, or the rejection with the current row.
pub(super) type Outcome = Result<Result<(Row, Row), (Rejection, Row)>, StorageFault>;

impl Job {
    pub(super) fn resource(&self) -> &Arc<str> {
        &self.user.resource
    }

    /// The change is durable, or will never be made.
    pub(super) fn done(mut self, outcome: Outcome) {
        self.settle(outcome);
    }

    fn settle(&mut self, outcome: Outcome) {
        let token = self.change.token;
        let learned = match &outcome {
            Ok(Ok((_, row)) | Err((_, row))) => Some(*row),
            Err(_) => None,
        };
        let answer = self.answer.take();
        self.user.with(|lane| {
            learned.into_iter().for_each(|row| lane.learn(row));
            if answer.is_some()
                && let Some(at) = lane.pending.iter().position(|pending| *pending == token)
            {
                lane.pending.swap_remove(at);
            }
            lane.changed.notify_waiters();
        });
        let reply = match outcome {
            Ok(Ok((before, _))) => Ok(before),
            Ok(Err((rejection, _))) => Err(rejection.refused(&self.user.resource, token)),
            Err(fault) => Err(Refused::Storage(fault)),
        };
        // The caller may be gone.
        answer.into_iter().for_each(|answer| drop(answer.send(reply.clone())));
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if self.answer.is_some() {
            self.settle(Err(StorageFault::plain(
                "the fence was closed while this write was waiting",
            )));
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

    /// The token that it is written under.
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
