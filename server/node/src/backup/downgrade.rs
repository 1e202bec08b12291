//! Backups that earlier releases can read.
//!
//! Version 4 of the commands stores audit records, which version 3 can hold by their names. So a
//! backup is of version 3 at most, unless a domain has a share. What version 2 stores is only for display, so a backup for
//! release 0.1.0 restores the same locks and tokens without it. Version 3 stores nothing before the
//! first write of the catalog. After that there is no such backup: it would lack the catalog.

use crate::change::action_name;
use crate::codec::{self, DecodeError};
use crate::storage::history::Parcel;
use leasehold_core::command::{Action, Stage};
use leasehold_core::row::Row;
use leasehold_core::{Command, Frozen};
use std::sync::Arc;

/// The level of a backup of `state`, if possible one that the `first_release` can read.
pub(super) fn level(state: &Frozen, first_release: bool) -> u16 {
    match state.level() {
        level if state.has_shares() => level,
        ..=Command::FOURTH if first_release && state.catalog().version() == 0 => Command::FIRST,
        Command::FOURTH => Command::THIRD,
        level => level,
    }
}

pub(super) fn row(mut row: Row, level: u16) -> Row {
    match &mut row {
        Row::Head(head) => head.level = level,
        _ if level > Command::FIRST => {}
        Row::Lease(lease) => lease.address = None,
        Row::Grant(grant) => Arc::make_mut(grant).address = None,
        Row::Ticket(ticket) => Arc::make_mut(ticket).address = None,
        _ => {}
    }
    row
}

pub(super) fn history(parcel: &mut Parcel, level: u16) -> Result<(), DecodeError> {
    let is_first = level == Command::FIRST;
    for bytes in parcel.records.iter_mut().filter(|_| is_first) {
        let mut record = codec::decode_record(&std::mem::take(bytes))?;
        Arc::make_mut(&mut record.grant).address = None;
        (record.renewed_at_ms, record.lease_metadata) = (None, None);
        codec::encode_record(&record, bytes);
    }
    for (_, bytes) in &mut parcel.audits {
        let (at_ms, mut record) = codec::decode_audit(&std::mem::take(bytes))?;
        match &mut record.order.action {
            // The result of the record still says that it was done.
            Action::ChangeCluster { stage: stage @ Stage::Done, .. } if is_first => {
                *stage = Stage::Begun;
            }
            Action::Hold { .. } | Action::LiftHold | Action::ChangeCatalog { .. } if is_first => {
                continue;
            }
            hold @ (Action::Hold { .. } | Action::LiftHold) => {
                let action = action_name(hold).into();
                *hold = Action::ChangeCatalog { action, target: "cluster".into() };
            }
            _ => {}
        }
        codec::encode_audit(at_ms, &record, bytes);
    }
    parcel.audits.retain(|(_, bytes)| !bytes.is_empty());
    Ok(())
}
