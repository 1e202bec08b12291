//! Collects the status of all members.
//!
//! A round asks all members in parallel and waits at most a second. Callers that arrive during a
//! round share the next one, so many callers cost no more than one.
//!
//! Members also poll each other every two seconds, and more often when a disk is nearly full. Each
//! reply includes the sender's membership. That is how a removed node learns of its removal,
//! because it gets no more log entries. A node concludes that it was removed only if it has once
//! seen itself in a committed membership. Otherwise it keeps waiting to be added.

use crate::cluster::peers::PeerClient;
use crate::cluster::replica::Replica;
use crate::cluster::reporter::Reporter;
use crate::codec::{self, Reply, Report};
use crate::runtime;
use crate::status::{NodeStatus, RaftState};
use crate::types::{Member, StoredMembership};
use futures_util::future::join_all;
use leasehold_core::ClusterId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// A member that does not reply within this time is unreachable.
pub(super) const ANSWERED_WITHIN: Duration = Duration::from_secs(1);

/// The cluster as one of its nodes sees it.
#[derive(Debug, Clone)]
pub struct ClusterView {
    /// The cluster's id, or `None` before the cluster is bootstrapped.
    pub cluster: Option<ClusterId>,
    /// The leader, according to the reachable nodes.
    pub leader: Option<u64>,
    /// The newest term that any reachable node knows.
    pub term: u64,
    /// The node that collected this view.
    pub this_node: u64,
    /// All members, by id.
    pub nodes: Vec<NodeView>,
}

/// One member.
#[derive(Debug, Clone)]
pub struct NodeView {
    /// The member's node id.
    pub id: u64,
    /// The address that other members use.
    pub peer_addr: String,
    /// The base address that clients use.
    pub http_addr: String,
    /// Whether the member leads, follows, only learns, or is unreachable.
    pub role: NodeRole,
    /// Whether the member votes and counts towards a quorum.
    pub voter: bool,
    /// The index of the last entry in the member's log.
    pub log_index: Option<u64>,
    /// The index of the last entry that the member has applied.
    pub applied_index: Option<u64>,
    /// The version of the member's binary.
    pub version: Option<String>,
    /// The status that the member has reported, or `None` if it is unreachable.
    pub status: Option<NodeStatus>,
    /// How far the member's wall clock is ahead of this node's, accurate to half a round trip. It
    /// is for display only.
    pub clock_ahead_ms: Option<i64>,
    /// Why the member did not answer, if it did not.
    pub unreachable: Option<String>,
    /// Why the member could not help to form a quorum although it answers, such as a full disk.
    pub unhealthy: Option<&'static str>,
}

/// The role of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeRole {
    /// The member is the leader.
    Leader,
    /// The member follows the leader, and is a voter.
    Follower,
    /// The member receives the log, but does not vote.
    Learner,
    /// The member does not answer.
    Unreachable,
}

/// The result of asking one member for its status.
#[derive(Debug, Clone)]
pub(crate) struct Surveyed {
    pub(crate) member: Member,
    pub(crate) voter: bool,
    /// The member's report and how far its wall clock was ahead, in milliseconds, or else why it
    /// did not answer.
    pub(crate) reply: Result<(Report, i64), String>,
}

impl Surveyed {
    pub(crate) fn report(&self) -> Option<&Report> {
        self.reply.as_ref().ok().map(|(report, _)| report)
    }
}

/// The results of one round of status requests, by id, for all members except this node.
pub(crate) type Round = BTreeMap<u64, Surveyed>;

/// A client for each other member.
pub(super) type Lines<T = PeerClient> = BTreeMap<u64, (Member, T)>;

/// Polls the other members over connections that it keeps open.
pub(crate) struct Survey {
    replica: Arc<Replica>,
    connections: Mutex<Connections>,
    unhealthy: parking_lot::Mutex<Vec<(u64, &'static str)>>,
    /// The result of the last round, for callers that cannot wait for a new one. It has its own
    /// lock, because `connections` stays locked during a round.
    latest: parking_lot::Mutex<Arc<Round>>,
}

#[derive(Default)]
struct Connections {
    lines: Lines,
    last: Option<(Instant, Arc<Round>)>,
}

impl Survey {
    pub(crate) fn new(replica: Arc<Replica>) -> Self {
        Self {
            replica,
            connections: Mutex::default(),
            unhealthy: Default::default(),
            latest: Default::default(),
        }
    }

    /// The result of the last round, which is a few seconds old at most.
    pub(crate) fn latest(&self) -> Arc<Round> {
        Arc::clone(&self.latest.lock())
    }

    /// The other voters that were unhealthy in the last round, and why.
    pub(crate) fn unhealthy(&self) -> Vec<(u64, &'static str)> {
        self.unhealthy.lock().clone()
    }

    fn has_leader(&self, round: &Round) -> bool {
        let mut reports = round.values().filter_map(Surveyed::report);
        self.replica.raft.is_leader() || reports.any(|it| it.status.state == RaftState::Leader)
    }

    /// Returns the result of a round that began after this call.
    pub(crate) async fn round(&self) -> Arc<Round> {
        let asked = runtime::now();
        let mut connections = self.connections.lock().await;
        if let Some((_, round)) = connections.last.as_ref().filter(|(began, _)| *began >= asked) {
            return Arc::clone(round);
        }
        let began = runtime::now();
        let round = Arc::new(self.ask_all(&mut connections.lines).await);
        // Every request times out after `ANSWERED_WITHIN`, so a much longer round means that this
        // process was frozen. The peers' clock readings are then outdated, and must not be compared
        // with this node's clock.
        if runtime::since(began) < 2 * ANSWERED_WITHIN {
            let reports = round.values().filter_map(Surveyed::report);
            let clocks = reports.map(|report| report.status.wall_clock_ms).collect();
            runtime::record_clock().compare(clocks);
        }
        let reports = round.values().filter_map(Surveyed::report);
        for reached in reports.flat_map(|report| &report.notes.reached) {
            self.replica.identity.note_hearsay(reached);
        }
        let (voters, has_leader) = (round.iter().filter(|it| it.1.voter), self.has_leader(&round));
        *self.unhealthy.lock() = voters
            .filter_map(|(id, one)| Some((*id, one.report()?.unhealthy(has_leader)?)))
            .collect();
        *self.latest.lock() = Arc::clone(&round);
        connections.last = Some((began, Arc::clone(&round)));
        round
    }

