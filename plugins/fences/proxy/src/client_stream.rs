//! The TCP connection to a client, with two additions.
//!
//! - A write to the socket fails if the client accepts no data for the length of a timeout. The
//!   proxy counts a request that changes data as in flight until its whole response has been read,
//!   and requests with newer fencing tokens wait for that. Without the timeout, a client that never
//!   reads its response would block them.
//! - If a response that has neither a length nor chunks (HTTP/1.0) breaks off, the connection is
//!   reset. After a normal close, the client would take the truncated response for a complete one.

use crate::stall::Stall;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::rt::TokioIo;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;

#[derive(Debug)]
pub(crate) struct ClientStream {
    stream: TokioIo<TcpStream>,
    stall: Stall,
    /// Set while a response is being sent whose end is marked only by the close of the connection.
    close_delimited: Arc<AtomicBool>,
}

/// Resets the connection if it is dropped in the middle of a close-delimited response.
impl Drop for ClientStream {
    fn drop(&mut self) {
        if self.close_delimited.load(Ordering::Relaxed) {
            // Fails only if the connection is gone already.
            let _ = self.stream.inner().set_zero_linger();
        }
    }
}

impl ClientStream {
    pub(crate) fn new(
        stream: TcpStream,
        timeout: Duration,
        close_delimited: Arc<AtomicBool>,
    ) -> Self {
        Self { stream: TokioIo::new(stream), stall: Stall::new(timeout), close_delimited }
    }

    /// Passes on the result of a write, flush or shutdown, or fails it if the socket has been
    /// blocked for the whole timeout.
    fn judge<V>(
        &mut self,
        cx: &mut Context<'_>,
        moved: Poll<io::Result<V>>,
    ) -> Poll<io::Result<V>> {
        if moved.is_ready() {
            self.stall.moved();
        } else if self.stall.poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        moved
    }
}

impl Read for ClientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl Write for ClientStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.judge(cx, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.judge(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // hyper shuts down after a complete answer, and drops the stream after a broken one.
        self.close_delimited.store(false, Ordering::Relaxed);
        let shut = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.judge(cx, shut)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, pieces);
        self.judge(cx, written)
    }
}
