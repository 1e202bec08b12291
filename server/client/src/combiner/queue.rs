//! Decides which calls share a request, and when that request leaves.
//!
//! Every caller with a seat flushes the queue when there is room. So no caller depends on a task of
//! another runtime, which may have stopped.

use super::Told;
use crate::call::{Call, LockCall};
use crate::client::Client;
use crate::sent::Sent;
use bytes::Bytes;
use leasehold_wire::api::batch::Verb;
use parking_lot::Mutex;
use std::collections::hash_map::{Entry, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;

/// A call goes alone unless so many locks have calls under way, counting its own.
const COMPANY_MIN: usize = 2;
/// Calls gather in the queue while so many requests are young.
const YOUNG_MAX: usize = 2;
/// A request is young until it is answered or this old. So a stuck batch, a wait or a distant node
/// holds back later calls for this long at most.
pub(super) const LINGER: Duration = Duration::from_millis(3);
/// The same for renewals, for each open batch. Their batches stay open for a late answer, so a frozen
/// node must get fewer and fewer of them.
const RENEWAL_LINGER: Duration = Duration::from_millis(20);
const OPERATIONS_MIN: usize = 4;
const OPERATIONS_MAX: usize = 128;
/// While so many batches are open, no acquire leaves the queue.
const CONNECTIONS_MAX: usize = 64;
/// The end of a batch wakes a caller then. The others look this often, in case that caller leaves.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(100);
/// A gateway may fail every batch in a way that looks like an outage. So until a batch has succeeded,
/// a failure makes all calls go alone for this long, and then for twice as long each time.
const PAUSE_FIRST: Duration = Duration::from_secs(5);
/// How long all calls go alone after a batch was refused.
const PAUSE_MAX: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Combiner {
    is_for_renewals: bool,
    state: Mutex<State>,
    /// Wakes a caller, which flushes the queue.
    pub(super) request_ended: Notify,
}

#[derive(Default)]
struct State {
    /// The releases are first, because others may be waiting for their locks.
    queue: Vec<Seat>,
    /// The young requests by their numbers, and when each left.
    young: Vec<(u64, Instant)>,
    /// The open batches by their numbers, and how many calls each carries.
    open_batches: Vec<(u64, usize)>,
    last_number: u64,
    /// The locks that have first attempts under way.
    busy: HashMap<u64, Busy>,
    paused_until: Option<Instant>,
    /// The length of the last pause.
    pause: Duration,
    has_batch_succeeded: bool,
}

#[derive(Default)]
struct Busy {
    calls: usize,
    /// Whether the first of these calls is a release that has had a seat.
    has_seated_release: bool,
    /// Dropping these tells the acquires behind that release that it has ended.
    followers: Vec<oneshot::Sender<()>>,
}

/// A call in the queue or in a batch. Dropping the seat tells its caller to go alone.
pub(super) struct Seat {
    pub(super) lock_call: LockCall,
    pub(super) body: Bytes,
    pub(super) timeout: Duration,
    pub(super) sent: Arc<Sent>,
    pub(super) tell: oneshot::Sender<Told>,
}

pub(super) enum Entered {
    Seated(oneshot::Receiver<Told>),
    Alone,
    /// The call goes alone, after an earlier call for its lock that the queue has delayed.
    /// There is a receiver if that call is a release.
    Following(Option<oneshot::Receiver<()>>),
}

/// A first attempt that is under way. Dropping it takes the call out of the queue.
pub(crate) struct UnderWay<'a> {
    combiner: &'a Combiner,
    lock: u64,
    has_had_seat: bool,
    /// Its seat has left the queue, so the drop need not search a queue that may be long.
    pub(super) was_told: bool,
    /// The number of its request, if the call has left the queue alone.
    pub(super) request: Option<u64>,
}

/// Counts a batch as open, until its answer or until its runtime stops.
pub(super) struct OpenBatch {
    pub(super) client: Client,
    /// The verb of one of its calls, which tells its combiner.
    pub(super) verb: Verb,
    number: u64,
}

/// How a batch has ended, as a whole.
#[derive(PartialEq)]
pub(super) enum BatchEnd {
    Results,
    Refused,
    Failed,
}

impl Seat {
    pub(super) fn is_release(&self) -> bool {
        self.lock_call.verb == Verb::Release
    }
}

impl State {
    /// Lets the queued call for this lock go alone. Returns whether there was such a call.
    fn go_alone(&mut self, lock: u64) -> bool {
        let at = self.queue.iter().position(|seat| seat.lock_call.lock == lock);
        at.map(|at| self.queue.remove(at)).is_some()
    }

    fn is_paused(&self) -> bool {
        self.paused_until.is_some_and(|until| Instant::now() < until)
    }

    /// Takes the calls of the next request out of the queue.
    fn next_request(&mut self) -> Vec<Seat> {
        let in_batches: usize = self.open_batches.iter().map(|(_, calls)| calls).sum();
        // With unequal halves, the client and the node would wait for each other.
        let half = (self.queue.len() + in_batches).div_ceil(2);
        let may_leave = if self.open_batches.len() < CONNECTIONS_MAX {
            self.queue.len()
        } else {
            self.queue.partition_point(|seat| seat.lock_call.verb != Verb::Acquire)
        };
        self.queue.drain(..half.clamp(OPERATIONS_MIN, OPERATIONS_MAX).min(may_leave)).collect()
    }
}

