//! Limits how many operations of independent batches run at a time, so that they cannot exhaust the
//! node's memory.
//!
//! An *independent batch* is a request that carries the acquires, renewals and releases of many
//! unrelated calls. It is *open* while its operations run. Each operation then takes about 3 KiB
//! until the whole batch has ended, whereas its JSON text takes only a fifteenth of that. So a
//! batch for which there is no room waits as unparsed text. The wait is short, because an open
//! batch waits only for the Raft log, and never for a lock.

use leasehold_convert::{ApiError, problem};
use leasehold_wire::api::Code;
use leasehold_wire::api::batch::Verb;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The limits are proportional to `connections_max`, whose default follows the memory limit. That
/// setting is first clamped to this range. The lower end is its default for 128 MiB, because
/// clients that send batches need few connections, so a low setting must not throttle them.
const CONNECTIONS: (usize, usize) = (2_048, 65_536);
/// With the default of `connections_max`, the text of the waiting batches then takes at most an
/// eighth of the memory limit.
const WAITING_BYTES_PER_CONNECTION: usize = 8 << 10;

/// Three queues of batches, each a semaphore with one permit for each running operation. With
/// separate queues, a renewal, which needs no disk write, never waits behind releases, and neither
/// of them waits behind batches that only acquire.
#[derive(Debug)]
pub(crate) struct OpenBatches {
    renewing: Semaphore,
    releasing: Semaphore,
    acquiring: Semaphore,
    /// Has one permit for each byte of text that may wait.
    waiting_bytes: Semaphore,
    waiting_bytes_max: usize,
}

impl OpenBatches {
    pub(crate) fn new(connections_max: usize) -> Self {
        let connections = connections_max.clamp(CONNECTIONS.0, CONNECTIONS.1);
        let queue = || Semaphore::new(connections / 2);
        let waiting_bytes_max = connections * WAITING_BYTES_PER_CONNECTION;
        Self {
            renewing: queue(),
            releasing: queue(),
            acquiring: queue(),
            waiting_bytes: Semaphore::new(waiting_bytes_max),
            waiting_bytes_max,
        }
    }

    /// Waits until a batch may run. Its operations are counted until the result is dropped.
    ///
    /// `has` says whether the batch contains a verb. It parses the batch's text, so it is called
    /// only if the batch cannot run at once. If too much text is waiting already, a batch that only
    /// acquires is refused. One with a renewal or a release still waits, because its client holds
    /// locks.
    pub(crate) async fn open(
        &self,
        operations: u32,
        bytes: usize,
        has: impl Fn(Verb) -> bool,
    ) -> Result<SemaphorePermit<'_>, ApiError> {
        // While this queue has room, any batch runs on it, so that we need not parse the batch's
        // verbs.
        if let Ok(open) = self.acquiring.try_acquire_many(operations) {
            return Ok(open);
        }
        let waiting = self.waiting_bytes.try_acquire_many(bytes.try_into().unwrap_or(u32::MAX));
        let queue = if has(Verb::Renew) {
            &self.renewing
        } else if has(Verb::Release) {
            &self.releasing
        } else if waiting.is_ok() {
            &self.acquiring
        } else {
            return Err(self.refusal());
        };
        Ok(queue.acquire_many(operations).await.expect("the semaphore is never closed"))
    }

    fn refusal(&self) -> ApiError {
        let max = self.waiting_bytes_max;
        let detail = format!(
            "{max} bytes of batches already wait on this node: try again, and make fewer calls at \
             a time"
        );
        problem::at_bound(Code::Overloaded, "batches", max, detail).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    const ALL_OPERATIONS: u32 = 1_024;
    const ALL_BYTES: usize = 16 << 20;

    #[test]
    fn a_client_that_hangs_up_gives_its_bytes_and_its_turn_to_the_next() {
        let batches = OpenBatches::new(0);
        let acquires =
            || Box::pin(batches.open(ALL_OPERATIONS, ALL_BYTES, |verb| verb == Verb::Acquire));
        let open = acquires().now_or_never().expect("nothing is open");
        let mut leaver = acquires();
        assert!((&mut leaver).now_or_never().is_none());
        assert!(acquires().now_or_never().is_some_and(|it| it.is_err()));

        drop(leaver);
        let mut next = acquires();
        assert!((&mut next).now_or_never().is_none());
        drop(open);
        assert!(next.now_or_never().is_some_and(|it| it.is_ok()));
    }

    #[test]
    fn releases_are_bounded_too_and_wait_beyond_the_bytes_without_holding_up_renewals() {
        let batches = OpenBatches::new(0);
        let of = |verb| Box::pin(batches.open(ALL_OPERATIONS, 2 * ALL_BYTES, move |it| it == verb));
        let open = [Verb::Acquire, Verb::Release].map(|verb| of(verb).now_or_never());
        let mut releases = of(Verb::Release);
        assert!((&mut releases).now_or_never().is_none());
        assert!(of(Verb::Renew).now_or_never().is_some_and(|it| it.is_ok()));
        drop(open);
        assert!(releases.now_or_never().is_some_and(|it| it.is_ok()));
    }
}
