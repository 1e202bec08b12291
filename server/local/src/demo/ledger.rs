//! Account balances behind the client library's fence.
//!
//! A worker reads a balance and writes a new one, so a late write would erase other payments. The
//! ledger knows nothing of the service: only the fence prevents that.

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

/// The journal starts anew after this many payments, which keeps it near 10 MB.
const JOURNAL_LINES_MAX: u64 = 100_000;
/// Like a database behind a pool, the ledger makes only so many writes at a time.
const CONNECTIONS: usize = 2;

pub(super) struct Ledger {
    fence: MemoryFence,
    books: Mutex<Books>,
    connections: Semaphore,
    write_time: Mutex<Duration>,
    /// One line of JSON for each accepted write.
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

    /// Reads the account of a grant. From here on, the fence refuses older tokens.
    pub(super) async fn read(&self, grant: &Grant<'static>) -> Result<u64, Failure> {
        self.fence.seal(&grant.resource, grant.token).await?;
        Ok(self.balance(&grant.resource))
    }

    /// Adds a payment to the balance that the worker has `read`, and returns the new balance.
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
