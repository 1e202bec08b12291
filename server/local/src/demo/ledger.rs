//! Account balances behind the client library's fence.
//!
//! A worker reads a balance and writes a new one, so a late write would erase other payments. The
//! ledger knows nothing of the service: only the fence prevents that.

use super::{Failure, PATIENCE};
use leasehold_client::fence::{Fence as _, MemoryFence, Usage};
use leasehold_wire::api::Grant;
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use tokio::sync::watch;

/// The journal starts anew after this many payments, which keeps it near 10 MB.
const JOURNAL_LINES_MAX: u64 = 100_000;

pub(super) struct Ledger {
    fence: MemoryFence,
    books: watch::Sender<Books>,
    /// One line of JSON for each accepted write.
    journal: File,
}

#[derive(Default)]
struct Books {
    balances: BTreeMap<String, u64>,
    payments: u64,
    highest_token: u64,
}

impl Ledger {
    pub(super) fn create(journal: &Path) -> io::Result<Self> {
        let journal = File::options().create_new(true).append(true).open(journal)?;
        Ok(Self { fence: MemoryFence::new(), books: watch::Sender::new(Books::default()), journal })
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
        let _pass = self.fence.admit(&grant.resource, grant.token, Usage::Many).await?;
        let balance = read + amount;
        self.append(grant, amount, balance)?;
        self.books.send_modify(|books| {
            books.balances.insert(grant.resource.to_string(), balance);
            books.payments += 1;
            books.highest_token = books.highest_token.max(grant.token);
        });
        Ok(balance)
    }

    pub(super) fn balance(&self, account: &str) -> u64 {
        self.books.borrow().balances.get(account).copied().unwrap_or(0)
    }

    pub(super) fn payments(&self) -> u64 {
        self.books.borrow().payments
    }

    /// Waits for a payment whose lock was granted after this token.
    pub(super) async fn payment_after(&self, token: u64) -> Result<(), Failure> {
        let mut books = self.books.subscribe();
        let paid = books.wait_for(|books| books.highest_token > token);
        tokio::time::timeout(PATIENCE, paid)
            .await
            .map_err(|_| "the demo's workers made no new payment in time")??;
        Ok(())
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
