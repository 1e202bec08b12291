//! Admits writes only while the proxy holds the lock that makes it the only proxy of its upstream.
//!
//! The gate is *open* while that lock is valid for longer than a safety margin. Every check reads
//! the clock, so a process that was frozen finds the gate closed as soon as it wakes up, even
//! before the task that watches the lock has run. Closing the gate explicitly also signals the
//! upstream connections to *cut* (abort) the writes that they carry.

use crate::problem::{Code, Problem};
use leasehold_client::Belief;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::watch;

/// `Retry-After` while the gate is closed.
const AGAIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Gate {
    state: Mutex<GateStatus>,
    /// The gate counts as closed once no more than this is left of the lock's validity. That leaves
    /// time to abort the writes in flight before another proxy can get the lock.
    margin: Duration,
    cut: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct GateStatus {
    /// The client library's view of how long the lock is still valid. `None` while the gate is
    /// closed explicitly.
    belief: Option<Belief>,
    tenure: Tenure,
}

/// Numbers the periods in which this process has held the lock without losing it. Another proxy may
/// have admitted newer tokens between two of them, so a write that was admitted in one tenure must
/// not be sent in the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Tenure(u64);

impl Gate {
    pub(crate) fn new(margin: Duration) -> Self {
        Self { state: Mutex::default(), margin, cut: watch::Sender::new(()) }
    }

    pub(crate) fn margin(&self) -> Duration {
        self.margin
    }

    /// A channel that signals each time that all writes in flight must be aborted.
    pub(crate) fn cuts(&self) -> watch::Receiver<()> {
        self.cut.subscribe()
    }

    /// Opens the gate for as long as `belief` says that the lock is valid, less the margin.
    pub(crate) fn open(&self, belief: Belief) {
        self.state.lock().belief = Some(belief);
    }

    /// Refuses new writes and cuts those in flight.
    pub(crate) fn close(&self) {
        self.state.lock().belief = None;
        self.cut.send_replace(());
    }

    /// Closes the gate because the lock is lost. Writes that were already admitted stay refused
    /// even after the gate has been reopened.
    pub(crate) fn end_tenure(&self) {
        self.state.lock().tenure.0 += 1;
        self.close();
    }

    pub(crate) fn is_open(&self) -> bool {
        self.tenure().is_some()
    }

    /// The current tenure, if the gate is open.
    fn tenure(&self) -> Option<Tenure> {
        let state = self.state.lock();
        let open = state.belief.as_ref().is_some_and(|belief| belief.remaining() > self.margin);
        open.then_some(state.tenure)
    }

    /// Returns the current tenure if a write may start now.
    pub(crate) fn pass(&self) -> Result<Tenure, Problem> {
        self.tenure().ok_or_else(closed)
    }

    /// Fails unless the gate is open and still in `tenure`, in which the request was admitted.
    pub(crate) fn pass_in(&self, tenure: Tenure) -> Result<(), Problem> {
        if self.tenure() == Some(tenure) { Ok(()) } else { Err(closed()) }
    }
}

fn closed() -> Problem {
    let detail = "the fence proxy does not hold the lock that makes it the only proxy of its \
                  upstream, or lost that lock while this request waited: nothing was written";
    Problem::new(Code::NotReady, detail).retry_after(AGAIN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_client::Client;
    use leasehold_client_fake::{Fake, Reply};

    /// No task closes the gate here: it reads the clock itself.
    #[tokio::test]
    async fn it_closes_when_the_validity_ends_regardless_of_scheduling() {
        let service = Fake::start(|asked| match asked.path() {
            "/v1/acquire-lock" => Reply::grant(asked, 7, 1000),
            _ => Reply::code(503, leasehold_client::api::Code::NoLeader),
        });
        let service = service.await.expect("a port");
        let client = Client::new(service.url()).expect("a client");
        let guard = client.acquire("a").ttl(Duration::from_secs(1)).guard().await.expect("got");
        let margin = Duration::from_millis(200);
        let gate = Gate::new(margin);
        assert!(gate.pass().is_err());
        gate.open(guard.belief());
        let tenure = gate.pass().expect("it is open");
        guard.closing(margin).await;
        assert!(gate.pass().is_err() && gate.pass_in(tenure).is_err() && !gate.is_open());
    }
}
