//! Encodes the status request with which members ping each other, and the report that answers it.
//!
//! Later releases may append fields, which readers ignore. Existing fields never move, disappear or
//! change their meaning.

use super::peer::MESSAGE;
use super::raft::{StoredLogId, log_id_in, log_id_out};
use super::watermark::{log_end_in, log_end_out};
use super::{DecodeError, Reader, peer, write_bare};
use crate::codec::NodeInfo;
use crate::log_end::LogEnd;
use crate::status::{Members, NodeStatus};
use serde::{Deserialize, Serialize};

/// The longest text in a status, in bytes.
const TEXT_BYTES_MAX: usize = 1_024;

/// A request for a node's status. It also tells the sender's current addresses, which may differ
/// from those in the membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StatusRequest {
    pub(crate) from: u64,
    pub(crate) info: NodeInfo,
}

/// A node's answer to a status request. `members` is empty while a change of the membership is not
/// committed yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) status: NodeStatus,
    pub(crate) members: Members,
    pub(crate) health: Health,
    pub(crate) notes: Notes,
}

/// What a node tells the other members to help them after addresses have changed. The order of
/// fields is the encoded format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notes {
    /// The addresses at which this node currently reaches other members. Two members that have both
    /// moved can find each other through these.
    pub(crate) reached: Vec<Reached>,
    /// The admin who has confirmed at this node that the cluster has moved to new addresses, for
    /// the audit record. `None` once the membership has the node's new address.
    pub(crate) move_confirmed_by: Option<MoveAuthor>,
}

/// A member, and a peer address at which it answers. The order of fields is the encoded format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reached {
    pub(crate) id: u64,
    #[serde(with = "leasehold_core::stored::be_bytes")]
    pub(crate) incarnation: u128,
    pub(crate) peer: String,
}

/// The admin who has confirmed that a cluster has moved to new addresses. The order of fields is
/// the encoded format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MoveAuthor {
    pub(crate) principal: String,
    /// The address that the request came from.
    pub(crate) source: String,
}

/// The last part of an encoded report.
#[derive(Serialize, Deserialize)]
struct SentNotes {
    uncallable_leader: Option<u64>,
    command_version_max: Option<u16>,
    notes: Notes,
}

/// The facts that decide whether a node can help to form a quorum. The order of fields is the
/// encoded format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Health {
    /// Whether the node is the leader, or has recently had a message from its leader.
    pub(crate) led: bool,
    /// Whether the node refuses log entries because its disk is full.
    pub(crate) spent: bool,
    /// Whether a write of the node's log has been waiting for the disk for several seconds.
    pub(crate) stalled: bool,
    /// The last term in which the node's running process was the leader, or 0. That process has
    /// every entry that was committed up to that term.
    pub(crate) led_term: u64,
    #[serde(skip)]
    pub(crate) log: LogEnd,
}

impl Report {
    /// Why the node could not help to form a quorum, or `None` if it is healthy.
    ///
    /// `has_leader` says whether any member leads. Without a leader, it is no fault of the node
    /// that it gets no heartbeats or has not caught up.
    pub(crate) fn unhealthy(&self, has_leader: bool) -> Option<&'static str> {
        let health = self.health;
        let reasons = [
            (health.log.possible_loss.is_some(), "the end of its log may be lost"),
            (health.spent, "its disk has no room for log entries"),
            (health.stalled, "a write to its disk has stalled"),
            (
                self.is_too_far(),
                "it is too far from the others: its round-trip time is too long for its \
                 --raft-profile",
            ),
            (has_leader && !health.led, "it receives no heartbeats from the leader"),
            (has_leader && self.status.waits_for.is_some(), "it has not caught up"),
        ];
        reasons.into_iter().find_map(|(holds, why)| holds.then_some(why))
    }

    /// Whether every heartbeat between this node and a quorum would time out.
    fn is_too_far(&self) -> bool {
        let round_trip_us = self.status.network.round_trip_us;
        round_trip_us.is_some_and(|us| us / 1_000 >= self.status.timing.heartbeat_ms)
    }
}

