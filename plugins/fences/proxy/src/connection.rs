//! One HTTP/1 connection to the upstream, and the task that drives it.
//!
//! The connection carries one request at a time, which an [`Exchange`] tracks. If that request is a
//! *fenced write* (a write that was admitted with a fencing token), the task *cuts* it, by closing
//! the socket, in two cases: the write has exceeded its time limit, or the *gate* has closed. The
//! gate closes when the proxy is about to lose the lock that makes it the only proxy of its
//! upstream.
//!
//! The task keeps its reference to the exchange until the socket is closed. The upstream may go on
//! executing a write that was cut, so requests with newer tokens wait for a further
//! `--upstream-settle`. That time starts when the last reference is dropped, and must not start
//! while bytes can still be sent.

use crate::exchange::{Cut, Exchange};
use crate::request_body::RequestBody;
use hyper::client::conn::http1::{Builder, Connection, SendRequest};
use hyper::rt::{Read, Write};
use parking_lot::Mutex;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

/// A handle to the connection. Dropping it closes the connection, except after `let_finish`.
#[derive(Debug)]
pub(crate) struct UpstreamConnection {
    pub(crate) sender: SendRequest<RequestBody>,
    /// Aborts the task that drives the connection. `None` after `let_finish`, so that the task
    /// outlives this handle.
    driver: Option<AbortHandle>,
    slot: Arc<ExchangeSlot>,
    /// When the connection was opened, or last returned to the pool.
    pub(crate) idle_since: Instant,
}

/// The exchange that the connection currently carries, shared with the driving task.
#[derive(Debug, Default)]
struct ExchangeSlot {
    exchange: Mutex<Option<Arc<Exchange>>>,
    changed: Notify,
}

impl UpstreamConnection {
    /// Starts HTTP on `stream`. `cut` signals each time that the gate closes.
    pub(crate) async fn open<T>(
        stream: T,
        http: &Builder,
        mut cut: watch::Receiver<()>,
    ) -> hyper::Result<Self>
    where
        T: Read + Write + Unpin + Send + 'static,
    {
        let (sender, connection) = http.handshake(stream).await?;
        let slot = Arc::<ExchangeSlot>::default();
        // Ignore the signals from before this connection. This must happen here and not in the
        // task, which would miss a signal that arrives before it first runs.
        cut.mark_unchanged();
        let driver = tokio::spawn(drive(connection, Arc::clone(&slot), cut)).abort_handle();
        Ok(Self { sender, driver: Some(driver), slot, idle_since: Instant::now() })
    }

    /// Attaches an exchange to this connection, which keeps it alive until `unload` is called or
    /// the socket is closed.
    pub(crate) fn carry(&self, exchange: &Arc<Exchange>) {
        *self.slot.exchange.lock() = Some(Arc::clone(exchange));
        self.slot.changed.notify_one();
    }

    /// Detaches an exchange that is over or never started.
    pub(crate) fn unload(&self) {
        // Release the mutex first, because dropping the last reference runs the exchange's
        // destructor.
        let exchange = self.slot.exchange.lock().take();
        drop(exchange);
        self.slot.changed.notify_one();
    }

    /// Lets the current exchange finish, then closes.
    pub(crate) fn let_finish(mut self) {
        self.driver = None;
    }
}

impl Drop for UpstreamConnection {
    fn drop(&mut self) {
        if let Some(driver) = &self.driver {
            driver.abort();
        }
    }
}

impl ExchangeSlot {
    /// The deadline of the carried write, if there is one.
    fn ends(&self) -> Option<Instant> {
        self.exchange.lock().as_ref()?.ends()
    }

    /// Ready if the connection carries a write that the gate does not allow any more. This
    /// registers no waker, because the `cut` channel wakes the task when the gate closes later.
    fn closed(&self) -> Poll<()> {
        let exchange = self.exchange.lock();
        let closed = exchange.as_ref().is_some_and(|exchange| exchange.check_gate().is_err());
        if closed { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Marks the carried write as cut. Returns false if there is none.
    fn cut(&self, why: Cut) -> bool {
        let exchange = self.exchange.lock();
        let write = exchange.as_ref().filter(|exchange| exchange.is_write());
        write.map(|exchange| exchange.cut(why)).is_some()
    }
}

/// Drives the connection. Drops the exchange only after the socket is closed.
async fn drive<T>(
    connection: Connection<T, RequestBody>,
    slot: Arc<ExchangeSlot>,
    mut cut: watch::Receiver<()>,
) where
    T: Read + Write + Unpin + Send + 'static,
{
    let mut connection = Box::pin(connection);
    loop {
        let ends = slot.ends();
        tokio::select! {
            // When a frozen process wakes up, several branches are ready at once. Those that cut
            // the write come first, so that no more bytes are sent. The second branch reads the
            // clock, because the task that signals `cut` may not have run yet.
            biased;
            Ok(()) = cut.changed() => if slot.cut(Cut::NotReady) { break },
            () = poll_fn(|_| slot.closed()) => if slot.cut(Cut::NotReady) { break },
            () = until(ends) => if slot.cut(Cut::TooLong) { break },
            () = slot.changed.notified() => {}
            ended = &mut connection => {
                if let Err(error) = ended {
                    tracing::debug!(%error, "a connection to the upstream ended");
                }
                break;
            }
        }
    }
    drop(connection);
    slot.exchange.lock().take();
}

async fn until(instant: Option<Instant>) {
    match instant {
        Some(instant) => sleep_until(instant).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exchange::tests as exchanges;
    use crate::gate::Gate;
    use hyper_util::rt::TokioIo;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt as _, DuplexStream};
    use tokio::time::timeout;

    /// A connection that carries a write, and its far end.
    async fn line(
        gate: &Arc<Gate>,
        exchange: &Arc<Exchange>,
    ) -> (UpstreamConnection, DuplexStream) {
        let (near, far) = tokio::io::duplex(1024);
        let line = UpstreamConnection::open(TokioIo::new(near), &Builder::new(), gate.cuts()).await;
        let line = line.expect("nothing is said yet");
        line.carry(exchange);
        (line, far)
    }

    async fn assert_cut(mut far: DuplexStream, exchange: &Exchange) {
        let mut said = Vec::new();
        let closed = timeout(Duration::from_secs(60), far.read_to_end(&mut said)).await;
        closed.expect("it is cut").expect("it is closed");
        assert_eq!((said.len(), exchange.why_cut()), (0, Some(Cut::NotReady)));
    }

    /// On one thread, the connection's task first runs after the gate has closed.
    #[tokio::test]
    async fn a_gate_that_closes_before_the_connection_first_runs_cuts_it() {
        let gate = Arc::new(Gate::new(Duration::ZERO));
        let (exchange, _dir) = exchanges::write(&gate).await;
        let (line, far) = line(&gate, &exchange).await;
        gate.close();
        assert_cut(far, &exchange).await;
        drop(line);
    }

    #[tokio::test]
    async fn a_gate_that_is_still_open_cuts_it_at_its_deadline() {
        let gate = Arc::new(Gate::new(Duration::ZERO));
        let (exchange, _dir) = exchanges::write(&gate).await;
        assert!(exchange.check_gate().is_err(), "a gate is closed until somebody opens it");
        let (line, far) = line(&gate, &exchange).await;
        assert_cut(far, &exchange).await;
        drop(line);
    }
}
