//! The task that renews one lock of `exec`.
//!
//! The client library's `Renewer` decides when a renewal is due. This task adds two things: it
//! reports each result to the code that supervises the job, and that code can pause it, for example
//! while the job is suspended.

use leasehold_client::renewal::{Renewal, Renewer};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};

/// The result of one attempt to renew a lock.
#[derive(Debug)]
pub(crate) struct News {
    /// The position of the lock among those that `exec` holds.
    pub(crate) index: usize,
    pub(crate) renewal: Renewal,
    /// Whether attempts will have failed for a whole [`timeout`] when the next one starts. A
    /// shorter outage is not worth a warning.
    pub(crate) outage: bool,
}

/// The timeout of one attempt: a third of the TTL, within limits. So `exec` notices a server that
/// hangs while there is still time to retry.
pub(crate) fn timeout(ttl: Duration) -> Duration {
    let third = Duration::from_millis(crate::args::ms(ttl) / 3);
    third.clamp(Duration::from_millis(100), Duration::from_secs(5))
}

/// Renews the lock whenever that is due and `paused` is false. Returns when the grant can never be
/// renewed again, or when nobody receives `news` any more.
pub(crate) async fn run(
    index: usize,
    mut renewer: Renewer,
    mut paused: watch::Receiver<bool>,
    news: mpsc::Sender<News>,
) {
    let mut failing_since = None;
    loop {
        renewer.due.reached().await;
        if paused.wait_for(|paused| !*paused).await.is_err() {
            return;
        }
        let begun = failing_since.unwrap_or_else(Instant::now);
        let renewal = renewer.renew().await;
        failing_since = matches!(renewal, Renewal::Failed(_)).then_some(begun);
        let pause = renewer.due.remaining();
        let outage = failing_since.is_some_and(|since| since.elapsed() + pause >= renewer.timeout);
        let last = renewal.is_final();
        if news.send(News { index, renewal, outage }).await.is_err() || last {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_hangs_is_noticed_with_time_left() {
        for (ttl_ms, timeout_ms) in [(500, 166), (10_000, 3_333), (60_000, 5_000), (200, 100)] {
            assert_eq!(timeout(Duration::from_millis(ttl_ms)).as_millis(), timeout_ms);
        }
    }
}