/// The first part of an encoded report. The timing, the health, the end of the log, the network and
/// [`SentNotes`] follow.
#[derive(Serialize, Deserialize)]
struct SentReport {
    status: NodeStatus,
    members_at: Option<StoredLogId>,
    members: Vec<(u64, [u8; 16])>,
}

pub(super) fn status_out(report: &Report) -> Vec<u8> {
    let incarnations = report.members.incarnations.iter();
    let sent = SentReport {
        status: truncate_texts(report.status.clone()),
        members_at: report.members.at.map(log_id_out),
        members: incarnations.map(|(id, bits)| (*id, bits.to_be_bytes())).collect(),
    };
    let NodeStatus { timing, network, command_version_max, .. } = &sent.status;
    let notes = SentNotes {
        uncallable_leader: network.uncallable_leader,
        command_version_max: *command_version_max,
        notes: report.notes.clone(),
    };
    let log_end = log_end_out(report.health.log);
    let mut out = Vec::new();
    write_bare(&(&sent, timing, report.health, log_end, network, notes), &mut out);
    out
}

pub(super) fn status_in(bytes: &[u8]) -> Result<Report, DecodeError> {
    let mut reader = Reader::new(MESSAGE, bytes);
    let mut sent: SentReport = reader.read()?;
    sent.status.timing = reader.read()?;
    let mut health: Health = reader.read()?;
    health.log = log_end_in(reader.read()?);
    sent.status.network = reader.read()?;
    let SentNotes { uncallable_leader, command_version_max, notes } = reader.read()?;
    sent.status.network.uncallable_leader = uncallable_leader;
    sent.status.command_version_max = command_version_max;

    let incarnations = sent.members.into_iter().map(|(id, bits)| (id, u128::from_be_bytes(bits)));
    let members =
        Members { at: sent.members_at.map(log_id_in), incarnations: incarnations.collect() };
    Ok(Report { status: truncate_texts(sent.status), members, health, notes })
}

pub(crate) fn encode_status_request(ask: &StatusRequest) -> Vec<u8> {
    peer::message(peer::STATUS, ask, &[])
}

fn truncate_texts(mut status: NodeStatus) -> NodeStatus {
    let optional = status.waits_for.iter_mut().chain(&mut status.network.dns_fault);
    for text in [&mut status.version, &mut status.commit].into_iter().chain(optional) {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::samples;

    #[test]
    fn what_a_later_version_says_beyond_this_one_is_passed_over() {
        let report = samples::report();
        let known = status_out(&report);
        let bytes = [&known[..], b"of a later version"].concat();
        assert_eq!(status_in(&bytes).expect("the known part is whole"), report);
        let is_refused = |end| status_in(&known[..end]).is_err();
        assert!((0..known.len()).all(is_refused), "no part may be missing");
    }

    #[test]
    fn a_member_that_answers_is_unfit_for_a_reason_that_it_names() {
        let well = Health { led: true, ..Health::default() };
        let unhealthy = |health, waits: bool, has_leader| {
            let mut report = Report { health, ..samples::report() };
            report.status.waits_for = waits.then(|| "the log".to_owned());
            report.unhealthy(has_leader).unwrap_or_default()
        };
        assert_eq!(unhealthy(well, false, true), "");
        assert_eq!(unhealthy(Health::default(), true, false), "", "all wait for an election");
        assert!(unhealthy(Health::default(), false, true).contains("no heartbeats"));
        assert!(unhealthy(Health { spent: true, ..well }, false, true).contains("no room"));
        assert!(unhealthy(Health { stalled: true, ..well }, false, true).contains("a write"));
        assert!(unhealthy(samples::health(), false, false).contains("may be lost"));
        assert!(unhealthy(well, true, true).contains("caught up"));
    }

    #[test]
    fn texts_of_a_peer_are_cut_at_a_bound() {
        let mut report = samples::report();
        report.status.waits_for = Some("ä".repeat(TEXT_BYTES_MAX));
        let back = status_in(&status_out(&report)).expect("it was just written");
        assert_eq!(back.status.waits_for, Some("ä".repeat(TEXT_BYTES_MAX / 2)));
    }
}
