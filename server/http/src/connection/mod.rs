//! A client's connection.
//!
//! The HTTP layer answers a head that it cannot read by itself, with an empty body, before any
//! of our code runs. This wrapper recognises those answers on their way out and gives them the
//! one shape of all errors. An answer that shares a write with one before it (a client that sent
//! several requests without waiting, the last one malformed) keeps its empty body.
//!
//! It also cuts off a client whose next head does not arrive in time, or who sends on without
//! waiting for answers.

pub(crate) mod listen;
pub(crate) mod outgoing;
pub(crate) mod pipeline;
pub(crate) mod progress;
pub(crate) mod request_line;
pub(crate) mod starting;

use crate::connection::pipeline::Pipeline;
use crate::connection::progress::Progress;
use crate::connection::request_line::RequestLine;
use crate::metrics::RouteMetrics;
use crate::overload::{SHORT_TIMEOUT, Slot};
use crate::request::trace::TraceId;
use actix_web::rt::net::TcpStream;
use leasehold_util::metrics::GaugeGuard;
use leasehold_wire::{Code, Problem};
use socket2::SockRef;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

/// A socket, counted while it is open.
#[derive(Debug)]
pub(crate) struct Connection {
    socket: TcpStream,
    progress: Rc<Progress>,
    unreadable: Arc<RouteMetrics>,
    timeouts: Timeouts,
    /// Wakes a connection whose head is arriving. Set once in a while, not for every request.
    head_timer: Option<Pin<Box<Sleep>>>,
    /// Runs while the client takes nothing of what is being sent.
    stalled: Option<Pin<Box<Sleep>>>,
    /// What is sent in the place of a write that was recognised.
    replacement: Option<Replacement>,
    line: RequestLine,
    pipeline: Pipeline,
    /// Nothing has arrived yet.
    fresh: bool,
    /// Bytes sent since the client last sent any.
    sent: usize,
    /// Closing the socket resets the connection.
    resets: bool,
    _counted: GaugeGuard,
    _slot: Slot,
}

/// An answer of up to this size fits the smallest receive window, so its reader cannot stall it.
const SMALL_ANSWER: usize = 1 << 10;

/// How long a client may take for what only it can do.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    /// To send the head of a request.
    pub(crate) head: Duration,
    /// To take anything of an answer.
    pub(crate) write: Duration,
}

#[derive(Debug)]
struct Replacement {
    bytes: Vec<u8>,
    sent: usize,
    /// Once everything is sent: what the client goes on sending is read and dropped for a while.
    /// Closing a socket with unread input makes the kernel tell the client of a reset, and the
    /// client would never see its answer.
    dropping: Option<Dropping>,
}

#[derive(Debug)]
struct Dropping {
    until: Pin<Box<Sleep>>,
    bytes_left: usize,
}

/// For how long, and how much, a refused client's further input is dropped.
const DROPPED_MAX: Duration = Duration::from_secs(1);
const DROPPED_BYTES_MAX: usize = 1 << 20;

impl Connection {
    pub(crate) fn new(
        socket: TcpStream,
        timeouts: Timeouts,
        unreadable: Arc<RouteMetrics>,
        counted: GaugeGuard,
        slot: Slot,
    ) -> Self {
        let progress = Rc::new(Progress::new(slot.surplus));
        Self {
            socket,
            progress,
            unreadable,
            timeouts,
            head_timer: None,
            stalled: None,
            replacement: None,
            line: RequestLine::default(),
            pipeline: Pipeline::default(),
            fresh: true,
            sent: 0,
            resets: false,
            _counted: counted,
            _slot: slot,
        }
    }

    /// What the requests on this connection share with it.
    pub(crate) fn progress(&self) -> Rc<Progress> {
        Rc::clone(&self.progress)
    }

    /// Whether the head, or the rest of an answered request, that is arriving has had its time.
    fn is_late(&mut self, cx: &mut Context<'_>) -> bool {
        while let Some(since) = self.progress.head_since().or(self.progress.rest_since()) {
            let due = Instant::from_std(since) + self.timeouts.head;
            let timer = self.head_timer.get_or_insert_with(|| Box::pin(sleep_until(due)));
            if timer.as_mut().poll(cx).is_pending() {
                return false;
            }
            if Instant::now() >= due {
                return true;
            }
            // Set for an earlier request, which has had its answer long ago.
            timer.as_mut().reset(due);
        }
        false
    }

