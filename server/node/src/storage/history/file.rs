//! The history file and its write transactions. The file holds the records of ended grants, the
//! changes that clients watch, and the audit records.
//!
//! Two parties write to the file: the writer thread, and a transfer from a peer (`intake`). Each
//! transaction holds the lock of the `Bookkeeping`, so each party sees the other's changes.

use super::budget::Budget;
use super::pending::Retention;
use super::reserve::HistoryReserve;
use super::shares::Claims;
use super::tables::{self, Layout, View};
use super::{FILE, HistorySetup, trim};
use crate::storage::fatal::{Fatal, StorageFault};
use parking_lot::{Mutex, RwLock};
use redb::{Database, Durability, WriteTransaction};
use std::io;
use std::sync::Arc;

pub(super) struct HistoryFile {
    db: Database,
    /// What readers see: the file as of its last commit.
    view: RwLock<Arc<View>>,
    /// The file's layout and the state of a transfer. This lock is held for the whole of each write
    /// transaction.
    books: Mutex<Bookkeeping>,
    fatal: Fatal,
    pub(super) keep_changes: u64,
    pub(super) keep_audits: u64,
    /// The limit on the file's size, if there is one.
    pub(super) budget: Option<Budget>,
    /// Keeps some records of quiet domains and locks that the limits on count and size would
    /// delete.
    pub(super) reserve: HistoryReserve,
}

/// What is kept in memory about the history file: its layout, and the state of a transfer from a
/// peer.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Bookkeeping {
    pub(super) layout: Layout,
    /// Identifies the current transfer from a peer. It rises when a transfer starts or ends, so
    /// that a superseded transfer, which has an older epoch, can no longer write.
    pub(super) epoch: u64,
    /// The log index of the snapshot whose history has completely arrived from a peer, and waits to
    /// be installed.
    pub(super) whole: Option<u64>,
    /// How often a transfer has started over since the last installed snapshot, because the peer
    /// had deleted records that this node lacks.
    pub(super) start_overs: u8,
}

impl HistoryFile {
    pub(super) fn open(
        mut db: Database,
        setup: HistorySetup,
        read_claims: impl FnOnce() -> io::Result<Claims>,
    ) -> Result<Self, redb::Error> {
        let HistorySetup { fatal, keep_changes, keep_audits, budget, find_readers, .. } = setup;
        tables::delete_outdated_names(&db)?;
        tables::delete_outdated_reserve(&db)?;
        let reserve = HistoryReserve::new(find_readers);
        let budget = match budget {
            Some(budget) => Budget::open(&mut db, budget, &reserve, read_claims)?,
            None => None,
        };
        let layout = tables::read_layout(&db)?;
        let view = RwLock::new(Arc::new(View::open(&db)?));
        let books = Mutex::new(Bookkeeping { layout, ..Bookkeeping::default() });
        Ok(Self { db, view, books, fatal, keep_changes, keep_audits, budget, reserve })
    }

    pub(super) fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.read())
    }

    pub(super) fn books(&self) -> Bookkeeping {
        *self.books.lock()
    }

    /// Applies the limits of count, age and size to the ended grants.
    pub(super) fn trim(
        &self,
        txn: &WriteTransaction,
        layout: &mut Layout,
        retention: Retention,
    ) -> Result<(), redb::Error> {
        // `rescue` copies records to the reserve before they are deleted.
        let rescue =
            self.reserve.within(retention.keep, self.budget.as_ref().map(Budget::max_bytes));
        trim::trim(txn, layout, retention, &rescue)?;
        if let Some(budget) = &self.budget {
            budget.enforce(txn, layout, &rescue)?;
        }
        Ok(())
    }

    /// Runs `change` in one durable write transaction. Its changes to the bookkeeping take effect
    /// only if the transaction commits. A failure stops the node.
    pub(super) fn transact<T>(
        &self,
        change: impl FnOnce(&WriteTransaction, &mut Bookkeeping) -> Result<T, redb::Error>,
    ) -> Result<T, StorageFault> {
        let run = || -> Result<T, redb::Error> {
            let mut books = self.books.lock();
            let mut changed = *books;
            let mut txn = self.db.begin_write()?;
            txn.set_durability(Durability::Immediate)?;
            let result = change(&txn, &mut changed)?;
            tables::write_layout(&txn, changed.layout)?;
            txn.commit()?;
            *books = changed;
            *self.view.write() = Arc::new(View::open(&self.db)?);
            Ok(result)
        };
        run().map_err(|cause| self.fatal.raise(FILE, "write and sync", cause))
    }
}
