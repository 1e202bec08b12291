//! A client's connection: a wrapper around its socket.
//!
//! Actix answers a malformed head itself, with an empty body. The wrapper recognises those writes
//! and replaces them with a problem. Exception: a pipelined answer that shares a write with an
//! earlier one keeps its empty body.
//!
//! It also disconnects a client whose head is late, who stays idle, who stops reading, or who pipelines too much.

pub(crate) mod listen;
pub(crate) mod outgoing;
pub(crate) mod pipeline;
pub(crate) mod progress;
pub(crate) mod request_line;
pub(crate) mod starting;

use crate::bounds::{OpenConnection, SHORT_TIMEOUT};
use crate::connection::pipeline::Pipeline;
use crate::connection::progress::Progress;
use crate::connection::request_line::RequestLine;
use crate::metrics::RouteMetrics;
use crate::trace_context::TraceId;
use leasehold_access::Channel;
use leasehold_util::metrics::GaugeGuard;
use leasehold_util::tls::Stream;
use leasehold_wire::api::{Code, Problem};
use socket2::SockRef;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

/// A socket, counted while it is open.
#[derive(Debug)]
pub(crate) struct Connection {
    socket: Stream,
    progress: Rc<Progress>,
    unreadable: Arc<RouteMetrics>,
    timeouts: Timeouts,
    /// Times the client's silence. It is reset when it fires, not for every request.
    timer: Pin<Box<Sleep>>,
    /// Runs while a write is blocked.
    stalled: Option<Pin<Box<Sleep>>>,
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
    _slot: OpenConnection,
}

/// An answer of up to this size fits the smallest receive window, so its reader cannot stall it.
const SMALL_ANSWER: usize = 1 << 10;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    /// For the head of a request to arrive.
    pub(crate) head: Duration,
    /// For the next request to begin.
    pub(crate) idle: Duration,
    /// For a blocked write to make progress.
    pub(crate) write: Duration,
}