    /// Sends as much as the client takes. One that takes nothing for long holds a buffer, and with
    /// a stream of events a place, for nobody: it is cut off.
    fn send(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.pipeline.resume(&self.progress, cx);
        if self.progress.ends_by_close.take() {
            // Only a reset tells this reader that its answer is incomplete. The kernel sends it
            // even if the process is killed; `poll_shutdown` calls it off.
            self.resets = true;
            SockRef::from(&self.socket).set_linger(Some(Duration::ZERO))?;
        }
        if let Poll::Ready(count) = Pin::new(&mut self.socket).poll_write(cx, bytes)? {
            self.stalled = None;
            self.set_sent(self.sent.saturating_add(count))?;
            return Poll::Ready(Ok(count));
        }
        let mut limit = self.timeouts.write;
        if self.progress.over_bound.get() {
            limit = limit.min(SHORT_TIMEOUT);
        }
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)));
        ready!(stalled.as_mut().poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }

    /// Gives the reader of a large answer the whole write time-out, until its next request.
    fn set_sent(&mut self, sent: usize) -> io::Result<()> {
        let before = std::mem::replace(&mut self.sent, sent);
        let pause = match (before > SMALL_ANSWER, sent > SMALL_ANSWER) {
            (false, true) => self.timeouts.write,
            (true, false) => Duration::ZERO,
            _ => return Ok(()),
        };
        listen::allow_pause(&SockRef::from(&self.socket), pause)
    }

    /// Looks at the bytes that a read has added to `into` from `start` on.
    fn received(&mut self, into: &mut ReadBuf<'_>, start: usize) -> io::Result<()> {
        const NO_BODY: &[u8] = b"Content-Length: 0\r\n\r\n";
        let bytes = &into.filled()[start..];
        if bytes.is_empty() {
            return Ok(());
        }
        if self.progress.head_since().is_none() {
            self.line.clear();
        }
        self.progress.received();
        if self.progress.head_since().is_some() {
            self.line.push(bytes);
        }
        if std::mem::take(&mut self.fresh)
            && request_line::is_post_without_length(bytes)
            && into.remaining() >= NO_BODY.len()
        {
            into.set_filled(into.filled().len() - b"\r\n".len());
            into.put_slice(NO_BODY);
        }
        self.set_sent(0)
    }

    /// Tells the client as far as it listens, and ends the connection like one that it closed.
    fn cut_late_head(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.line.is_empty() {
            // A connection pool would take an unasked 408 for the answer to its next request.
            return Poll::Ready(Ok(()));
        }
        let answer = closing_response(late_head(), TraceId::random());
        self.unreadable.count(Code::RequestTimeout);
        // One attempt: the buffer of a client that waits for nothing else has room.
        let _ = Pin::new(&mut self.socket).poll_write(cx, &answer);
        Poll::Ready(Ok(()))
    }

    /// Sends the replacement, and then reports the replaced write of `length` bytes as done.
    fn send_replacement(&mut self, cx: &mut Context<'_>, length: usize) -> Poll<io::Result<usize>> {
        let Some(replacement) = &mut self.replacement else { return Poll::Ready(Ok(length)) };
        let socket = &mut self.socket;
        while replacement.sent < replacement.bytes.len() {
            let rest = &replacement.bytes[replacement.sent..];
            match ready!(Pin::new(&mut *socket).poll_write(cx, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => replacement.sent += sent,
            }
        }
        if replacement.dropping.is_none() {
            ready!(Pin::new(&mut *socket).poll_shutdown(cx))?;
        }
        let dropping = replacement.dropping.get_or_insert_with(Dropping::begin);
        ready!(dropping.poll(socket, cx));
        self.replacement = None;
        Poll::Ready(Ok(length))
    }
}

impl Dropping {
    fn begin() -> Self {
        Self { until: Box::pin(tokio::time::sleep(DROPPED_MAX)), bytes_left: DROPPED_BYTES_MAX }
    }

    /// Ready when the client has closed its side, or has had enough patience.
    fn poll(&mut self, socket: &mut TcpStream, cx: &mut Context<'_>) -> Poll<()> {
        let mut space = [0; 4096];
        while self.bytes_left > 0 && self.until.as_mut().poll(cx).is_pending() {
            let mut buffer = ReadBuf::new(&mut space);
            match ready!(Pin::new(&mut *socket).poll_read(cx, &mut buffer)) {
                Ok(()) if !buffer.filled().is_empty() => {
                    self.bytes_left = self.bytes_left.saturating_sub(buffer.filled().len());
                }
                _ => break,
            }
        }
        Poll::Ready(())
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.replacement.is_none() {
            let Some(mut problem) = recognise(bytes) else { return self.send(cx, bytes) };
            if let Some(advice) = self.line.advice().filter(|_| problem.status == 400) {
                problem.detail = advice.into();
            }
            self.unreadable.count(problem.code);
            self.replacement = Some(Replacement {
                bytes: closing_response(problem, TraceId::random()),
                sent: 0,
                dropping: None,
            });
        }
        self.send_replacement(cx, bytes.len())
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { socket, pipeline, progress, .. } = &mut *self;
        pipeline.resume(progress, cx);
        Pin::new(socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.resets) {
            SockRef::from(&self.socket).set_linger(None)?;
        }
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        let Self { socket, pipeline, progress, .. } = &mut *self;
        match pipeline.poll_read(socket, progress, cx, into) {
            Poll::Ready(Ok(())) => Poll::Ready(self.received(into, before)),
            Poll::Pending if self.is_late(cx) => match self.progress.rest_since() {
                // It has had its answer: this reads like a connection that the client closed.
                Some(_) => Poll::Ready(Ok(())),
                None => self.cut_late_head(cx),
            },
            other => other,
        }
    }
}

