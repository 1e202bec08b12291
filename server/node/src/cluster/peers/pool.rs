//! Idle connections to the other members, and what is known of the way to each.
//!
//! With these, no vote, heartbeat or forwarded request waits for DNS or a handshake. `monitor`
//! fills the pools and checks them.

use super::connection::Connection;
use crate::codec::Reached;
use crate::runtime::{self, Latch};
use leasehold_util::dns::Resolver;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// A new leader needs one each for its vote, its entries, its heartbeats and a question.
const IDLE_MAX: usize = 4;
/// The round trip is the least of this many samples, so that a busy CPU is not taken for distance.
const SAMPLES_MAX: usize = 16;
/// Fewer samples may all be of a node that is busy with its start.
const SAMPLES_MIN: usize = 4;
/// A member pings four times a second, so a longer pause means that its calls do not arrive.
const PINGED_WITHIN: Duration = Duration::from_secs(2);

/// A pool for each other member.
#[derive(Debug, Default)]
pub(crate) struct Pools {
    pub(super) members: Mutex<BTreeMap<u64, Arc<Pool>>>,
    pub(super) resolver: Resolver,
    /// Some member's address has refused a connection.
    pub(crate) refused: Notify,
}

impl Pools {
    pub(super) fn of(&self, id: u64) -> Option<Arc<Pool>> {
        self.members.lock().get(&id).cloned()
    }

    /// Raft may dial a new member before its monitor runs, so the first to ask creates the pool.
    pub(super) fn of_member(&self, id: u64, incarnation: u128) -> Option<Arc<Pool>> {
        let mut members = self.members.lock();
        let pool = members.entry(id).or_insert_with(|| Arc::new(Pool::new(incarnation)));
        (pool.incarnation == incarnation).then(|| Arc::clone(pool))
    }

    pub(crate) fn is_connected(&self, id: u64) -> bool {
        self.of(id).is_some_and(|pool| pool.reach() == Reach::Connected)
    }

    pub(crate) fn is_refusing(&self, id: u64) -> bool {
        self.of(id).is_some_and(|pool| pool.reach() == Reach::Refusing)
    }

    /// Since when all attempts to reach a member have failed, if it was reached before.
    pub(crate) fn lost_at(&self, id: u64) -> Option<Instant> {
        self.of(id)?.state.lock().lost_at
    }

    /// For how long a member has answered on no connection, or has accepted none while none is idle.
    pub(crate) fn uncallable_for(&self, id: u64) -> Option<Duration> {
        let pool = self.of(id)?;
        let state = pool.state.lock();
        let is_exhausted = state.idle.is_empty();
        let exhausted_since = if is_exhausted { state.dials_fail_since } else { None };
        state.lost_at.into_iter().chain(exhausted_since).min().map(runtime::since)
    }

    /// Whether a member's pings arrive here, even if it cannot be reached from here.
    pub(crate) fn is_pinged_by(&self, id: u64) -> bool {
        let pinged_at = self.of(id).and_then(|pool| pool.state.lock().pinged_at);
        pinged_at.is_some_and(|at| runtime::since(at) < PINGED_WITHIN)
    }

    /// Whether some member has answered its last ping by saying that it cannot call this node.
    pub(crate) fn has_complaint(&self) -> bool {
        self.members.lock().values().any(|pool| {
            let state = pool.state.lock();
            state.cannot_call_back && state.reach == Reach::Connected
        })
    }

    /// The members that answer, each with the address that works.
    pub(crate) fn reached(&self) -> Vec<Reached> {
        let members = self.members.lock();
        let reached = members.iter().filter_map(|(id, pool)| {
            let state = pool.state.lock();
            let (peer, _) = state.reached_at.clone()?;
            let member = Reached { id: *id, incarnation: pool.incarnation, peer };
            (state.reach == Reach::Connected).then_some(member)
        });
        reached.collect()
    }

    /// What is wrong with the name of some member.
    pub(crate) fn dns_fault(&self) -> Option<String> {
        let members = self.members.lock();
        members.values().find_map(|pool| self.resolver.fault(pool.state.lock().host.as_ref()?))
    }
}

/// What came of the last attempt to reach a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Reach {
    #[default]
    NotYet,
    Connected,
    /// It was reached before, and does not answer now.
    Silent,
    /// It was reached before, and its address now refuses connections.
    Refusing,
}

