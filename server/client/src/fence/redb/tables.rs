//! The layout of the fence's three redb tables, and the reads and writes on them.
//!
//! The tables are either in the fence's own file, or next to the caller's tables in the caller's
//! file.
//!
//! ```text
//! leasehold_fence_meta      name -> number: format, floor, clean, opened
//! leasehold_fence           resource -> (token, used, cleared), the fields of a `Row`
//! leasehold_fence_by_token  (token, resource), an index of the rows by their highest token
//! ```
//!
//! In a row, `token` is the highest token seen, `used` is the highest that has made its one
//! permitted write, and `cleared` is the highest for which all writes with older tokens have ended.
//!
//! The number of rows can be limited by *folding*: the rows with the lowest tokens are deleted, and
//! the highest deleted token is kept as the *floor*. The floor counts as the highest token of every
//! resource without a row, so a token that was stale stays stale.

use crate::fence::row::{Change, Rejection, Row};
use ::redb::{
    ReadTransaction, ReadableTable, ReadableTableMetadata, Table, TableDefinition, TableError,
    WriteTransaction,
};

/// The format that this code writes, and the only one that it reads.
pub(super) const FORMAT: u64 = 1;

const META: TableDefinition<'_, &str, u64> = TableDefinition::new("leasehold_fence_meta");
const ROWS: TableDefinition<'_, &str, (u64, u64, u64)> = TableDefinition::new("leasehold_fence");
const BY_TOKEN: TableDefinition<'_, (u64, &str), ()> =
    TableDefinition::new("leasehold_fence_by_token");

const FORMAT_KEY: &str = "format";
const FLOOR: &str = "floor";
/// The key of the clean-shutdown mark, which is 1 if the file was closed with no write in flight.
const CLEAN: &str = "clean";
/// The key of a counter that rises each time the file is opened. It ensures that opening changes
/// something, so that its commit syncs whatever an earlier process left unsynced.
const OPENED: &str = "opened";

/// The three tables, opened in a write transaction.
pub(super) struct Tables<'t> {
    meta: Table<'t, &'static str, u64>,
    rows: Table<'t, &'static str, (u64, u64, u64)>,
    by_token: Table<'t, (u64, &'static str), ()>,
    floor: u64,
}

/// The rows before and after a change, or the rejection with the current row.
pub(super) type Changed = Result<(Row, Row), (Rejection, Row)>;

impl<'t> Tables<'t> {
    pub(super) fn open(txn: &'t WriteTransaction) -> Result<Self, ::redb::Error> {
        let meta = txn.open_table(META)?;
        let floor = number(&meta, FLOOR)?.unwrap_or_default();
        let (rows, by_token) = (txn.open_table(ROWS)?, txn.open_table(BY_TOKEN)?);
        Ok(Self { meta, rows, by_token, floor })
    }

    /// Returns the format of the tables. If they are new, first records [`FORMAT`] in them.
    pub(super) fn format(&mut self) -> Result<u64, ::redb::Error> {
        let found = number(&self.meta, FORMAT_KEY)?;
        if found.is_none() {
            self.meta.insert(FORMAT_KEY, FORMAT)?;
        }
        Ok(found.unwrap_or(FORMAT))
    }

    /// Clears the clean-shutdown mark and returns its previous value.
    pub(super) fn begin(&mut self) -> Result<bool, ::redb::Error> {
        let clean = number(&self.meta, CLEAN)? == Some(1);
        let opened = number(&self.meta, OPENED)?.unwrap_or_default();
        self.meta.insert(OPENED, opened.wrapping_add(1))?;
        self.mark(false)?;
        Ok(clean)
    }

    /// Sets or removes the clean-shutdown mark.
    pub(super) fn mark(&mut self, clean: bool) -> Result<(), ::redb::Error> {
        self.meta.insert(CLEAN, u64::from(clean))?;
        Ok(())
    }

    pub(super) fn read(&self, resource: &str) -> Result<Row, ::redb::Error> {
        row(&self.rows, self.floor, resource)
    }

    /// Applies a change to a resource's row, unless its token is stale or used, and updates the
    /// index.
    pub(super) fn apply(
        &mut self,
        resource: &str,
        change: Change,
    ) -> Result<Changed, ::redb::Error> {
        let before = self.read(resource)?;
        let after = match before.changed(change) {
            Ok(after) => after,
            Err(rejection) => return Ok(Err((rejection, before))),
        };
        let old = self.rows.insert(resource, (after.token, after.used, after.cleared))?;
        let old = old.map(|old| old.value().0);
        if old != Some(after.token) {
            if let Some(token) = old {
                self.by_token.remove((token, resource))?;
            }
            self.by_token.insert((after.token, resource), ())?;
        }
        Ok(Ok((before, after)))
    }

    /// Deletes the rows with the lowest tokens until `resources_max` rows are left, and raises the
    /// floor accordingly. Returns how many rows it deleted.
    pub(super) fn fold(&mut self, resources_max: u64) -> Result<u64, ::redb::Error> {
        let mut folded = 0;
        while self.rows.len()? > resources_max {
            let Some((lowest, _)) = self.by_token.pop_first()? else { break };
            let (token, resource) = lowest.value();
            self.rows.remove(resource)?;
            self.floor = self.floor.max(token);
            folded += 1;
        }
        if folded > 0 {
            self.meta.insert(FLOOR, self.floor)?;
        }
        Ok(folded)
    }

    /// How many rows there are, and the floor.
    pub(super) fn gauges(&self) -> Result<(u64, u64), ::redb::Error> {
        Ok((self.rows.len()?, self.floor))
    }
}

/// The format of a file, or `None` if the file has no fence tables.
pub(super) fn format(txn: &ReadTransaction) -> Result<Option<u64>, ::redb::Error> {
    match txn.open_table(META) {
        Ok(meta) => number(&meta, FORMAT_KEY),
        Err(TableError::Storage(cause)) => Err(cause.into()),
        Err(_) => Ok(None),
    }
}

pub(super) fn read(txn: &ReadTransaction, resource: &str) -> Result<Row, ::redb::Error> {
    let floor = number(&txn.open_table(META)?, FLOOR)?.unwrap_or_default();
    row(&txn.open_table(ROWS)?, floor, resource)
}

/// The highest token of any resource, if one was recorded. Folding always leaves the row with the
/// highest token, so the floor need not be read.
pub(super) fn highest(txn: &ReadTransaction) -> Result<Option<u64>, ::redb::Error> {
    let by_token = txn.open_table(BY_TOKEN)?;
    Ok(by_token.last()?.map(|(key, _)| key.value().0))
}

fn number(
    meta: &impl ReadableTable<&'static str, u64>,
    key: &str,
) -> Result<Option<u64>, ::redb::Error> {
    Ok(meta.get(key)?.map(|value| value.value()))
}

fn row(
    rows: &impl ReadableTable<&'static str, (u64, u64, u64)>,
    floor: u64,
    resource: &str,
) -> Result<Row, ::redb::Error> {
    let found = rows.get(resource)?.map(|row| row.value());
    Ok(found.map_or(Row::at_floor(floor), |(token, used, cleared)| Row { token, used, cleared }))
}
