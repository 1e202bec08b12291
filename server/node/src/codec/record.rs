//! History records: grants that ended.

use super::row_parts::{StoredGrant, grant_in, grant_out};
use super::words::{StoredEnded, StoredMetadata, ended_in, ended_out, metadata_in, metadata_out};
use super::{DecodeError, Format, read_with_tail, versioned, write, write_tail};
use leasehold_core::outcome::GrantRecord;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

pub(super) const RECORD: Format = Format { what: "history record", version: 1 };

#[derive(Serialize, Deserialize)]
struct StoredRecord<'a> {
    #[serde(borrow)]
    grant: StoredGrant<'a>,
    how: StoredEnded,
    ended_at_ms: u64,
}

#[derive(Serialize, Deserialize, Default, PartialEq)]
struct Tail<'a> {
    address: Option<IpAddr>,
    renewed_at_ms: Option<u64>,
    #[serde(borrow)]
    lease_metadata: Option<StoredMetadata<'a>>,
}

/// Appends the record to `out`.
pub(crate) fn encode_record(record: &GrantRecord, out: &mut Vec<u8>) {
    let stored = StoredRecord {
        grant: grant_out(&record.grant),
        how: ended_out(record.how),
        ended_at_ms: record.ended_at_ms,
    };
    write(RECORD, &stored, out);
    let tail = Tail {
        address: record.grant.address,
        renewed_at_ms: record.renewed_at_ms,
        lease_metadata: metadata_out(record.lease_metadata.as_ref()),
    };
    write_tail(&tail, out);
}

pub(crate) fn decode_record(bytes: &[u8]) -> Result<GrantRecord, DecodeError> {
    let (stored, tail): (StoredRecord<'_>, Tail<'_>) =
        read_with_tail(RECORD, versioned(RECORD, bytes)?)?;
    Ok(GrantRecord {
        grant: Arc::new(grant_in(stored.grant, tail.address)?),
        how: ended_in(stored.how),
        ended_at_ms: stored.ended_at_ms,
        renewed_at_ms: tail.renewed_at_ms,
        lease_metadata: metadata_in(tail.lease_metadata),
    })
}
