//! Limits the memory that a client can occupy by pipelining, that is, by sending further requests
//! before it has the response to the first.
//!
//! Actix parses all input that it can read, and a parsed request takes a hundred times the memory
//! of its text. So this module buffers the input as plain bytes, and gives it to actix in *turns*
//! of a few requests. Actix gets nothing while a request is being served or a response is being
//! sent.
//!
//! A turn that is cut short ends right after a request line. If it ended just before or inside a
//! body, actix would take the missing body for an unread body of the request that it is answering,
//! and would close the connection.

use crate::connection::progress::Progress;
use bytes::{Buf as _, BytesMut};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};

/// How much input is buffered beyond the request that is being served. A client that sends more
/// before its response has begun is disconnected.
const AHEAD_MAX: usize = 128 << 10;
/// How many request lines actix gets in one turn.
const HEADS_MAX: u8 = 4;

/// The input of one connection.
#[derive(Debug, Default)]
pub(crate) struct Pipeline {
    /// Input that was read from the socket, and that actix has not got yet.
    ahead: BytesMut,
    /// The number of request lines that actix has got in this turn.
    heads: u8,
    /// The last eight bytes of the current line, without its carriage return. They show whether the
    /// line ends in `HTTP/1.x`, even if it arrives in several reads.
    recent: u64,
    /// Whether input was buffered while the connection was busy, so that [`Self::resume`] must wake
    /// the task.
    held: bool,
}

impl Pipeline {
    /// Reads like the socket itself: a read of no bytes means that the connection has ended.
    /// Returning `Pending` ends the turn.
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

    /// Wakes the task if input is buffered and the connection has stopped being busy. The socket
    /// would not wake it for bytes that have already been read.
    pub(crate) fn resume(&mut self, progress: &Progress, cx: &Context<'_>) {
        if !progress.is_busy() && std::mem::take(&mut self.held) {
            cx.waker().wake_by_ref();
        }
    }

    /// Reads into the buffer while the connection is busy, and gives actix nothing. The socket must
    /// still be read, because only a read shows that a client has hung up during its wait for a
    /// lock.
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
                // The buffer is full, so reading must stop. While a response is being sent, a
                // failed write shows a hang-up. Otherwise nothing would, so the connection is
                // ended.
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

    /// Gives actix the input that belongs to this turn, from the buffer or else from the socket.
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

    /// Counts the request lines in `bytes`, and returns how many of the bytes belong to this turn.
    fn share(&mut self, bytes: &[u8]) -> usize {
        let mut start = 0;
        for end in memchr::memchr_iter(b'\n', bytes) {
            self.remember(&bytes[start..end]);
            // A request line ends in `HTTP/1.` and one digit. No line of a JSON body can end like
            // that.
            self.heads += u8::from(self.recent >> 8 == u64::from_be_bytes(*b"\0HTTP/1."));
            (self.recent, start) = (0, end + 1);
            if self.heads == HEADS_MAX {
                return start;
            }
        }
        self.remember(&bytes[start..]);
        bytes.len()
    }

    /// Appends a part of the current line to `recent`.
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
