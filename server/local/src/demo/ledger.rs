//! The ledger: the demo's stand-in for a database, with account balances behind a fence.
//!
//! A worker reads a balance and then writes a new one. If it lost its lock in between, its late
//! write would erase the payments of others. The ledger never asks the lock service. It is
//! protected only by the client library's fence, which remembers the highest fencing token of each
//! account and refuses lower ones.

use super::Failure;
use leasehold_client::fence::{Fence as _, MemoryFence, Usage};
use leasehold_wire::api::Grant;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The file of accepted writes is emptied after this many payments, so that it grows to only about
/// 10 MB however long the demo runs.
const JOURNAL_LINES_MAX: u64 = 100_000;
/// Like a database behind a pool, the ledger makes only so many writes at a time.
const CONNECTIONS: usize = 2;

pub(super) struct Ledger {
    fence: MemoryFence,
    books: Mutex<Books>,
    connections: Semaphore,
    /// An artificial delay of each write, to simulate a slow database.
    write_time: Mutex<Duration>,
    /// A file for the user to look at, with one line of JSON for each accepted write.
    journal: File,
}

#[derive(Default)]
struct Books {
    balances: BTreeMap<String, u64>,
    payments: u64,
}

impl Ledger {
    pub(super) fn create(journal: &Path) -> io::Result<Self> {
        let journal = File::options().create_new(true).append(true).open(journal)?;
        Ok(Self {
            fence: MemoryFence::new(),
            books: Mutex::default(),
            connections: Semaphore::new(CONNECTIONS),
            write_time: Mutex::default(),
            journal,
        })
    }

    /// Reads the balance of the account that `grant` locks. It first shows the token to the fence,
    /// so that no earlier holder can change the balance after this read.
    pub(super) async fn read(&self, grant: &Grant<'static>) -> Result<u64, Failure> {
        self.fence.seal(&grant.resource, grant.token).await?;
        Ok(self.balance(&grant.resource))
    }

    /// Stores `read + amount` as the new balance and returns it, where `read` is the balance that
    /// the worker has read. Fails if the fence has seen a higher token.
    pub(super) async fn write(
        &self,
        grant: &Grant<'static>,
        read: u64,
        amount: u64,
    ) -> Result<u64, Failure> {
        let _connection = self.connections.acquire().await?;
        let write_time = *self.write_time.lock();
        tokio::time::sleep(write_time).await;
        let _pass = self.fence.admit(&grant.resource, grant.token, Usage::Many).await?;
        let balance = read + amount;
        self.append(grant, amount, balance)?;
        let mut books = self.books.lock();
        books.balances.insert(grant.resource.to_string(), balance);
        books.payments += 1;
        Ok(balance)
    }

    pub(super) fn balance(&self, account: &str) -> u64 {
        self.books.lock().balances.get(account).copied().unwrap_or(0)
    }

    pub(super) fn payments(&self) -> u64 {
        self.books.lock().payments
    }

    /// Lets each write take this long.
    pub(super) fn set_write_time(&self, time: Duration) {
        *self.write_time.lock() = time;
    }

    fn append(&self, grant: &Grant<'_>, amount: u64, balance: u64) -> io::Result<()> {
        let mut journal = &self.journal;
        if self.payments().is_multiple_of(JOURNAL_LINES_MAX) {
            journal.set_len(0)?;
        }
        let entry = json!({
            "account": grant.resource,
            "client_id": grant.client_id,
            "token": grant.token,
            "amount": amount,
            "balance": balance,
        });
        journal.write_all(format!("{entry}\n").as_bytes())
    }
}
