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
use tokio::task::JoinSet;

pub(super) const DOMAIN: &str = "reports";
const RESOURCE: &str = "reports/monthly";
const QUEUE_MAX: usize = 8;
/// Ten shed requests in a row would be a concern, and so would a hundred in five minutes.
const CLIENTS: usize = QUEUE_MAX + 9;
const WAVES: usize = 3;

/// What became of a flood's requests.
#[derive(Default)]
struct Tally {
    shed: u64,
    served: u64,
}

/// Each client tells whether it was served.
type Wave = JoinSet<Result<bool, Error>>;

pub(super) async fn limit_queues(operator: &Client) -> Result<(), Failure> {
    let mut settings = SetDomain::default();
    settings.queue_max = Some(QUEUE_MAX as u64);
    operator.set_domain(DOMAIN, &settings, None, Some("Reports must not pile up")).await?;
    Ok(())
}

pub(super) async fn play(
    client: &Client,
    ledger: &Ledger,
    narrator: &Narrator,
) -> Result<(), Failure> {
    narrator.heading("A flood is shed while payments go on");
    narrator
        .event(&format!("The domain {DOMAIN} allows {QUEUE_MAX} waiters per lock (queue_max)."));
    narrator
        .event(&format!("{CLIENTS} clients ask for {RESOURCE} while it is held, {WAVES} times."));
    let paid_before = ledger.payments();
    let mut tally = Tally::default();
    for _ in 0..WAVES {
        let holder = client.with_client_id("exporter").acquire(RESOURCE).wait(PATIENCE).await?;
        let mut wave = Wave::new();
        for number in 1..=CLIENTS {
            wave.spawn(ask(client.with_client_id(&format!("report-{number}"))));
        }
        // The clients in the queue can finish only after the release.
        tally.collect(&mut wave, QUEUE_MAX).await?;
        ledger.payment_after(holder.token()).await?;
        holder.release().await?;
        tally.collect(&mut wave, 0).await?;
    }

    let paid = ledger.payments() - paid_before;
    let Tally { shed, served } = tally;
    narrator.event(&format!("The service shed {shed} requests, and served {served} in turn."));
    narrator.event(&format!("Meanwhile the ledger accepted {paid} payments."));
    narrator.link("performance#refused");
    Ok(())
}

impl Tally {
    /// Adds up the clients as they finish, until only `left` of them run.
    async fn collect(&mut self, wave: &mut Wave, left: usize) -> Result<(), Failure> {
        while wave.len() > left
            && let Some(finished) = wave.join_next().await
        {
            let is_served = finished??;
            self.served += u64::from(is_served);
            self.shed += u64::from(!is_served);
        }
        Ok(())
    }
}

/// Returns whether the client got the lock.
async fn ask(client: Client) -> Result<bool, Error> {
    // Without `shed_early`, the library would back off and hide the refusal.
    match client.acquire(RESOURCE).wait(PATIENCE).shed_early().await {
        Ok(guard) => {
            guard.release().await?;
            Ok(true)
        }
        Err(Error::Shed(_)) => Ok(false),
        Err(error) => Err(error),
    }
}
