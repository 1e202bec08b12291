//! The combiner's queue: decides which concurrent calls share a request, and when it is sent.
//!
//! A *call* is one acquire, release or renewal. It either *goes alone*, as a request of its own, or
//! gets an entry in the queue, a `QueuedCall`. A *flush* takes calls from the queue and sends them
//! as one request, a *batch*, which is *open* (in flight) until it is answered.
//!
//! A request from the queue is *young* until it is answered or `LINGER` old. The queue is flushed
//! only while fewer than `YOUNG_MAX` requests are young. So calls gather while the node is busy,
//! and batches grow with the load, but a stuck request delays later calls by `LINGER` at most.
//!
//! Only the first of several concurrent calls for the same lock can have an entry. A later call
//! takes that first call out of the queue and follows it, so that the queue does not reorder them.
//!
//! A gateway may not let batches pass. The combiner then *pauses*: for a while, all calls go alone.
//!
//! No background task flushes the queue; every queued caller does so itself. Several runtimes can
//! share a client, and a caller must not depend on a task of another runtime, which may have
//! stopped.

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

/// A call goes alone unless at least this many locks, counting its own, have calls under way. With
/// nothing to share a request with, the queue would only add latency.
const COMPANY_MIN: usize = 2;
/// Calls gather in the queue while this many requests are young. With two, the node works on one
/// request while the client prepares the other.
const YOUNG_MAX: usize = 2;
/// A request is young until it is answered or this old. So a stuck batch, a wait for a lock or a
/// distant node delays later calls by this long at most.
pub(super) const LINGER: Duration = Duration::from_millis(3);
/// In the combiner for renewals, a request is young for this long times the number of open batches.
/// Those batches stay open for a late response, so they would pile up at a frozen node. The growing
/// delay makes them rarer and larger instead.
const RENEWAL_LINGER: Duration = Duration::from_millis(20);
/// A request normally takes at most half of the calls that are queued or in batches, so that the
/// two requests in flight are equally large. But it may always take this many.
const OPERATIONS_MIN: usize = 4;
/// The most calls in one batch.
const OPERATIONS_MAX: usize = 128;
/// While this many batches are open, no acquire leaves the queue. Each batch has a connection, so a
/// burst of acquires could otherwise use up the application's file descriptors.
const CONNECTIONS_MAX: usize = 64;
/// How often queued callers try to flush while `CONNECTIONS_MAX` batches are open. The end of a
/// batch wakes only one caller, and if that caller is cancelled, the others would wait in vain.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(100);
/// A gateway may fail every batch in a way that looks like an outage. So until a batch has
/// succeeded, any failed batch pauses the combiner: first for this long, and then for twice as long
/// each time.
const PAUSE_FIRST: Duration = Duration::from_secs(5);
/// The longest pause, and the pause after a batch was refused outright.
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// The queue of calls, and the count of the requests that were sent from it.
#[derive(Default)]
pub(crate) struct Combiner {
    is_for_renewals: bool,
    state: Mutex<State>,
    /// Wakes one queued caller when a request has ended, so that this caller flushes the queue.
    pub(super) request_ended: Notify,
}

#[derive(Default)]
struct State {
    /// The queued calls. Releases come first, because other clients may be waiting for their locks.
    queue: Vec<QueuedCall>,
    /// The number of each young request and when it was sent, oldest first.
    young: Vec<(u64, Instant)>,
    /// The number of each open batch, and how many calls it carries.
    open_batches: Vec<(u64, usize)>,
    /// The number of the last request that was sent from the queue.
    last_number: u64,
    /// The locks that have first attempts under way, queued or in flight, by the hash of their
    /// names.
    busy: HashMap<u64, Busy>,
    paused_until: Option<Instant>,
    /// The length of the last pause.
    pause: Duration,
    /// Whether a batch has succeeded since the last pause began. If so, batches can pass, and a
    /// failed batch means an outage and starts no pause.
    has_batch_succeeded: bool,
}

/// The first attempts that are under way for one lock.
#[derive(Default)]
struct Busy {
    calls: usize,
    /// Whether the first of these calls is a release that went through the queue.
    has_queued_release: bool,
    /// One sender for each acquire that waits for that release. Dropping the senders wakes them.
    followers: Vec<oneshot::Sender<()>>,
}

/// A call in the queue or in a batch. Dropping the entry tells its caller to go alone.
pub(super) struct QueuedCall {
    pub(super) lock_call: LockCall,
    pub(super) body: Bytes,
    /// The timeout that the service is given for this call.
    pub(super) timeout: Duration,
    /// Records for the caller whether its call may have reached the service.
    pub(super) sent: Arc<Sent>,
    pub(super) tell: oneshot::Sender<Told>,
}

/// What the combiner has decided for a new call.
pub(super) enum Entered {
    /// The call is queued, and its caller waits for a message on this receiver.
    Queued(oneshot::Receiver<Told>),
    /// The call goes alone at once.
    Alone,
    /// The call goes alone, but only after an earlier call for the same lock, which the queue has
    /// delayed. If that call is a release, the receiver resolves when the release has ended.
    Following(Option<oneshot::Receiver<()>>),
}

/// Registers a call's first attempt with the combiner, whether the call is queued or goes alone.
/// Dropping it ends the registration, and takes the call out of the queue if it is still there.
pub(crate) struct UnderWay<'a> {
    combiner: &'a Combiner,
    lock: u64,
    was_queued: bool,
    /// Set once the caller has its message. Its entry has then left the queue, so `drop` need not
    /// search a queue that may be long.
    pub(super) was_told: bool,
    /// The number of its young request, if the call was the only one of a flush and so goes alone.
    pub(super) request: Option<u64>,
}

