//! The demo's payment workers. For each payment, a worker locks an account, reads its balance from
//! the ledger, writes the new balance and releases the lock.

use super::jobs::about;
use super::ledger::Ledger;
use super::narrator::Narrator;
use super::{Failure, TIMEOUT};
use leasehold_client::{Acquire, Client};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The account that the narrated scenes use, such as that of the worker that pauses.
pub(super) const STORY_ACCOUNT: &str = "payments/alice";
/// The accounts of the background payments. They are few, so that workers sometimes wait for each
/// other.
const OTHER_ACCOUNTS: [&str; 3] = ["payments/bob", "payments/carol", "payments/dave"];

/// The amounts of the payments, used in turn. The last is above 1,000, so that the binding
/// `large-payments`, which only records its verdicts, has a denial to show.
const AMOUNTS: [u64; 7] = [25, 140, 60, 10, 480, 75, 2_500];
/// The pause between two payments of a worker keeps the traffic light.
const REST_SECONDS: f64 = 0.4;

pub(super) struct Worker {
    pub(super) client: Client,
    pub(super) ledger: Arc<Ledger>,
    /// The average time between a worker's read and its write.
    pub(super) work: Duration,
}

impl Worker {
    /// Makes one payment, and returns the fencing token that it used.
    pub(super) async fn pay(&self, account: &str) -> Result<u64, Failure> {
        let amount = AMOUNTS[self.ledger.payments() as usize % AMOUNTS.len()];
        let guard = lock(&self.client, account).metadata("amount", amount.to_string()).await?;
        let token = guard.token();
        let balance = self.ledger.read(guard.grant()).await?;
        sleep(about(self.work.as_secs_f64())).await;
        self.ledger.write(guard.grant(), balance, amount).await?;
        guard.release().await?;
        Ok(token)
    }

    /// Pays into the accounts in turn until the demo ends. Of several failures in a row, it reports
    /// only the first.
    pub(super) async fn keep_paying(self, narrator: Narrator) {
        let mut is_failing = false;
        let mut next = 0;
        loop {
            let paid = self.pay(OTHER_ACCOUNTS[next]).await;
            if !is_failing && let Err(error) = &paid {
                let name = self.client.client_id();
                narrator.event(&format!("{name} could not finish a payment: {error}"));
            }
            is_failing = paid.is_err();
            next = (next + 1) % OTHER_ACCOUNTS.len();
            sleep(about(REST_SECONDS)).await;
        }
    }
}

/// Asks for the lock of an account, with the metadata `ticket` (the id of a work item), without
/// which the demo's policy denies a payment.
pub(super) fn lock(client: &Client, account: &str) -> Acquire {
    client.acquire(account).wait(TIMEOUT).metadata("ticket", "PAY-42")
}
