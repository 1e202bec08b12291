//! A client connection with a write time-out.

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

/// Without it a client that never reads its answer would keep a write in flight for ever.
#[derive(Debug)]
pub(crate) struct ClientStream {
    stream: TokioIo<TcpStream>,
    stall: Stall,
    /// Set during a response that only the close of the connection delimits.
    close_delimited: Arc<AtomicBool>,
}

/// A plain close would pass off a cut answer as complete, so the client gets a reset.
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
