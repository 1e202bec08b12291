//! Runs a task for each other member that measures the round trip to it, notices dead connections,
//! and keeps the member's *pool* of idle connections filled.
//!
//! The monitor pings each member several times a second, and so notices that a leader is gone
//! before Raft's timeouts do.

use super::client::PeerClient;
use super::connection::{Connection, PeerError};
use super::identity::Identity;
use super::pool::{Pool, Reach};
use crate::cluster::network_state::SharedNetworkState;
use crate::codec::{self, Reply};
use crate::config::Timing;
use crate::quorum::Quorum;
use crate::runtime::{self, Task};
use crate::types::{Member, StoredMembership};
use leasehold_util::dial::host_and_port;
use openraft::async_runtime::WatchReceiver as _;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The pause between two pings to a member. Together with [`OVERDUE`], it is short enough to find a
/// connection that the network has silently dropped before an election begins.
const PING_EVERY: Duration = Duration::from_millis(250);
/// The pause between two pings under the Raft profile `lan`, which replaces a silent leader
/// quickly. A leader counts as silent only once a ping is overdue, so this pause adds to the time
/// of a failover.
const PING_EVERY_IF_QUICK: Duration = Duration::from_millis(100);
/// If a ping is unanswered for this long, the member counts as silent, and a new connection is
/// dialled. The time allows for TCP to resend one lost packet.
const OVERDUE: Duration = Duration::from_millis(400);
/// The pause after the first failed dial. It doubles up to [`PING_EVERY`].
const DIAL_AGAIN: Duration = Duration::from_millis(10);
/// The pause before dialling a member again that has refused the handshake. It is long, because
/// that member logs every refusal.
const DIAL_AGAIN_IF_UNWELCOME: Duration = Duration::from_secs(2);
/// How often each member's host name is looked up, only to test DNS. Reconnecting uses the last
/// known IP address, so a DNS fault would otherwise go unnoticed until a restart needs the lookup.
const RESOLVE_EVERY: Duration = Duration::from_secs(5);

/// Runs a monitor for each other member, and publishes their measurements in `state`, until the
/// future is dropped.
pub(crate) async fn monitor_members(
    us: Arc<Identity>,
    raft: crate::Raft,
    state: SharedNetworkState,
    timing: Timing,
) {
    let ping_every = if timing.fails_over_quickly() { PING_EVERY_IF_QUICK } else { PING_EVERY };
    let mut monitors: BTreeMap<(u64, u128), Task> = BTreeMap::new();
    loop {
        let members = raft.server_metrics().borrow_watched().membership_config.clone();
        // A node monitors nobody until it is a member. While it is joining, its log may end at an
        // old membership with outdated addresses.
        let is_member = members.get_node(&us.id()).is_some();
        let is_wanted = |id: u64, incarnation: u128| {
            let is_listed = members.get_node(&id).is_some_and(|it| it.incarnation == incarnation);
            is_member && is_listed && id != us.id()
        };
        monitors.retain(|(id, incarnation), _| is_wanted(*id, *incarnation));
        us.pools.members.lock().retain(|id, pool| is_wanted(*id, pool.incarnation));
        for (id, member) in members.nodes().filter(|(id, it)| is_wanted(**id, it.incarnation)) {
            let start = || Monitor::start(&us, *id, member, ping_every);
            monitors.entry((*id, member.incarnation)).or_insert_with(start);
        }
        publish(&us, &members, &state);
        runtime::sleep(PING_EVERY).await;
    }
}

fn publish(us: &Identity, members: &StoredMembership, state: &SharedNetworkState) {
    let round_trip = quorum_round_trip(us, members);
    let dns_fault = us.pools.dns_fault();
    let mut state = state.lock();
    state.round_trip = round_trip;
    let fault_before = std::mem::replace(&mut state.dns_fault, dns_fault.clone());
    drop(state);
    if let (None, Some(fault)) = (fault_before, dns_fault) {
        tracing::warn!(fault, "the DNS lookup of a member's host name fails or is slow");
    }
}

fn quorum_round_trip(us: &Identity, members: &StoredMembership) -> Option<Duration> {
    let to_voter = |id| match id == us.id() {
        true => Some(Duration::ZERO),
        false => us.pools.of(id)?.round_trip(),
    };
    let quorum = Quorum::of(members.membership());
    let round_trips: BTreeMap<u64, Duration> =
        members.voter_ids().filter_map(|id| Some((id, to_voter(id)?))).collect();
    let reaches_quorum = |within: &Duration| {
        quorum.is_met_by(|id| round_trips.get(&id).is_some_and(|it| it <= within))
    };
    round_trips.values().copied().filter(reaches_quorum).min()
}

struct Monitor {
    us: Arc<Identity>,
    id: u64,
    member: Member,
    pool: Arc<Pool>,
    ping_every: Duration,
}

