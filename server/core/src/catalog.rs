//! The catalog: a bounded map from keys to bytes, with one version for compare-and-set.
//!
//! The core gives the bytes no meaning: the node stores policies, bindings and credentials in them.
//! A catalog that was never written adds no row to a snapshot, so older releases that have no
//! catalog read the same snapshots and compute the same digests.
//!
//! The limits below decide whether a write is refused, and all members must decide alike. So
//! changing one of them needs a new command version, which a cluster adopts only once all its
//! members support it.

use crate::command::WriteCatalog;
use crate::ids::Revision;
use crate::outcome::{Bound, Refusal};
use crate::row::Row;
use std::collections::BTreeMap;
use std::sync::Arc;

pub use crate::value::Value;

/// The largest size of one value, in bytes.
pub const VALUE_BYTES_MAX: usize = 128 << 10;
/// The largest size of one write, as [`WriteCatalog::bytes`] counts it. This leaves room in the log
/// entry for the write's audit record.
pub const WRITE_BYTES_MAX: usize = 176 << 10;
/// The most keys that the catalog may have.
pub const KEYS_MAX: usize = 16_384;
/// The largest total size of the catalog's keys and values, in bytes.
pub const BYTES_MAX: u64 = 320 << 20;

/// The catalog at one version. Cloning is cheap, because the entries are shared, and later writes
/// do not affect the clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Catalog {
    pub(crate) version: u64,
    bytes: u64,
    entries: Arc<BTreeMap<Arc<str>, Value>>,
}

impl Catalog {
    /// The catalog's version, which is the number of writes so far.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The size of all keys and values.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Arc<[u8]>> {
        self.entries.get(key).map(Value::bytes)
    }

    /// All entries, by key.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<[u8]>)> {
        self.entries.iter().map(|(key, value)| (key, value.bytes()))
    }

    /// Checks a write against the catalog's version and limits, without applying it. Returns the
    /// total size in bytes that the catalog would have afterwards, or the reason to refuse the
    /// write.
    pub fn check(&self, write: &WriteCatalog) -> Result<u64, Refusal> {
        if write.expected != self.version {
            return Err(Refusal::VersionDiffers { current: Some(Revision(self.version)) });
        }
        let (mut keys, mut bytes, mut longest) = (self.entries.len(), self.bytes, 0);
        for (key, new) in &write.writes {
            let (old, new) = (self.entries.get(key), new.as_ref());
            keys = keys + usize::from(new.is_some()) - usize::from(old.is_some());
            bytes = bytes + size(key, new) - size(key, old);
            longest = longest.max(new.map_or(0, |value| value.bytes.len()));
        }
        let bounds = [
            (Bound::CatalogWrite, longest as u64, VALUE_BYTES_MAX as u64),
            (Bound::CatalogWrite, write.bytes() as u64, WRITE_BYTES_MAX as u64),
            (Bound::CatalogKeys, keys as u64, KEYS_MAX as u64),
            (Bound::CatalogBytes, bytes, BYTES_MAX),
        ];
        match bounds.into_iter().find(|(_, used, max)| used > max) {
            Some((bound, _, max)) => Err(Refusal::Full { bound, max, queue_length: 0 }),
            None => Ok(bytes),
        }
    }

    pub(crate) fn set(&mut self, key: &Arc<str>, value: Option<&Value>) {
        let entries = Arc::make_mut(&mut self.entries);
        let old = match value {
            Some(value) => entries.insert(key.clone(), value.clone()),
            None => entries.remove(key),
        };
        self.bytes = self.bytes + size(key, value) - size(key, old.as_ref());
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = Row> {
        let head = (self.version > 0).then_some(Row::Catalog { version: self.version });
        let entries = self.entries.iter();
        head.into_iter().chain(
            entries
                .map(|(key, value)| Row::CatalogEntry { key: key.clone(), value: value.clone() }),
        )
    }

    /// Whether the catalog is consistent: it has a version if it has entries, its byte count is
    /// right, and it is within its limits.
    pub(crate) fn is_sound(&self) -> bool {
        let bytes: u64 = self.entries.iter().map(|(key, value)| size(key, Some(value))).sum();
        (self.version > 0 || self.entries.is_empty())
            && bytes == self.bytes
            && bytes <= BYTES_MAX
            && self.entries.len() <= KEYS_MAX
            && self.entries.values().all(|value| value.bytes.len() <= VALUE_BYTES_MAX)
    }
}

fn size(key: &str, value: Option<&Value>) -> u64 {
    value.map_or(0, |value| (key.len() + value.bytes.len()) as u64)
}

impl WriteCatalog {
    /// An upper bound on the encoded size of the keys and values.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let values = self.writes.values().flatten().map(|value| value.bytes.len());
        values.chain(self.writes.keys().map(|key| key.len() + 8)).sum()
    }
}
