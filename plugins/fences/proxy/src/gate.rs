//! Admits writes only while the proxy holds the upstream's lock.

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
    /// The validity that must remain, so that writes can be cut in time.
    margin: Duration,
    cut: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct GateStatus {
    belief: Option<Belief>,
    tenure: Tenure,
}

/// Numbers the grants of the lock. Another proxy may serve between two of them, so an admission
/// holds for one tenure only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Tenure(u64);

impl Gate {
    pub(crate) fn new(margin: Duration) -> Self {
        Self { state: Mutex::default(), margin, cut: watch::Sender::new(()) }
    }

    pub(crate) fn margin(&self) -> Duration {
        self.margin
    }

    /// Changes when all writes in flight must be cut.
    pub(crate) fn cuts(&self) -> watch::Receiver<()> {
        self.cut.subscribe()
    }

    /// Opens the gate for the validity of `belief`.
    pub(crate) fn open(&self, belief: Belief) {
        self.state.lock().belief = Some(belief);
    }

    /// Refuses new writes and cuts those in flight.
    pub(crate) fn close(&self) {
        self.state.lock().belief = None;
        self.cut.send_replace(());
    }

    /// The lock is lost: also voids the admission of writes that have not started.
    pub(crate) fn end_tenure(&self) {
        self.state.lock().tenure.0 += 1;
        self.close();
    }

    pub(crate) fn is_open(&self) -> bool {
        self.tenure().is_some()
    }

    fn tenure(&self) -> Option<Tenure> {
        let state = self.state.lock();
        let open = state.belief.as_ref().is_some_and(|belief| belief.remaining() > self.margin);
        open.then_some(state.tenure)
    }

    /// Returns the current tenure if a write may start now.
    pub(crate) fn pass(&self) -> Result<Tenure, Problem> {
        self.tenure().ok_or_else(closed)
    }

    /// Whether a write admitted in `tenure` may proceed now.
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