#[derive(Debug)]
struct Replacement {
    bytes: Vec<u8>,
    sent: usize,
    /// Discards further input after the write. Closing with unread input would reset the
    /// connection, and the client would lose its answer.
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
        (socket, channel): (Stream, Channel),
        timeouts: Timeouts,
        unreadable: Arc<RouteMetrics>,
        counted: GaugeGuard,
        slot: OpenConnection,
    ) -> Self {
        let progress = Rc::new(Progress::new(slot.surplus, channel));
        Self {
            socket,
            progress,
            unreadable,
            timeouts,
            timer: Box::pin(tokio::time::sleep(timeouts.head)),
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

    pub(crate) fn progress(&self) -> Rc<Progress> {
        Rc::clone(&self.progress)
    }

    /// Until when the client may be silent; `None` while it waits for us.
    fn due(&self) -> Option<Instant> {
        let Self { progress, timeouts, .. } = self;
        let due = match progress.head_since().or(progress.rest_since()) {
            Some(since) => since + timeouts.head,
            None => progress.idle_since()? + timeouts.idle,
        };
        Some(due.into())
    }

    /// Whether that time is over. Otherwise the task is woken by then.
    fn is_late(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(due) = self.due() else { return false };
        if due < self.timer.deadline() {
            self.timer.as_mut().reset(due);
        }
        while self.timer.as_mut().poll(cx).is_ready() {
            if Instant::now() >= due {
                return true;
            }
            // The timer was set for an earlier request.
            self.timer.as_mut().reset(due);
        }
        false
    }

    /// Writes with a time-out: a stalled reader would hold a buffer, and perhaps a watch slot.
    fn send(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.pipeline.resume(&self.progress, cx);
        if self.progress.ends_by_close.take() {
            // Only a reset tells this reader that its answer is incomplete. The kernel sends it
            // even if the process is killed; `poll_shutdown` calls it off.
            self.resets = true;
            SockRef::from(self.socket.socket()).set_linger(Some(Duration::ZERO))?;
        }
        if let Poll::Ready(count) = Pin::new(&mut self.socket).poll_write(cx, bytes)? {
            self.stalled = None;
            self.set_sent(self.sent.saturating_add(count))?;
            return Poll::Ready(Ok(count));
        }
        self.stall(cx)
    }

    fn stall<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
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
        listen::allow_pause(&SockRef::from(self.socket.socket()), pause)
    }

    /// Looks at the bytes that a read has added to `into` from `start` on.
    fn received(&mut self, into: &mut ReadBuf<'_>, start: usize) -> io::Result<()> {
        const NO_BODY: &[u8] = b"Content-Length: 0\r\n\r\n";
        let bytes = &mut into.filled_mut()[start..];
        if bytes.is_empty() {
            self.progress.hung_up.set(into.remaining() > 0);
            return Ok(());
        }
        if self.progress.head_since().is_none() {
            self.line.clear();
        }
        self.progress.received();
        if self.progress.head_since().is_some() {
            if self.line.is_empty() {
                request_line::ignore_upgrade(bytes);
            }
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

    /// Sends a 408 if possible, then reports end of input.
    fn cut_late_head(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.line.is_empty() {
            // A connection pool would take an unasked 408 for the answer to its next request.
            return Poll::Ready(Ok(()));
        }
        let answer = closing_response(late_head(), TraceId::random());
        self.unreadable.count(Code::RequestTimeout);
        // One attempt is enough: no other answer fills the buffer.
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

    /// Ready when the client has closed its side, or the time or byte limit is reached.
    fn poll(&mut self, socket: &mut Stream, cx: &mut Context<'_>) -> Poll<()> {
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
        if Pin::new(socket).poll_flush(cx)?.is_pending() {
            // TLS has kept back what the socket did not take.
            return self.stall(cx);
        }
        // The HTTP layer does not read again after an answer, so the idle time is watched from here.
        if self.progress.idle_since().is_some() && self.is_late(cx) {
            cx.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.resets) {
            SockRef::from(self.socket.socket()).set_linger(None)?;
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
            Poll::Pending if self.is_late(cx) => match self.progress.head_since() {
                Some(_) => self.cut_late_head(cx),
                None => {
                    // Every request is answered, so only report end of input.
                    self.progress.stop_timing();
                    Poll::Ready(Ok(()))
                }
            },
            Poll::Pending => Poll::Pending,
            Poll::Ready(Err(error)) => {
                self.progress.hung_up.set(true);
                Poll::Ready(Err(error))
            }
        }
    }
}

/// The problem for an error response that actix made itself. Ours always have a body.
fn recognise(bytes: &[u8]) -> Option<Problem<'static>> {
    let rest = bytes.strip_prefix(b"HTTP/1.1 4")?;
    let (status, rest) = (rest.get(..2)?, rest.get(2..)?);
    let empty = rest
        .split(|byte| *byte == b'\n')
        .any(|line| line.trim_ascii().eq_ignore_ascii_case(b"content-length: 0"));
    match (status, empty) {
        (b"00", true) => {
            let detail = "the request line or a header is not well-formed HTTP";
            Some(Problem::new(400, Code::InvalidRequest, detail))
        }
        (b"31", true) => {
            let detail = "the request has more than 96 headers, or its request line and headers \
                exceed 128 KiB";

            let mut problem = Problem::new(431, Code::HeadersTooLarge, detail);
            problem.expected = Some("at most 96 headers and 128 KiB in all".into());
            Some(problem)
        }
        _ => None,
    }
}

fn late_head() -> Problem<'static> {
    Problem::new(408, Code::RequestTimeout, "the request headers did not arrive in time")
}

/// Serialises a problem as a complete response with `Connection: close`.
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
        let mut client = tokio::net::TcpStream::connect(listener.local_addr()?).await?;
        let (socket, _) = listener.accept().await?;
        listen::tune(&socket)?;
        let metrics = Metrics::new(&prometheus::Registry::new()).expect("new names");
        let (short, long) = (Duration::from_secs(10), Duration::from_secs(600));
        let timeouts = Timeouts { head: long, idle: long, write: long };
        let slot = crate::bounds::ConnectionLimit::new(1).take().expect("one is free");
        let mut connection = Connection::new(
            (Stream::Plain(socket), Channel::default()),
            timeouts,
            Arc::new(metrics.route(UNREADABLE)),
            GaugeGuard::new(&metrics.connections),
            slot,
        );
        let timeout =
            |connection: &Connection| SockRef::from(connection.socket.socket()).tcp_user_timeout();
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