impl Monitor {
    fn start(us: &Arc<Identity>, id: u64, member: &Member, ping_every: Duration) -> Task {
        let known = us.pools.of_member(id, member.incarnation);
        let pool = known.unwrap_or_else(|| Arc::new(Pool::new(member.incarnation)));
        us.pools.members.lock().insert(id, Arc::clone(&pool));
        let monitor = Self { us: Arc::clone(us), id, member: member.clone(), pool, ping_every };
        Task::spawn(async move {
            tokio::join!(monitor.keep_checking(), monitor.keep_filling(), monitor.keep_resolving());
        })
    }

    async fn keep_checking(&self) {
        let mut connection = self.dial_until_reached().await;
        loop {
            let abandoned = connection.abandoned.clone();
            connection = match self.check(connection).await {
                // All connections to the member were given up during the check, so dial anew.
                Some(old) if old.abandoned.is_set() => self.dial_until_reached().await,
                None if abandoned.is_set() => self.dial_until_reached().await,
                // Swap it for an idle connection, so that all of them are pinged in turn.
                Some(alive) => self.pool.exchange(alive),
                // This connection has failed, so assume that the others are dead too.
                None => {
                    self.pool.abandon_connections();
                    self.pool.note_failure(Reach::Silent);
                    self.dial_until_reached().await
                }
            };
        }
    }

    /// Pings the member on `connection`, and then waits until the next ping is due.
    ///
    /// Returns the same connection if it works, or a new one if the ping is overdue and a new
    /// handshake finishes first. Returns `None` as soon as the connection fails or the member
    /// closes it.
    async fn check(&self, mut connection: Connection) -> Option<Connection> {
        let replacement = async {
            runtime::sleep(OVERDUE).await;
            self.pool.note_failure(Reach::Silent);
            self.dial_until_reached().await
        };
        tokio::select! {
            biased;
            answered = self.ping(&mut connection) => {
                if answered.is_err() {
                    // Without this pause, a member that accepts connections but fails every ping
                    // would be dialled in a busy loop.
                    runtime::sleep(DIAL_AGAIN).await;
                    return None;
                }
            }
            mut fresh = replacement => {
                // A new connection has finished its handshake while the ping is still unanswered.
                // So the member is alive, and the old connections to it are dead.
                self.pool.abandon_connections();
                fresh.abandoned = self.pool.abandoned();
                return Some(fresh);
            }
        }
        let next_ping = runtime::now() + self.ping_every;
        let closed = runtime::timeout_at(next_ping, connection.receive()).await;
        closed.is_none().then_some(connection)
    }

    /// Pings the member and records the round-trip time. The ping is a status request, because
    /// every release answers that, and does so without waiting for its disk.
    async fn ping(&self, connection: &mut Connection) -> Result<(), PeerError> {
        let sent = runtime::now();
        connection.send(codec::encode_status_request(&self.us.status_request())).await?;
        let reply = connection.receive().await?;
        self.pool.note_round_trip(runtime::since(sent));
        if let Reply::Status(report) = reply {
            let uncallable = report.status.network.uncallable_leader;
            self.pool.note_complaint(uncallable == Some(self.us.id()));
        }
        Ok(())
    }

    async fn dial_until_reached(&self) -> Connection {
        let mut pause = DIAL_AGAIN;
        loop {
            let attempt = async {
                match self.dial().await {
                    Ok(connection) => return Some(connection),
                    Err(PeerError::Unwelcome { .. }) => {
                        runtime::sleep(DIAL_AGAIN_IF_UNWELCOME).await
                    }
                    Err(_) => runtime::sleep(pause).await,
                }
                None
            };
            tokio::select! {
                reached = attempt => if let Some(connection) = reached { return connection },
                // The member has just called from a new address or process. Start again, because
                // the current attempt may be waiting at the old address.
                () = self.pool.returned.notified() => {}
            }
            pause = (2 * pause).min(PING_EVERY);
        }
    }

    async fn dial(&self) -> Result<Connection, PeerError> {
        let mut client = PeerClient::new(Arc::clone(&self.us), self.id, &self.member);
        let connected = client.connect().await;
        Ok(connected.inspect_err(|_| self.pool.note_failed_dial())?.0)
    }

    async fn keep_filling(&self) {
        loop {
            // Only voters keep idle connections to each other. No election depends on a learner,
            // and the idle connections of many learners would use up a listener's slots.
            let are_voters = self.us.is_voter(self.id) && self.us.is_voter(self.us.id());
            while (are_voters && self.pool.needs_more()) || self.pool.needs_trial() {
                let Ok(connection) = self.dial().await else { break };
                self.pool.put(connection);
            }
            runtime::sleep(PING_EVERY).await;
        }
    }

    async fn keep_resolving(&self) {
        loop {
            let addresses = self.us.addresses(self.id, self.member.incarnation, &self.member.peer);
            let host = addresses.first().and_then(|it| host_and_port(it)).map(|(host, _)| host);
            self.pool.note_host(host);
            if let Some(host) = host {
                // The result is not needed: the resolver remembers a failed or slow lookup, and
                // `Pools::dns_fault` reports it.
                let _ = self.us.pools.resolver.resolve(host).await;
            }
            runtime::sleep(RESOLVE_EVERY).await;
        }
    }
}
