//! Snapshot rows. The chunk carries the version byte; a client's address or a domain's share is the
//! row's tail.

use super::{DecodeError, Format, Reader, write_bare, write_tail};
use leasehold_core::row::Row;
use std::sync::Arc;

pub(crate) const ROW: Format = Format { what: "snapshot row", version: 1 };

pub(crate) fn encode_row(row: &Row, out: &mut Vec<u8>) {
    write_bare(row, out);
    match row {
        Row::Domain { settings, .. } => write_tail(&settings.limits.share, out),
        _ => write_tail(&row.address(), out),
    }
}

pub(crate) fn decode_row(bytes: &[u8]) -> Result<Row, DecodeError> {
    let mut reader = Reader::new(ROW, bytes);
    let mut row: Row = reader.read()?;
    if let Row::Domain { settings, .. } = &mut row {
        settings.limits.share = reader.tail()?;
        return Ok(row);
    }
    let address = reader.tail()?;
    match &mut row {
        Row::Lease(lease) => lease.address = address,
        Row::Grant(grant) => Arc::make_mut(grant).address = address,
        Row::Ticket(ticket) => Arc::make_mut(ticket).address = address,
        _ => {}
    }
    Ok(row)
}
