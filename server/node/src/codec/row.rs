//! Encodes the rows of a snapshot. Each is one item of the lock table, such as a lease, a grant or
//! a *ticket* (a waiter's place in a queue). A row has no version byte of its own, because the
//! chunk that contains it has one.
//!
//! The derived encoding of a row skips the fields that later releases have added. This file writes
//! them after the row, as its *tail*, in the order in which they were added. Unset fields at the
//! end are left out, so a row that uses no new feature keeps the bytes that an older release can
//! read.

use super::{DecodeError, Format, Reader, write_bare, write_tail, write_tails};
use leasehold_core::row::Row;
use std::sync::Arc;

pub(crate) const ROW: Format = Format { what: "snapshot row", version: 1 };

pub(crate) fn encode_row(row: &Row, out: &mut Vec<u8>) {
    write_bare(row, out);
    match row {
        Row::Domain { settings, .. } => {
            write_tails(&settings.limits.share, settings.limits.hold_target_ms, out);
        }
        Row::Head(head) => {
            // The calendar lists when the wall clock was set back, and is left out if it never was.
            let calendar = Some(head.calendar).filter(|calendar| !calendar.is_plain());
            write_tails(&head.has_used_permits, calendar, out);
        }
        Row::Grant(grant) => write_tails(&grant.address, grant.permit, out),
        // The newest fields of a ticket. `called` means that its turn has come, and the lock is
        // held for it while its policies are evaluated again. `approval` is what they saw when the
        // request arrived.
        Row::Ticket(ticket) if ticket.called || !ticket.approval.is_default() => {
            write_bare(&(ticket.address, ticket.permits, ticket.approval, ticket.called), out);
        }
        Row::Ticket(ticket) => write_tails(&ticket.address, ticket.permits, out),
        _ => write_tail(&row.address(), out),
    }
}

pub(crate) fn decode_row(bytes: &[u8]) -> Result<Row, DecodeError> {
    let mut reader = Reader::new(ROW, bytes);
    let mut row: Row = reader.read()?;
    match &mut row {
        Row::Domain { settings, .. } => {
            (settings.limits.share, settings.limits.hold_target_ms) = reader.tails()?;
        }
        Row::Head(head) => {
            let (has_used_permits, calendar) = reader.tails()?;
            head.has_used_permits = has_used_permits;
            head.calendar = calendar.unwrap_or_default();
        }
        Row::Lease(lease) => lease.address = reader.tail()?,
        Row::Grant(grant) => {
            let grant = Arc::make_mut(grant);
            (grant.address, grant.permit) = reader.tails()?;
        }
        Row::Ticket(ticket) => {
            let ticket = Arc::make_mut(ticket);
            ticket.address = reader.read_or_default()?;
            ticket.permits = reader.read_or_default()?;
            (ticket.approval, ticket.called) = reader.tail()?;
        }
        _ => reader.end()?,
    }
    Ok(row)
}
