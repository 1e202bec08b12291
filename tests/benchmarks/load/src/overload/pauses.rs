//! Notices when the machine stands still, as a virtual one does while its host is busy.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(5);

/// Also returns the longest time for which a thread that only sleeps did not get to run.
pub(super) async fn longest_during<T>(
    work: impl Future<Output = T>,
) -> anyhow::Result<(T, Duration)> {
    let (running, ended) = channel::<()>();
    let witness = tokio::task::spawn_blocking(move || {
        let (mut woken, mut longest) = (Instant::now(), Duration::ZERO);
        while ended.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
            let before = std::mem::replace(&mut woken, Instant::now());
            longest = longest.max((woken - before).saturating_sub(TICK));
        }
        longest
    });
    let result = work.await;
    drop(running);
    Ok((result, witness.await?))
}