#[derive(Debug, Default)]
pub(super) struct Pool {
    pub(super) incarnation: u128,
    state: Mutex<State>,
    filled: Notify,
    /// The member has called from a new address, or as a new process.
    pub(super) returned: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The one that was checked longest ago comes first.
    idle: VecDeque<Connection>,
    reach: Reach,
    lost_at: Option<Instant>,
    /// A firewall may refuse new connections while the old ones go on working.
    dials_fail_since: Option<Instant>,
    /// The member follows this node, and cannot connect to it.
    cannot_call_back: bool,
    /// When the member last asked for this node's status.
    pinged_at: Option<Instant>,
    host: Option<String>,
    /// The address that worked last, and what it resolved to.
    reached_at: Option<(String, SocketAddr)>,
    /// The source address and the process of its last admitted call.
    caller: Option<(IpAddr, u64)>,
    round_trips: VecDeque<Duration>,
    abandoned: Latch,
}

impl Pool {
    pub(super) fn new(incarnation: u128) -> Self {
        Self { incarnation, ..Self::default() }
    }

    /// Waits for an idle connection.
    pub(super) async fn take(&self) -> Connection {
        loop {
            let filled = self.filled.notified();
            let idle = self.state.lock().idle.pop_back();
            match idle.map(Connection::if_usable) {
                Some(Some(connection)) => return connection,
                Some(None) => {}
                None => filled.await,
            }
        }
    }

    pub(super) fn put(&self, connection: Connection) {
        let mut state = self.state.lock();
        state.idle.push_back(connection);
        state.idle.truncate(IDLE_MAX);
        drop(state);
        self.filled.notify_waiters();
    }

    /// Trades a connection that was just checked for the one whose turn it is.
    pub(super) fn exchange(&self, checked: Connection) -> Connection {
        let mut state = self.state.lock();
        let Some(next) = state.idle.pop_front() else { return checked };
        state.idle.push_back(checked);
        next
    }

    pub(super) fn needs_more(&self) -> bool {
        let state = self.state.lock();
        state.reach == Reach::Connected && state.idle.len() < IDLE_MAX
    }

    /// Whether only a dial can show that a member which answers also accepts connections again.
    pub(super) fn needs_trial(&self) -> bool {
        let state = self.state.lock();
        state.reach == Reach::Connected && state.dials_fail_since.is_some()
    }

    pub(super) fn note_complaint(&self, cannot_call_back: bool) {
        self.state.lock().cannot_call_back = cannot_call_back;
    }

    pub(super) fn note_ping(&self) {
        self.state.lock().pinged_at = Some(runtime::now());
    }

    pub(super) fn note_failed_dial(&self) {
        self.state.lock().dials_fail_since.get_or_insert_with(runtime::now);
    }

    /// Is set when the connections that exist now are given up.
    pub(super) fn abandoned(&self) -> Latch {
        self.state.lock().abandoned.clone()
    }

    pub(super) fn abandon_connections(&self) {
        let mut state = self.state.lock();
        state.idle.clear();
        let abandoned = std::mem::take(&mut state.abandoned);
        drop(state);
        abandoned.set();
    }

    pub(super) fn reach(&self) -> Reach {
        self.state.lock().reach
    }

    pub(super) fn note_failure(&self, reach: Reach) {
        let mut state = self.state.lock();
        if state.reach != Reach::NotYet {
            state.reach = reach;
            state.lost_at.get_or_insert_with(runtime::now);
        }
    }

    pub(super) fn note_reached(&self, address: &str, socket: SocketAddr) {
        let mut state = self.state.lock();
        state.reach = Reach::Connected;
        state.lost_at = None;
        state.dials_fail_since = None;
        state.reached_at = Some((address.to_owned(), socket));
    }

    pub(super) fn reached_at(&self, address: &str) -> Option<SocketAddr> {
        let state = self.state.lock();
        state.reached_at.as_ref().filter(|(name, _)| name == address).map(|(_, socket)| *socket)
    }

    pub(super) fn caller(&self) -> Option<(IpAddr, u64)> {
        self.state.lock().caller
    }

    pub(super) fn note_call(&self, source: IpAddr, process: u64) {
        let caller = (source.to_canonical(), process);
        let before = self.state.lock().caller.replace(caller);
        if before != Some(caller) {
            self.returned.notify_waiters();
        }
    }

    pub(super) fn note_host(&self, host: Option<&str>) {
        self.state.lock().host = host.map(str::to_owned);
    }

    pub(super) fn note_round_trip(&self, took: Duration) {
        let mut state = self.state.lock();
        state.reach = Reach::Connected;
        state.lost_at = None;
        state.round_trips.push_front(took);
        state.round_trips.truncate(SAMPLES_MAX);
    }

    pub(super) fn round_trip(&self) -> Option<Duration> {
        let state = self.state.lock();
        let is_known = state.reach == Reach::Connected && state.round_trips.len() >= SAMPLES_MIN;
        state.round_trips.iter().copied().min().filter(|_| is_known)
    }
}
