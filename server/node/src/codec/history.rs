//! Encodes the values in the history file: the records of ended grants, the audit records, and
//! blocks of the changes that watchers read.
//!
//! A *tail* holds the fields that a later release has added to a value. It follows the original
//! fields, and is left out while they are unset.

use super::{DecodeError, Format, Reader, versioned, write, write_bare, write_tail, write_tails};
use crate::change::{Change, ChangeKind};
use leasehold_core::command::{PolicyVerdict, WorkOutcome};
use leasehold_core::outcome::{AuditRecord, Grant, GrantRecord};
use std::sync::Arc;

const RECORD: Format = Format { what: "history record", version: 1 };
const AUDIT: Format = Format { what: "record of the audit log", version: 1 };
const CHANGES: Format = Format { what: "block of change events", version: 1 };

pub(crate) fn encode_record(record: &GrantRecord, out: &mut Vec<u8>) {
    let GrantRecord { grant, how, ended_at_ms, renewed_at_ms, lease_metadata, outcome } = record;
    write(RECORD, &(grant, how, ended_at_ms), out);
    let first = (grant.address, *renewed_at_ms, lease_metadata.as_ref());
    match outcome {
        Some(_) => write_bare(&(first, grant.permit, outcome), out),
        None => write_tails(&first, grant.permit, out),
    }
}

pub(crate) fn decode_record(bytes: &[u8]) -> Result<GrantRecord, DecodeError> {
    let mut reader = Reader::new(RECORD, versioned(RECORD, bytes)?);
    let (grant, how, ended_at_ms) = reader.read()?;
    let (address, renewed_at_ms, lease_metadata) = reader.read_or_default()?;
    let (permit, outcome) = reader.tails()?;
    let grant = Arc::new(Grant { address, permit, ..grant });
    Ok(GrantRecord { grant, how, ended_at_ms, renewed_at_ms, lease_metadata, outcome })
}

pub(crate) fn encode_audit(at_ms: u64, record: &AuditRecord, out: &mut Vec<u8>) {
    write(AUDIT, &(at_ms, record), out);
    write_tail(&record.order.settings, out);
}

/// Decodes an audit record, and returns its time in milliseconds together with it.
pub(crate) fn decode_audit(bytes: &[u8]) -> Result<(u64, AuditRecord), DecodeError> {
    let mut reader = Reader::new(AUDIT, versioned(AUDIT, bytes)?);
    let (at_ms, mut record): (u64, AuditRecord) = reader.read()?;
    record.order.settings = reader.tail()?;
    Ok((at_ms, record))
}

/// Encodes a block of changes. Their revisions must be consecutive, because they are not encoded:
/// the caller stores only the first, as the block's key.
///
/// One tail holds the policies' verdicts on the grants, and a second the outcomes of their work.
/// Each item has the position of its change in the block.
pub(crate) fn encode_changes(changes: &[Change], out: &mut Vec<u8>) {
    write(CHANGES, &changes, out);
    let verdicts = changes.iter().enumerate().filter_map(|(at, change)| match &change.kind {
        ChangeKind::Granted { policies: Some(verdicts), .. } => Some((at, verdicts)),
        _ => None,
    });
    let outcomes = changes.iter().enumerate().filter_map(|(at, change)| match change.kind {
        ChangeKind::Ended { outcome, .. } => Some((at, outcome?)),
        _ => None,
    });
    let outcomes = Some(Vec::from_iter(outcomes)).filter(|all| !all.is_empty());
    write_tails(&Vec::from_iter(verdicts), outcomes, out);
}

/// Decodes a block of changes, and gives them consecutive revisions from `first` on.
pub(crate) fn decode_changes(first: u64, bytes: &[u8]) -> Result<Vec<Change>, DecodeError> {
    let mut reader = Reader::new(CHANGES, versioned(CHANGES, bytes)?);
    let mut changes: Vec<Change> = reader.read()?;
    let (verdicts, outcomes) =
        reader.tails::<Vec<(usize, Arc<[PolicyVerdict]>)>, Vec<(usize, WorkOutcome)>>()?;
    for (at, told) in outcomes.unwrap_or_default() {
        match changes.get_mut(at).map(|change| &mut change.kind) {
            Some(ChangeKind::Ended { outcome, .. }) => *outcome = Some(told),
            _ => return Err(DecodeError::Unused { what: CHANGES.what }),
        }
    }
    for (at, verdicts) in verdicts {
        match changes.get_mut(at).map(|change| &mut change.kind) {
            Some(ChangeKind::Granted { policies, .. }) => *policies = Some(verdicts),
            _ => return Err(DecodeError::Unused { what: CHANGES.what }),
        }
    }
    for (change, nth) in changes.iter_mut().zip(0..) {
        change.revision = first.saturating_add(nth);
    }
    Ok(changes)
}
