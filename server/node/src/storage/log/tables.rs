//! The layout of `log.redb`, and what is read and checked when it is opened.

use super::growth::Growth;
use super::terms::Durable;
use crate::codec::{self, DecodeError};
use crate::runtime;
use crate::types::{Entry, LeaderId, LogId, Vote};
use redb::{ReadableDatabase, ReadableTable, TableDefinition};

/// Entries by index.
pub(crate) const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
/// `vote`, `committed`, `purged`; `incarnation`, `node`, `member`.
pub(crate) const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

pub(crate) const VOTE: &str = "vote";
pub(crate) const COMMITTED: &str = "committed";
pub(crate) const PURGED: &str = "purged";
/// Created with the file, so a node that loses its vote loses its incarnation too.
const INCARNATION: &str = "incarnation";
/// The id under which the node has voted.
const NODE: &str = "node";
/// Present once the node has seen itself in the membership.
pub(crate) const MEMBER: &str = "member";

/// What a log file held when it was opened.
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) incarnation: u128,
    /// The node's id, once it has run.
    pub(crate) node: Option<u64>,
    /// It is known to have been a member of its cluster.
    pub(crate) was_member: bool,
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    pub(crate) last: Option<LogId>,
    /// The first index, if nothing was purged.
    pub(crate) origin: u64,
    pub(crate) growth: Growth,
    pub(crate) durable: Durable,
    /// The highest version of commands in an entry.
    pub(crate) needs: u16,
}

/// Why a log file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogFileError {
    #[error("it could not be read")]
    Read(#[source] Box<redb::Error>),
    #[error("its {what} is not readable")]
    Meta {
        what: &'static str,
        #[source]
        cause: DecodeError,
    },
    #[error("its {what} is missing or malformed")]
    Identity { what: &'static str },
    #[error("its entry {index} is not readable")]
    Entry {
        index: u64,
        #[source]
        cause: DecodeError,
    },
    #[error("its entry {index} calls itself {named}")]
    Misplaced { index: u64, named: u64 },
    #[error("its entry {expected} is missing, and {found} is there")]
    Hole { expected: u64, found: u64 },
}

impl<E: Into<redb::Error>> From<E> for LogFileError {
    fn from(cause: E) -> Self {
        Self::Read(Box::new(cause.into()))
    }
}

/// Makes the tables of a new file.
pub(crate) fn create(db: &redb::Database) -> Result<(), redb::Error> {
    let txn = db.begin_write()?;
    txn.open_table(LOG)?;
    let incarnation = runtime::random().to_be_bytes();
    txn.open_table(META)?.insert(INCARNATION, incarnation.as_slice())?;
    Ok(txn.commit()?)
}

/// The starting point of a restored log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogStart {
    pub(crate) incarnation: u128,
    pub(crate) node: u64,
    /// The newest entry that is in the state.
    pub(crate) last: LogId,
}

/// Initialises a log that is purged up to `begin.last`.
pub(crate) fn create_after(db: &redb::Database, begin: LogStart) -> Result<(), redb::Error> {
    let leader_id = LeaderId { term: begin.last.leader_id.term, voted_for: begin.node };
    let vote = codec::encode_vote(&Vote { leader_id, committed: false });
    let last = codec::encode_log_id(begin.last);
    let txn = db.begin_write()?;
    txn.open_table(LOG)?;
    {
        let mut meta = txn.open_table(META)?;
        meta.insert(INCARNATION, begin.incarnation.to_be_bytes().as_slice())?;
        meta.insert(NODE, begin.node.to_be_bytes().as_slice())?;
        meta.insert(VOTE, vote.as_slice())?;
        meta.insert(PURGED, last.as_slice())?;
        meta.insert(COMMITTED, last.as_slice())?;
    }
    Ok(txn.commit()?)
}

/// Visits the entries from index `from` in order.
pub(crate) fn walk(
    db: &impl ReadableDatabase,
    from: u64,
    mut each: impl FnMut(Entry),
) -> Result<(), LogFileError> {
    for item in db.begin_read()?.open_table(LOG)?.range(from..)? {
        let (key, value) = item?;
        let index = key.value();
        let entry = codec::decode_entry(value.value());
        each(entry.map_err(|cause| LogFileError::Entry { index, cause })?);
    }
    Ok(())
}

/// Stores the id of the node that owns a new file.
pub(crate) fn set_node(db: &redb::Database, node: u64) -> Result<(), redb::Error> {
    let txn = db.begin_write()?;
    txn.open_table(META)?.insert(NODE, node.to_be_bytes().as_slice())?;
    Ok(txn.commit()?)
}

/// Reads the metadata and scans all entries, so that a gap or damage is refused at the start.
pub(crate) fn load(db: &impl ReadableDatabase) -> Result<Found, LogFileError> {
    let txn = db.begin_read()?;
    let meta = txn.open_table(META)?;
    let vote = get(&meta, VOTE, codec::decode_vote)?;
    let purged = get(&meta, PURGED, codec::decode_log_id)?;
    let committed = get(&meta, COMMITTED, codec::decode_log_id)?;
    let incarnation = bytes(&meta, INCARNATION)?.map(u128::from_be_bytes);
    let mut found = Found {
        incarnation: incarnation.ok_or(LogFileError::Identity { what: INCARNATION })?,
        node: bytes(&meta, NODE)?.map(u64::from_be_bytes),
        was_member: meta.get(MEMBER)?.is_some(),
        vote,
        purged,
        durable: Durable::new(purged),
        ..Found::default()
    };
    scan(&txn.open_table(LOG)?, &mut found)?;
    found.last = found.durable.last();
    // Only an externally truncated file needs this. openraft cannot start with a `committed` beyond
    // the end of the log.
    found.committed = committed.filter(|id| found.durable.holds(*id)).or(purged);
    Ok(found)
}

fn get<T>(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
    what: &'static str,
    decode: fn(&[u8]) -> Result<T, DecodeError>,
) -> Result<Option<T>, LogFileError> {
    let Some(bytes) = meta.get(what)? else { return Ok(None) };
    decode(bytes.value()).map(Some).map_err(|cause| LogFileError::Meta { what, cause })
}

fn bytes<const N: usize>(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
    what: &'static str,
) -> Result<Option<[u8; N]>, LogFileError> {
    let Some(bytes) = meta.get(what)? else { return Ok(None) };
    bytes.value().try_into().map(Some).map_err(|_| LogFileError::Identity { what })
}

fn scan(
    log: &impl ReadableTable<u64, &'static [u8]>,
    found: &mut Found,
) -> Result<(), LogFileError> {
    let start = found.durable.next_index();
    if let Some((first, _)) = log.first()? {
        found.durable.set_garbage(found.purged.is_some() && first.value() < start);
    }
    for item in log.range(start..)? {
        let (key, value) = item?;
        let index = key.value();
        // An unpurged log may start at any index; openraft chooses it.
        if found.durable.last().is_some() && index != found.durable.next_index() {
            return Err(LogFileError::Hole { expected: found.durable.next_index(), found: index });
        }
        let codec::Peeked { log_id: id, needs } = codec::peek_entry(value.value())
            .map_err(|cause| LogFileError::Entry { index, cause })?;
        found.needs = found.needs.max(needs);
        if id.index != index {
            return Err(LogFileError::Misplaced { index, named: id.index });
        }
        if found.durable.last().is_none() {
            found.origin = index;
        }
        found.durable.append(id);
        found.growth.add_entry(index, value.value().len());
    }
    Ok(())
}
