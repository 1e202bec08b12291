//! Tells the user on standard error what a slow command is waiting for: a lock, or a service that
//! is down.
//!
//! With `--output json` nothing is printed, because programs parse standard error as the command's
//! error.

use crate::duration::human;
use crate::{args, holder, notice};
use leasehold_client::{Client, Error};
use leasehold_wire::api::Lock;
use std::future::pending;
use std::time::Duration;
use tokio::time::sleep;

/// How long a command waits in silence.
const SILENCE: Duration = Duration::from_secs(1);
/// The time limit for looking up the holder.
const LOOKUP: Duration = Duration::from_secs(1);
/// The most holders that a message names.
const HOLDERS_SHOWN: usize = 3;

/// Runs `work`. If that takes longer than [`SILENCE`], awaits `line` and prints it, once.
pub(crate) async fn announce<T>(
    work: impl Future<Output = T>,
    line: impl Future<Output = Option<String>>,
) -> T {
    let announce = async {
        sleep(SILENCE).await;
        if let Some(line) = line.await {
            notice::plain("waiting", &line);
        }
        pending().await
    };
    tokio::select! {
        biased;
        done = work => done,
        never = announce, if !notice::is_json() => never,
    }
}

/// Runs `work`, and reports each time that the service becomes unavailable or returns. It does so
/// only if `is_long`, because a short command soon gives up, and its error says enough.
pub(crate) async fn report_outages<T>(
    client: &Client,
    is_long: bool,
    work: impl Future<Output = T>,
) -> T {
    let report = async {
        let (mut outage, at) = (client.outage(), client.server_urls().join(", "));
        while outage.changed().await.is_ok() {
            match *outage.borrow_and_update() {
                true => {
                    notice::coded("gone", &format!("the service at {at} is unavailable; retrying"))
                }
                false => notice::coded("back", &format!("the service at {at} is available again")),
            }
        }
        pending().await
    };
    tokio::select! {
        biased;
        never = report, if is_long && !notice::is_json() => never,
        done = work => done,
    }
}

/// The message of a command that has had no response yet.
pub(crate) fn for_service(client: &Client) -> String {
    format!("waiting for the service at {}", client.server_urls().join(", "))
}

/// The message of a command that waits for a lock. It asks the service who holds the lock, and how
/// long the wait is likely to be.
pub(crate) async fn for_lock(client: &Client, resource: &str, wait: Duration) -> String {
    let waiting = format!("waiting up to {} for {resource}", human(args::ms(wait)));
    let client = &client.with_budget(LOOKUP).failing_fast(Duration::ZERO);
    let why = client.why(resource, client.client_id());
    let (lock, why) = tokio::join!(client.lock(resource), why);
    let left = why.ok().and_then(|why| why.predicted_wait_ms);
    // Round up to whole seconds, because this is only an estimate.
    let left = left.map(|ms| format!("; about {} to go", human(ms.div_ceil(1_000).max(1) * 1_000)));
    match lock {
        Err(Error::Unavailable { detail, .. }) => format!("{}: {detail}", for_service(client)),
        // A command without a wait does not queue for the lock, so only the service can be slow.
        _ if wait.is_zero() => for_service(client),
        Ok(lock) if !lock.holders.is_empty() => {
            format!("{waiting}: {}{}", blockers(&lock), left.unwrap_or_default())
        }
        _ => waiting,
    }
}

fn blockers(lock: &Lock<'_>) -> String {
    let named: Vec<_> = lock
        .holders
        .iter()
        .take(HOLDERS_SHOWN)
        .map(|one| format!("{} ({})", holder::name(one), holder::facts(one)))
        .collect();
    let more = if lock.holders.len() > named.len() { " and others" } else { "" };
    format!("held by {}{more}; {} in the queue", named.join(", "), lock.queue_length)
}
