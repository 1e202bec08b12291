//! Streams the upstream's response body to the client, and then returns the connection to the pool.
//!
//! A fenced write is over only when its whole response has been read. If the response is cut off,
//! the upstream may still be executing the write, and requests with newer tokens must wait for
//! `--upstream-settle`. To avoid that wait, the response to a write is read to its end even if the
//! client has disconnected. The response to any other request is just aborted.

use crate::connection::UpstreamConnection;
use crate::exchange::Exchange;
use crate::stall::Stall;
use crate::upstream::Upstream;
use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// The upstream's body. The `Option` is `None` only in `drop`, which may move the state to a task.
#[derive(Debug)]
pub(crate) struct ResponseBody(Option<Reading>);

#[derive(Debug)]
struct Reading {
    body: Incoming,
    /// `None` once the response is complete or broken.
    connection: Option<UpstreamConnection>,
    exchange: Arc<Exchange>,
    upstream: Arc<Upstream>,
    stall: Stall,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Broken {
    #[error("the upstream stalled while sending the response")]
    Silent,
    #[error("the upstream's response body ended early: {0}")]
    Gone(#[from] hyper::Error),
}

impl ResponseBody {
    pub(crate) fn new(
        body: Incoming,
        connection: UpstreamConnection,
        exchange: &Arc<Exchange>,
        upstream: &Arc<Upstream>,
        timeout: Duration,
    ) -> Self {
        let exchange = Arc::clone(exchange);
        let upstream = Arc::clone(upstream);
        let stall = Stall::new(timeout);
        let mut reading = Reading { body, connection: Some(connection), exchange, upstream, stall };
        reading.look_for_the_end();
        Self(Some(reading))
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        if let Some(reading) = self.0.take()
            && reading.connection.is_some()
            && reading.exchange.is_write()
        {
            let runtime = reading.exchange.runtime().clone();
            drop(runtime.spawn(reading.read_on()));
        }
    }
}

impl Reading {
    /// Reads and discards the rest of the body, until it ends or fails.
    async fn read_on(mut self) {
        while let Some(Ok(_)) = poll_fn(|cx| self.poll(cx)).await {}
    }

    /// Calls `end` if no data is left. hyper need not poll a body that reports its own end, so
    /// waiting for `None` could miss it.
    fn look_for_the_end(&mut self) {
        if self.body.is_end_stream() {
            self.end();
        }
    }

    /// Records that the response is complete, and gives up the connection.
    fn end(&mut self) {
        let Some(connection) = self.connection.take() else { return };
        self.exchange.answer_done();
        if self.exchange.is_body_done() {
            self.upstream.take_back(connection);
        } else {
            // The upstream responded early. Let it read the rest of the request body.
            connection.let_finish();
        }
    }

    /// Closes the connection, and fails the body.
    fn broken(&mut self, why: Broken) -> Poll<Option<Result<Frame<Bytes>, Broken>>> {
        tracing::info!(error = %why, "a response was cut off on its way from the upstream");
        self.connection = None;
        Poll::Ready(Some(Err(why)))
    }

    /// Polls for the next data frame. Trailers are dropped.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Broken>>> {
        loop {
            match Pin::new(&mut self.body).poll_frame(cx) {
                Poll::Pending => {
                    if self.stall.poll(cx).is_ready() {
                        return self.broken(Broken::Silent);
                    }
                    return Poll::Pending;
                }
                Poll::Ready(Some(Err(error))) => return self.broken(error.into()),
                Poll::Ready(None) => {
                    self.end();
                    return Poll::Ready(None);
                }
                Poll::Ready(Some(Ok(frame))) => {
                    self.stall.moved();
                    self.look_for_the_end();
                    if frame.is_data() {
                        return Poll::Ready(Some(Ok(frame)));
                    }
                }
            }
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Broken;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Broken>>> {
        self.0.as_mut().map_or(Poll::Ready(None), |reading| reading.poll(cx))
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|reading| reading.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or_else(SizeHint::default, |reading| reading.body.size_hint())
    }
}
