//! Decides which calls share a request, and when it leaves.
//!
//! Any queued caller sends the queue when there is room, so no caller depends on another task for that.

use super::{Combinable, Sent, Told};
use crate::call::Call;
use crate::client::Client;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::hash_map::{Entry, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;

/// The requests in flight. While one is answered, the node works on the other.
const FLIGHTS_MAX: usize = 2;
/// An older request does not count as in flight. So a stuck batch, a wait or a distant node holds
/// back later calls for this long at most.
const LINGER: Duration = Duration::from_millis(3);
const OPERATIONS_MAX: usize = 128;
/// A node of release 0.6.0 counts each operation as refused, so the first batch is small.
const TRIAL_OPERATIONS: usize = 2;
/// How long all calls go alone after a batch was not understood.
const PAUSE: Duration = Duration::from_secs(600);
/// The same after a first batch has failed otherwise. A gateway may fail every batch, so it doubles.
const TRIAL_PAUSE: Duration = Duration::from_secs(5);
/// How long the calls for a lock go alone after it was found held, and for how many locks.
const HELD_FOR: Duration = Duration::from_secs(1);
const HELD_MAX: usize = 1_024;

#[derive(Default)]
pub(crate) struct Combiner {
    state: Mutex<State>,
    /// Wakes a caller when a request has been answered.
    pub(super) landed: Notify,
}

#[derive(Default)]
struct State {
    queue: Vec<Queued>,
    /// The requests in flight by their numbers, and when they left.
    flights: Vec<(u64, Instant)>,
    numbered: u64,
    /// How many first attempts are under way for each lock.
    locks: HashMap<u64, usize>,
    /// When each lock was found held.
    held: HashMap<u64, Instant>,
    /// Whether the last batch that got an answer was understood.
    is_proven: bool,
    /// Whether the first batch is open. Other calls go alone meanwhile.
    is_on_trial: bool,
    paused_until: Option<Instant>,
    /// The length of the last pause.
    pause: Duration,
}

/// A call that waits for company. Dropping it tells its caller to go alone.
pub(super) struct Queued {
    pub(super) combinable: Combinable,
    pub(super) body: Bytes,
    pub(super) timeout: Duration,
    pub(super) sent: Arc<Sent>,
    pub(super) tell: oneshot::Sender<Told>,
}

pub(super) enum Entered {
    Queued(oneshot::Receiver<Told>),
    Alone,
    /// It goes alone, after an earlier call for its lock that has just been taken out of the queue.
    Behind,
}

/// A first attempt that is under way. Dropping it takes the call out of the queue.
pub(crate) struct Place<'a> {
    combiner: &'a Combiner,
    lock: u64,
    pub(super) flight: Option<u64>,
}

impl State {
    /// Sends the queued call for this lock alone. Returns whether there was one.
    fn evict(&mut self, lock: u64) -> bool {
        let at = self.queue.iter().position(|queued| queued.combinable.lock == lock);
        at.map(|at| self.queue.remove(at)).is_some()
    }

    fn forget_old_flights(&mut self, now: Instant) {
        self.flights.retain(|(_, left_at)| now < *left_at + LINGER);
    }

    fn take_off(&mut self, now: Instant) -> u64 {
        self.numbered += 1;
        self.flights.push((self.numbered, now));
        self.numbered
    }

    fn send_request(&mut self, client: &Client, now: Instant) {
        let most = if self.is_proven { OPERATIONS_MAX } else { TRIAL_OPERATIONS };
        let mut calls: Vec<_> = self.queue.drain(..self.queue.len().min(most)).collect();
        let flight = self.take_off(now);
        if calls.len() == 1 {
            // If the caller is gone, the flight ends with the linger.
            return drop(calls.remove(0).tell.send(Told::Alone(Some(flight))));
        }
        if !self.is_proven {
            self.is_on_trial = true;
            self.queue.clear();
        }
        // The state is locked, so a caller that is dropped knows whether its call has left.
        let (open, end) = watch::channel(());
        for call in &calls {
            call.sent.add(1);
            *call.sent.batch.lock() = Some(end.clone());
        }
        drop(tokio::spawn(client.clone().send_batch(calls, flight, open)));
    }
}

impl Combiner {
    /// Queues a call, unless it is to go alone.
    pub(super) fn enter(
        &self,
        call: &Call,
        combinable: Combinable,
        timeout: Duration,
    ) -> (Place<'_>, Entered) {
        let (now, lock) = (Instant::now(), combinable.lock);
        let mut place = Place { combiner: self, lock, flight: None };
        let mut state = self.state.lock();
        let contenders = state.locks.entry(lock).or_default();
        *contenders += 1;
        if *contenders > 1 {
            let is_behind = state.evict(lock);
            return (place, if is_behind { Entered::Behind } else { Entered::Alone });
        }
        let was_held = state.held.get(&lock).is_some_and(|at| now < *at + HELD_FOR);
        let is_paused = state.paused_until.is_some_and(|until| now < until);
        if was_held || is_paused || state.is_on_trial {
            return (place, Entered::Alone);
        }
        state.forget_old_flights(now);
        if state.flights.is_empty() && state.queue.is_empty() {
            place.flight = Some(state.take_off(now));
            return (place, Entered::Alone);
        }
        let (tell, told) = oneshot::channel();
        let (body, sent) = (call.body.clone(), Arc::clone(&call.sent));
        state.queue.push(Queued { combinable, body, timeout, sent, tell });
        (place, Entered::Queued(told))
    }

    /// Sends the queue as far as there is room. Returns when there will be room for the rest.
    pub(super) fn flush(&self, client: &Client) -> Option<Instant> {
        let now = Instant::now();
        let mut state = self.state.lock();
        state.forget_old_flights(now);
        while !state.queue.is_empty() {
            // A full batch gains nothing by waiting.
            if state.flights.len() >= FLIGHTS_MAX && state.queue.len() < OPERATIONS_MAX {
                return Some(state.flights[0].1 + LINGER);
            }
            state.send_request(client, now);
        }
        None
    }

    /// Makes room for the next request.
    pub(super) fn land(&self, flight: u64) {
        self.state.lock().flights.retain(|(number, _)| *number != flight);
        self.landed.notify_one();
    }

    pub(super) fn note_held(&self, lock: u64) {
        let held = &mut self.state.lock().held;
        if held.len() >= HELD_MAX {
            held.clear();
        }
        held.insert(lock, Instant::now());
    }

    /// Records whether the service takes independent batches. `None` if a batch has not told.
    pub(super) fn note_understood(&self, is_understood: Option<bool>) {
        let mut state = self.state.lock();
        state.is_on_trial = false;
        state.is_proven = is_understood.unwrap_or(state.is_proven);
        if state.is_proven {
            return;
        }
        state.pause = match is_understood {
            Some(_) => PAUSE,
            None => (2 * state.pause).clamp(TRIAL_PAUSE, PAUSE),
        };
        state.paused_until = Some(Instant::now() + state.pause);
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut state = self.combiner.state.lock();
        if let Entry::Occupied(mut contenders) = state.locks.entry(self.lock) {
            *contenders.get_mut() -= 1;
            if *contenders.get() == 0 {
                contenders.remove();
            }
        }
        state.evict(self.lock);
        drop(state);
        if let Some(flight) = self.flight {
            self.combiner.land(flight);
        }
    }
}
