//! A backup that release 0.1.0 can read. What version 2 of the commands stores is only for display,
//! so a backup without it restores the same locks and tokens. Version 3 stores nothing before
//! the first write of the catalog. After that there is no such backup: it would lack the policies.

use crate::codec::{self, DecodeError};
use crate::storage::history::Parcel;
use leasehold_core::command::{Action, Stage};
use leasehold_core::row::Row;
use leasehold_core::{Command, Frozen};
use std::sync::Arc;

pub(super) fn is_possible(state: &Frozen) -> bool {
    state.level() <= Command::THIRD && state.catalog().version() == 0
}

pub(super) fn row(mut row: Row) -> Row {
    match &mut row {
        Row::Head(head) => head.level = Command::FIRST,
        Row::Lease(lease) => lease.address = None,
        Row::Grant(grant) => Arc::make_mut(grant).address = None,
        Row::Ticket(ticket) => Arc::make_mut(ticket).address = None,
        _ => {}
    }
    row
}

pub(super) fn history(parcel: &mut Parcel) -> Result<(), DecodeError> {
    for bytes in &mut parcel.records {
        let mut record = codec::decode_record(&std::mem::take(bytes))?;
        Arc::make_mut(&mut record.grant).address = None;
        (record.renewed_at_ms, record.lease_metadata) = (None, None);
        codec::encode_record(&record, bytes);
    }
    for (_, bytes) in &mut parcel.audits {
        let (at_ms, mut record) = codec::decode_audit(&std::mem::take(bytes))?;
        // The result of the record still says that it was done.
        if let Action::ChangeCluster { stage: stage @ Stage::Done, .. } = &mut record.order.action {
            *stage = Stage::Begun;
        }
        codec::encode_audit(at_ms, &record, bytes);
    }
    Ok(())
}
