//! Idle connections to the other members, and what is known about reaching each member.
//!
//! Because connections are opened in advance, no vote, heartbeat or forwarded request has to wait
//! for DNS or a handshake. `monitor` fills the pools and checks their connections.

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

/// How many idle connections are kept to each member. A new leader needs four at once: for its vote
/// request, its entries, its heartbeats and one other call.
const IDLE_MAX: usize = 4;
/// The round-trip time to a member is the minimum of this many recent pings. With the minimum, a
/// ping that a busy CPU has delayed does not make the member look far away.
const SAMPLES_MAX: usize = 16;
/// No round-trip time is reported before this many pings. The first few may all be slow, because
/// the node is busy starting.
const SAMPLES_MIN: usize = 4;
/// A member's calls are taken to arrive if its last ping is more recent than this. Members ping
/// at least four times a second.
const PINGED_WITHIN: Duration = Duration::from_secs(2);

/// A pool for each other member.
#[derive(Debug, Default)]
pub(crate) struct Pools {
    pub(super) members: Mutex<BTreeMap<u64, Arc<Pool>>>,
    pub(super) resolver: Resolver,
    /// Is notified when a member's address refuses a connection, so that `failover` checks at once
    /// whether the leader is gone.
    pub(crate) refused: Notify,
}

impl Pools {
    pub(super) fn of(&self, id: u64) -> Option<Arc<Pool>> {
        self.members.lock().get(&id).cloned()
    }

    /// Returns the pool of a member, and creates it if needed, because Raft may dial a new member
    /// before the member's monitor has started. `None` if the existing pool belongs to another
    /// *incarnation* of that id, which means a node with another data directory.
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

    /// Since when all attempts to reach a member have failed. `None` if the member answers, or has
    /// never been reached.
    pub(crate) fn lost_at(&self, id: u64) -> Option<Instant> {
        self.of(id)?.state.lock().lost_at
    }

    /// How long opening a new connection to a member should take at most, estimated from the
    /// shortest round trip of its recent pings.
    ///
    /// The TCP handshake, the TLS handshake and our own handshake need one round trip each. Two
    /// more round trips and 100 ms allow for jitter, and for a busy CPU at either end.
    pub(crate) fn dial_within(&self, id: u64) -> Duration {
        let shortest = |pool: Arc<Pool>| pool.state.lock().round_trips.iter().copied().min();
        Duration::from_millis(100) + 5 * self.of(id).and_then(shortest).unwrap_or_default()
    }

    /// For how long this node has been unable to call a member, or `None` if it can call it.
    ///
    /// A call is impossible if the member answers on no connection. It is also impossible if new
    /// connections fail while no idle one is left, even though connections that are in use still
    /// work.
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

    /// Whether some member has reported, in its answer to the last ping, that it follows this node
    /// but cannot connect to it.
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

    /// Why the DNS lookup of some member's host name fails or is slow, if it does.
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
    /// The member was reached before, and does not answer now.
    Silent,
    /// The member was reached before, and its address now refuses connections.
    Refusing,
}

#[derive(Debug, Default)]
pub(super) struct Pool {
    pub(super) incarnation: u128,
    state: Mutex<State>,
    filled: Notify,
    /// Is notified when the member calls from a new IP address or as a new process, so that the
    /// monitor dials it again at once.
    pub(super) returned: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The idle connections. The one that was checked longest ago is at the front.
    idle: VecDeque<Connection>,
    reach: Reach,
    lost_at: Option<Instant>,
    /// Since when every attempt to open a new connection has failed. This is separate from
    /// `lost_at`, because a firewall may block new connections while the open ones keep working.
    dials_fail_since: Option<Instant>,
    /// Whether the member has reported that it follows this node but cannot connect to it.
    cannot_call_back: bool,
    /// When the member last asked for this node's status.
    pinged_at: Option<Instant>,
    host: Option<String>,
    /// The address that worked last, and what it resolved to.
    reached_at: Option<(String, SocketAddr)>,
    /// The IP address and the process from which the member last made an accepted call.
    caller: Option<(IpAddr, u64)>,
    round_trips: VecDeque<Duration>,
    /// Is set to make the users of all current connections give them up. A new latch then takes its
    /// place, for later connections.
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

    /// Puts a connection that was just checked into the pool, and returns the idle connection that
    /// was checked longest ago. In this way the monitor pings all connections in turn. Returns
    /// `checked` itself if the pool is empty.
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

    /// Whether the monitor should dial although the pool may be full: the member answers on open
    /// connections, but the last new one failed. Only another dial can show that the member accepts
    /// connections again.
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

    /// Returns a latch that is set when the connections which exist now are given up. Connections
    /// that are opened after that get a new latch.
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
