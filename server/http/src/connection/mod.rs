//! A wrapper around a client's socket. Actix's HTTP/1 layer reads and writes through it, which lets
//! it add what actix lacks. The *head* of a request is its request line and headers.
//!
//! - It disconnects a client whose head is late, that stays idle, that stops reading its response,
//!   or that pipelines too much. Such a client would otherwise occupy a connection and its buffers.
//! - Actix itself responds to a malformed head, with an empty body. The wrapper recognises those
//!   writes, and replaces them with a problem document that explains the error. The exception is
//!   the response to a pipelined request that shares its write with an earlier response: it keeps
//!   its empty body.
//! - It repairs two kinds of request that actix would mishandle (see `request_line`).
//!
//! The wrapper does not parse requests. It learns the stage of the current request from a
//! [`Progress`], which it shares with the code that serves the requests.

pub(crate) mod listen;
pub(crate) mod outgoing;
pub(crate) mod pipeline;
pub(crate) mod progress;
pub(crate) mod request_line;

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

/// A client's socket. It counts against `connections_max` until it is dropped.
#[derive(Debug)]
pub(crate) struct Connection {
    socket: Stream,
    progress: Rc<Progress>,
    /// Counts the requests whose head was malformed or late, and which therefore have no route.
    unreadable: Arc<RouteMetrics>,
    timeouts: Timeouts,
    /// Enforces the timeouts for the head and for idleness. It is moved to a later deadline only
    /// when it fires, which saves resetting it for every request.
    timer: Pin<Box<Sleep>>,
    /// The write timeout, while a write is blocked.
    stalled: Option<Pin<Box<Sleep>>>,
    replacement: Option<Replacement>,
    line: RequestLine,
    pipeline: Pipeline,
    /// Whether the client has sent nothing yet.
    fresh: bool,
    /// The bytes that were written since the client last sent any.
    sent: usize,
    /// Whether `SO_LINGER` is zero, so that closing the socket sends a TCP reset.
    resets: bool,
    _counted: GaugeGuard,
    _slot: OpenConnection,
}

/// A response of up to this size fits the smallest TCP receive window. So a client acknowledges it
/// even without reading it, and needs no longer kernel timeout.
const SMALL_ANSWER: usize = 1 << 10;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    /// How long the head of a request may take to arrive.
    pub(crate) head: Duration,
    /// How long a client may take to begin its next request.
    pub(crate) idle: Duration,
    /// How long a blocked write may make no progress.
    pub(crate) write: Duration,
}

/// A problem document that is being written in place of one of actix's empty error responses.
#[derive(Debug)]
struct Replacement {
    bytes: Vec<u8>,
    sent: usize,
    /// Discards further input after the write. Closing a socket with unread input would reset the
    /// connection, and the client could lose the response.
    dropping: Option<Dropping>,
}

#[derive(Debug)]
struct Dropping {
    until: Pin<Box<Sleep>>,
    bytes_left: usize,
}

/// For how long a refused client's further input is read and discarded.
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

    /// The deadline for the client's next input. `None` while the client waits for the server.
    fn due(&self) -> Option<Instant> {
        let Self { progress, timeouts, .. } = self;
        // The head's timeout also applies to the rest of a body whose request is already answered.
        let due = match progress.head_since().or(progress.rest_since()) {
            Some(since) => since + timeouts.head,
            None => progress.idle_since()? + timeouts.idle,
        };
        Some(due.into())
    }

    /// Whether the deadline for the client's next input has passed. If there is one and it has not,
    /// the task will be woken no later than that deadline.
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

    /// Writes with a timeout. A client that has stopped reading would otherwise occupy a buffer for
    /// ever, and perhaps one of the limited watch streams.
    fn send(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.pipeline.resume(&self.progress, cx);
        if self.progress.ends_by_close.take() {
            // This response ends where the connection ends, so only a reset can tell the client
            // that it is incomplete. With a linger of zero, the kernel sends a reset even if the
            // process is killed. `poll_shutdown` restores the normal close.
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

    /// Waits while a write is blocked, and fails when the write timeout expires. A response beyond
    /// the node's limit on unread bytes gets a short timeout, so that its memory is soon freed.
    fn stall<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        let mut limit = self.timeouts.write;
        if self.progress.over_bound.get() {
            limit = limit.min(SHORT_TIMEOUT);
        }
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)));
        ready!(stalled.as_mut().poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }

    /// Updates `sent`, and with it the kernel's timeout for unacknowledged data. That timeout is
    /// normally short, to detect dead clients. During a large response it is raised to the write
    /// timeout, or the kernel would disconnect a client that merely reads slowly. The client's next
    /// request lowers it again.
    fn set_sent(&mut self, sent: usize) -> io::Result<()> {
        let before = std::mem::replace(&mut self.sent, sent);
        let pause = match (before > SMALL_ANSWER, sent > SMALL_ANSWER) {
            (false, true) => self.timeouts.write,
            (true, false) => Duration::ZERO,
            _ => return Ok(()),
        };
        listen::allow_pause(&SockRef::from(self.socket.socket()), pause)
    }

    /// Processes the bytes that a read has added to `into` from `start` on: notes a hang-up or the
    /// start of a head, and applies the repairs of `request_line`.
    fn received(&mut self, into: &mut ReadBuf<'_>, start: usize) -> io::Result<()> {
        const NO_BODY: &[u8] = b"Content-Length: 0\r\n\r\n";
        let bytes = &mut into.filled_mut()[start..];
        if bytes.is_empty() {
            // A read of no bytes is the end of the input, unless the buffer had no room.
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

    /// Ends a connection whose head is late: sends a 408 if possible, and reports the end of the
    /// input.
    fn cut_late_head(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.line.is_empty() {
            // The client has not begun a request. A connection pool would take an unrequested 408
            // for the response to its next request.
            return Poll::Ready(Ok(()));
        }
        let answer = closing_response(late_head(), TraceId::random());
        self.unreadable.count(Code::RequestTimeout);
        // One attempt is enough, because no other response is filling the socket's buffer.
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
            // The TLS layer still has data that the socket did not take, so the write timeout
            // applies.
            return self.stall(cx);
        }
        // Actix does not poll for input again right after a response, so the idle timer must be
        // started here.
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
                    // Every request has had its response, so the connection is closed without a
                    // 408.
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

/// If `bytes` are an error response that actix has made itself, returns the problem to send
/// instead. Actix's responses are told from ours by their empty body.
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