    async fn ask_all(&self, lines: &mut Lines) -> Round {
        let members = self.replica.members();
        let voters: Vec<u64> = members.voter_ids().collect();
        follow_members(lines, &self.replica, &members);
        let ask = codec::encode_status_request(&self.replica.identity.status_request());
        let asked = lines.iter_mut().map(|(id, (member, line))| {
            let (ask, voter) = (ask.clone(), voters.contains(id));
            async move {
                let reply = ask_one(line, ask).await;
                (*id, Surveyed { member: member.clone(), voter, reply })
            }
        });
        join_all(asked).await.into_iter().collect()
    }
}

/// Drops the clients of members that left or moved, and adds those of new ones.
pub(super) fn follow_members<T: From<PeerClient>>(
    lines: &mut Lines<T>,
    replica: &Replica,
    members: &StoredMembership,
) {
    let others: BTreeMap<u64, Member> = members
        .nodes()
        .filter(|(id, _)| **id != replica.identity.id())
        .map(|(id, member)| (*id, member.clone()))
        .collect();
    lines.retain(|id, (member, _)| others.get(id) == Some(member));
    for (id, member) in &others {
        let line =
            || (member.clone(), PeerClient::new(replica.identity.clone(), *id, member).into());
        lines.entry(*id).or_insert_with(line);
    }
}

async fn ask_one(line: &mut PeerClient, ask: Vec<u8>) -> Result<(Report, i64), String> {
    let began = runtime::now();
    let call = line.call(ask, ANSWERED_WITHIN);
    match runtime::timeout_at(began + ANSWERED_WITHIN, call).await {
        None => {
            Err(format!("this member sent no status within {} ms", ANSWERED_WITHIN.as_millis()))
        }
        Some(Ok(Reply::Status(report))) => {
            let ahead = clock_ahead_ms(report.status.wall_clock_ms, runtime::since(began));
            Ok((*report, ahead))
        }
        Some(Ok(_)) => Err("the node's reply does not match the request".to_owned()),
        Some(Err(cause)) => Err(leasehold_util::error_chain(&cause)),
    }
}

/// How far a peer's wall clock, which read `theirs`, is ahead of this node's. The call lasted
/// `took`, and the peer is assumed to have read its clock halfway through it.
fn clock_ahead_ms(theirs: u64, took: Duration) -> i64 {
    let theirs = i128::from(theirs) + took.as_millis() as i128 / 2;
    let ahead = theirs - i128::from(runtime::system_clock_ms());
    i64::try_from(ahead).unwrap_or(if ahead < 0 { i64::MIN } else { i64::MAX })
}

impl Survey {
    pub(crate) async fn cluster_view(&self, reporter: &Reporter) -> ClusterView {
        let (replica, round) = (&self.replica, self.round().await);
        let (this_node, own, has_leader) = (replica.id, reporter.report(), self.has_leader(&round));
        let (member, voter) = (replica.identity.member(), replica.is_voter(this_node));
        let mut nodes = vec![view(this_node, &member, voter, Ok(&own), has_leader)];
        nodes.extend(round.iter().map(|(id, Surveyed { member, voter, reply })| NodeView {
            clock_ahead_ms: reply.as_ref().ok().map(|(_, ahead)| *ahead),
            ..view(*id, member, *voter, reply.as_ref().map(|(report, _)| report), has_leader)
        }));
        nodes.sort_by_key(|node| node.id);
        let statuses = || nodes.iter().filter_map(|node| Some((node.id, node.status.as_ref()?)));
        // Two nodes may both claim to lead, if one was deposed and does not know it yet. The real
        // leader has the higher term.
        let leading = statuses().filter(|(_, status)| status.state == RaftState::Leader);
        let leader = leading.max_by_key(|(_, status)| status.term).map(|(id, _)| id);
        let term = statuses().map(|(_, status)| status.term).max().unwrap_or(own.status.term);
        if let Some(node) = nodes.iter_mut().find(|node| Some(node.id) == leader) {
            node.role = NodeRole::Leader;
        }
        let cluster = replica.shared.table.read().cluster();
        ClusterView { cluster, leader, term, this_node, nodes }
    }
}

fn view(
    id: u64,
    member: &Member,
    voter: bool,
    report: Result<&Report, &String>,
    has_leader: bool,
) -> NodeView {
    let status = report.map(|report| &report.status);
    NodeView {
        id,
        peer_addr: member.peer.clone(),
        http_addr: member.http.clone(),
        role: match status {
            Err(_) => NodeRole::Unreachable,
            Ok(_) if voter => NodeRole::Follower,
            Ok(_) => NodeRole::Learner,
        },
        voter,
        log_index: status.ok().and_then(|status| status.log_index),
        applied_index: status.ok().and_then(|status| status.applied_index),
        version: status.ok().map(|status| status.version.clone()),
        status: status.ok().cloned(),
        clock_ahead_ms: None,
        unreachable: status.err().cloned(),
        unhealthy: report.ok().and_then(|report| report.unhealthy(has_leader)),
    }
}