impl Combiner {
    pub(crate) fn for_renewals() -> Self {
        Self { is_for_renewals: true, ..Self::default() }
    }

    /// Gives a call a seat, unless it is to go alone.
    pub(super) fn enter(
        &self,
        call: &Call,
        lock_call: LockCall,
        may_share: bool,
        timeout: Duration,
    ) -> (UnderWay<'_>, Entered) {
        let lock = lock_call.lock;
        let mut under_way =
            UnderWay { combiner: self, lock, has_had_seat: false, was_told: false, request: None };
        let state = &mut *self.state.lock();
        let has_company = state.busy.len() + 1 >= COMPANY_MIN;
        let may_share = may_share && has_company && !state.is_paused();
        let busy = state.busy.entry(lock).or_default();
        busy.calls += 1;
        if busy.calls > 1 {
            let mut released = None;
            if busy.has_seated_release && lock_call.verb != Verb::Release {
                let (sender, receiver) = oneshot::channel();
                busy.followers.push(sender);
                released = Some(receiver);
            }
            let must_follow = state.go_alone(lock) || released.is_some();
            let entered = if must_follow { Entered::Following(released) } else { Entered::Alone };
            return (under_way, entered);
        }
        if !may_share {
            return (under_way, Entered::Alone);
        }
        busy.has_seated_release = lock_call.verb == Verb::Release;
        under_way.has_had_seat = true;
        let at = match lock_call.verb {
            Verb::Release => state.queue.partition_point(Seat::is_release),
            _ => state.queue.len(),
        };
        let (tell, told) = oneshot::channel();
        let sent = Arc::clone(&call.sent);
        state.queue.insert(at, Seat { lock_call, body: call.body.clone(), timeout, sent, tell });
        (under_way, Entered::Seated(told))
    }

    /// Sends the queue as far as there is room. Returns when there may be room for the rest.
    pub(super) fn flush(&self, client: &Client) -> Option<Instant> {
        let mut state = self.state.lock();
        // Most callers find that the first one has sent their call.
        state.queue.first()?;
        let now = Instant::now();
        let mut batches = Vec::new();
        let open = state.open_batches.len().clamp(1, CONNECTIONS_MAX) as u32;
        let linger = if self.is_for_renewals { open * RENEWAL_LINGER } else { LINGER };
        state.young.retain(|(_, left_at)| now < *left_at + linger);
        let room_at = loop {
            if state.queue.is_empty() {
                break None;
            }
            // A full batch gains nothing by waiting.
            if state.young.len() >= YOUNG_MAX && state.queue.len() < OPERATIONS_MAX {
                break Some(state.young[0].1 + linger);
            }
            let mut seats = state.next_request();
            if seats.is_empty() {
                break Some(now + LOOK_AGAIN_AFTER);
            }
            state.last_number += 1;
            let number = state.last_number;
            state.young.push((number, now));
            if seats.len() == 1 {
                // If its caller has just given up, the request counts as young until `LINGER` is over.
                drop(seats.remove(0).tell.send(Told::GoAlone(Some(number))));
                continue;
            }
            state.open_batches.push((number, seats.len()));
            // The state is locked, so a caller that is dropped knows whether its call has left.
            let (open, end) = watch::channel(());
            for seat in &seats {
                seat.sent.add(1);
                *seat.sent.batch.lock() = Some(end.clone());
            }
            let verb = seats[0].lock_call.verb;
            batches.push((OpenBatch { client: client.clone(), verb, number }, seats, open));
        };
        // A runtime that has stopped drops a new task at once, and that locks the state.
        drop(state);
        for (batch, seats, open) in batches {
            drop(tokio::spawn(batch.send_batch(seats, open)));
        }
        room_at
    }

    /// Makes room for the next request.
    fn end_request(&self, number: u64) {
        let mut state = self.state.lock();
        state.young.retain(|(other, _)| *other != number);
        state.open_batches.retain(|(other, _)| *other != number);
        drop(state);
        self.request_ended.notify_one();
    }

    /// Lets all calls go alone for a while, if the end of a batch suggests that batches do not pass.
    pub(super) fn pause(&self, end: &BatchEnd) {
        let mut state = self.state.lock();
        state.pause = match end {
            BatchEnd::Results => {
                state.has_batch_succeeded = true;
                return;
            }
            BatchEnd::Failed if state.has_batch_succeeded || state.is_paused() => return,
            BatchEnd::Failed => (2 * state.pause).clamp(PAUSE_FIRST, PAUSE_MAX),
            BatchEnd::Refused => PAUSE_MAX,
        };
        state.has_batch_succeeded = false;
        state.paused_until = Some(Instant::now() + state.pause);
        state.queue.clear();
    }
}

impl Drop for OpenBatch {
    fn drop(&mut self) {
        if let Some(combiner) = self.client.combiner_for(self.verb) {
            combiner.end_request(self.number);
        }
    }
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        let mut state = self.combiner.state.lock();
        if let Entry::Occupied(mut entry) = state.busy.entry(self.lock) {
            let busy = entry.get_mut();
            busy.calls -= 1;
            if busy.calls == 0 {
                entry.remove();
            } else if self.has_had_seat {
                busy.has_seated_release = false;
                busy.followers.clear();
            }
        }
        if self.has_had_seat && !self.was_told {
            state.go_alone(self.lock);
        }
        drop(state);
        if let Some(number) = self.request {
            self.combiner.end_request(number);
        }
    }
}
