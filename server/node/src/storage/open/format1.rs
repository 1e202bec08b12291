//! Reads the Raft log of a data directory in format 1, so that it can be migrated. That format
//! stores the log in a redb database, with one table for the entries and one for the vote and other
//! single values.

use super::{OpenError, probe};
use crate::codec;
use crate::storage::fatal::AnyError;
use crate::storage::log::{Image, Record};
use redb::{Database, ReadableDatabase as _, ReadableTable, TableDefinition};
use std::path::Path;

const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

/// Reads the log of format 1 at `path`, and converts it to the current format in memory. The file
/// is not changed.
pub(super) fn read(path: &Path) -> Result<Image, OpenError> {
    probe::probe(path, convert)
}

fn convert(db: &Database) -> Result<Image, AnyError> {
    let txn = db.begin_read()?;
    let meta = txn.open_table(META)?;
    let incarnation = meta
        .get("incarnation")?
        .ok_or("the Raft log has no incarnation (the id that was created with the log)")?;
    let mut image = Image::new(u128::from_be_bytes(incarnation.value().try_into()?))?;
    if let Some(node) = meta.get("node")? {
        image.add(Record::Node(u64::from_be_bytes(node.value().try_into()?)))?;
    }
    // This key is present once the node has seen itself in the membership of its cluster.
    if meta.get("member")?.is_some() {
        image.add(Record::Member)?;
    }
    if let Some(vote) = meta.get("vote")? {
        image.add(Record::Vote(codec::decode_vote(vote.value())?))?;
    }
    // The table may still contain purged entries, so copy only those after the purge.
    let mut first = 0;
    if let Some(purged) = meta.get("purged")? {
        let purged = codec::decode_log_id(purged.value())?;
        image.add(Record::Purge(purged))?;
        first = purged.index + 1;
    }
    for row in txn.open_table(LOG)?.range(first..)? {
        image.add(Record::Entry(row?.1.value()))?;
    }
    if let Some(committed) = meta.get("committed")? {
        image.add(Record::Committed(codec::decode_log_id(committed.value())?))?;
    }
    Ok(image)
}
