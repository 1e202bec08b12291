//! A flood in one domain is shed while payments go on.
//!
//! The flood meets the domain's `queue_max`, at a lock that stays held. So it is shed on any machine,
//! whereas the gate would shed only what exceeds this machine's speed.

use super::ledger::Ledger;
use super::narrator::Narrator;
use super::{Failure, PATIENCE};
use leasehold_client::Client;
use leasehold_client::api::Error;
use leasehold_wire::api::SetDomain;
use std::time::Duration;
use tokio::task::JoinSet;

const DOMAIN: &str = "reports";
const RESOURCE: &str = "reports/monthly";
const QUEUE_MAX: usize = 8;
/// Each has a connection, and all fit the smallest usual limit of open files.
const CLIENTS: usize = 32;
// Together these make a flood of two seconds that a debug build can answer.
const TRIES: u64 = 40;
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// What became of a flood's requests.
#[derive(Default)]
struct Tally {
    shed: u64,
    served: u64,
}

type Flood = JoinSet<Result<Tally, Error>>;

pub(super) async fn play(
    client: &Client,
    ledger: &Ledger,
    narrator: &Narrator,
) -> Result<(), Failure> {
    narrator.heading("A flood is shed while payments go on");
    let mut settings = SetDomain::default();
    settings.queue_max = Some(QUEUE_MAX as u64);
    client.api().set_domain(DOMAIN, &settings, None, Some("Reports must not pile up")).await?;
    narrator
        .event(&format!("The domain {DOMAIN} allows {QUEUE_MAX} waiters per lock (queue_max)."));

    let holder = client.with_client_id("exporter").acquire(RESOURCE).await?;
    let paid_before = ledger.payments();
    let mut flood = Flood::new();
    for number in 1..=CLIENTS {
        flood.spawn(insist(client.with_client_id(&format!("report-{number}"))));
    }
    narrator.event(&format!("{CLIENTS} clients keep asking for {RESOURCE}, which is held."));

    // The clients in the queue can finish only after the release.
    let mut tally = Tally::default();
    tally.collect(&mut flood, QUEUE_MAX).await?;
    ledger.payment_after(holder.token()).await?;
    let paid = ledger.payments() - paid_before;
    holder.release().await?;
    tally.collect(&mut flood, 0).await?;

    let Tally { shed, served } = tally;
    narrator.event(&format!("The service shed {shed} requests, and served {served} in turn."));
    narrator.event(&format!("Meanwhile the ledger accepted {paid} payments."));
    narrator.link("performance#refused");
    Ok(())
}

impl Tally {
    /// Adds up the clients as they finish, until only `left` of them run.
    async fn collect(&mut self, flood: &mut Flood, left: usize) -> Result<(), Failure> {
        while flood.len() > left
            && let Some(finished) = flood.join_next().await
        {
            let tally = finished??;
            self.shed += tally.shed;
            self.served += tally.served;
        }
        Ok(())
    }
}

/// A careless client: it ignores the service's advice on when to come back.
async fn insist(client: Client) -> Result<Tally, Error> {
    for shed in 0..TRIES {
        // Without `shed_early`, the library would back off and hide the refusal.
        match client.acquire(RESOURCE).wait(PATIENCE).shed_early().api().await {
            Ok(guard) => {
                guard.release().await?;
                return Ok(Tally { shed, served: 1 });
            }
            Err(Error::Shed(_)) => tokio::time::sleep(RETRY_AFTER).await,
            Err(error) => return Err(error),
        }
    }
    Ok(Tally { shed: TRIES, served: 0 })
}
