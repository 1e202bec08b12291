//! The status that a node reports to its peers.
//!
//! Later releases may append fields, which readers ignore. Existing fields never move, disappear or
//! change their meaning.

use super::peer::MESSAGE;
use super::raft::{StoredLogId, log_id_in, log_id_out};
use super::{DecodeError, Reader, peer, write_bare};
use crate::codec::NodeInfo;
use crate::status::{Members, NodeStatus};
use serde::{Deserialize, Serialize};

/// The longest text in a status, in bytes.
const TEXT_BYTES_MAX: usize = 1_024;

/// Carries the sender's current addresses, which may differ from those in the membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StatusRequest {
    pub(crate) from: u64,
    pub(crate) info: NodeInfo,
}

/// A node's status, and its membership if no change is pending.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) status: NodeStatus,
    pub(crate) members: Members,
}

/// `status.timing` follows this. Older releases do not send it.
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
    let mut out = Vec::new();
    write_bare(&sent, &mut out);
    if let Some(timing) = &report.status.timing {
        write_bare(timing, &mut out);
    }
    out
}

pub(super) fn status_in(bytes: &[u8]) -> Result<Report, DecodeError> {
    let mut reader = Reader::new(MESSAGE, bytes);
    let mut sent: SentReport = reader.read()?;
    if !reader.rest.is_empty() {
        sent.status.timing = Some(reader.read()?);
    }
    let incarnations = sent.members.into_iter().map(|(id, bits)| (id, u128::from_be_bytes(bits)));
    let members =
        Members { at: sent.members_at.map(log_id_in), incarnations: incarnations.collect() };
    Ok(Report { status: truncate_texts(sent.status), members })
}

pub(crate) fn encode_status_request(ask: &StatusRequest) -> Vec<u8> {
    peer::message(peer::STATUS, ask, &[])
}

fn truncate_texts(mut status: NodeStatus) -> NodeStatus {
    for text in [&mut status.version, &mut status.commit].into_iter().chain(&mut status.waits_for) {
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
        let mut bytes = status_out(&samples::report());
        bytes.extend_from_slice(b"of a later version");
        assert_eq!(status_in(&bytes).expect("the known part is whole"), samples::report());
        let known = status_out(&samples::report()).len();
        let mut earlier = samples::report();
        earlier.status.timing = None;
        let first = status_out(&earlier).len();
        assert_eq!(status_in(&bytes[..first]).expect("an earlier version"), earlier);
        let mut cut = (0..known).filter(|at| *at != first);
        assert!(cut.all(|at| status_in(&bytes[..at]).is_err()), "no part may be missing");
    }

    #[test]
    fn texts_of_a_peer_are_cut_at_a_bound() {
        let mut report = samples::report();
        report.status.waits_for = Some("ä".repeat(TEXT_BYTES_MAX));
        let back = status_in(&status_out(&report)).expect("it was just written");
        assert_eq!(back.status.waits_for, Some("ä".repeat(TEXT_BYTES_MAX / 2)));
    }
}