/// The problem that stands behind an answer without a body, if this is one of those that the
/// HTTP layer makes by itself. Our own answers always have a body.
fn recognise(bytes: &[u8]) -> Option<Problem<'static>> {
    let rest = bytes.strip_prefix(b"HTTP/1.1 4")?;
    let (status, rest) = (rest.get(..2)?, rest.get(2..)?);
    let empty = rest
        .split(|byte| *byte == b'\n')
        .any(|line| line.trim_ascii().eq_ignore_ascii_case(b"content-length: 0"));
    match (status, empty) {
        (b"00", true) => {
            let detail = "the head of the request is not well-formed HTTP";
            Some(Problem::new(400, Code::InvalidRequest, detail))
        }
        (b"31", true) => {
            let detail = "the head of the request has more than 96 headers or 128 KiB";
            let expected = Some("at most 96 headers and 128 KiB in all".into());
            Some(Problem { expected, ..Problem::new(431, Code::HeadersTooLarge, detail) })
        }
        _ => None,
    }
}

fn late_head() -> Problem<'static> {
    Problem::new(408, Code::RequestTimeout, "the head of the request did not arrive in time")
}

/// A whole answer that ends its connection.
pub(crate) fn closing_response(mut problem: Problem<'static>, trace: TraceId) -> Vec<u8> {
    let trace = trace.to_string();
    let (status, reason) = match problem.code {
        Code::RequestTimeout => (408, "Request Timeout"),
        Code::NotReady => (503, "Service Unavailable"),
        Code::HeadersTooLarge => (431, "Request Header Fields Too Large"),
        _ => (400, "Bad Request"),
    };
    let mut head = format!(
        "HTTP/1.1 {status} {reason}\r\ncontent-type: application/problem+json\r\n\
         connection: close\r\nleasehold-trace-id: {trace}\r\n"
    );
    if let Some(ms) = problem.retry_after_ms {
        head.push_str(&format!("retry-after: {}\r\n", ms.div_ceil(1_000)));
    }
    problem.trace_id = Some(trace.into());
    let body = serde_json::to_vec(&problem).expect("shapes have string keys");
    head.push_str(&format!("content-length: {}\r\n\r\n", body.len()));
    let mut answer = head.into_bytes();
    answer.extend_from_slice(&body);
    answer
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{Metrics, UNREADABLE};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn the_kernel_waits_long_for_a_reader_and_briefly_for_a_waiter() -> io::Result<()> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let mut client = TcpStream::connect(listener.local_addr()?).await?;
        let (socket, _) = listener.accept().await?;
        listen::tune(&socket)?;
        let metrics = Metrics::new(&prometheus::Registry::new()).expect("new names");
        let (short, long) = (Duration::from_secs(10), Duration::from_secs(600));
        let timeouts = Timeouts { head: long, write: long };
        let slot = crate::overload::Slots::new(1).take().expect("one is free");
        let mut connection = Connection::new(
            socket,
            timeouts,
            Arc::new(metrics.route(UNREADABLE)),
            GaugeGuard::new(&metrics.connections),
            slot,
        );
        let timeout =
            |connection: &Connection| SockRef::from(&connection.socket).tcp_user_timeout();
        connection.write_all(&[0; SMALL_ANSWER]).await?;
        assert_eq!(timeout(&connection)?, Some(short));
        connection.write_all(&[0]).await?;
        assert_eq!(timeout(&connection)?, Some(long));
        client.write_all(b"P").await?;
        connection.read_u8().await?;
        assert_eq!(timeout(&connection)?, Some(short), "the next request may be a wait");
        Ok(())
    }

    #[test]
    fn answers_without_a_body_are_recognised() {
        for (head, code) in [
            ("HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n", Code::InvalidRequest),
            (
                "HTTP/1.1 431 Request Header Fields Too Large\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
                Code::HeadersTooLarge,
            ),
        ] {
            assert_eq!(recognise(head.as_bytes()).expect(head).code, code);
        }
    }

    #[test]
    fn all_other_writes_pass() {
        for head in [
            "",
            "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n",
            "HTTP/1.1 400 Bad Request\r\ncontent-length: 310\r\n\r\n{}",
            "HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n",
            "HTTP/1.1 4",
        ] {
            assert!(recognise(head.as_bytes()).is_none(), "{head}");
        }
    }

    #[test]
    fn the_replacement_is_a_whole_answer() {
        let problem =
            recognise(b"HTTP/1.1 431 X\r\ncontent-length: 0\r\n\r\n").expect("recognised");
        let answer = String::from_utf8(closing_response(problem, TraceId::random())).expect("text");
        let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
        assert!(head.contains(&format!("content-length: {}", body.len())), "{head}");
        let read: Problem<'_> = serde_json::from_str(body).expect("a problem");
        assert_eq!((read.status, read.code), (431, Code::HeadersTooLarge));
        assert!(head.contains(&*read.trace_id.expect("traced")));
    }
}
