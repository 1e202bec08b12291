//! Pipelined requests wait here as bytes.
//!
//! The HTTP layer parses all input that it can get, and a parsed request takes a hundred times
//! the memory of its text. So it gets a few heads at a time, and none while it is busy.
//!
//! A turn ends after a request line. If it ended before or inside a body, the HTTP layer would take
//! that body for an unread one of the request that it answers, and close the connection.

use crate::connection::progress::Progress;
use bytes::{Buf as _, BytesMut};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};

/// What a client may send, beyond the request that is being served, before its answer.
const AHEAD_MAX: usize = 128 << 10;
/// Heads that the HTTP layer gets in one turn.
const HEADS_MAX: u8 = 4;

/// The input of one connection.
#[derive(Debug, Default)]
pub(crate) struct Pipeline {
    ahead: BytesMut,
    /// Request lines in this turn.
    heads: u8,
    /// The last eight bytes of the current line, without its carriage return.
    recent: u64,
    /// The last read held input back.
    held: bool,
}

impl Pipeline {
    /// Reads like the socket itself: no bytes mean that the connection is over.
    pub(crate) fn poll_read(
        &mut self,
        socket: &mut (impl AsyncRead + Unpin),
        progress: &Progress,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = if progress.is_busy() {
            self.hold(socket, progress, cx, into)
        } else if self.heads == HEADS_MAX {
            cx.waker().wake_by_ref();
            Poll::Pending
        } else {
            self.pass(socket, cx, into)
        };
        if read.is_pending() {
            self.heads = 0;
        }
        read
    }

    /// Makes the HTTP layer read again once it has room for what was held back.
    pub(crate) fn resume(&mut self, progress: &Progress, cx: &Context<'_>) {
        if !progress.is_busy() && std::mem::take(&mut self.held) {
            cx.waker().wake_by_ref();
        }
    }

    /// Goes on reading, because only a read shows that a waiter has hung up.
    fn hold(
        &mut self,
        socket: &mut (impl AsyncRead + Unpin),
        progress: &Progress,
        cx: &mut Context<'_>,
        space: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = space.filled().len();
        loop {
            self.held = !self.ahead.is_empty();
            if self.ahead.len() > AHEAD_MAX {
                // While an answer is sent, the writes show a hang-up.
                return if progress.sending.get() { Poll::Pending } else { Poll::Ready(Ok(())) };
            }
            ready!(Pin::new(&mut *socket).poll_read(cx, space))?;
            if space.filled().len() == start {
                return Poll::Ready(Ok(()));
            }
            self.ahead.extend_from_slice(&space.filled()[start..]);
            space.set_filled(start);
        }
    }

    fn pass(
        &mut self,
        socket: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut ahead = std::mem::take(&mut self.ahead);
        if ahead.is_empty() {
            let start = into.filled().len();
            ready!(Pin::new(socket).poll_read(cx, into))?;
            let end = start + self.share(&into.filled()[start..]);
            self.ahead.extend_from_slice(&into.filled()[end..]);
            into.set_filled(end);
        } else {
            let count = self.share(&ahead[..ahead.len().min(into.remaining())]);
            into.put_slice(&ahead[..count]);
            ahead.advance(count);
            self.ahead = ahead;
        }
        Poll::Ready(Ok(()))
    }

    /// How many of these bytes belong to this turn.
    fn share(&mut self, bytes: &[u8]) -> usize {
        let mut start = 0;
        for end in memchr::memchr_iter(b'\n', bytes) {
            self.remember(&bytes[start..end]);
            // No JSON has a line that ends like this.
            self.heads += u8::from(self.recent >> 8 == u64::from_be_bytes(*b"\0HTTP/1."));
            (self.recent, start) = (0, end + 1);
            if self.heads == HEADS_MAX {
                return start;
            }
        }
        self.remember(&bytes[start..]);
        bytes.len()
    }

    fn remember(&mut self, line: &[u8]) {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        self.recent = match line.last_chunk() {
            Some(last) => u64::from_be_bytes(*last),
            None => line.iter().fold(self.recent, |recent, byte| recent << 8 | u64::from(*byte)),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;

    #[test]
    fn a_request_line_counts_wherever_a_read_splits_it() {
        let input = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";
        for at in 0..input.len() {
            let mut pipeline = Pipeline::default();
            let passed = pipeline.share(&input[..at]) + pipeline.share(&input[at..]);
            assert_eq!((passed, pipeline.heads), (input.len(), 1), "{at}");
        }
    }

    #[test]
    fn a_turn_has_a_few_heads_and_none_while_an_answer_is_sent() {
        for head in ["GET / HTTP/1.1\r\nHost: a\r\n\r\n", "GET / HTTP/1.1\n\n"] {
            let input = head.repeat(20_000);
            let (mut socket, progress) =
                (input.as_bytes(), Progress::new(false, Default::default()));
            let (mut pipeline, mut cx) = (Pipeline::default(), Context::from_waker(Waker::noop()));
            for (sending, heads) in [(false, 4), (true, 0), (false, 4)] {
                progress.sending.set(sending);
                let mut space = [0; 4096];
                let mut into = ReadBuf::new(&mut space);
                let mut read = || pipeline.poll_read(&mut socket, &progress, &mut cx, &mut into);
                assert!(read().is_pending() || read().is_pending());
                let turn = String::from_utf8_lossy(into.filled());
                assert_eq!(turn.matches("GET").count(), heads);
                assert!(sending || turn.lines().last() == Some("GET / HTTP/1.1"), "{turn:?}");
            }
            assert!(pipeline.ahead.len() <= AHEAD_MAX + 4096);
        }
    }
}
