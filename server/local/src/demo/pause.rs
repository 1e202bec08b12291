//! A scene of the demo: a worker pauses for longer than its lock's TTL, and a second worker gets
//! the lock and makes a payment. When the first worker wakes up, the ledger's fence refuses its
//! write, because its fencing token is older.

use super::Failure;
use super::ledger::Ledger;
use super::narrator::Narrator;
use super::workers::{STORY_ACCOUNT, lock};
use leasehold_client::Client;
use leasehold_client::api::Error;
use leasehold_client::fence::Refused;
use leasehold_wire::api::Grant;
use std::time::Duration;

/// The TTL of the paused worker. It is short enough for the user to watch it run out, and above the
/// minimum that a cluster accepts.
const TTL: Duration = Duration::from_secs(3);
// The amounts differ, so that the balance shows whose write was accepted.
const LATE_AMOUNT: u64 = 100;
const TIMELY_AMOUNT: u64 = 30;

pub(super) async fn play(
    client: &Client,
    ledger: &Ledger,
    narrator: &Narrator,
) -> Result<(), Failure> {
    narrator.heading("Two workers compete, and one pauses past its TTL");
    let paused = client.with_client_id("worker-1");
    // `grant()` returns no guard, so nothing renews the lock, just as in a process that is frozen.
    let grant = lock(&paused, STORY_ACCOUNT).ttl(TTL).grant().await?.value;
    narrator.event(&format!(
        "worker-1 locks {STORY_ACCOUNT} with token {} and a TTL of {} ms.",
        grant.token, grant.ttl_ms
    ));
    let read = ledger.read(&grant).await?;
    narrator.event(&format!("worker-1 reads the balance {read}, and pauses without renewing."));

    overtake(&client.with_client_id("worker-2"), ledger, narrator).await?;

    write_late(&grant, read, ledger, narrator).await?;
    let renewal = ended(paused.renew(STORY_ACCOUNT, grant.token, None).await)?;
    narrator.event(&format!("The service refuses its late renewal: {renewal}"));
    let release = ended(paused.release(STORY_ACCOUNT, grant.token).await)?;
    narrator.event(&format!("The service refuses its late release: {release}"));
    narrator.link(&format!("lock?resource={STORY_ACCOUNT}"));
    narrator.link("journal?kind=stale_holder");
    Ok(())
}

/// Lets the second worker wait until the lock has expired, and make its payment.
async fn overtake(client: &Client, ledger: &Ledger, narrator: &Narrator) -> Result<(), Failure> {
    narrator.event("worker-2 asks for the same lock.");
    let guard = lock(client, STORY_ACCOUNT).await?;
    let grant = guard.grant();
    narrator.event(&format!(
        "worker-2 gets the lock with token {}, after waiting {} ms.",
        grant.token, grant.waited_ms
    ));
    let read = ledger.read(grant).await?;
    let balance = ledger.write(grant, read, TIMELY_AMOUNT).await?;
    guard.release().await?;
    narrator.event(&format!("worker-2 pays in {TIMELY_AMOUNT} and writes the balance {balance}."));
    Ok(())
}

async fn write_late(
    grant: &Grant<'static>,
    read: u64,
    ledger: &Ledger,
    narrator: &Narrator,
) -> Result<(), Failure> {
    narrator.event(&format!(
        "worker-1 wakes up and writes {read} + {LATE_AMOUNT}, which would erase that payment."
    ));
    let refusal = match ledger.write(grant, read, LATE_AMOUNT).await {
        Ok(_) => {
            return Err("the demo failed: the fence accepted a write from a stale holder".into());
        }
        Err(error) if error.is::<Refused>() => error,
        Err(error) => return Err(error),
    };
    narrator.event(&format!("The ledger's fence refuses the write: {refusal}."));
    narrator.event(&format!("The balance is still {}.", ledger.balance(STORY_ACCOUNT)));
    Ok(())
}

/// Returns the service's message for a grant that has ended. Any other outcome fails the demo.
fn ended<T>(outcome: Result<T, Error>) -> Result<String, Failure> {
    match outcome {
        Err(Error::Ended(problem)) => Ok(problem.detail.to_string()),
        Err(error) => Err(error.into()),
        Ok(_) => Err("the service accepted the token of an expired grant".into()),
    }
}