/// Counts a batch as open until this value is dropped: when the batch has ended, or when the
/// runtime that sends it stops.
pub(super) struct OpenBatch {
    pub(super) client: Client,
    /// The verb of one of its calls, which tells whether it belongs to the combiner for renewals.
    pub(super) verb: Verb,
    number: u64,
}

/// How a batch has ended, as a whole.
#[derive(PartialEq)]
pub(super) enum BatchEnd {
    /// The response has a result for each call.
    Results,
    /// The batch was turned away for being a batch, for example by a gateway that lacks the route.
    Refused,
    /// Any other failure, such as a timeout or a 503.
    Failed,
}

impl QueuedCall {
    pub(super) fn is_release(&self) -> bool {
        self.lock_call.verb == Verb::Release
    }
}

impl State {
    /// Drops the entry of the queued call for this lock, so that the call goes alone. Returns
    /// whether there was such a call.
    fn go_alone(&mut self, lock: u64) -> bool {
        let at = self.queue.iter().position(|entry| entry.lock_call.lock == lock);
        at.map(|at| self.queue.remove(at)).is_some()
    }

    fn is_paused(&self) -> bool {
        self.paused_until.is_some_and(|until| Instant::now() < until)
    }

    /// Takes the calls of the next request out of the queue.
    fn next_request(&mut self) -> Vec<QueuedCall> {
        let in_batches: usize = self.open_batches.iter().map(|(_, calls)| calls).sum();
        // Take at most half of all calls, so that the two requests in flight are equally large.
        // Otherwise the client and the node would take turns waiting for each other.
        let half = (self.queue.len() + in_batches).div_ceil(2);
        let may_leave = if self.open_batches.len() < CONNECTIONS_MAX {
            self.queue.len()
        } else {
            self.queue.partition_point(|entry| entry.lock_call.verb != Verb::Acquire)
        };
        self.queue.drain(..half.clamp(OPERATIONS_MIN, OPERATIONS_MAX).min(may_leave)).collect()
    }
}

impl Combiner {
    pub(crate) fn for_renewals() -> Self {
        Self { is_for_renewals: true, ..Self::default() }
    }

    /// Registers a call, and gives it an entry unless it must go alone.
    pub(super) fn enter(
        &self,
        call: &Call,
        lock_call: LockCall,
        may_share: bool,
        timeout: Duration,
    ) -> (UnderWay<'_>, Entered) {
        let lock = lock_call.lock;
        let mut under_way =
            UnderWay { combiner: self, lock, was_queued: false, was_told: false, request: None };
        let state = &mut *self.state.lock();
        let has_company = state.busy.len() + 1 >= COMPANY_MIN;
        let may_share = may_share && has_company && !state.is_paused();
        let busy = state.busy.entry(lock).or_default();
        busy.calls += 1;
        if busy.calls > 1 {
            let mut released = None;
            if busy.has_queued_release && lock_call.verb != Verb::Release {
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
        busy.has_queued_release = lock_call.verb == Verb::Release;
        under_way.was_queued = true;
        let at = match lock_call.verb {
            Verb::Release => state.queue.partition_point(QueuedCall::is_release),
            _ => state.queue.len(),
        };
        let (tell, told) = oneshot::channel();
        let sent = Arc::clone(&call.sent);
        state
            .queue
            .insert(at, QueuedCall { lock_call, body: call.body.clone(), timeout, sent, tell });
        (under_way, Entered::Queued(told))
    }

    /// Sends requests from the queue for as long as the limits allow. Returns when to flush again,
    /// or `None` if the queue is empty.
    pub(super) fn flush(&self, client: &Client) -> Option<Instant> {
        let mut state = self.state.lock();
        // The queue is usually empty, because an earlier caller's flush has sent this call too.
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
            let mut entries = state.next_request();
            if entries.is_empty() {
                break Some(now + LOOK_AGAIN_AFTER);
            }
            state.last_number += 1;
            let number = state.last_number;
            state.young.push((number, now));
            if entries.len() == 1 {
                // A batch of one would gain nothing, so the call goes alone. If its caller has just
                // been cancelled, nobody ends this request, and it stays young until `linger` has
                // passed.
                drop(entries.remove(0).tell.send(Told::GoAlone(Some(number))));
                continue;
            }
            state.open_batches.push((number, entries.len()));
            // Mark the calls as sent while the state is locked. A caller that is cancelled then
            // either finds its call in the queue, or sees that the call needs a withdrawal.
            let (open, end) = watch::channel(());
            for entry in &entries {
                entry.sent.add(1);
                *entry.sent.batch.lock() = Some(end.clone());
            }
            let verb = entries[0].lock_call.verb;
            batches.push((OpenBatch { client: client.clone(), verb, number }, entries, open));
        };
        // Unlock before spawning. A runtime that has stopped drops a new task at once, and dropping
        // an `OpenBatch` locks the state, which would deadlock.
        drop(state);
        for (batch, entries, open) in batches {
            drop(tokio::spawn(batch.send_batch(entries, open)));
        }
        room_at
    }

    /// Stops counting a request as young or open, and wakes a caller to send the next request.
    fn end_request(&self, number: u64) {
        let mut state = self.state.lock();
        state.young.retain(|(other, _)| *other != number);
        state.open_batches.retain(|(other, _)| *other != number);
        drop(state);
        self.request_ended.notify_one();
    }

    /// Pauses the combiner if the way in which a batch ended suggests that batches cannot pass. The
    /// queued calls then go alone too.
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
            } else if self.was_queued {
                busy.has_queued_release = false;
                busy.followers.clear();
            }
        }
        if self.was_queued && !self.was_told {
            state.go_alone(self.lock);
        }
        drop(state);
        if let Some(number) = self.request {
            self.combiner.end_request(number);
        }
    }
}
